//! Connects to a daemon: to the local daemon over its Unix socket, or to a remote daemon over TLS.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use hyper_util::rt::TokioIo;
use leasehold_daemon::api::errors::{Advice, reworded};
use leasehold_daemon::api::limits::{LONGEST_CALL, MESSAGE_LIMIT};
use leasehold_daemon::member::dial::cause;
use leasehold_model::RefusalCode;
use leasehold_proto::control::control_client::ControlClient;
use leasehold_proto::refusal;
use leasehold_raft::identity::Directory;
use tokio::net::UnixStream;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::interrupt;
use super::remote::Remote;
use crate::args::Arguments;

pub(crate) type Client = ControlClient<Channel>;

#[derive(Clone)]
pub(crate) struct Target {
    /// For calls that change the cluster: the command that shows whether the change was applied.
    verify_with: Option<&'static str>,
    timeout: Duration,
    data_dir: PathBuf,
    connect: Option<Remote>,
}

/// An error status that a call to the daemon returned.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.message())]
pub(crate) struct CallError(pub(crate) tonic::Status);

/// The request timeout: longer than any wait in the daemon.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The size limit of a response. The status JSON is several times as long as the configuration.
pub(crate) const RESPONSE_LIMIT: usize = 8 * MESSAGE_LIMIT;

impl From<&Arguments> for Target {
    fn from(arguments: &Arguments) -> Self {
        let certificate =
            if arguments.connect.is_empty() { None } else { arguments.certificate.clone() };
        let connect = certificate.map(|certificate| Remote::new(&arguments.connect, certificate));
        Self {
            data_dir: arguments.data_dir.clone(),
            connect,
            timeout: REQUEST_TIMEOUT,
            verify_with: None,
        }
    }
}

impl Target {
    /// The same target with a longer timeout, for calls that may replicate a large configuration.
    pub(crate) fn with_long_timeout(&self) -> Self {
        Self { timeout: LONGEST_CALL, ..self.clone() }
    }

    /// The same target, for a call that changes the cluster. If the outcome is unknown, the error
    /// refers the operator to the subcommand `verify_with`.
    pub(crate) fn changing(&self, verify_with: &'static str) -> Self {
        Self { verify_with: Some(verify_with), ..self.clone() }
    }

    /// The same target, for a call that creates a revision unless it is a dry run.
    pub(crate) fn revising(&self, dry_run: bool) -> Self {
        if dry_run { self.clone() } else { self.changing("history") }
    }

    /// The local daemon of another data directory.
    pub(crate) fn in_directory(&self, data_dir: PathBuf) -> Self {
        Self { data_dir, ..self.clone() }
    }

    /// Connects to the daemon, and runs `work` with the client.
    pub(crate) fn call<T>(
        &self,
        work: impl AsyncFnOnce(Client) -> tonic::Result<T>,
    ) -> anyhow::Result<T> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let call = async {
            let client = ControlClient::new(self.channel().await?);
            let client = client
                .max_decoding_message_size(RESPONSE_LIMIT)
                .max_encoding_message_size(MESSAGE_LIMIT);
            work(client).await.map_err(|status| {
                let message = with_advice(&status, self.verify_with);
                let error = reworded(&status, message);
                let may_be_applied = self.verify_with.is_some() && status.source().is_some();
                CallError(if may_be_applied { Advice::CheckOutcome.add_to(error) } else { error })
                    .into()
            })
        };
        match self.verify_with {
            Some(command) => runtime.block_on(interrupt::warn_during(command, call)),
            None => runtime.block_on(call),
        }
    }

    /// Makes one call, and returns the reply's message.
    pub(crate) fn ask<T>(
        &self,
        call: impl AsyncFnOnce(Client) -> tonic::Result<tonic::Response<T>>,
    ) -> anyhow::Result<T> {
        self.call(call).map(tonic::Response::into_inner)
    }

    pub(crate) fn data_dir(&self) -> &PathBuf {
        &self.data_dir
    }

    /// Whether the target is a remote daemon (`--connect`).
    pub(crate) fn is_remote(&self) -> bool {
        self.connect.is_some()
    }

    /// Another node, with the same client certificate. `None` if the target is not remote.
    pub(crate) fn redirected(&self, address: &str) -> Option<Self> {
        let remote = Remote::new(&[address.to_owned()], self.connect.clone()?.certificate);
        Some(Self { connect: Some(remote), ..self.clone() })
    }

    /// For a command that acts on "this member" unless it is given a name.
    pub(crate) fn require_one_member(&self) -> anyhow::Result<()> {
        ensure!(
            self.connect.as_ref().is_none_or(|remote| remote.addresses.len() == 1),
            "--connect has several hosts, so there is no default member; name one"
        );
        Ok(())
    }

    pub(crate) async fn channel(&self) -> anyhow::Result<Channel> {
        if let Some(remote) = &self.connect {
            return remote.connect(self.timeout).await;
        }
        let path = Directory::control_socket(&self.data_dir)?;
        let shown = path.display().to_string();
        // The URL is a placeholder: the connector below opens the Unix socket.
        let endpoint = Endpoint::from_static("http://localhost").timeout(self.timeout);
        let connect = service_fn(move |_| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        endpoint.connect_with_connector(connect).await.map_err(|error| {
            let why = cause(&error);
            let is_denied =
                |error: &std::io::Error| error.kind() == std::io::ErrorKind::PermissionDenied;
            if anyhow::Chain::new(&error).any(|error| error.downcast_ref().is_some_and(is_denied)) {
                return anyhow!("no permission to use {shown}; run the command as root, with sudo");
            }
            let advice = super::units::advice_without_daemon(&self.data_dir);
            anyhow!("no daemon answers on {shown} ({why}); {advice}")
        })
    }
}

