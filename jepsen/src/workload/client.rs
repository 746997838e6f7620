//! Connects to the control API, and classifies errors as failed or in doubt.

use std::path::Path;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use leasehold_proto::control::control_client::ControlClient;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

/// Short, since connecting to a Unix socket succeeds or fails at once.
const CONNECT_WITHIN: Duration = Duration::from_secs(1);

/// The outcome of an operation that got no successful reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The operation certainly did not take effect, and never will.
    Failed(String),
    /// The operation may have taken effect, or may still do so.
    InDoubt(String),
}

/// Connects to a member's control socket. Each operation has its own connection, so a refused
/// connection proves that the request was never sent.
///
/// # Errors
/// If the connection fails. No request was sent then.
pub async fn connect(data_dir: &Path) -> Result<ControlClient<Channel>, Ended> {
    let path = data_dir.join("control.sock");
    let connect = tower::service_fn(move |_| {
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(TokioIo::new) }
    });
    let endpoint = Endpoint::from_static("http://localhost");
    let connecting = endpoint.connect_with_connector(connect);
    match tokio::time::timeout(CONNECT_WITHIN, connecting).await {
        Ok(Ok(channel)) => Ok(ControlClient::new(channel)),
        Ok(Err(error)) => Err(Ended::Failed(format!("not connected: {error}"))),
        Err(_) => Err(Ended::Failed("not connected in time".to_owned())),
    }
}

/// Classifies a call's error. By the specification, nothing has changed if a member replies
/// `UNAVAILABLE` or `ABORTED`, or rejects the request as invalid. A broken connection leaves the
/// call in doubt.
#[must_use]
pub fn classify(status: &Status) -> Ended {
    let text = format!("{:?}: {}", status.code(), status.message());
    let broke = std::error::Error::source(status).is_some();
    match status.code() {
        Code::Aborted
        | Code::FailedPrecondition
        | Code::InvalidArgument
        | Code::NotFound
        | Code::Unavailable
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::ResourceExhausted
        | Code::Unimplemented
            if !broke =>
        {
            Ended::Failed(text)
        }
        Code::Ok
        | Code::Cancelled
        | Code::Unknown
        | Code::InvalidArgument
        | Code::DeadlineExceeded
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::ResourceExhausted
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::Internal
        | Code::Unavailable
        | Code::DataLoss
        | Code::Unauthenticated => Ended::InDoubt(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_call_failed_and_a_broken_call_is_in_doubt() {
        let failed = |status: &Status| matches!(classify(status), Ended::Failed(_));
        assert!(failed(&Status::aborted("a conflict")));
        assert!(failed(&Status::unavailable("no leader")));
        assert!(!failed(&Status::deadline_exceeded("it is not known")));
        assert!(!failed(&Status::internal("a fault")));
        let broken = Status::from_error(Box::new(std::io::Error::other("reset")));
        assert!(!failed(&broken));
        let mut broken = Status::unavailable("connection lost");
        broken.set_source(std::sync::Arc::new(std::io::Error::other("reset")));
        assert!(!failed(&broken));
    }
}
