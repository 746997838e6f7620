//! Shows on a terminal what a command is waiting for, and for how long.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use leasehold_daemon::support::out::StatusLine;
use leasehold_proto::control::HistoryRequest;

use super::client::Client;

/// The refresh interval. A call that finishes sooner shows no progress line.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// Awaits `change`. Meanwhile, polls `node` and shows the progress of replication.
pub(crate) async fn with_replication_progress<T>(
    mut node: Client,
    change: impl Future<Output = T>,
) -> T {
    let mut percent = None;
    let step = async || {
        let answer = node.history(HistoryRequest { local: true, limit: 1 }).await;
        percent = answer.ok().and_then(|history| history.get_ref().incoming_percent).or(percent);
        percent.map_or("checking".to_owned(), |percent| format!("replicating: {percent} %"))
    };
    with_progress(change, step).await
}

/// Awaits `answer`. Meanwhile, shows `doing` and the elapsed time.
pub(crate) async fn with_elapsed_time<T>(doing: &str, answer: impl Future<Output = T>) -> T {
    with_progress(answer, async || doing.to_owned()).await
}

/// Awaits `work`. Meanwhile, shows the text of `step` and the elapsed time.
async fn with_progress<T>(
    work: impl Future<Output = T>,
    mut step: impl AsyncFnMut() -> String,
) -> T {
    let show = async {
        let begun = Instant::now();
        let mut line = StatusLine::default();
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            line.show(&format!("{} ({} s)", step().await, begun.elapsed().as_secs()));
        }
    };
    tokio::select! {
        done = work => done,
        never = show, if std::io::stderr().is_terminal() => never,
    }
}
