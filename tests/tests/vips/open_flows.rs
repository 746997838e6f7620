//! A former holder sends nothing from a VIP, even though it still has sockets and conntrack
//! entries. Its client ignores announcements and keeps sending to it. Every frame on the link is
//! checked against the grants.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, FLOWS_INSTANCE, FLOWS_VIPS, Plan, SOON};
use leasehold_lab::flows::{LOCAL_PORT, NAT_PORT};
use leasehold_lab::{AcceptingProgram, Carried, Result, find_binary};

/// The daemon checks the fence's position once a second.
const FENCE_RESTORED_WITHIN: Duration = Duration::from_secs(2);

/// Long enough for TCP to retransmit what was lost around the takeover.
const WATCH_AFTER_TAKEOVER: Duration = Duration::from_secs(2);

/// `depose` makes the holder lose the VIPs. The value that `depose` returns is not dropped until
/// the test ends.
fn former_holder_sends_nothing<T>(
    depose: impl FnOnce(&mut Cluster, usize) -> Result<T>,
) -> Result<()> {
    let mut cluster = Cluster::with_flows(&Plan::new(find_binary()?))?;
    let observer = cluster.observe_frames(&FLOWS_VIPS)?;
    let holder = cluster.settled(FLOWS_INSTANCE)?;
    let mac = cluster.nodes()[holder].port.mac;
    cluster.wait_for_flows(holder)?;

    let _kept = depose(&mut cluster, holder)?;
    let next = cluster.wait_for("another holder", |this| {
        this.holder(FLOWS_INSTANCE).filter(|next| *next != holder)
    })?;
    observer.wait_for_other(FLOWS_VIPS[0], mac, SOON)?;
    cluster.wait_for_flows(next)?;
    // Sleeps to give the former holder time to send a stray packet.
    std::thread::sleep(WATCH_AFTER_TAKEOVER);

    let seen = observer.stop()?;
    let duplicates = cluster.summarize(&cluster.duplicates(FLOWS_INSTANCE, &seen)?);
    assert!(duplicates.is_empty(), "{duplicates:#?}");
    let flows = [LOCAL_PORT, NAT_PORT].map(|port| [Carried::Tcp(port), Carried::Udp(port)]);
    for (vip, record) in &seen.records {
        let own = record.frames.iter().filter(|frame| frame.mac == mac);
        let captured: BTreeSet<Carried> = own.map(|frame| frame.carried).collect();
        let all_captured = flows.as_flattened().iter().all(|flow| captured.contains(flow));
        assert!(
            all_captured,
            "the tap must hear every flow of {vip} while it is held: {captured:?}"
        );
    }
    Ok(())
}

#[test]
fn after_a_move() -> Result<()> {
    former_holder_sends_nothing(|cluster, holder| {
        let next = &cluster.nodes()[(holder + 1) % cluster.nodes().len()].name;
        cluster.cli(holder, &["move", FLOWS_INSTANCE, "--to", next])
    })
}

#[test]
fn after_a_clean_stop() -> Result<()> {
    former_holder_sends_nothing(Cluster::stop)
}

#[test]
fn after_a_program_ahead_of_the_fence_and_a_kill_of_daemon_and_guard() -> Result<()> {
    former_holder_sends_nothing(|cluster, holder| {
        // Without tcx, only the kill is tested.
        let attach = || AcceptingProgram::attach_first(&cluster.nodes()[holder].host, "eth0");
        let program = AcceptingProgram::is_supported().then(attach).transpose()?;
        // Sleeps for the time that the daemon may take to put its fence first again.
        std::thread::sleep(FENCE_RESTORED_WITHIN);
        cluster.daemon(holder)?.kill_tree()?;
        Ok(program)
    })
}
