//! A service on the directors themselves. The wandering VIP gets an instance of its own, with a
//! `client_check` of a web server that runs on each director and is tracked with a weight.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::cluster::SOON;
use leasehold_lab::peers::web::{Web, ask};
use leasehold_lab::{LabError, until};
use leasehold_random::Random;

use super::{ClusterShape, InjectionResult, Injector, Skipped, World};
use crate::history::Outcome;
use crate::workload::document::{CHECKED, Change};
use crate::workload::editor::Editor;

pub(super) type Done = Result<(), LabError>;

const SETTLES_WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct CheckedService {
    pub(super) vip: IpAddr,
    /// The directors, by falling priority.
    pub(super) order: Vec<usize>,
    pub(super) editor: Editor,
    servers: BTreeMap<usize, Web>,
    /// The directors whose firewalls refuse the port.
    closed: Vec<usize>,
}

impl CheckedService {
    /// Waits for the cluster to settle, and changes nothing.
    fn new(order: &[usize], world: &mut World) -> Result<CheckedService, Skipped> {
        let clients = world.clients.clone().ok_or_else(|| Skipped::because("no client runs"))?;
        let vip = clients.layout.wanderer.split('/').next().and_then(|text| text.parse().ok());
        let vip = vip.ok_or_else(|| Skipped::because("the wandering VIP is no address"))?;
        world.settle(SETTLES_WITHIN).map_err(|error| format!("not settled: {error}"))?;
        let directors = (0..world.site.directors).map(|nth| world.cluster.member_cli(nth));
        let editor = Editor { clients, directors: directors.collect() };
        let (servers, closed) = Default::default();
        Ok(CheckedService { vip, order: order.to_vec(), editor, servers, closed })
    }

    /// Returns once the preferred director serves, and the other members have had time to check it.
    fn start(&mut self, world: &World) -> Done {
        self.order.clone().into_iter().try_for_each(|member| self.start_server(member, world))?;
        let editor = &self.editor;
        // A client's unconditional write could undo the change.
        let paused = editor.clients.pause();
        editor.on_any("the instance with a client check to be added", |director| {
            let (current, document) = editor.read(director, None)?;
            let document = editor.edited(document, &Change::Check { order: self.order.clone() });
            editor.apply(director, current.revision, &document, &[]).ok()
        })?;
        drop(paused);
        until("the preferred director to serve", SOON, || {
            self.server(world).filter(|server| *server == self.order[0])
        })?;
        std::thread::sleep(Duration::from_secs(4));
        Ok(())
    }

    /// Opens the ports, and removes the instance.
    fn remove(mut self, world: &mut World) -> Done {
        let opened = self.closed.clone().iter().try_for_each(|member| self.open(*member, world));
        opened.and(world.settle(SETTLES_WITHIN))
    }

    pub(super) fn start_server(&mut self, director: usize, world: &World) -> Done {
        self.servers.insert(director, Web::start(world.host(director))?);
        Ok(())
    }

    pub(super) fn stop_server(&mut self, director: usize) {
        self.servers.remove(&director);
    }

    /// Refuses the port on the VIP alone, so that the director's own tracking still passes.
    pub(super) fn close(&mut self, director: usize, world: &World) -> Done {
        let rules = format!(
            "add table inet closed_port
            add chain inet closed_port input {{ type filter hook input priority 0; }}
            add rule inet closed_port input ip daddr {} tcp dport 80 reject with tcp reset",
            self.vip
        );
        world.host(director).run("nft", &[&rules])?;
        self.closed.push(director);
        Ok(())
    }

    pub(super) fn open(&mut self, director: usize, world: &World) -> Done {
        self.closed.retain(|closed| *closed != director);
        world.host(director).run("nft", &["delete table inet closed_port"]).map(drop)
    }

    pub(super) fn wait_for_move(&self, world: &World) -> Done {
        let moved = world.cluster.wait_for("the failing check to move the instance", |this| {
            this.holder(CHECKED).filter(|holder| *holder != self.order[0])
        });
        moved.map(drop)
    }

    /// The director whose web server answers at the VIP.
    pub(super) fn server(&self, world: &World) -> Option<usize> {
        let name = ask(&world.cluster.client, self.vip)?;
        world.cluster.nodes().iter().position(|node| node.name == name)
    }
}

/// Steps that act on the service.
pub(super) trait Scenario: Debug {
    /// # Errors
    /// If the steps can't be judged in this run.
    fn check(&self, _service: &CheckedService, _world: &World) -> Result<(), Skipped> {
        Ok(())
    }

    fn play(&mut self, service: &mut CheckedService, world: &mut World) -> Done;
}

/// The fault that starts the service, plays `scenario`, and removes the service at its heal.
pub(super) fn injector(
    scenario: impl Scenario + 'static,
    random: &mut Random,
    site: &ClusterShape,
) -> Box<dyn Injector> {
    let mut order: Vec<usize> = (0..site.directors).collect();
    random.shuffle(&mut order);
    Box::new(ServiceFault { scenario, order, played: None })
}

#[derive(Debug)]
struct ServiceFault<S> {
    scenario: S,
    order: Vec<usize>,
    /// The heal returns an error of the steps, so that the run can't pass.
    played: Option<(CheckedService, Done)>,
}

impl<S: Scenario> Injector for ServiceFault<S> {
    fn legend(&self) -> String {
        format!("{:.1?}, directors by priority {:?}", self.scenario, self.order)
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let mut service = CheckedService::new(&self.order, world)?;
        self.scenario.check(&service, world)?;
        let done = service.start(world).and_then(|()| self.scenario.play(&mut service, world));
        let injected = InjectionResult::by(done.as_ref().copied(), world.names(&self.order));
        self.played = Some((service, done));
        Ok(injected)
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let healed = self.played.take().map(|(service, done)| done.and(service.remove(world)));
        healed.transpose().map(|_| Outcome::Installed)
    }
}
