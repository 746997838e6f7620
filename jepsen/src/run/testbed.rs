//! Sets up and tears down a run's testbed: the cluster, real servers, observer and clients.

use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::disk::Make;
use leasehold_lab::peers::web::Web;
use leasehold_lab::{Host, LabError, Lan, Observation, Observer, flows, nanos, until};
use tokio::runtime::Runtime;

use super::{Report, Settings, end, grant_log};
use crate::history::{
    Director, LeaseReport, Limits, Observations, RealServerTrial, Recorder, Setup, StateReport,
    StreamTrial, Version, WayOut,
};
use crate::nemesis::{
    Active, ClusterShape, GATEWAY, Kind, LINK_FRAMES, Subject, World, firewall_outage_max,
    pair_outage_max,
};
use crate::workload::document::{Document, Layout, Values};
use crate::workload::register::{Address, Clients, Shared};
use crate::workload::status_poller::StatusPoller;
use crate::workload::web::WebClient;

/// The name, VIP and VRID of each instance.
pub(super) const INSTANCES: [(&str, &str, u8); 2] =
    [("VI_1", "192.168.1.100", 51), ("VI_2", "192.168.1.101", 52)];

/// A further VIP of the first instance.
const IPV6_VIP: &str = "fd77::100";

/// The wandering VIP, which configuration changes move between instances.
const WANDERER: &str = "192.168.1.102";

/// The number of clients that read and change the configuration.
const CLIENTS: usize = 6;

/// The size of each director's data disk.
const DISK_MIB: u64 = 96;

/// The maximum error of the observer's timestamps. The kernel timestamps arrivals by the wall
/// clock, and converting them needs two clock readings that are not simultaneous.
pub(super) const ERROR_BOUND_NS: u64 = 1_000_000;

/// The outage limit after a heal. It allows for a daemon's start, an election and a lease on a busy
/// machine.
const AFTER_HEAL_NS: u64 = 30_000_000_000;

/// The cluster's timing profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Profile {
    Fastest,
    Fast,
    Default,
    Relaxed,
}

impl Profile {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Profile::Default => "default",
            Profile::Fastest => "fastest",
            Profile::Fast => "fast",
            Profile::Relaxed => "relaxed",
        }
    }

    /// The profile's ttl, as given in docs/contributors/SPECIFICATION.md, "Time".
    #[must_use]
    pub fn ttl(self) -> Duration {
        match self {
            Profile::Fastest => Duration::from_millis(100),
            Profile::Fast => Duration::from_millis(250),
            Profile::Default => Duration::from_millis(560),
            Profile::Relaxed => Duration::from_secs(1),
        }
    }
}

/// The subdirectory of the run's folder with a log for each start of each daemon.
pub(super) const LOGS: &str = "logs";

/// The file system under the directors' data directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum DiskKind {
    /// The lab's FUSE file system, which can also inject I/O errors and lose unsynced data
    Layer,
    /// The kernel's ext4, which can only be filled up or stalled
    Ext4,
}

impl DiskKind {
    fn make(self) -> Make {
        match self {
            DiskKind::Layer => Make::Layer,
            DiskKind::Ext4 => Make::Ext4,
        }
    }
}

/// Everything that runs beside the cluster: the clients and real servers.
pub(super) struct Testbed {
    pub(super) folder: PathBuf,
    pub(super) runtime: Runtime,
    pub(super) recorder: Arc<Recorder>,
    pub(super) vips: Vec<IpAddr>,
    pub(super) setup: Setup,
    clients: Option<Clients>,
    poller: Option<StatusPoller>,
    browser: Option<WebClient>,
    /// Dropped after the cluster.
    _real: Vec<(Host, Web)>,
}

/// What a run collected apart from the history.
pub(super) struct Collected {
    pub(super) observation: Observation,
    pub(super) reports: Vec<LeaseReport>,
    pub(super) states: Vec<StateReport>,
    pub(super) ways_out: Vec<WayOut>,
    pub(super) real_servers: Vec<RealServerTrial>,
    pub(super) streams: Vec<StreamTrial>,
    pub(super) failures: Vec<LabError>,
}

