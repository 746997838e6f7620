//! Measures what clients see of a failover under load. The load is a steady stream of short
//! connections, plus long downloads.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use leasehold_lab::cluster::Cluster;
use leasehold_lab::site::{LATER, Mode, NatSite, RealServer, ask, plan};
use leasehold_lab::vm::inside;
use leasehold_lab::{Lan, Result, nanos, now_ns, until};

const VIP: &str = "192.168.1.100";
const INSTANCE: &str = "VI_1";
const DOWNLOADS: usize = 20;

/// A connection attempt fails after this timeout.
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
const DOWNLOAD_WITHIN: Duration = Duration::from_secs(60);

/// How long the load runs before the change, and how long after it.
const BEFORE: Duration = Duration::from_secs(4);
const AFTER: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    Nat,
    Direct,
    Tunnel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Change {
    Move,
    Drain,
    /// SIGTERM to the holder.
    Stop,
    /// Each director in turn is stopped and started again, the holder first.
    Upgrade,
    /// kill -9 of the holder's daemon and guard.
    Kill,
}

/// The results of the clients' requests and downloads.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoadResults {
    pub requests: usize,
    /// Connection attempts that got no reply in time.
    pub timed_out: usize,
    /// Connection attempts that were refused or reset.
    pub refused: usize,
    /// Connections that ended before the page was complete.
    pub truncated: usize,
    /// The longest time between two successful requests, in milliseconds.
    pub longest_gap_ms: f64,
    pub downloads: usize,
    pub survived: usize,
}

impl LoadResults {
    /// Adds the results of another run to these.
    pub fn add(&mut self, run: LoadResults) {
        self.requests += run.requests;
        self.timed_out += run.timed_out;
        self.refused += run.refused;
        self.truncated += run.truncated;
        self.longest_gap_ms = self.longest_gap_ms.max(run.longest_gap_ms);
        self.downloads += run.downloads;
        self.survived += run.survived;
    }

    #[must_use]
    pub fn is_lossless(&self) -> bool {
        self.timed_out + self.refused + self.truncated == 0 && self.survived == self.downloads
    }
}

/// A cluster with real servers, set up for one forwarding method, with or without connection sync.
#[derive(Debug)]
pub struct BalancingCluster {
    cluster: Cluster,
    _real: Vec<RealServer>,
    _back: Option<Lan>,
}

impl BalancingCluster {
    pub fn start(kind: Kind, sync: bool) -> Result<BalancingCluster> {
        let global = if sync {
            "[global]\nlvs_sync_daemon = { interface = \"eth0\", id = 7 }\n"
        } else {
            ""
        };
        let mut plan = plan(NatSite::SUBNET, "eth0")?;
        // User Mode Linux keeps the `wan` profile, because starting a daemon stalls that machine
        // for longer than the default ttl.
        if !inside() {
            plan.profile = "default";
        }
        if kind == Kind::Nat {
            let site = NatSite::of(&plan)?;
            let config = format!("{global}{}", NatSite::config("rr", [1, 1, 1], ""));
            site.cluster.apply("toml", &config)?;
            return Ok(BalancingCluster {
                cluster: site.cluster,
                _real: site.real,
                _back: Some(site.back),
            });
        }
        let cluster = Cluster::start(&plan)?;
        let (name, mode) = match kind {
            Kind::Tunnel => ("TUN", Mode::Tunnel),
            Kind::Nat | Kind::Direct => ("DR", Mode::Direct),
        };
        let start_server =
            |nth: u16| RealServer::start(&cluster.lan, &format!("rs{nth}"), nth, VIP, mode);
        let real = (11..=13).map(start_server).collect::<Result<_>>()?;
        cluster.client.sysctl("net.ipv4.conf.all.rp_filter", "0")?;
        let servers: String =
            (11..=13).map(|nth| format!("{{ address = \"192.168.1.{nth}:80\" }},")).collect();
        cluster.apply(
            "toml",
            &format!(
                "{global}[instance.{INSTANCE}]\nvirtual_router_id = 51\ninterface = \"eth0\"\n\
                 virtual_ipaddress = [\"{VIP}/24\"]\n[[virtual_server]]\naddress = \"{VIP}:80\"\n\
                 lb_algo = \"rr\"\nlb_kind = \"{name}\"\nreal_server = [{servers}]\n"
            ),
        )?;
        Ok(BalancingCluster { cluster, _real: real, _back: None })
    }

