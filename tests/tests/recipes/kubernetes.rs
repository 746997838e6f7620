//! The recipe for Kubernetes, with kubeadm, etcd and real API servers.

use std::time::Duration;

use leasehold_lab::Result;
use leasehold_lab::cluster::SOON;
use leasehold_tests::assert_outages_below;
use leasehold_tests::recipes::VIP;
use leasehold_tests::recipes::kubernetes::{ControlPlane, Fault};

const WHOLE: &str = "OK: .* survives 1 more";

/// The limits leave room for an election of etcd. Without a reset, a watch would hang for 45 s.
const FAILOVERS: [(Fault, Duration); 3] = [
    (Fault::Kill, Duration::from_secs(5)),
    (Fault::Hang, Duration::from_secs(12)),
    (Fault::PowerLoss, Duration::from_secs(12)),
];

#[test]
fn clients_survive_the_holders_faults_and_a_stall_of_etcd_moves_nothing() -> Result<()> {
    let mut plane = ControlPlane::behind_leasehold()?;
    plane.recipe.wait_for_verdict(WHOLE);
    assert_eq!(plane.recipe.request(2).as_deref(), Some("ok"));

    let observer = plane.recipe.site.observe(&[VIP])?;
    observer.wait_for_all(SOON)?;
    let stall = plane.suffer(Fault::EtcdStall)?;
    let seen = observer.stop()?;
    eprintln!("EtcdStall: {stall:?}");
    assert!(stall.watches > Fault::STALL / 2, "the clients must feel the stall: {stall:?}");
    assert_eq!(stall.cut_watches, 0);
    assert_eq!(seen.reply_runs(VIP).len(), 1);
    assert_outages_below(&seen, 0, Duration::from_secs(1));

    plane.recipe.observe()?;
    for (fault, limit) in FAILOVERS {
        plane.recipe.wait_for_verdict(WHOLE);
        let interruption = plane.suffer(fault)?;
        eprintln!("{fault:?}: {interruption:?}");
        assert_eq!(interruption.cut_watches, 3, "{fault:?}");
        assert!(interruption.calls.max(interruption.watches) < limit, "{fault:?}");
    }
    plane.recipe.assert_one_answerer(2)?;

    assert_checks_present_a_certificate(&plane);
    let hosts = Vec::from_iter(&plane.recipe.site.hosts);
    plane.recipe.reboot_with_late_network(&hosts)?;
    plane.wait_until_ready();
    plane.recipe.wait_for_verdict(WHOLE);
    Ok(())
}

fn assert_checks_present_a_certificate(plane: &ControlPlane) {
    let recipe = &plane.recipe;
    plane.refuse_anonymous_requests();
    recipe.wait_for_verdict("DOWN");
    for host in &recipe.site.hosts {
        host.run(recipe.page.commands("api-client.key"));
    }
    recipe.edit(&recipe.page.blocks("toml")[..2].concat());
    plane.wait_until_ready();
    recipe.wait_for_verdict(WHOLE);
    let status = recipe.host(0).run("leasehold status; leasehold explain api");
    assert!(!status.contains("401"), "{status}");

    let renew = recipe.page.commands("api-client.key");
    recipe.host(1).run(&renew.replace("-days 365", "-days 20"));
    recipe.host(0).wait_for("leasehold status | grep 'api-client.crt expires at'");
    recipe.host(1).run(renew);
    recipe.host(0).wait_for("! leasehold status | grep api-client.crt");
}