impl Testbed {
    pub(super) fn build(
        settings: &Settings,
        recorder: &Arc<Recorder>,
    ) -> Result<Testbed, LabError> {
        let folder = folder(settings)?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .map_err(|error| LabError::Argument(format!("starting tokio: {error}")))?;
        let vips = INSTANCES.iter().map(|(_, vip, _)| *vip).chain([IPV6_VIP, WANDERER]);
        let vips: Result<Vec<IpAddr>, LabError> = vips.map(address).collect();
        Ok(Testbed {
            folder,
            runtime,
            recorder: Arc::clone(recorder),
            vips: vips?,
            setup: Setup::default(),
            clients: None,
            poller: None,
            browser: None,
            _real: Vec::new(),
        })
    }

    /// Starts the cluster and its real servers, and applies the first configuration.
    pub(super) fn world(
        &mut self,
        settings: &Settings,
        recorder: &Arc<Recorder>,
    ) -> Result<World, LabError> {
        let plan = Plan {
            directors: settings.directors,
            witness: settings.witness,
            profile: settings.profile.name(),
            logs: Some(self.folder.join(LOGS)),
            disk: Some((settings.disk.make(), DISK_MIB)),
            wall_clocks: true,
            cluster_file: true,
            subnet6: Some("fd77::/64"),
            ..Plan::new(settings.binary.clone())
        };
        let mut cluster = match settings.arbiter {
            Some(store) => Cluster::armed_pair(&plan, store)?,
            None => Cluster::start(&plan)?,
        };
        cluster.keep_flows(settings.directors, self.settled_vips())?;
        let back = Lan::new("back", "10.9.0.0/24", None)?;
        for (nth, node) in (11..).zip(&cluster.nodes()[..settings.directors]) {
            back.attach(&node.host, "eth1", nth)?;
            node.host.sysctl("net.ipv4.ip_forward", "1")?;
            node.host.sysctl("net.ipv4.conf.all.arp_ignore", "1")?;
            node.host.sysctl("net.ipv4.conf.all.promote_secondaries", "1")?;
            node.host.sysctl("net.ipv6.conf.all.keep_addr_on_down", "1")?;
        }
        for nth in [1, 2] {
            let host = Host::new(&format!("rs{nth}"))?;
            back.attach(&host, "eth0", nth)?;
            host.ip(&format!("route add default via {GATEWAY}"))?;
            let web = Web::start(&host)?;
            self._real.push((host, web));
        }
        // Faults are injected on the clients' network. Renewals over this one would evade them.
        let directors: Vec<&Host> =
            cluster.nodes()[..settings.directors].iter().map(|node| &node.host).collect();
        back.cut(&directors, &directors, LINK_FRAMES)?;
        cluster.apply("toml", &configuration(settings.ballast, self.settled_vips()))?;
        for (name, ..) in INSTANCES {
            cluster.wait_for_holder(name)?;
        }
        let subjects = INSTANCES.iter().zip(&self.vips);
        let subjects = subjects
            .map(|((name, ..), vip)| Subject { name: (*name).to_owned(), vip: *vip })
            .collect();
        let site = ClusterShape {
            directors: settings.directors,
            members: cluster.nodes().len(),
            instances: INSTANCES.len(),
            ttl: settings.profile.ttl(),
        };
        let mut world = World::new(cluster, subjects, site, Arc::clone(recorder));
        world.back = Some(back);
        (world.binary, world.logs) = (settings.binary.clone(), self.folder.join(LOGS));
        self.describe(settings, &world)?;
        Ok(world)
    }

