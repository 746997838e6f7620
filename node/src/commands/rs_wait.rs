//! `leasehold rs drain --wait`: waits until a real server's connections have ended.

use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use leasehold_proto::control::{CountConnectionsRequest, CountConnectionsResponse};
use tonic::Code;

use crate::support::client::{Target, code_of, if_too_old};

/// A holder reads its whole connection table for a count, so a slow count is repeated less often.
const PAUSE_FACTOR: u32 = 4;
/// Within this time, a holder programs the drain and a handshake that was under way ends.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// Returns once two counts in a row have found no connection.
pub(super) fn wait_until_drained(
    target: &Target,
    request: &CountConnectionsRequest,
    timeout: Duration,
) -> anyhow::Result<()> {
    let until = Instant::now() + timeout;
    let mut was_idle = false;
    loop {
        let begun = Instant::now();
        let count = target.ask(async |mut client| client.count_connections(request.clone()).await);
        let obstacle = match count {
            Ok(count) => obstacle(count).map(|why| anyhow!(why)),
            // The holder may be changing, or this member's daemon restarting.
            Err(error) if code_of(&error).is_none_or(|code| code == Code::Unavailable) => {
                Some(error)
            }
            Err(error) => {
                let too_old = "this member runs an earlier version, which lacks --wait; watch \
                               `leasehold rs list` on the holder";
                return Err(if_too_old(too_old)(error))
                    .context("the real server is drained, but its connections can't be counted");
            }
        };
        match obstacle {
            None if was_idle => return Ok(()),
            Some(why) if Instant::now() >= until => {
                bail!(
                    "the drain is not over after {}: {why:#}",
                    humantime::format_duration(timeout)
                );
            }
            None | Some(_) => was_idle = obstacle.is_none(),
        }
        let left = until.saturating_duration_since(Instant::now());
        std::thread::sleep((begun.elapsed() * PAUSE_FACTOR).min(left).max(MIN_PAUSE));
    }
}

fn obstacle(count: CountConnectionsResponse) -> Option<String> {
    const REMEDY: &str = "the server stays drained, so run the command again to wait longer";
    match count.open {
        _ if count.is_in_service => Some(
            "a holder still gives the server new connections; see `leasehold rs list`".to_owned(),
        ),
        0 => None,
        1 => Some(format!("1 connection is still open; {REMEDY}")),
        open => Some(format!("{open} connections are still open; {REMEDY}")),
    }
}
