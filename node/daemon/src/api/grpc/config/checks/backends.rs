//! Checks that every director's kernel has IPVS, if the configuration needs it.

use leasehold_model::{Config, Dataplane, Role};
use leasehold_node_config::document;
use leasehold_node_core::lease::leader::Reports;
use leasehold_raft::state::State;

/// The part of the error message between the director's name and the list of settings. The command
/// line searches for this text, to add line numbers.
pub const BEYOND_NFTABLES: &str = " has no IPVS, which these settings need:";
/// The maximum number of settings listed in an error. gRPC clients limit an error to a few
/// kilobytes.
const MAX_LISTED: usize = 12;

/// Whether the configuration needs IPVS on every director.
pub(crate) fn needs_ipvs(config: &Config) -> bool {
    match config.global.dataplane {
        Dataplane::Nftables => false,
        Dataplane::Ipvs => !config.virtual_servers.is_empty(),
        Dataplane::Auto => unsupported_by_nftables(config).is_some(),
    }
}

/// Refuses a configuration if it needs IPVS and a director reports a kernel without IPVS.
pub(crate) fn refuse(config: &Config, state: &State, reports: &Reports) -> Option<String> {
    let without = state.members.iter().find(|(node, member)| {
        let report = reports.get(**node);
        member.role == Role::Director
            && report.is_some_and(|report| report.content.ipvs == Some(false))
    });
    let (_, member) = without?;
    Some(match unsupported_by_nftables(config) {
        Some(why) => format!("the kernel of {}{BEYOND_NFTABLES}\n{why}", member.name),
        None => format!(
            "the kernel of {} has no IPVS; install the module ip_vs, or set dataplane = \"auto\"",
            member.name
        ),
    })
}

fn unsupported_by_nftables(config: &Config) -> Option<String> {
    let faults = document::check_backend(config, Dataplane::Nftables);
    let mut errors = faults.into_iter().filter(|fault| fault.is_error()).map(|fault| fault.message);
    let mut lines: Vec<_> = errors.by_ref().take(MAX_LISTED).collect();
    lines.extend(errors.next().map(|_| "and more".to_owned()));
    (!lines.is_empty()).then(|| lines.join("\n"))
}