    /// Starts the observer, the status polling and the clients.
    pub(super) fn open(&mut self, settings: &Settings, world: &mut World) -> Result<(), LabError> {
        let cluster = &world.cluster;
        let observer = cluster.observe_frames(&self.vips)?;
        observer.wait_for_all(SOON)?;
        world.observer = Some(observer);
        let members = addresses(cluster);
        let layout = Layout {
            instances: INSTANCES.iter().map(|(name, ..)| (*name).to_owned()).collect(),
            directors: members
                .iter()
                .take(settings.directors)
                .map(|member| member.name.clone())
                .collect(),
            wanderer: format!("{WANDERER}/24"),
        };
        let values = Values::after(self.setup.first.value);
        let recorder = Arc::clone(&self.recorder);
        let shared = Shared::new(members.clone(), recorder, values, layout);
        self.poller = Some(StatusPoller::start(&self.runtime, &members, &world.runs));
        self.clients = Some(Clients::start(&self.runtime, &shared, CLIENTS, settings.seed));
        world.clients = Some(shared);
        // Run the web client on its own host. On the observer's host, replies to the probes would
        // refresh the neighbour cache and hide a lost announcement.
        let web_host = Host::new("surfer")?;
        cluster.lan.attach(&web_host, "eth0", 51)?;
        self.browser = Some(WebClient::start(&web_host, self.vips[0], &self.recorder));
        Ok(())
    }

    /// Waits for recovery, stops the workload, reads the final state and judges the run.
    pub(super) fn close(
        mut self,
        settings: &Settings,
        mut world: World,
        active: Active,
        unhealed: Vec<LabError>,
    ) -> Result<Report, LabError> {
        let rest = end::wait_for_recovery(&mut world);
        let mut seen = self.stop(&mut world, unhealed);
        let last = end::read_final_state(&world, &self, &mut seen.failures);
        // Read the logs after the observer has stopped, so that they cover every observed reply.
        match grant_log::all(&self.folder.join(LOGS)) {
            Ok(grants) => {
                self.setup.grants_complete = grant_log::has_all(&grants, &seen.reports);
                seen.reports.extend(grants);
            }
            Err(error) => {
                seen.failures
                    .push(LabError::Argument(format!("reading the daemons' logs: {error}")));
            }
        }
        self.setup.refused = self.recorder.refused();
        end::judge(settings, &self, &active, seen, rest, last)
    }

    /// Stops the clients, the polling and the observer. Errors are only collected, so that the run
    /// can still be judged.
    fn stop(&mut self, world: &mut World, mut failures: Vec<LabError>) -> Collected {
        let clients = self.clients.take();
        failures.extend(clients.and_then(|clients| clients.stop(&self.runtime).err()));
        failures.extend(self.browser.take().and_then(|browser| browser.stop().err()));
        let Observations { reports, states, .. } =
            self.poller.take().map(|poller| poller.stop(&self.runtime)).unwrap_or_default();
        let observation = match world.observer.take().map(Observer::stop) {
            Some(Ok(observation)) => observation,
            Some(Err(error)) => {
                failures.push(error);
                Observation::default()
            }
            None => Observation::default(),
        };
        let ways_out = std::mem::take(&mut world.ways_out);
        let real_servers = std::mem::take(&mut world.real_servers);
        let streams = std::mem::take(&mut world.streams);
        Collected { observation, reports, states, ways_out, real_servers, streams, failures }
    }

    /// The wandering VIP, which is the last in `vips`.
    pub(super) fn wanderer(&self) -> IpAddr {
        self.vips[self.vips.len() - 1]
    }

    /// The VIPs that stay in their instances: all except the wandering VIP.
    fn settled_vips(&self) -> &[IpAddr] {
        &self.vips[..self.vips.len() - 1]
    }

