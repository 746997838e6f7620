//! Logging for the daemon and the guard: to the journal under systemd, otherwise to standard error.

mod journal;
mod queue;
mod recent;

use std::io::{self, IsTerminal};
use std::sync::OnceLock;

use tracing::Level;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, fmt};

pub(crate) use journal::name_node;
pub use queue::flush;
pub(crate) use recent::recent_lines;

use journal::{Entries, Journal};

/// The target of lines that an operator asked for. They are logged whatever the level.
pub(crate) const REQUESTED: &str = "leasehold::requested";

static FILTER: OnceLock<String> = OnceLock::new();

/// Starts logging. `level` overrides `RUST_LOG`.
pub fn start(level: Option<Level>) -> io::Result<()> {
    let directives = directives(level, std::env::var(EnvFilter::DEFAULT_ENV).ok());
    let filter = EnvFilter::new(format!("{},{REQUESTED}=info", FILTER.get_or_init(|| directives)));
    let subscriber = tracing_subscriber::registry().with(filter);
    if let Some(journal) = Journal::connect() {
        subscriber.with(Entries(queue::start(journal)?)).init();
        return Ok(());
    }
    let lines = fmt::layer()
        .with_writer(queue::start(io::stderr())?)
        // By default a failed write panics, and a full disk must not end the daemon.
        .log_internal_errors(false)
        .with_ansi(io::stderr().is_terminal());
    subscriber.with(lines).init();
    Ok(())
}

/// The environment variable that gives a child process the same log filter.
pub(crate) fn environment() -> Option<(&'static str, &'static str)> {
    FILTER.get().map(|filter| (EnvFilter::DEFAULT_ENV, filter.as_str()))
}

/// Builds the log filter. A bare `debug` or `trace` applies only to Leasehold's modules, because
/// the libraries log too much at those levels.
fn directives(level: Option<Level>, rust_log: Option<String>) -> String {
    let rust_log = rust_log.filter(|text| !text.is_empty() && EnvFilter::try_new(text).is_ok());
    let own = match (level, rust_log) {
        (Some(level), _) => level.into(),
        (None, None) => LevelFilter::INFO,
        (None, Some(text)) => match text.parse() {
            Ok(level) => level,
            Err(_) => return with_module_paths(&text),
        },
    };
    format!("{},leasehold={own},openraft=off", own.min(LevelFilter::INFO))
}

/// Expands short targets: `leasehold::vrrp` means `leasehold::director::vrrp`. A module that has
/// moved is also found by its earlier path.
fn with_module_paths(filter: &str) -> String {
    let expand = |directive: &str| {
        let rest = directive.strip_prefix("leasehold::")?;
        if let Some(module) = rest.strip_prefix("api::grpc::")
            && ["alerts", "status", "timing"].iter().any(|moved| module.starts_with(moved))
        {
            return Some(format!("leasehold::api::{module}"));
        }
        let (name, rest) = rest.split_at(rest.find([':', '=', '[']).unwrap_or(rest.len()));
        let folder = match name {
            "adverts" | "guard" | "health" | "kernel" | "lease" | "notify" | "script"
            | "services" | "tracking" | "vrrp" => "director",
            "dial" | "events" | "own_address" => "member",
            "http" | "metrics" => "api",
            "log" | "priority" | "thread" => "support",
            "cluster" => return Some(format!("leasehold::member{rest}")),
            "reach" => return Some(format!("leasehold::director::connectivity{rest}")),
            "remainders" => return Some(format!("leasehold::director::leftovers{rest}")),
            _ => return None,
        };
        Some(format!("leasehold::{folder}::{name}{rest}"))
    };
    let directives = filter.split(',').map(|text| expand(text).unwrap_or_else(|| text.to_owned()));
    directives.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_level_excludes_libraries_and_a_filter_is_unchanged() {
        let of = |level, rust_log: &str| directives(level, Some(rust_log.to_owned()));
        assert_eq!(of(None, ""), "info,leasehold=info,openraft=off");
        assert_eq!(of(None, "debug"), "info,leasehold=debug,openraft=off");
        assert_eq!(of(None, "info,openraft=debug"), "info,openraft=debug");
        assert_eq!(of(Some(Level::WARN), "h2=trace"), "warn,leasehold=warn,openraft=off");
    }

    #[test]
    fn an_earlier_path_selects_the_moved_module() {
        assert_eq!(
            with_module_paths("leasehold::api::grpc::alerts::send=off,leasehold::api::grpc::wait"),
            "leasehold::api::alerts::send=off,leasehold::api::grpc::wait"
        );
    }

    #[test]
    fn a_short_target_selects_its_module() {
        let filter =
            "info,leasehold::vrrp=debug,leasehold::cluster::address,leasehold::grants=debug";
        assert_eq!(
            directives(None, Some(filter.to_owned())),
            "info,leasehold::director::vrrp=debug,leasehold::member::address,leasehold::grants=debug"
        );
    }
}
