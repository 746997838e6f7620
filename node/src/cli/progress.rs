//! Shows on a terminal what a command is waiting for, and for how long.

use std::convert::Infallible;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use leasehold_proto::control::HistoryRequest;
use leasehold_proto::control::control_client::ControlClient;
use tonic::transport::Channel;

use crate::support::out::StatusLine;

/// The refresh interval. A call that finishes sooner shows no progress line.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// Awaits `change`. Meanwhile, polls `node` and shows the progress of replication.
pub(super) async fn with_replication_progress<T>(
    node: ControlClient<Channel>,
    change: impl Future<Output = T>,
) -> T {
    tokio::select! {
        done = change => done,
        never = show(node), if std::io::stderr().is_terminal() => match never {},
    }
}

/// Awaits `answer`. Meanwhile, shows `doing` and the elapsed time.
pub(super) async fn with_elapsed_time<T>(doing: &str, answer: impl Future<Output = T>) -> T {
    tokio::select! {
        done = answer => done,
        never = count(doing), if std::io::stderr().is_terminal() => match never {},
    }
}

async fn count(doing: &str) -> Infallible {
    let (begun, mut line) = (Instant::now(), StatusLine::default());
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        line.show(&format!("{doing} ({} s)", begun.elapsed().as_secs()));
    }
}

async fn show(mut node: ControlClient<Channel>) -> Infallible {
    let (begun, mut line) = (Instant::now(), StatusLine::default());
    let mut step = "checking".to_owned();
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        let answer = node.history(HistoryRequest { local: true, limit: 1 }).await;
        if let Some(percent) = answer.ok().and_then(|history| history.get_ref().incoming_percent) {
            step = format!("replicating: {percent} %");
        }
        line.show(&format!("{step} ({} s)", begun.elapsed().as_secs()));
    }
}
