//! Connects to a daemon: to the local daemon over its Unix socket, or to a remote daemon over TLS.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use hyper_util::rt::TokioIo;
use leasehold_proto::control::control_client::ControlClient;
use leasehold_raft::identity::{ClientCertificate, Directory};
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::args::Arguments;
use crate::api::grpc::serve::{LONGEST_CALL, MESSAGE_LIMIT};
use crate::member::dial::cause;

#[derive(Clone)]
pub(super) struct Target {
    patience: Duration,
    data_dir: PathBuf,
    connect: Option<(String, PathBuf)>,
}

/// An error status that a call to the daemon returned.
#[derive(Debug, thiserror::Error)]
#[error("{}", words(.0))]
pub(super) struct Answer(pub(super) tonic::Status);

/// The request timeout: longer than any wait in the daemon.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// The size limit of a response. The status JSON is several times as long as the configuration.
const ANSWER_LIMIT: usize = 8 * MESSAGE_LIMIT;

const ALIVE_EVERY: Duration = Duration::from_secs(5);
/// On a slow link, a keepalive ping queues behind the file that is being sent.
const ALIVE_WITHIN: Duration = Duration::from_secs(20);

impl From<&Arguments> for Target {
    fn from(arguments: &Arguments) -> Self {
        let connect = arguments.connect.clone().zip(arguments.certificate.clone());
        Self { data_dir: arguments.data_dir.clone(), connect, patience: ANSWER_WITHIN }
    }
}

impl Target {
    /// The same target with a longer timeout, for calls that may replicate a large configuration.
    pub(super) fn patient(&self) -> Self {
        Self { patience: LONGEST_CALL, ..self.clone() }
    }

    /// Connects to the daemon, and runs `work` with the client.
    pub(super) fn call<T>(
        &self,
        work: impl AsyncFnOnce(ControlClient<Channel>) -> Result<T, tonic::Status>,
    ) -> anyhow::Result<T> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let client = ControlClient::new(self.channel().await?);
            let client = client
                .max_decoding_message_size(ANSWER_LIMIT)
                .max_encoding_message_size(MESSAGE_LIMIT);
            work(client).await.map_err(|status| Answer(status).into())
        })
    }

    pub(super) fn data_dir(&self) -> &PathBuf {
        &self.data_dir
    }

    /// Whether the target is a remote daemon (`--connect`).
    pub(super) fn is_remote(&self) -> bool {
        self.connect.is_some()
    }

    async fn channel(&self) -> anyhow::Result<Channel> {
        if let Some((address, file)) = &self.connect {
            let text = std::fs::read_to_string(file)
                .with_context(|| format!("reading the client certificate {}", file.display()))?;
            let endpoint = ClientCertificate::parse(&text)?.endpoint(address)?;
            let endpoint = endpoint.connect_timeout(Duration::from_secs(5)).timeout(self.patience);
            // Without keepalives, a watch on a node that lost power would wait for ever.
            let endpoint = endpoint
                .http2_keep_alive_interval(ALIVE_EVERY)
                .keep_alive_timeout(ALIVE_WITHIN)
                .keep_alive_while_idle(true);
            return endpoint.connect().await.map_err(|error| unreachable(address, &error));
        }
        let path = Directory::control_socket(&self.data_dir)?;
        let shown = path.display().to_string();
        // The URL is a placeholder: the connector below opens the Unix socket.
        let endpoint = Endpoint::from_static("http://localhost").timeout(self.patience);
        let connect = service_fn(move |_| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        endpoint.connect_with_connector(connect).await.map_err(|error| {
            let why = cause(&error);
            anyhow!(
                "no daemon answers on {shown} ({why}); start it with `leasehold run`, or check \
                 --data-dir"
            )
        })
    }
}

/// The message for a failed call. A status with a source is a transport error, whose own message is
/// uninformative.
fn words(status: &tonic::Status) -> String {
    match std::error::Error::source(status) {
        None => status.message().to_owned(),
        Some(source) => format!(
            "the daemon did not reply ({}): it exited, is cut off or has too many clients; a \
             change may have been applied, so check before you try again",
            cause(source)
        ),
    }
}

fn unreachable(address: &str, error: &tonic::transport::Error) -> anyhow::Error {
    anyhow!("{address} does not answer as a node of this certificate's cluster: {}", cause(error))
}
