//! Holders fail under checked byte streams, in each [`StreamCase`]. The virtual servers exist only while
//! this fault lasts.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use leasehold_lab::balanced::{Clients, Load, Server, exchange};
use leasehold_lab::cluster::SOON;
use leasehold_lab::load::syn_flood;
use leasehold_lab::{Host, LabError, Result, now_ns};
use leasehold_random::Random;

use super::real_servers::{SETTLES_WITHIN, edit};
use super::{GATEWAY, InjectionResult, Injector, Skipped, Target, World, disk, network, process};
use crate::history::{Outcome, StreamCase, StreamTrial};
use crate::workload::document::Document;
use crate::workload::editor::Editor;
use crate::workload::pool::{Check, accepts, address_on};

const FIRST_HOST: u16 = 40;
const FIRST_PORT: u16 = 1101;
/// The connections and UDP flows of each service.
const COUNT: u16 = 50;
/// The first case's ports lie on both sides of the last spare port of source NAT.
const FIRST_CLIENT_PORT: u16 = 5100;

/// The holder has copied the connections by then, even on a busy machine.
const COPIED_WITHIN: Duration = Duration::from_secs(1);
const FLOOD: (u64, Duration) = (2000, Duration::from_secs(4));

#[derive(Clone, Copy, Debug)]
enum Step {
    Kill,
    Freeze,
    Isolate,
    Terminate,
    PowerLoss,
}

pub(super) fn fail(random: &mut Random) -> Box<dyn Injector> {
    let mut steps = [Step::Kill, Step::Freeze, Step::Isolate, Step::Terminate, Step::PowerLoss];
    random.shuffle(&mut steps);
    Box::new(Streams { steps, played: Ok(()) })
}

#[derive(Debug)]
struct Streams {
    steps: [Step; 5],
    /// The heal returns an error of the steps, so that the run can't pass.
    played: Result<()>,
}

impl Injector for Streams {
    fn legend(&self) -> String {
        format!("{:?}, and four special cases", self.steps).to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> std::result::Result<InjectionResult, Skipped> {
        let clients = world.clients.clone().ok_or_else(|| Skipped::because("no client runs"))?;
        disk::disk(world, 0, true)?;
        world.settle(SETTLES_WITHIN).map_err(|error| format!("not settled: {error}"))?;
        let directors = (0..world.site.directors).map(|nth| world.cluster.member_cli(nth));
        let editor = Editor { clients, directors: directors.collect() };
        self.played = Stage::new(editor, world).and_then(|stage| stage.play(self.steps, world));
        Ok(InjectionResult::by(self.played.as_ref().copied(), Vec::new()))
    }

    fn heal(&mut self, _world: &mut World) -> Result<Outcome> {
        std::mem::replace(&mut self.played, Ok(())).map(|()| Outcome::Installed)
    }
}

/// Two real servers behind a service with plain NAT, and one with source NAT from the VIP.
struct Stage {
    editor: Editor,
    check: Check,
    /// Each service's address and settings.
    services: Vec<(SocketAddr, &'static str)>,
    real: Vec<IpAddr>,
    servers: Vec<Server>,
}

impl Stage {
    fn new(editor: Editor, world: &mut World) -> Result<Stage> {
        let World { cluster, subjects, back, binary, stream_hosts, .. } = world;
        let lan = back.as_ref().ok_or_else(|| LabError::Argument("no real servers".to_owned()))?;
        for nth in (FIRST_HOST..FIRST_HOST + 2).skip(stream_hosts.len()) {
            let host = Host::new(&format!("streams{nth}"))?;
            lan.attach(&host, "eth0", nth)?;
            host.ip(&format!("route add default via {GATEWAY}"))?;
            stream_hosts.push(host);
        }
        let vip = subjects[0].vip;
        let check = Check::known_to(binary, &cluster.client)?;
        let is_known = |settings: &&str| accepts(binary, &cluster.client, check, settings).is_ok();
        let settings = ["", "source_nat = \"vip\""].into_iter().filter(is_known);
        let services = Vec::from_iter((FIRST_PORT..).map(|port| (vip, port).into()).zip(settings));
        let mut stage = Stage { editor, check, services, real: Vec::new(), servers: Vec::new() };
        for (number, host) in stream_hosts.iter().enumerate() {
            stage.real.push(address_on(lan, host, vip)?);
            for (address, _) in &stage.services {
                stage.servers.push(Server::start(host, number, address.port())?);
            }
        }
        Ok(stage)
    }

