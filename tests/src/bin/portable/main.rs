//! Tests a release on other systems and in containers. `.ci/system/portable` prepares and runs it.
#![expect(clippy::print_stdout, reason = "the results are this program's output")]

mod containers;
mod system;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use leasehold_lab::{Mac, Observer, Returns, until};
use leasehold_tests::recipes::VIP;

/// Enough for an emulated start.
const LONG: Duration = Duration::from_secs(120);

/// Half the ttl of the profile `wan`. No fault here makes clients wait for a lease to expire.
const MAX_OUTAGE_MS: u64 = 3000;

const INSTANCE: &str = r#"
[instance.web]
virtual_router_id = 51
interface = "eth0"
virtual_ipaddress = ["192.168.1.100/24"]
"#;

fn main() -> Result<()> {
    leasehold_lab::sweep();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [bundle] => containers::run(Path::new(bundle)),
        [processor, kernel, root, binary] => {
            system::run(processor, [kernel, root, binary].map(Path::new))
        }
        _ => bail!("run this by `sh .ci/system/portable`"),
    }
}

/// Waits until a director other than `old` has answered for a while, and returns it.
fn wait_for_holder(observer: &Observer, old: Option<Mac>) -> Result<Mac> {
    let last = || {
        observer
            .snapshot()
            .reply_runs(VIP)
            .pop()
            .filter(|run| Some(run.mac) != old && run.replies > 50)
    };
    Ok(until("a new holder", LONG, last)?.mac)
}

fn judge(what: &str, observer: Observer) -> Result<()> {
    let seen = observer.stop()?;
    let outage_ms =
        seen.outage(VIP, seen.started_ns).map_or(0, |outage| outage.length_ns / 1_000_000);
    let duplicates = seen.duplicates(VIP, Returns::AtMost(0));
    println!("{what}: down for {outage_ms} ms, {} duplicates", duplicates.len());
    ensure!(duplicates.is_empty(), "{duplicates:?}");
    ensure!(outage_ms <= MAX_OUTAGE_MS, "{what}: an outage of {MAX_OUTAGE_MS} ms is allowed");
    Ok(())
}
