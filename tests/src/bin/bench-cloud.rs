//! Measures what a client sees of each fault in a fake cloud, beside keepalived with a notify script.
//!
//! `bench-cloud [PROVIDER...]` prints the rows of a table. The default is all providers.

use std::io::{Write, stdout};
use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold_lab::cluster::{Plan, SOON};
use leasehold_lab::peers::keepalived::Keepalived;
use leasehold_lab::{End, Signal, until};
use leasehold_tests::cloud::{CloudCluster, Kind, Measurement, Scenario, plan};

/// How long keepalived gets to repair a late call.
const REPAIR_WITHIN: Duration = Duration::from_secs(30);

fn main() -> Result<()> {
    let names: Vec<_> = std::env::args().skip(1).collect();
    let kinds = Kind::ALL
        .into_iter()
        .filter(|kind| names.is_empty() || names.contains(&format!("{kind:?}")));
    ensure!(kinds.clone().count() >= names.len(), "the providers are {:?}", Kind::ALL);
    let plan = Plan { profile: "default", ..plan()? };
    writeln!(
        stdout(),
        "| provider | fault | system | outage, ms | requests | in seconds | attaches | the address is at |"
    )?;
    for kind in kinds {
        for scenario in Scenario::ALL {
            let label = format!("{kind:?} | {scenario:?}");
            let site = CloudCluster::serving(kind, &plan, "")?;
            row(&label, "Leasehold", scenario.run(&site)?, &site, site.cluster.holder("web"))?;
            drop(site);
            if [Scenario::PowerLoss, Scenario::FrozenInCall].contains(&scenario) {
                let site = CloudCluster::unconfigured(kind, &plan)?;
                let (measured, master) = with_keepalived(&site, kind, scenario)?;
                row(&label, "keepalived", measured, &site, Some(master))?;
            }
        }
    }
    Ok(())
}

fn row(
    label: &str,
    system: &str,
    measured: Measurement,
    site: &CloudCluster,
    holder: Option<usize>,
) -> Result<()> {
    let Measurement { outage, took, requests, attaches } = measured;
    let (outage, took, attaches) = (outage.as_millis(), took.as_secs(), attaches.len());
    let place = if site.fake.state().owner == holder { "the holder" } else { "a standby" };
    Ok(writeln!(
        stdout(),
        "| {label} | {system} | {outage} | {requests} | {took} | {attaches} | {place} |"
    )?)
}

/// Also returns the master at the end.
fn with_keepalived(
    site: &CloudCluster,
    kind: Kind,
    scenario: Scenario,
) -> Result<(Measurement, usize)> {
    let first = start(site, kind, 0)?;
    site.wait_until_reached(0)?;
    let second = start(site, kind, 1)?;
    second.process().wait_for_line("Entering BACKUP", SOON)?;
    // Lets the backup hear an advert, so that its timer does not count from its own start.
    std::thread::sleep(Duration::from_secs(2));
    if scenario == Scenario::PowerLoss {
        let measured = site.measure(|| {
            site.cluster.lan.link_down(first.process().host(), End::Bridge)?;
            first.process().kill_tree()?;
            site.wait_until_reached(1)
        });
        return Ok((measured?, 1));
    }
    site.fake.hold_calls_of(Some(1));
    first.process().kill(Signal::SIGTERM)?;
    first.process().wait(SOON)?;
    site.wait_until("the call", || site.fake.state().is_holding_call)?;
    second.process().freeze_tree()?;
    let _first = start(site, kind, 0)?;
    site.wait_until("the master's call", || site.fake.state().finished == 2)?;
    let measured = site.measure(|| {
        let mark = second.process().mark();
        second.process().thaw_tree();
        site.release_held_call()?;
        second.process().wait_for_line_after(mark, "Entering BACKUP", SOON)?;
        // The row says whether this came.
        let _ = until("a repair", REPAIR_WITHIN, || {
            site.fake.state().owner.filter(|owner| *owner == 0)
        });
        Ok(())
    });
    Ok((measured?, 0))
}

fn start(site: &CloudCluster, kind: Kind, director: usize) -> Result<Keepalived> {
    let script = site.folder.program(&format!("notify{director}"), &site.notify_script(director));
    let config = format!(
        "vrrp_instance web {{\ninterface eth0\nvirtual_router_id 51\npriority {}\n\
         unicast_peer {{\n192.168.1.{}\n}}\nvirtual_ipaddress {{\n{}\n}}\nnotify_master {} nobody\n}}\n",
        [200, 100][director],
        2 - director,
        kind.address(),
        script.display()
    );
    Ok(Keepalived::start(&site.cluster.nodes()[director].host, &config)?)
}
