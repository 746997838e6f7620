//! Bringing the daemon up. What can be refused is refused before anything is held.

use crate::Group;
use crate::paced::paced;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::{Context, anyhow, bail};
use leasehold_dataplane::address::Addresses;
use leasehold_dataplane::fence::{Fence, FenceError, Gate};
use leasehold_dataplane::{Sources, links};
use leasehold_model::{Eligibility, Role, Ways};
use leasehold_node_core::member::{self, Desired, Fencing, OpenLeases};
use leasehold_node_lease::{LeaseService, ToLeader, governor, holding};
use leasehold_raft::group::GroupSettings;
use leasehold_raft::identity::{self, Directory, Identity, Refusals};
use leasehold_raft::lease::{Profile, Timing};
use leasehold_raft::store;
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};

use super::director;
use super::guard_line;
use super::introduction;
use super::lateness::Lateness;
use super::lease_thread::{self, Machine};
use super::lifetime;
use super::listen;
use super::membership;
use super::place;
use super::remainders;
use super::room;
use super::stop::{self, Running, Serving};
use super::suspend::Suspends;
use crate::api::admission::{AT_ONCE, AdmissionService};
use crate::api::author::Authors;
use crate::api::control::ControlService;
use crate::api::peers::Peers;
use crate::api::serve::{self, Services};
use crate::api::standard;
use crate::api::status::View;
use crate::api::watch::{WATCHERS, Watching};
use crate::dial::Dialer;
use crate::guard;

pub(crate) struct Settings {
    pub(crate) data_dir: PathBuf,
    pub(crate) profile: Option<Profile>,
    pub(crate) fence: FenceKind,
    /// Where operators' calls run.
    pub(crate) operators: Handle,
}

/// What stops a director's answers whatever has become of its processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FenceKind {
    Bpf,
    AddressLifetime,
}

/// Orders that may wait for the lease thread.
const ORDERS: usize = 4096;

pub(crate) async fn run(settings: Settings) -> anyhow::Result<()> {
    if !nix::unistd::geteuid().is_root() {
        bail!(
            "run needs root: it binds addresses and loads the fence; start it as root or by systemd"
        );
    }
    let mut directory = Directory::open(&settings.data_dir)?;
    guard::wait_for_predecessor(&settings.data_dir).await?;
    match directory.renew(SystemTime::now()) {
        Ok(true) => tracing::info!("this node's certificate was made anew"),
        Ok(false) => {}
        Err(error) => tracing::warn!("the certificate is not made anew: {error}"),
    }
    let timing = timing(&mut directory, settings.profile)?;
    let role = directory.settings().role;
    if role == Role::Director {
        clear_remainders(&directory, &timing, settings.fence).await?;
    }
    let store = open_store(&mut directory)?;
    let incarnation = directory.settings().incarnation;
    let listener = listen::bind(&directory.settings().listen)?;
    let socket = directory.listen_for_clients()?;
    // Last of what can be refused, and before anything that could take a lease up.
    let fencing = match (role, settings.fence) {
        (Role::Director, FenceKind::Bpf) => Fencing::Program,
        (Role::Director, FenceKind::AddressLifetime) => Fencing::Lifetime,
        (Role::Witness, _) => Fencing::Nothing,
    };
    let fence = (fencing == Fencing::Program).then(|| fence(&directory)).transpose()?;
    let dialer = Arc::new(Dialer { identity: directory.identity(), sources: Sources::default() });
    let group = Group::start(
        GroupSettings {
            node: directory.settings().node,
            name: directory.settings().name.clone(),
            address: directory.settings().listen.clone(),
            heartbeat: timing.heartbeat,
            election_min: timing.election_min,
            election_max: timing.election_max,
        },
        store,
        dialer.clone(),
    )
    .await?;
    let parts = Parts {
        fitness: first_report(role).await?,
        dialer,
        settings: directory.settings().clone(),
        directory,
        timing,
        role,
        fencing,
        fence,
        incarnation,
        group,
        listener,
        socket,
    };
    let running = assemble(parts, &settings.operators)?;
    // As a task: the thread that is here now would be woken at each change of openraft's metrics.
    tokio::spawn(stop::until_told(running)).await.context("what waits for the daemon's end")?
}

async fn first_report(role: Role) -> anyhow::Result<Eligibility> {
    Ok(match role {
        Role::Director => Eligibility {
            // Heard before it is known, it would be a director without interfaces.
            interfaces_up: links::interfaces_up(Addresses::open()?.handle()).await?,
            ways: Some(Ways { looking: true, ..Ways::default() }),
            ..Eligibility::default()
        },
        Role::Witness => Eligibility::default(),
    })
}

