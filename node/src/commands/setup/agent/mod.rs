//! `setup-agent`: does the work of `setup` on one host. It reads a request from each line of its input,
//! and prints each result as JSON behind the mark. Both ends are of the same version.

mod install;
mod lock;
mod ports;
mod survey;
mod vips;

use std::io::BufRead;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use leasehold_daemon::support::out;
use leasehold_model::Config;
use leasehold_node_core::setup::Firewall;
use serde::{Deserialize, Serialize};
use serde_json::{Value, to_value};

use super::package::Format;
use super::shell::MARK;
use crate::commands::{migrate, show, wait};
use crate::support::client::Target;
pub(super) use install::Secrets;
pub(super) use ports::Peer;

/// Requests have secrets, so this type is not `Debug`.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// `file` is the finished cluster file, if there is one.
    Survey {
        file: Option<String>,
        listens_for_adverts: bool,
    },
    /// For the director of this name.
    ReadKeepalived(String),
    ProbeVips {
        director: String,
        config: Box<Config>,
    },
    /// Answers on this address, until `StopListening`.
    Listen(String),
    Reach(Vec<Peer>),
    StopListening,
    /// Installs the uploaded package, or else the agent's own binary.
    Install(Option<Format>),
    OpenFirewall {
        firewall: Firewall,
        address: String,
    },
    /// Creates the secret at this path unless there is one.
    Secrets(PathBuf),
    /// Writes a new file that only root can read.
    Create {
        path: PathBuf,
        text: String,
    },
    /// Enables and starts this unit.
    Start(String),
    /// Why the cluster is not ready.
    Obstacle,
    Rehearse(Box<Config>),
    Status,
}

pub(crate) fn serve(target: &Target) -> anyhow::Result<()> {
    lock::take()?;
    out::data(MARK)?;
    let mut listener = None;
    for line in std::io::stdin().lock().lines() {
        // The parser's message could quote a secret.
        let request = serde_json::from_str(&line?).ok();
        let request =
            request.context("this host has another build of this version; run setup here")?;
        let _working = lock::keep_while_working();
        let result = handle(target, request, &mut listener).map_err(|why| format!("{why:#}"));
        out::data(&format!("\n{MARK}{}", serde_json::to_string(&result)?))?;
    }
    Ok(())
}

fn handle(
    target: &Target,
    request: Request,
    listener: &mut Option<ports::Listener>,
) -> anyhow::Result<Value> {
    let result = match request {
        Request::Survey { file, listens_for_adverts } => {
            to_value(survey::survey(target, file.as_deref(), listens_for_adverts)?)
        }
        Request::ReadKeepalived(director) => to_value(super::keepalived::record(&director)?),
        Request::ProbeVips { director, config } => to_value(vips::probe(&director, *config)?),
        Request::Listen(address) => {
            *listener = Some(ports::Listener::open(&address)?);
            Ok(Value::Null)
        }
        Request::Reach(peers) => to_value(ports::reach(&peers)),
        Request::StopListening => {
            *listener = None;
            Ok(Value::Null)
        }
        Request::Install(format) => to_value(install::install(format)?),
        Request::OpenFirewall { firewall, address } => to_value(ports::open(firewall, &address)?),
        Request::Secrets(path) => to_value(install::secrets(&path)?),
        Request::Create { path, text } => to_value(install::create_private(&path, &text)?),
        Request::Start(unit) => to_value(install::start(&unit)?),
        Request::Obstacle => {
            to_value(wait::check_ready(target).err().map(|why| format!("{why:#}")))
        }
        Request::Rehearse(config) => {
            to_value(migrate::rehearse_unless_configured(target, &config)?)
        }
        Request::Status => to_value(show::fetch_text(target)?),
    };
    Ok(result?)
}

/// Returns a program's output. The error has what it printed, on one line.
fn run(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("running {program}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    let said = Vec::from_iter(said.split_whitespace()).join(" ");
    ensure!(output.status.success(), "`{program} {}` failed: {said}", arguments.join(" "));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
