//! `wait`: returns once every member is up and every instance is served.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use leasehold_daemon::support::out;
use leasehold_node_core::observability::status::Readiness;

use super::health;
use super::show;
use crate::args::Output;
use crate::support::client::Target;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) fn wait(target: &Target, timeout: Duration, output: Output) -> anyhow::Result<()> {
    let until = Instant::now() + timeout;
    loop {
        match check_ready(target) {
            Ok(headline) => return out::done(&headline, false, output.json),
            Err(why) if Instant::now() >= until => {
                let waited = humantime::format_duration(timeout);
                return Err(why).context(format!("the cluster is not ready after {waited}"));
            }
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Returns the verdict's headline if the cluster is ready.
fn check_ready(target: &Target) -> anyhow::Result<String> {
    let status = show::fetch(target)?;
    let health = health::of_status(&status)?;
    match status.obstacle(Readiness::Serving) {
        Some(why) => bail!(why),
        None => Ok(health.headline.clone()),
    }
}