    fn play(&self, steps: [Step; 5], world: &mut World) -> Result<()> {
        let tried = self.configure(&self.real, world).and_then(|()| {
            let ports = (FIRST_CLIENT_PORT..).step_by(COUNT.into());
            let mut cases = StreamCase::ALL.into_iter().zip(ports);
            cases.try_for_each(|(case, port)| self.try_case(case, port, steps, world))
        });
        let all = self.document(&self.real)?;
        let _paused = self.editor.clients.pause();
        tried.and(edit(&self.editor, |document| document.without_virtual_servers_of(&all)))
    }

    /// The services for TCP get the servers `of_tcp`.
    fn document(&self, of_tcp: &[IpAddr]) -> Result<Document> {
        let mut text = String::new();
        for (address, settings) in &self.services {
            for (protocol, real) in [("tcp", of_tcp), ("udp", &self.real)] {
                let real = Vec::from_iter(real.iter().map(|it| (*it, address.port()).into()));
                let settings = format!("protocol = \"{protocol}\"\nlb_algo = \"rr\"\n{settings}");
                text += &self.check.virtual_server(*address, &real, &settings);
            }
        }
        Document::parse(&text)
    }

    fn configure(&self, of_tcp: &[IpAddr], world: &World) -> Result<()> {
        let services = self.document(of_tcp)?;
        // A client's unconditional write could undo the change.
        let _paused = self.editor.clients.pause();
        edit(&self.editor, |document| document.with_virtual_servers_of(&services))?;
        let holder = world.cluster.settled(&world.subjects[0].name)?;
        let count = self.services.len() * (of_tcp.len() + self.real.len());
        world.cluster.wait_for_real_servers(holder, count)
    }

    fn open(&self, first_port: u16, world: &World) -> Result<Vec<Clients>> {
        self.servers.iter().try_for_each(Server::close_all)?;
        let load = Load::with_udp(COUNT.into());
        let start = |(to, _): &(_, _)| Clients::start(&world.cluster.client, *to, first_port, load);
        let all: Vec<Clients> = self.services.iter().map(start).collect::<Result<_>>()?;
        all.iter().try_for_each(Clients::wait_until_open)?;
        std::thread::sleep(COPIED_WITHIN);
        Ok(all)
    }

    fn try_case(
        &self,
        case: StreamCase,
        port: u16,
        steps: [Step; 5],
        world: &mut World,
    ) -> Result<()> {
        let mut clients = self.open(port, world)?;
        let mut trial = StreamTrial { case, at_ns: now_ns(), ..StreamTrial::default() };
        match case {
            StreamCase::Faults => steps.into_iter().try_for_each(|step| fail_over(step, world))?,
            StreamCase::OldEntries => {
                let (former, mut fault) = strike(Step::Kill, world)?;
                // The same ports now get other entries.
                clients.clear();
                clients = self.open(port, world)?;
                recover(&mut *fault, world)?;
                move_to(former, world)?;
            }
            StreamCase::TwoFailovers => {
                let next = (holder(world)? + 1) % world.site.directors;
                let first_ns = move_to(next, world)?;
                let mut fault = process::kill_daemon(Target::Member(next));
                let second_ns = inject(&mut *fault, next, world)?;
                trial.between_ns = Some(second_ns.saturating_sub(first_ns));
                recover(&mut *fault, world)?;
            }
            StreamCase::SynFlood => self.fail_in_a_flood(world)?,
            StreamCase::RemovedServer => {
                self.configure(&self.real[1..], world)?;
                fail_over(Step::Kill, world)?;
            }
        }
        for fates in exchange(&self.servers, &clients)? {
            let total = fates.total();
            trial.opened += total.opened;
            trial.broken += total.told;
            trial.wrong += total.wrong;
            trial.hung += total.hung();
            trial.longest_stall_ns = trial.longest_stall_ns.max(fates.stall_ns);
        }
        world.streams.push(trial);
        Ok(())
    }

