//! BPF programs that keep attaching ahead of the fence, and programs that take over a VIP after a
//! stop.

use std::fs;

use leasehold_lab::cluster::SOON;
use leasehold_lab::{AcceptingProgram, Result, until};
use serde_json::Value;

use super::{VIP, VIP6, reaches, serving, wait_for_holder, wait_until_reached};

#[test]
fn a_director_whose_fence_cannot_stay_first_reports_it_and_hands_over() -> Result<()> {
    let cluster = serving(3)?;
    let (director, daemon) = (&cluster.nodes()[0].host, cluster.daemon(0)?);
    let _first = AcceptingProgram::attach_first(director, "eth0")?;
    let repaired = "ahead of the fence on eth0, so the fence was moved back to first place";
    daemon.wait_for_line(repaired, SOON)?;
    assert_eq!(cluster.holder("VI_1"), Some(0), "once is no contest");

    let _second = AcceptingProgram::attach_first(director, "eth0")?;
    cluster.wait_for("another holder", |this| this.holder("VI_1").filter(|index| *index != 0))?;
    let status = cluster.cli(2, &["status"])?;
    assert!(status.contains("ds1: the fence can't stay first on the"), "{status}");
    let doctor = cluster.cli(0, &["doctor"]).unwrap_err().to_string();
    assert!(doctor.contains("the fence can't stay first"), "{doctor}");

    // ds1 still gets the VIP if no other director can hold it.
    cluster.cli(0, &["drain", "ds2"])?;
    cluster.cli(0, &["drain", "ds3"])?;
    wait_for_holder(&cluster, 0)
}

#[test]
fn a_stop_frees_a_vip_for_other_programs_and_a_start_fences_it_again() -> Result<()> {
    let mut cluster = serving(1)?;
    cluster.stop(0)?;
    let director = cluster.nodes()[0].host.clone();
    director.add_address("eth0", &format!("{VIP}/24"))?;
    director.add_address("eth0", &format!("{VIP6}/64"))?;
    cluster.client.ip("neigh flush all")?;
    wait_until_reached(&cluster, &cluster.client)?;

    cluster.run(0)?;
    let is_held = |instance: &Value| instance["state"] == "held";
    cluster.wait_for("the lease", |this| this.instance("VI_1").filter(is_held))?;
    cluster.daemon(0)?.kill_tree()?;
    cluster.mark_down(0);
    let is_fenced = || !reaches(&cluster.client, VIP) && !reaches(&cluster.client, VIP6);
    until("the lease to end", SOON, || is_fenced().then_some(()))?;
    cluster.client.ip("neigh flush all")?;
    assert!(is_fenced(), "an answer to ARP or a solicitation has freed a VIP");
    Ok(())
}

#[test]
fn a_node_that_joins_again_replaces_its_old_fence() -> Result<()> {
    let mut cluster = serving(3)?;
    let (stopped, node) = (cluster.pin_dir(0)?, &cluster.nodes()[0]);
    let listen = format!("{}:7400", node.port.v4.expect("an address"));
    cluster.cli(0, &["leave"])?;
    assert!(stopped.exists(), "the fence is gone");

    let (token, peer) = (cluster.cli(1, &["token", "create"])?, cluster.peer_address(1)?);
    cluster
        .cli(0, &["join", "--name", "ds1", "--listen", &listen, "--token", token.trim(), &peer])?;
    let _pins = leasehold_lab::PinDir::new(cluster.pin_dir(0)?)?;
    cluster.run(0)?;
    wait_for_holder(&cluster, 0)?;
    wait_until_reached(&cluster, &cluster.client)?;
    until("the old fence to go", SOON, || fs::metadata(&stopped).is_err().then_some(()))
}
