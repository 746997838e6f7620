//! A stateful firewall at the leader that admits only ssh.
//!
//! The leader's outgoing connections work, so its heartbeats get replies and no follower starts an
//! election. Incoming connections fail, so no renewal arrives and every lease expires. The leader
//! is drained first: otherwise it would serve the VIPs itself, and clients would notice nothing.

use std::time::Duration;

use leasehold_lab::{LabError, until};

use super::operator::{run_recorded, undrain};
use super::{InjectionResult, Injector, Skipped, Target, World};
use crate::history::Outcome;
use crate::workload::document::Change;

/// The rule for the peer port, 7400, also blocks connections that are already established.
const RULES: &str = "add table inet ssh_only
    add chain inet ssh_only input { type filter hook input priority 0; }
    add rule inet ssh_only input iif lo accept
    add rule inet ssh_only input tcp dport 7400 drop
    add rule inet ssh_only input ct state established,related accept
    add rule inet ssh_only input tcp dport != 22 drop";

/// The limit for each step that prepares the fault.
const STEP_WITHIN: Duration = Duration::from_secs(8);

/// How long a VIP may be down under the firewall. The limit allows one ttl for each of three steps:
/// detect the fault, elect another leader, and wait out the old leases. One second is added for a
/// busy machine.
#[must_use]
pub fn firewall_outage_max(ttl: Duration) -> Duration {
    ttl * 3 + Duration::from_secs(1)
}

pub(super) fn at_leader() -> Box<dyn Injector> {
    Box::new(Firewall { member: None })
}

#[derive(Debug)]
struct Firewall {
    member: Option<usize>,
}

impl Injector for Firewall {
    fn legend(&self) -> String {
        "the leader is drained and admits only ssh".to_owned()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        wait_until_healthy(world)?;
        let leader = world.resolve(Target::Leader)?;
        let name = world.name(leader);
        if leader < world.site.directors {
            let desk = world.cluster.member_cli(leader);
            let drain = run_recorded(&desk, &world.recorder, name.clone(), &["drain", &name]);
            let drained = matches!(drain.result(STEP_WITHIN), Some(Ok(_)));
            if !drained || world.resolve(Target::Leader) != Ok(leader) {
                undrain(world, leader, 0, drained);
                return Err(Skipped::because("the drain failed, or the leader changed meanwhile"));
            }
        }
        self.member = Some(leader);
        Ok(InjectionResult::by(world.host(leader).run("nft", &[RULES]).map(drop), vec![name]))
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let Some(member) = self.member.take() else { return Ok(Outcome::Installed) };
        let opened = world.host(member).run("nft", &["delete table inet ssh_only"]);
        if member < world.site.directors {
            undrain(world, member, 0, true);
        }
        opened.map(|_| Outcome::Installed)
    }
}

/// Waits until every VIP is configured and every member is up. Otherwise an outage left by an
/// earlier fault would be blamed on the firewall.
fn wait_until_healthy(world: &World) -> Result<(), Skipped> {
    let order = world.orders().and_then(|all| all.push(Change::Wander { to: Some(0) }));
    let order = order.ok_or_else(|| Skipped::because("the configuration can't be changed"))?;
    let whole = until("every VIP to be configured and every member to be up", STEP_WITHIN, || {
        // Only the leader knows which members are up.
        let status = world.cluster.status(world.cluster.leader()?)?;
        let nodes = status["nodes"].as_array()?.iter();
        let up = nodes.filter(|node| node["voter"] == true && node["state"] == "up");
        (order.is_done() && up.count() == world.site.members).then_some(())
    });
    whole.map_err(|error| Skipped::because(error.to_string()))
}
