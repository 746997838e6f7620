//! Keeps connections to one server open between requests.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hyper::Request;

use super::{Client, Connection, Reply};

/// A connection that has been idle for longer is not used, since it may have died unnoticed.
const IDLE_MAX: Duration = Duration::from_secs(8);

/// Whether to repeat a request that fails on a kept connection. The server may have executed it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resend {
    Once,
    Never,
}

pub(crate) struct Pool {
    client: Client,
    body_max: usize,
    /// Each with the end of its last request, the latest last.
    idle: Mutex<Vec<(Connection, Instant)>>,
}

impl Pool {
    pub(crate) fn new(client: Client, body_max: usize) -> Self {
        Self { client, body_max, idle: Mutex::default() }
    }

    /// The caller limits the time. Dropping the future resets the connection.
    pub(crate) async fn send(
        &self,
        request: Request<String>,
        resend: Resend,
    ) -> anyhow::Result<Reply> {
        let kept = self.idle().pop();
        if let Some((mut connection, _)) = kept
            && connection.is_ready().await
        {
            let result = self.send_on(connection, request.clone()).await;
            if result.is_ok() || resend == Resend::Never {
                return result;
            }
        }
        let connection = self.client.open(request.uri(), true).await?;
        self.send_on(connection, request).await
    }

    async fn send_on(
        &self,
        mut connection: Connection,
        request: Request<String>,
    ) -> anyhow::Result<Reply> {
        let reply = connection.exchange(request, Some(self.body_max)).await?;
        self.idle().push((connection, Instant::now()));
        Ok(reply)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(Connection, Instant)>> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|(_, since)| since.elapsed() < IDLE_MAX);
        idle
    }
}
