//! Failing client checks. The wandering VIP gets an instance of its own, with a `client_check` of a
//! web server that runs on each director and is tracked with a weight. One director's fault stays.

use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::cluster::SOON;
use leasehold_lab::peers::web::{Web, ask};
use leasehold_lab::{LabError, nanos, until};
use leasehold_random::Random;

use super::{ClusterShape, InjectionResult, Injector, Skipped, World};
use crate::check::RETURNS_AFTER_CHECKS_WITHIN;
use crate::history::{Outcome, WayOut};
use crate::workload::document::{CHECKED, Change};
use crate::workload::editor::Editor;

type Done = Result<(), LabError>;

const SETTLES_WITHIN: Duration = Duration::from_secs(30);

/// How long the check goes on failing after the first move: long enough to fail on the next holder.
const AFTER_THE_MOVE: (Duration, Duration) = (Duration::from_secs(9), Duration::from_secs(12));

/// The check fails on all directors for a while. Then the holder's web server dies.
pub(super) fn everywhere(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let length = random.between(AFTER_THE_MOVE.0, AFTER_THE_MOVE.1);
    FailingCheck::of(Failure::Everywhere(length), random, site)
}

/// The check fails on the holder until the VIP moves, to a standby whose firewall lacks the port.
pub(super) fn closed_standby(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    FailingCheck::of(Failure::ClosedStandby, random, site)
}

#[derive(Clone, Copy, Debug)]
enum Failure {
    Everywhere(Duration),
    ClosedStandby,
}

#[derive(Debug)]
struct FailingCheck {
    failure: Failure,
    /// The directors, by falling priority.
    order: Vec<usize>,
    servers: Vec<(usize, Web)>,
    /// The directors whose firewalls refuse the port.
    closed: Vec<usize>,
    /// The heal returns it, so that the run can't pass.
    error: Option<LabError>,
}

impl Injector for FailingCheck {
    fn legend(&self) -> String {
        format!("{:.1?}, directors by priority {:?}", self.failure, self.order)
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let clients = world.clients.clone().ok_or_else(|| Skipped::because("no client runs"))?;
        let vip = clients.layout.wanderer.split('/').next().and_then(|text| text.parse().ok());
        let vip = vip.ok_or_else(|| Skipped::because("the wandering VIP is no address"))?;
        world.settle(SETTLES_WITHIN).map_err(|error| format!("not settled: {error}"))?;
        let directors = (0..world.site.directors).map(|nth| world.cluster.member_cli(nth));
        let editor = Editor { clients, directors: directors.collect() };
        let done = self.prepare(vip, &editor, world).and_then(|()| match self.failure {
            Failure::Everywhere(length) => self.fail_everywhere(vip, length, world),
            Failure::ClosedStandby => self.move_to_closed_standby(vip, world),
        });
        let injected = InjectionResult::by(done.as_ref().copied(), world.names(&self.order));
        self.error = done.err();
        Ok(injected)
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let opened = self.closed.clone().iter().try_for_each(|member| self.open(*member, world));
        // This also removes the instance.
        let settled = world.settle(SETTLES_WITHIN);
        self.servers.clear();
        self.error.take().map_or(opened.and(settled), Err).map(|()| Outcome::Installed)
    }
}

impl FailingCheck {
    fn of(failure: Failure, random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
        let mut order: Vec<usize> = (0..site.directors).collect();
        random.shuffle(&mut order);
        let (servers, closed) = (Vec::new(), Vec::new());
        Box::new(FailingCheck { failure, order, servers, closed, error: None })
    }

    /// Returns once the preferred director serves, and the other members have had time to check it.
    fn prepare(&mut self, vip: IpAddr, editor: &Editor, world: &World) -> Done {
        for director in &self.order {
            self.servers.push((*director, Web::start(world.host(*director))?));
        }
        // A client's unconditional write could undo the change.
        let paused = editor.clients.pause();
        editor.on_any("the instance with a client check to be added", |director| {
            let (current, document) = editor.read(director, None)?;
            let document = editor.edited(document, &Change::Check { order: self.order.clone() });
            editor.apply(director, current.revision, &document, &[]).ok()
        })?;
        drop(paused);
        until("the preferred director to serve", SOON, || {
            server_of(vip, world).filter(|server| *server == self.order[0])
        })?;
        std::thread::sleep(Duration::from_secs(4));
        Ok(())
    }

    fn fail_everywhere(&mut self, vip: IpAddr, length: Duration, world: &mut World) -> Done {
        self.order.clone().iter().try_for_each(|member| self.close(*member, vip, world))?;
        self.wait_for_move(world)?;
        std::thread::sleep(length);
        self.order.clone().iter().try_for_each(|member| self.open(*member, world))?;
        if !wait("a client check that failed everywhere", vip, world) {
            return Ok(());
        }
        let holder = until("a page from the holder", SOON, || server_of(vip, world))?;
        self.servers.retain(|(director, _)| *director != holder);
        let name = world.name(holder);
        wait(&format!("that check, and the death of the tracked service on {name}"), vip, world);
        Ok(())
    }

    fn move_to_closed_standby(&mut self, vip: IpAddr, world: &mut World) -> Done {
        let (holder, standby) = (self.order[0], self.order[1]);
        self.close(standby, vip, world)?;
        self.close(holder, vip, world)?;
        self.wait_for_move(world)?;
        self.open(holder, world)?;
        let name = world.name(standby);
        wait(&format!("a failed client check, while {name} refuses the port"), vip, world);
        Ok(())
    }

    fn wait_for_move(&self, world: &World) -> Done {
        let moved = world.cluster.wait_for("the failing check to move the instance", |this| {
            this.holder(CHECKED).filter(|holder| *holder != self.order[0])
        });
        moved.map(drop)
    }

    /// Refuses the port on the VIP alone, so that the director's own tracking still passes.
    fn close(&mut self, director: usize, vip: IpAddr, world: &World) -> Done {
        let rules = format!(
            "add table inet closed_port
            add chain inet closed_port input {{ type filter hook input priority 0; }}
            add rule inet closed_port input ip daddr {vip} tcp dport 80 reject with tcp reset"
        );
        world.host(director).run("nft", &[&rules])?;
        self.closed.push(director);
        Ok(())
    }

    fn open(&mut self, director: usize, world: &World) -> Done {
        self.closed.retain(|closed| *closed != director);
        world.host(director).run("nft", &["delete table inet closed_port"]).map(drop)
    }
}

fn wait(after: &str, vip: IpAddr, world: &mut World) -> bool {
    let way_out = WayOut { within_ns: nanos(RETURNS_AFTER_CHECKS_WITHIN), ..WayOut::after(after) };
    world.wait_for_way_out(way_out, &[vip])
}

/// The director whose web server answers at `vip`.
fn server_of(vip: IpAddr, world: &World) -> Option<usize> {
    let name = ask(&world.cluster.client, vip)?;
    world.cluster.nodes().iter().position(|node| node.name == name)
}
