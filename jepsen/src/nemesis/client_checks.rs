//! Failing client checks of the [checked service](super::checked_service). One director's fault stays.

use std::time::Duration;

use leasehold_lab::cluster::SOON;
use leasehold_lab::{nanos, until};
use leasehold_random::Random;

use super::checked_service::{CheckedService, Done, Scenario, injector};
use super::{ClusterShape, Injector, World};
use crate::check::RETURNS_AFTER_CHECKS_WITHIN;
use crate::history::WayOut;

/// How long the check goes on failing after the first move: long enough to fail on the next holder.
const AFTER_THE_MOVE: (Duration, Duration) = (Duration::from_secs(9), Duration::from_secs(12));

pub(super) fn everywhere(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    injector(Everywhere(random.between(AFTER_THE_MOVE.0, AFTER_THE_MOVE.1)), random, site)
}

pub(super) fn closed_standby(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    injector(ClosedStandby, random, site)
}

/// The check fails on all directors for a while. Then the holder's web server dies.
#[derive(Debug)]
struct Everywhere(Duration);

impl Scenario for Everywhere {
    fn play(&mut self, service: &mut CheckedService, world: &mut World) -> Done {
        let directors = service.order.clone();
        directors.iter().try_for_each(|member| service.close(*member, world))?;
        service.wait_for_move(world)?;
        std::thread::sleep(self.0);
        directors.iter().try_for_each(|member| service.open(*member, world))?;
        if !wait("a client check that failed everywhere", service, world) {
            return Ok(());
        }
        let holder = until("a page from the holder", SOON, || service.server(world))?;
        service.stop_server(holder);
        let name = world.name(holder);
        let after = format!("that check, and the death of the tracked service on {name}");
        wait(&after, service, world);
        Ok(())
    }
}

/// The check fails on the holder until the VIP moves, to a standby whose firewall lacks the port.
#[derive(Debug)]
struct ClosedStandby;

impl Scenario for ClosedStandby {
    fn play(&mut self, service: &mut CheckedService, world: &mut World) -> Done {
        let (holder, standby) = (service.order[0], service.order[1]);
        service.close(standby, world)?;
        service.close(holder, world)?;
        service.wait_for_move(world)?;
        service.open(holder, world)?;
        let name = world.name(standby);
        wait(&format!("a failed client check, while {name} refuses the port"), service, world);
        Ok(())
    }
}

fn wait(after: &str, service: &CheckedService, world: &mut World) -> bool {
    let way_out = WayOut { within_ns: nanos(RETURNS_AFTER_CHECKS_WITHIN), ..WayOut::after(after) };
    world.wait_for_way_out(way_out, &[service.vip])
}