/// Before the log hears of this start, which ends every lease of earlier ones.
async fn clear_remainders(
    directory: &Directory,
    timing: &Timing,
    fence: FenceKind,
) -> anyhow::Result<()> {
    if fence == FenceKind::AddressLifetime {
        lifetime::check(timing)?;
    }
    let pins = pin_dir(&directory.identity());
    remainders::strip_program(&pins, |why| tracing::warn!("{why}")).await?;
    remainders::unbind(directory).await?;
    match fence {
        FenceKind::Bpf => Ok(()),
        // Nobody would open it any more, and it would drop all traffic of the VIPs that it knows.
        FenceKind::AddressLifetime => remainders::free(&pins).await,
    }
}

struct Parts {
    /// What this node says of itself at first.
    fitness: Eligibility,
    dialer: Arc<Dialer>,
    directory: Directory,
    settings: identity::Settings,
    timing: Timing,
    role: Role,
    fencing: Fencing,
    fence: Option<(Fence, Gate)>,
    incarnation: u64,
    group: Group,
    listener: TcpListener,
    socket: UnixListener,
}

/// Starts what a member does for the group, witnesses too.
fn take_part(group: &Group, settings: &identity::Settings, timing: Timing) -> governor::Handle {
    tokio::spawn(membership::follow(group.clone(), timing));
    tokio::spawn(introduction::run(group.clone(), settings.clone(), settings.incarnation));
    tokio::spawn(group.clone().stay_reachable(timing));
    governor::spawn(group.clone(), timing)
}

/// Starts the tasks and threads.
fn assemble(parts: Parts, operators: &Handle) -> anyhow::Result<Running> {
    let Parts { directory, settings, timing, role, fencing, incarnation, group, .. } = parts;
    let (identity, node) = (directory.identity(), directory.identity().node());
    let governor = take_part(&group, &settings, timing);

    let (orders, order_queue) = mpsc::channel(ORDERS);
    let (desired, wanted) = watch::channel(Desired::default());
    let (programmed, done) = watch::channel(0);
    let (open, open_leases) = watch::channel(OpenLeases::new());
    let (lateness, so_late) = watch::channel(Lateness::default());
    let (farewells, last_words) = watch::channel(Arc::default());
    let (eligibility, reported) = watch::channel(parts.fitness);
    room::watch(&directory.store(), eligibility.clone())?;
    let pin_dir = parts.fence.is_some().then(|| pin_dir(&identity));
    let (line, child) = guard(&directory, &timing, pin_dir.clone())?;
    let (place, listeners) = place::spawn(directory, group.clone(), parts.listener)?;
    let name = settings.name.clone();
    let machine = Machine {
        settings: member::Settings { node, name, incarnation, timing, fencing },
        fence: parts.fence,
        guard: line,
        farewells: last_words,
        desired,
        open,
        lateness,
        suspends: Suspends::new(),
    };
    let inputs = holding::Inputs {
        state: group.state(),
        leadership: group.leadership(),
        eligibility: reported,
        orders: order_queue,
        programmed: done,
        to_leader: ToLeader::new(governor.clone(), &group, parts.dialer.clone(), timing.ttl),
    };
    let lease = thread("lease", move || lease_thread::run(machine, inputs))?;
    let wired = director::Parts {
        identity,
        name: settings.name.clone(),
        state: paced(group.state()),
        leadership: group.leadership(),
        desired: wanted,
        programmed,
        open: open_leases.clone(),
        eligibility: eligibility.clone(),
        orders: orders.clone(),
        farewells,
        pin_dir,
        ttl: timing.ttl,
        sources: parts.dialer.sources.clone(),
        incarnation,
    };
    let director = director::start_as(role, wired)?;
    let view = View {
        node,
        group: group.clone(),
        governor,
        open: open_leases,
        lateness: so_late,
        seen: director.seen,
        place: place.clone(),
    };
    let serving = serve(&settings, parts.dialer, view, timing, listeners, parts.socket, operators);
    let threads = director.threads;
    Ok(Running { place, node, group, eligibility, orders, guard: child, lease, threads, serving })
}