/// The message for a failed call: the daemon's reason, and a remedy unless the reason has one.
fn with_advice(status: &tonic::Status, verify_with: Option<&str>) -> String {
    let verify = |command: &str| format!("check with `leasehold {command}` before you try again");
    // A status with a source is a transport error. Report the source, because the status's own
    // message is uninformative.
    if let Some(source) = status.source() {
        let reason = format!(
            "the daemon did not reply ({}): it exited, is cut off or has too many clients",
            cause(source)
        );
        let Some(command) = verify_with else { return reason };
        return format!("{reason}; the change may have been applied, so {}", verify(command));
    }
    let mut message = status.message().to_owned();
    if Advice::CheckQuorum.is_in(status) {
        message += "; check with `leasehold status` that a majority of the voters is up";
    } else if let Some(command) = verify_with
        && Advice::CheckOutcome.is_in(status)
    {
        message += &format!("; {}", verify(command));
    }
    message
}

/// The code of the daemon's error, unless the call failed in another way.
pub(crate) fn code_of(error: &anyhow::Error) -> Option<Code> {
    error.downcast_ref().map(|CallError(status)| status.code())
}

/// Whether the call may have changed the cluster, although it has failed.
pub(crate) fn may_be_applied(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|CallError(status)| Advice::CheckOutcome.is_in(status))
}

/// Why the daemon has refused the call, if the refusal has a code.
pub(crate) fn refusal_of(error: &anyhow::Error) -> Option<RefusalCode> {
    error.downcast_ref().and_then(|CallError(status)| refusal::code_of(status))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_LEADER: &str = "no leader accepted the change within 2s; the change was not made";
    const REMEDY: &str = "check with `leasehold status` that a majority of the voters is up";

    #[test]
    fn a_refusal_has_its_reason_effect_and_remedy_once() {
        let status = Advice::CheckQuorum.add_to(tonic::Status::unavailable(NO_LEADER));
        let full = format!("{NO_LEADER}; {REMEDY}");
        assert_eq!(with_advice(&status, Some("history")), full);
        assert_eq!(with_advice(&status, None), full);
        assert_eq!(with_advice(&tonic::Status::unavailable(&full), Some("history")), full);
    }

    #[test]
    fn a_change_that_may_have_been_applied_is_never_reported_as_not_applied() {
        let advice = |status| with_advice(&status, Some("history"));
        let stopping = "this member is stopping";
        assert_eq!(advice(tonic::Status::unavailable(stopping)), stopping);
        let verify = "check with `leasehold history` before you try again";
        let unknown = "the outcome is unknown: the leader changed";
        assert_eq!(
            advice(Advice::CheckOutcome.add_to(tonic::Status::deadline_exceeded(unknown))),
            format!("{unknown}; {verify}")
        );
        let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        let broken = advice(tonic::Status::from_error(Box::new(reset)));
        assert!(broken.ends_with(&format!("may have been applied, so {verify}")), "{broken}");
    }
}
