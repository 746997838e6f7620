//! `--wait` of `leasehold rs drain` and `rs enable`: waits until a real server's connections have
//! ended, or until it gets clients.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use leasehold_model::Rest;
use leasehold_proto::control::{CountConnectionsRequest, CountConnectionsResponse};
use tonic::Code;

use crate::support::client::{Target, code_of};

/// A holder reads its whole connection table for a count, so a slow count is repeated less often.
/// Within the shortest pause, a holder programs the drain and a handshake that was under way ends.
const REST: Rest = Rest::new(4, Duration::from_secs(60)).at_least(Duration::from_secs(1));
/// The pause between two questions that need no count.
const STATE_PAUSE: Duration = Duration::from_millis(100);

const EARLIER_VERSION: &str = "this member or the holder runs an earlier version, which lacks \
                               --wait; watch `leasehold rs list`";

/// A drain that is not over.
pub(super) struct Unfinished {
    pub(super) why: String,
    /// `None` if the connections could not be counted.
    pub(super) open: Option<u64>,
}

/// Returns `None` once two counts in a row have found no connection.
pub(super) fn wait_until_drained(
    target: &Target,
    request: &CountConnectionsRequest,
    timeout: Duration,
) -> anyhow::Result<Option<Unfinished>> {
    let until = Instant::now() + timeout;
    let mut was_idle = false;
    loop {
        let begun = Instant::now();
        let count = ask_holders(target, request)
            .context("the real server is drained, but its connections can't be counted")?;
        let obstacle =
            count.map_or_else(|why| Some(Unfinished { why, open: None }), drain_obstacle);
        match obstacle {
            None if was_idle => return Ok(None),
            Some(_) if Instant::now() >= until => return Ok(obstacle),
            None | Some(_) => was_idle = obstacle.is_none(),
        }
        let left = until.saturating_duration_since(Instant::now());
        std::thread::sleep(REST.after(begun.elapsed()).min(left).max(REST.shortest));
    }
}

pub(super) fn wait_until_used(
    target: &Target,
    request: &CountConnectionsRequest,
    timeout: Duration,
) -> anyhow::Result<()> {
    const DOING: &str = "the real server is enabled, but its state can't be read";
    let until = Instant::now() + timeout;
    loop {
        let why = match ask_holders(target, request).context(DOING)? {
            Ok(count) => count.why_unused.context(EARLIER_VERSION).context(DOING)?,
            Err(why) => why,
        };
        if why.is_empty() {
            return Ok(());
        }
        ensure!(
            Instant::now() < until,
            "the real server gets no clients after {}: {why}; it stays enabled, so see \
             `leasehold rs list`",
            humantime::format_duration(timeout)
        );
        std::thread::sleep(STATE_PAUSE);
    }
}

/// The outer error ends the wait. The inner error says why there is no answer for now.
fn ask_holders(
    target: &Target,
    request: &CountConnectionsRequest,
) -> anyhow::Result<Result<CountConnectionsResponse, String>> {
    match target.ask(async |mut client| client.count_connections(request.clone()).await) {
        Ok(count) => Ok(Ok(count)),
        // The holder may be changing, or this member's daemon restarting.
        Err(error) if code_of(&error).is_none_or(|code| code == Code::Unavailable) => {
            Ok(Err(format!("{error:#}")))
        }
        Err(error) => Err(error),
    }
}

fn drain_obstacle(count: CountConnectionsResponse) -> Option<Unfinished> {
    let why = match count.open {
        _ if count.is_in_service => "a holder still gives the server new connections".to_owned(),
        0 => return None,
        1 => "1 connection is still open".to_owned(),
        open => format!("{open} connections are still open"),
    };
    Some(Unfinished { why, open: Some(count.open) })
}
