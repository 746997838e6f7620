//! Clients and servers that make thousands of connections a second, each on one thread.
//!
//! A request is one byte, which names its [`Work`]. So is a reply.

mod clients;
pub(crate) mod flood;
mod server;
mod tally;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::epoll::{Epoll, EpollCreateFlags};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;

pub use self::clients::{Clients, Pace, Plan};
pub use self::flood::syn_flood;
pub use self::server::Server;
pub use self::tally::{Counts, Tally};
use crate::{Host, LabError, Result};

/// The networks of the clients' addresses. The other hosts must route them to the clients' host.
const CLIENT_NETWORKS: [&str; 2] = ["100.64.0.0/16", "fd64::/64"];

/// What a client does with its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Work {
    /// One request, after which the server closes.
    ServerCloses,
    /// One request, after which the client closes.
    ClientCloses,
    /// Each reply is followed by the next request.
    KeepAlive,
    /// Ten requests a second. A connection that breaks is not replaced.
    Session,
    /// One request, whose reply never ends.
    Download,
}

/// Makes `host` accept the packets for the clients' addresses.
pub fn add_client_addresses(host: &Host) -> Result<()> {
    host.ip_batch(&CLIENT_NETWORKS.map(|all| format!("route add local {all} dev lo"))).map(drop)
}

/// Binds a thread to the first CPU of this process. 0 is the calling thread.
pub fn pin(thread: i32) -> Result<()> {
    let pin = || {
        let allowed = sched_getaffinity(Pid::this())?;
        let mut one = CpuSet::new();
        one.set((0..CpuSet::count()).find(|cpu| allowed.is_set(*cpu) == Ok(true)).unwrap_or(0))?;
        sched_setaffinity(Pid::from_raw(thread), &one)
    };
    pin().map_err(LabError::errno("binding a thread to one CPU"))
}

/// An address of the family of `like`, in 100.`network`.0.0/16 or fd`network`::/64.
fn address(like: IpAddr, network: u8, nth: u16) -> IpAddr {
    let [high, low] = nth.to_be_bytes();
    let prefix = 0xfd00 + u16::from(network / 10 * 16 + network % 10);
    match like {
        IpAddr::V4(_) => Ipv4Addr::new(100, network, high, low).into(),
        IpAddr::V6(_) => Ipv6Addr::new(prefix, 0, 0, 0, 0, 0, 0, nth).into(),
    }
}

/// A thread in a host. It is told to stop, and awaited, when this is dropped.
#[derive(Debug)]
struct Worker<T> {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<T>>>,
}

impl<T: Send + 'static> Worker<T> {
    fn spawn(
        host: &Host,
        name: &str,
        work: impl FnOnce(Epoll, &AtomicBool) -> Result<T> + Send + 'static,
    ) -> Result<Self> {
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).map_err(LabError::errno("getrlimit"))?;
        setrlimit(Resource::RLIMIT_NOFILE, most, most).map_err(LabError::errno("setrlimit"))?;
        let epoll =
            Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC).map_err(LabError::errno("epoll"))?;
        let stop = Arc::new(AtomicBool::new(false));
        let host = host.clone();
        let stopping = stop.clone();
        let run = move || host.move_this_thread().and_then(|()| work(epoll, &stopping));
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run);
        Ok(Self { stop, thread: Some(thread.map_err(LabError::system("starting a thread"))?) })
    }

    fn finish(mut self) -> Result<T> {
        self.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("only `drop` takes it too");
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl<T> Drop for Worker<T> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        drop(self.thread.take().map(JoinHandle::join));
    }
}
