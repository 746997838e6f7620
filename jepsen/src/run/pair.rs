//! A chaos run against a pair of Debian's keepalived. The observer is the same as for Leasehold. So
//! are the seeded faults, as far as they apply. Only the checkers that examine packets are run.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, Pair, Router, SOON};
use leasehold_lab::{LabError, Observation, Observer, nanos, now_ns};

use super::testbed::{ERROR_BOUND_NS, INSTANCES, LOGS, Profile, address, folder};
use super::{HISTORY_MAX, Report, Settings, end, inject_faults};
use crate::check::{self, Run};
use crate::history::{Director, Limits, Observations, Recorder, Setup};
use crate::nemesis::{Active, ClusterShape, Kind, Subject, World};

/// The faults that apply to keepalived, which has no leader, membership changes, fence or log.
pub const KEEPALIVED_KINDS: [Kind; 21] = [
    Kind::KillDaemon,
    Kind::KillGuard,
    Kind::KillBoth,
    Kind::KillAll,
    Kind::StopDaemon,
    Kind::StopGuard,
    Kind::StopBoth,
    Kind::Restart,
    Kind::RollingRestart,
    Kind::PartitionHalves,
    Kind::PartitionOut,
    Kind::PartitionIn,
    Kind::IsolateHolder,
    Kind::Flapping,
    Kind::Loss,
    Kind::Delay,
    Kind::Duplication,
    Kind::LinkFlap,
    Kind::AddressRemoved,
    Kind::CpuStarved,
    Kind::MemoryPressure,
];

/// The keepalived configuration under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Peer {
    /// VRRP version 2, one advert per second (keepalived's defaults)
    Vrrp2,
    /// VRRP version 3, ten adverts per second
    Vrrp3,
}

impl Peer {
    /// The profile that scales fault lengths. The profile's ttl is roughly keepalived's failure
    /// detection time in this configuration.
    #[must_use]
    pub fn profile(self) -> Profile {
        match self {
            Peer::Vrrp2 => Profile::Relaxed,
            Peer::Vrrp3 => Profile::Fast,
        }
    }

    fn adverts(self) -> (u8, f64) {
        match self {
            Peer::Vrrp2 => (2, 1.0),
            Peer::Vrrp3 => (3, 0.1),
        }
    }

    fn name(self) -> String {
        let (version, every) = self.adverts();
        format!("keepalived, VRRPv{version}, {every} s")
    }
}

/// Like [`run`](super::run), but against keepalived. The settings' binary, directors and profile
/// are ignored.
///
/// # Errors
/// If the testbed fails.
pub fn run_pair(
    peer: Peer,
    settings: &Settings,
    stop: &AtomicBool,
    mut progress: impl FnMut(&str),
) -> Result<Report, LabError> {
    let recorder = Arc::new(Recorder::new(HISTORY_MAX, now_ns));
    let folder = folder(settings)?;
    let mut world = world(peer, folder.join(LOGS), &recorder)?;
    let vips: Vec<IpAddr> = world.subjects.iter().map(|subject| subject.vip).collect();
    let observer = world.cluster.lan.observe(&world.cluster.client, &vips)?;
    settle(&world, &observer)?;
    progress(&format!("the pair is up; injecting faults for {} s", settings.seconds));
    let mut active = Active::default();
    let mut failures = inject_faults(settings, &mut world, &mut active, stop, &mut progress);
    failures.extend(active.heal_all(&mut world));
    progress("all faults are healed; waiting for the pair to recover");
    let begun = Instant::now();
    let rest = wait_for_recovery(&mut world, &observer).map(|()| begun.elapsed());
    let seen = observer.stop()?;
    let history = recorder.history();
    let rest = rest.map_err(|error| error.to_string());
    let mut report = Report::new(settings, &folder, &active, &history, rest);
    report.failures.extend(failures.iter().map(ToString::to_string));
    report.command = command(peer, settings);
    report.add_outages(&seen);
    let setup = setup(peer, settings, &world, &vips, report.command.clone());
    let run = judged(setup, history, seen, &mut report);
    end::write(&folder, &run, &report).map_err(|error| LabError::Argument(error.to_string()))?;
    Ok(report)
}