    fn describe(&mut self, settings: &Settings, world: &World) -> Result<(), LabError> {
        let nodes = world.cluster.nodes();
        let director = |nth: usize| {
            let node = &nodes[nth];
            Director { name: node.name.clone(), macs: vec![node.port.mac] }
        };
        // Retry, as the leader may change once more before the cluster settles.
        let desk = world.cluster.member_cli(0);
        let (revision, document) =
            until("the first configuration", SOON, || end::export(&desk, false).ok())?;
        let groups = INSTANCES.iter().chain(&INSTANCES[..1]).map(|(name, ..)| (*name).to_owned());
        let ttl = settings.profile.ttl();
        // In a pair, `firewall-leader` strikes while the vote moves, so it has no limit.
        let after_fault_ns = if settings.is_pair() {
            let kinds = Kind::OF_A_PAIR.into_iter().chain(Kind::OF_AN_ARMED_PAIR);
            kinds.map(|kind| (kind.name(), nanos(pair_outage_max(ttl)))).collect()
        } else {
            [(Kind::FirewallLeader.name(), nanos(firewall_outage_max(ttl)))].into()
        };
        self.setup = Setup {
            command: settings.command(),
            seed: settings.seed,
            profile: settings.profile.name().to_owned(),
            ttl_ns: nanos(settings.profile.ttl()),
            drift_ppm: 10_000,
            error_bound_ns: ERROR_BOUND_NS,
            directors: (0..settings.directors).map(director).collect(),
            voters: nodes.iter().map(|node| node.name.clone()).collect(),
            vips: self.vips.iter().copied().zip(groups).collect(),
            shares_a_vote: settings.is_pair(),
            grants_complete: false,
            quickest_return_ns: 10_000_000,
            first: Version { revision, value: document.value() },
            limits: Limits { after_heal_ns: Some(AFTER_HEAL_NS), after_fault_ns },
            refused: 0,
        };
        Ok(())
    }
}

/// Creates the run's folder and its log directory. Refuses a folder that another run has used.
pub(super) fn folder(settings: &Settings) -> Result<PathBuf, LabError> {
    let folder = settings.keep.clone().unwrap_or_else(|| {
        // One process may make several runs with the same seed, as the tests do.
        static RUNS: AtomicUsize = AtomicUsize::new(0);
        let run = RUNS.fetch_add(1, Ordering::Relaxed);
        let name = format!("leasehold-chaos-{}-{}-{run}", settings.seed, std::process::id());
        std::env::temp_dir().join(name)
    });
    let logs = folder.join(LOGS);
    if logs.exists() {
        let text = format!(
            "{} already contains a run; choose another directory with --keep",
            folder.display()
        );
        return Err(LabError::Argument(text));
    }
    fs::create_dir_all(&logs)
        .map_err(|error| LabError::Argument(format!("{}: {error}", logs.display())))?;
    Ok(folder)
}

fn addresses(cluster: &Cluster) -> Vec<Address> {
    let address_of = |node: &leasehold_lab::cluster::Node| Address {
        name: node.name.clone(),
        data_dir: node.data_dir.clone(),
    };
    cluster.nodes().iter().map(address_of).collect()
}

pub(super) fn address(text: &str) -> Result<IpAddr, LabError> {
    text.parse().map_err(|error| LabError::Argument(format!("{text}: {error}")))
}

fn configuration(ballast: u16, vips_of_flows: &[IpAddr]) -> String {
    let mut text = String::new();
    for (nth, (name, vip, vrid)) in INSTANCES.iter().enumerate() {
        let more = if nth == 0 {
            format!(", {{ address = \"{GATEWAY}/24\", dev = \"eth1\" }}, \"{WANDERER}/24\"")
        } else {
            String::new()
        };
        let excluded = if nth == 0 {
            format!("virtual_ipaddress_excluded = [\"{IPV6_VIP}/64\"]\n")
        } else {
            String::new()
        };
        // Each instance prefers a different director, so that one director seldom holds both
        // instances.
        text += &format!(
            "[instance.{name}]\nvirtual_router_id = {vrid}\ninterface = \"eth0\"\n\
             virtual_ipaddress = [\"{vip}/24\"{more}]\n{excluded}\
             [instance.{name}.director.ds{}]\npriority = 200\n",
            nth + 1
        );
    }
    text += &format!(
        "[[virtual_server]]\naddress = \"{}:80\"\nlb_algo = \"rr\"\nlb_kind = \"NAT\"\n\
         real_server = [{{ address = \"10.9.0.1:80\" }}, {{ address = \"10.9.0.2:80\" }}]\n",
        INSTANCES[0].1
    );
    text += &flows::virtual_servers(vips_of_flows);
    text.extend((1..=ballast).map(Document::ballast));
    let first = Document::parse(&text).map(|document| document.with_value(1).text());
    first.unwrap_or(text)
}