    /// Puts the site under load, makes the change, and waits until every member is back.
    pub fn measure_change(&mut self, change: Change, per_second: usize) -> Result<LoadResults> {
        let holder = self.cluster.wait_for_holder(INSTANCE)?;
        let client = self.cluster.client.clone();
        until("a reply from the VIP", LATER, || ask(&client, VIP))?;
        let (stop, survived) = (AtomicBool::new(false), AtomicUsize::new(0));
        let answers = Mutex::new(Vec::new());
        let failures = Mutex::new(Vec::new());
        std::thread::scope(|scope| {
            for _ in 0..DOWNLOADS {
                scope.spawn(|| {
                    // A download survives only if it is complete: a cut connection delivers less.
                    let whole = client.enter(|| request("/big", DOWNLOAD_WITHIN).is_ok());
                    if whole.is_ok_and(|whole| whole) {
                        survived.fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
            // Each thread sends one request a second, so a slow reply delays no other thread.
            let threads = per_second.max(1);
            let every = Duration::from_secs(1) * u32::try_from(threads).unwrap_or(1)
                / u32::try_from(per_second).unwrap_or(1);
            for nth in 0..threads {
                let (stop, answers, failures, client) = (&stop, &answers, &failures, &client);
                let offset =
                    every * u32::try_from(nth).unwrap_or(0) / u32::try_from(threads).unwrap_or(1);
                scope.spawn(move || {
                    client.enter(|| {
                        let mut due = now_ns() + nanos(offset);
                        while !stop.load(Ordering::Relaxed) {
                            wait_until(due);
                            due = (due + nanos(every)).max(now_ns());
                            match request("/", CONNECT_WITHIN) {
                                Ok(()) => lock(answers).push(now_ns()),
                                Err(failure) => lock(failures).push(failure),
                            }
                        }
                    })
                });
            }
            wait_until(now_ns() + nanos(BEFORE));
            let done = self.apply_change(change, holder);
            wait_until(now_ns() + nanos(AFTER));
            stop.store(true, Ordering::Relaxed);
            done
        })?;
        let mut answers = std::mem::take(&mut *lock(&answers));
        answers.sort_unstable();
        let gap = answers.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0);
        let failures = lock(&failures);
        let count = |kind| failures.iter().filter(|failure| **failure == kind).count();
        self.restore(change, holder)?;
        Ok(LoadResults {
            requests: answers.len() + failures.len(),
            timed_out: count(Failure::TimedOut),
            refused: count(Failure::Refused),
            truncated: count(Failure::Truncated),
            // The conversion to `f64` is exact, as the gap is far below 2^52 ns.
            longest_gap_ms: gap as f64 / 1e6,
            downloads: DOWNLOADS,
            survived: survived.into_inner(),
        })
    }

    fn apply_change(&mut self, change: Change, holder: usize) -> Result<()> {
        let nodes = self.cluster.nodes();
        match change {
            Change::Kill => self.cluster.daemon(holder)?.kill_tree(),
            Change::Stop => self.cluster.stop(holder),
            Change::Upgrade => (holder..holder + nodes.len()).try_for_each(|nth| {
                let index = nth % self.cluster.nodes().len();
                self.cluster.stop(index)?;
                self.cluster.run(index)?;
                self.cluster.wait_for_voters()
            }),
            Change::Move => {
                let to = nodes[(holder + 1) % nodes.len()].name.clone();
                self.cluster.cli(holder, &["move", INSTANCE, "--to", &to]).map(drop)
            }
            Change::Drain => {
                let name = nodes[holder].name.clone();
                self.cluster.cli(holder, &["drain", &name]).map(drop)
            }
        }
    }

    fn restore(&mut self, change: Change, holder: usize) -> Result<()> {
        match change {
            Change::Kill | Change::Stop => {
                self.cluster.mark_down(holder);
                self.cluster.run(holder)?;
            }
            Change::Move | Change::Upgrade => {}
            Change::Drain => {
                let name = self.cluster.nodes()[holder].name.clone();
                self.cluster.cli(holder, &["undrain", &name])?;
            }
        }
        self.cluster.wait_for_voters()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

fn wait_until(due: u64) {
    std::thread::sleep(Duration::from_nanos(due.saturating_sub(now_ns())));
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    TimedOut,
    Refused,
    Truncated,
}

/// Requests a page, and fails unless the whole body arrives.
fn request(path: &str, within: Duration) -> std::result::Result<(), Failure> {
    let address: SocketAddr = ([192, 168, 1, 100], 80).into();
    let stream = TcpStream::connect_timeout(&address, CONNECT_WITHIN);
    let mut stream = stream.map_err(|error| {
        let refused = [ErrorKind::ConnectionRefused, ErrorKind::ConnectionReset];
        if refused.contains(&error.kind()) { Failure::Refused } else { Failure::TimedOut }
    })?;
    let mut bytes = Vec::new();
    let read = stream
        .set_read_timeout(Some(within))
        .and_then(|()| {
            write!(stream, "GET {path} HTTP/1.1\r\nHost: {VIP}\r\nConnection: close\r\n\r\n")
        })
        .and_then(|()| stream.read_to_end(&mut bytes));
    match read {
        Ok(_) if complete(&bytes).is_some() => Ok(()),
        Ok(_) | Err(_) => Err(Failure::Truncated),
    }
}

/// The length of the HTTP body, or `None` if the response is incomplete.
fn complete(answer: &[u8]) -> Option<usize> {
    let end = answer.windows(4).position(|four| four == b"\r\n\r\n")?;
    let head = String::from_utf8_lossy(&answer[..end]).to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length:"))?;
    let length: usize = length.trim().parse().ok()?;
    (answer.len() - end - 4 == length).then_some(length)
}