fn serve(
    settings: &identity::Settings,
    dialer: Arc<Dialer>,
    view: View,
    timing: Timing,
    listeners: mpsc::Receiver<TcpListener>,
    socket: UnixListener,
    operators: &Handle,
) -> Serving {
    let (group, governor) = (view.group.clone(), view.governor.clone());
    let identity = dialer.identity.clone();
    let (ending, ends) = watch::channel(false);
    let seats = Arc::new(Semaphore::new(WATCHERS));
    let control = ControlService {
        watching: Watching { state: group.state(), ending: ends, seats },
        group: group.clone(),
        view,
        ca: identity.ca_fingerprint(),
        peers: Peers::new(dialer, group.silence()),
        authors: Authors::default(),
        timing,
    };
    let services = Services {
        state: group.state(),
        lease: LeaseService { group: group.clone(), governor },
        admission: AdmissionService {
            group: group.clone(),
            identity: identity.clone(),
            timing: settings.timing.clone(),
            refusals: Refusals::default(),
            at_once: Semaphore::new(AT_ONCE),
        },
        control: control.clone(),
        operators: operators.clone(),
        group: group.clone(),
    };
    let (stop, stopped) = watch::channel(false);
    let wait = |mut stopped: watch::Receiver<bool>| async move {
        // A sender that is gone means the same.
        let _ = stopped.wait_for(|stop| *stop).await;
    };
    let (peers_stop, local_stop) = (wait(stopped.clone()), wait(stopped));
    let health = {
        let group = group.clone();
        standard::health(move || group.has_leader())
    };
    let local = operators.spawn(serve::local(socket, control, health.clone(), local_stop));
    let peers = tokio::spawn(async move {
        serve::peers(listeners, &identity, services, health, peers_stop).await
    });
    Serving { peers, local, stop, ending }
}

fn guard(
    directory: &Directory,
    timing: &Timing,
    pin_dir: Option<PathBuf>,
) -> anyhow::Result<(guard_line::GuardLine, std::process::Child)> {
    let settings = guard::Settings {
        data_dir: directory.path().to_owned(),
        daemon: i32::try_from(std::process::id()).context("this process's id")?,
        pin_dir,
        hung_after: timing.ttl,
    };
    guard_line::spawn(directory.identity().node(), &settings)
}

/// Where what is in the kernel on this node's account is noted. It ends with the boot, as that
/// does, and no disk can hold it up.
pub(crate) const JOURNALS: &str = "/run/leasehold";

pub(crate) fn services_journal(identity: &Identity) -> anyhow::Result<PathBuf> {
    std::fs::create_dir_all(JOURNALS).context(JOURNALS)?;
    let name = format!("{}-{}.services", identity.cluster(), identity.node());
    Ok(Path::new(JOURNALS).join(name))
}

/// A thread with a runtime of its own: nothing that blocks elsewhere holds it up.
pub(super) fn thread<F, Fut>(name: &str, work: F) -> anyhow::Result<stop::Thread>
where
    F: FnOnce() -> Fut + Send + 'static,
    Fut: Future<Output = ()>,
{
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let builder = std::thread::Builder::new().name(name.to_owned());
    let handle = builder.spawn(move || runtime.block_on(work()));
    handle.with_context(|| format!("starting the {name} thread"))
}

/// The cluster's timing, or the profile asked for, which must be safe.
fn timing(directory: &mut Directory, profile: Option<Profile>) -> anyhow::Result<Timing> {
    let timing: Timing = serde_json::from_value(directory.settings().timing.clone())
        .with_context(|| format!("the timing in {}/node.json", directory.path().display()))?;
    if let Some(profile) = profile
        && Timing::profile(profile) != timing
    {
        bail!(
            "--profile {profile}: the cluster was made with other timing, and a lease is safe only \
             where every node counts alike; leave --profile out, or make the cluster anew"
        );
    }
    if let Err(unsafe_settings) = timing.check() {
        let list: Vec<_> = unsafe_settings.iter().map(ToString::to_string).collect();
        bail!("these settings are unsafe: {}", list.join("; "));
    }
    Ok(timing)
}

/// Where every node of this machine pins its fence.
pub(crate) const PINS: &str = "/sys/fs/bpf/leasehold";

pub(crate) fn pin_dir(identity: &Identity) -> PathBuf {
    Path::new(PINS).join(format!("{}-{}", identity.cluster(), identity.node()))
}

/// Loads the fence, or adopts the one that an earlier start left, and closes it: nothing that
/// start held may answer once this one says so.
fn fence(directory: &Directory) -> anyhow::Result<(Fence, Gate)> {
    let mut fence = Fence::open(&pin_dir(&directory.identity())).map_err(|error| {
        if matches!(error, FenceError::Load(_)) {
            anyhow!("{error}; or run with --fence address-lifetime, which promises less")
        } else {
            error.into()
        }
    })?;
    let mut gate = fence.gate()?;
    gate.close_all()?;
    fence.attach_all()?;
    Ok((fence, gate))
}

fn open_store(directory: &mut Directory) -> anyhow::Result<store::Opened> {
    let path = directory.store();
    if !store::exists(&path)? && directory.settings().incarnation > 0 {
        bail!(
            "{}: the log of node {} is gone, and without it this node could vote twice; remove it \
             from the cluster (`leasehold member remove {}` on another member), and join again \
             into an empty data directory",
            path.display(),
            directory.settings().node,
            directory.settings().name,
        );
    }
    let opened = store::open(&path)?;
    directory.update(|settings| settings.incarnation += 1)?;
    Ok(opened)
}