    fn fail_in_a_flood(&self, world: &mut World) -> Result<()> {
        let (client, (rate, span)) = (world.cluster.client.clone(), FLOOD);
        let to = self.services[self.services.len() - 1].0;
        let route = format!(
            "route replace 100.65.0.0/16 via {}",
            address_on(&world.cluster.lan, &client, to.ip())?
        );
        (0..world.site.directors).try_for_each(|nth| world.host(nth).ip(&route).map(drop))?;
        let (flood, struck) = std::thread::scope(|scope| {
            let flood = scope.spawn(|| syn_flood(&client, to, rate, span));
            std::thread::sleep(span / 2);
            let struck = strike(Step::Kill, world);
            (flood.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), struck)
        });
        recover(&mut *struck?.1, world)?;
        match flood? {
            (sent, 0) => Err(LabError::Argument(format!("{sent} forged SYNs got no reply"))),
            _ => Ok(()),
        }
    }
}

fn holder(world: &World) -> Result<usize> {
    world.cluster.wait_for_holder(&world.subjects[0].name)
}

fn fail_over(step: Step, world: &mut World) -> Result<()> {
    let (_, mut fault) = strike(step, world)?;
    recover(&mut *fault, world)
}

/// Returns the former holder and its fault, once another director answers.
fn strike(step: Step, world: &mut World) -> Result<(usize, Box<dyn Injector>)> {
    let holder = holder(world)?;
    let mut fault = match step {
        Step::Kill => process::kill_both(Target::Member(holder)),
        Step::Freeze => process::stop_both(Target::Member(holder)),
        Step::Isolate => network::isolate(Target::Member(holder)),
        Step::Terminate => process::terminate(Target::Member(holder)),
        Step::PowerLoss => disk::power_loss(holder),
    };
    inject(&mut *fault, holder, world).map(|_| (holder, fault))
}

/// Returns when another director than `holder` first answered.
fn inject(fault: &mut dyn Injector, holder: usize, world: &mut World) -> Result<u64> {
    let outcome = fault.inject(world).unwrap_or_else(Into::into).outcome;
    let vip = world.subjects[0].vip;
    let mac = world.cluster.nodes()[holder].port.mac;
    let moved = match (&outcome, &world.observer) {
        (Outcome::Installed, Some(observer)) => observer.wait_for_other(vip, mac, SOON),
        _ => Err(LabError::Argument(format!("{fault:?} was not injected: {outcome:?}"))),
    };
    moved.map(|reply| reply.received_ns).or_else(|error| fault.heal(world).and(Err(error)))
}

/// The next fault comes only when the returned member has a copy, and a failback is over.
fn recover(fault: &mut dyn Injector, world: &mut World) -> Result<()> {
    fault.heal(world)?;
    world.settle(SETTLES_WITHIN).map(|()| std::thread::sleep(2 * COPIED_WITHIN))
}

/// Returns when `director` first answered. The next `settle` unpins the VIP.
fn move_to(director: usize, world: &mut World) -> Result<u64> {
    let subject = world.subjects[0].clone();
    let name = world.name(director);
    world.pending_commands.push(vec!["unpin".to_owned(), subject.name.clone()]);
    let moving = world.cluster.member_cli(director);
    let _errand = moving.run_in_background(&["move", &subject.name, "--to", &name]);
    let observer =
        world.observer.as_ref().ok_or_else(|| LabError::Argument("no observer".to_owned()))?;
    let mac = world.cluster.nodes()[director].port.mac;
    Ok(observer.wait_for(subject.vip, Some(mac), SOON)?.received_ns)
}