fn command(peer: Peer, settings: &Settings) -> String {
    let peer = match peer {
        Peer::Vrrp2 => "vrrp2",
        Peer::Vrrp3 => "vrrp3",
    };
    let mut words = format!(
        "cargo run --profile lab -p leasehold-jepsen -- run --keepalived {peer} --seed {} --seconds {}",
        settings.seed, settings.seconds
    );
    if settings.kinds != KEEPALIVED_KINDS {
        let kinds: Vec<String> = settings.kinds.iter().map(|kind| kind.name()).collect();
        words += &format!(" --nemesis {}", kinds.join(","));
    }
    words
}

fn world(peer: Peer, logs: PathBuf, recorder: &Arc<Recorder>) -> Result<World, LabError> {
    let (version, advert_int) = peer.adverts();
    let mut routers = Vec::new();
    for (name, vip, vrid) in INSTANCES {
        routers.push(Router { name: name.to_owned(), vrid, vip: address(vip)? });
    }
    let subject = |router: &Router| Subject { name: router.name.clone(), vip: router.vip };
    let subjects: Vec<Subject> = routers.iter().map(subject).collect();
    let cluster = Cluster::pair(Pair { version, advert_int, routers, logs: Some(logs) })?;
    let members = cluster.nodes().len();
    let ttl = peer.profile().ttl();
    let site = ClusterShape { directors: members, members, instances: INSTANCES.len(), ttl };
    Ok(World::new(cluster, subjects, site, Arc::clone(recorder)))
}

/// Waits until both routers run and every VIP replies.
fn settle(world: &World, observer: &Observer) -> Result<(), LabError> {
    world.cluster.wait_for("both routers to be up", |cluster| {
        let status = cluster.pair_status()?;
        let nodes = status["nodes"].as_array()?;
        nodes.iter().all(|node| node["state"] == "up").then_some(())
    })?;
    observer.wait_for_all(SOON)
}

fn wait_for_recovery(world: &mut World, observer: &Observer) -> Result<(), LabError> {
    world.cluster.lan.heal_all()?;
    (0..world.site.members).try_for_each(|member| world.restart_if_down(member))?;
    settle(world, observer)
}

fn setup(
    peer: Peer,
    settings: &Settings,
    world: &World,
    vips: &[IpAddr],
    command: String,
) -> Setup {
    let nodes = world.cluster.nodes().iter();
    let ttl = peer.profile().ttl();
    Setup {
        command,
        seed: settings.seed,
        profile: peer.name(),
        ttl_ns: nanos(ttl),
        error_bound_ns: ERROR_BOUND_NS,
        directors: nodes
            .map(|node| Director { name: node.name.clone(), macs: vec![node.port.mac] })
            .collect(),
        vips: vips.iter().copied().zip(INSTANCES.map(|(name, ..)| name.to_owned())).collect(),
        // The same value as in a Leasehold run.
        quickest_return_ns: nanos(Duration::from_millis(10)),
        limits: Limits::default(),
        ..Setup::default()
    }
}

/// Judges the run with only the checkers that examine observed packets.
fn judged(
    setup: Setup,
    history: Vec<crate::history::Op>,
    seen: Observation,
    report: &mut Report,
) -> Run {
    let neighbours = BTreeMap::from([("client".to_owned(), seen)]);
    let observations = Observations { neighbours, ..Observations::default() };
    let run = Run { setup, history, observations, end: None };
    let of_the_wire = ["one-answerer", "availability"];
    let all = check::all(&run).into_iter();
    report.judged = all.filter(|(judge, _)| of_the_wire.contains(&judge.name)).collect();
    run
}
