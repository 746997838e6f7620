//! Notices a daemon that is older than this command, as between the installation of a package and the
//! restart. It would ignore the options that it does not know, and its export has other defaults.

use anyhow::{anyhow, bail};
use leasehold_daemon::support::status::decode;
use leasehold_node_core::observability::status::{Member, Status};
use leasehold_node_core::setup::Version;
use leasehold_proto::control::StatusRequest;
use leasehold_raft::state::FORMAT;
use tonic::Code;

use super::client::{Target, code_of, refusal_of};

/// The daemon's version, if that is older than this command's.
pub(crate) fn older_daemon(target: &Target) -> anyhow::Result<Option<Version>> {
    let status = members(target)?;
    let own = status.nodes.iter().find(|member| member.name == status.node.name);
    let version = own.and_then(|member| Version::parse(member.version.as_deref()?));
    Ok(version.filter(|version| Some(*version) < Version::parse(env!("CARGO_PKG_VERSION"))))
}

/// Refuses `what` if the daemon is older than this command.
pub(crate) fn require_current_daemon(target: &Target, what: &str) -> anyhow::Result<()> {
    let Some(version) = older_daemon(target)? else { return Ok(()) };
    bail!(
        "{what} needs a daemon of this command's version, but this one runs {version}; nothing was \
         changed; upgrade and restart it first, or use a director that is upgraded"
    )
}

/// Refuses `what` while any member runs an earlier version.
pub(crate) fn require_current_members(target: &Target, what: &str) -> anyhow::Result<()> {
    let is_older = |member: &Member| member.format.is_some_and(|format| format < FORMAT);
    let Some(older) = members(target)?.nodes.into_iter().find(is_older) else { return Ok(()) };
    bail!(
        "{} runs an earlier version, which lacks {what}; nothing was changed; upgrade it first",
        older.name
    )
}

fn members(target: &Target) -> anyhow::Result<Status> {
    let request = StatusRequest { members_only: true, ..StatusRequest::default() };
    decode(&target.ask(async |mut client| client.status(request).await)?.json)
}

/// Adds advice if an older daemon has found a change invalid, as it does a setting that it lacks.
pub(crate) fn advise_upgrade(
    error: anyhow::Error,
    older_daemon: impl FnOnce() -> anyhow::Result<Option<Version>>,
) -> anyhow::Error {
    if code_of(&error) == Some(Code::InvalidArgument)
        && refusal_of(&error).is_none()
        && let Ok(Some(version)) = older_daemon()
    {
        return anyhow!(
            "{error}; the daemon runs {version}, so for a new setting or default, upgrade and \
             restart it first"
        );
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::client::CallError;

    #[test]
    fn only_an_older_daemon_that_finds_a_change_invalid_is_to_be_upgraded() {
        let message = |code, version| {
            let error = CallError(tonic::Status::new(code, "unknown field")).into();
            advise_upgrade(error, || Ok(Version::parse(version))).to_string()
        };
        let advised = message(Code::InvalidArgument, "0.6.0");
        assert!(advised.starts_with("unknown field; the daemon runs 0.6.0, so"), "{advised}");
        assert_eq!(message(Code::InvalidArgument, ""), "unknown field");
        assert_eq!(message(Code::Aborted, "0.6.0"), "unknown field");
    }
}
