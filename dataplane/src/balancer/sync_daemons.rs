//! IPVS's sync daemons, which are its only way to tell of connections and to take entries. Ours run on
//! `lo`, so nothing leaves the host. Another program's daemon is never touched.
//!
//! The sysctls that say when to sync affect the whole network namespace, so the [`ServiceRecord`] notes
//! whether they must be restored.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::{fs, io};

use leasehold_dataplane_core::service::SyncPace;
use leasehold_ipvs::{Client, Request, SyncDaemon, SyncState};
use leasehold_model::Problem;
use socket2::{Domain, Socket, Type};

use crate::balancer::service_record::{Owned, ServiceRecord};

const GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 81);
/// Only a privileged program can take these ports.
pub(super) const MASTER_PORT: u16 = 856;
pub(super) const BACKUP: SocketAddrV4 = SocketAddrV4::new(GROUP, 857);

/// The kernel's defaults of the other sysctls that we depend on.
const DEFAULTS: [(&str, usize); 4] =
    [("sync_version", 1), ("sync_ports", 1), ("sync_persist_mode", 0), ("backup_only", 0)];

/// Our daemon of this role. A master with the smallest messages sends an entry as soon as it has the
/// next.
pub(super) fn ours(state: SyncState) -> SyncDaemon {
    let (port, max_length) = match state {
        SyncState::Master => (MASTER_PORT, Some(1)),
        SyncState::Backup => (BACKUP.port(), None),
    };
    let interface = "lo".to_owned();
    let group = Some(GROUP.into());
    SyncDaemon { state, interface, sync_id: 0, max_length, group, port: Some(port), ttl: None }
}

fn is_ours(daemon: &SyncDaemon) -> bool {
    let own = ours(daemon.state);
    (&daemon.interface, daemon.port) == (&own.interface, own.port)
}

/// Our master daemon.
#[derive(Debug, Default)]
pub(super) struct Master {
    /// Where it sends from, if it is known to run.
    source: Option<SocketAddr>,
}

impl Master {
    /// Starts the daemon unless it runs, and returns where it sends from.
    pub(super) fn run(
        &mut self,
        client: &mut Client,
        record: &mut ServiceRecord,
    ) -> Result<SocketAddr, Problem> {
        let failed = |error: &dyn std::error::Error| {
            Problem::from(format!("IPVS's sync daemon does not start on lo: {error}"))
        };
        let running = client.sync_daemons().map_err(|error| failed(&error))?;
        if let Some(other) = running.iter().find(|daemon| !is_ours(daemon)) {
            return Err(Problem::new(
                format!("another program runs IPVS's sync daemon, on {}", other.interface),
                "stop that daemon, with `ipvsadm --stop-daemon`, once nothing needs it",
            ));
        }
        set_sysctls(record)?;
        let is_running = running.iter().any(|daemon| daemon.state == SyncState::Master);
        // The kernel has picked any address of this host, and can't send once that is gone.
        let is_local = |source: &SocketAddr| UdpSocket::bind((source.ip(), 0)).is_ok();
        if let Some(source) = self.source.take().filter(|source| is_running && is_local(source)) {
            return Ok(*self.source.insert(source));
        }
        record.note_or_warn(Owned::SyncDaemon, true);
        stop(client, SyncState::Master)
            .and_then(|()| start(client, SyncState::Master))
            .map_err(|error| failed(&error))?;
        Ok(*self.source.insert(master_source().map_err(|error| failed(&error))?))
    }
}

pub(super) fn start(client: &mut Client, state: SyncState) -> io::Result<()> {
    request(client, Request::StartSync(ours(state)))
}

/// Stops our daemon of this role, if it runs.
pub(super) fn stop(client: &mut Client, state: SyncState) -> io::Result<()> {
    let running = client.sync_daemons().map_err(io::Error::other)?;
    if running.iter().any(|daemon| daemon.state == state && is_ours(daemon)) {
        request(client, Request::StopSync(state))?;
    }
    Ok(())
}

/// Stops both of our daemons and restores the sysctls, as far as the `record` lists them. The next call
/// retries a failure.
pub(super) fn end(client: &mut Client, record: &mut ServiceRecord) {
    let mut end = || {
        if record.has(Owned::SyncDaemon) {
            [SyncState::Master, SyncState::Backup]
                .into_iter()
                .try_for_each(|it| stop(client, it))?;
            record.note(Owned::SyncDaemon, false)?;
        }
        if record.has(Owned::SyncPace) {
            write_pace(SyncPace::KERNEL).and_then(|()| record.note(Owned::SyncPace, false))?;
        }
        io::Result::Ok(())
    };
    if let Err(error) = end() {
        tracing::debug!(%error, "cannot end IPVS's sync");
    }
}

pub(super) fn request(client: &mut Client, request: Request) -> io::Result<()> {
    let refusal = client.apply(&[request]).map_err(io::Error::other)?.pop();
    refusal.map_or(Ok(()), |refusal| Err(io::Error::other(refusal.to_string())))
}

/// Sets our pace in place of the kernel's default. An operator's own settings stay.
fn set_sysctls(record: &mut ServiceRecord) -> Result<(), Problem> {
    for (name, default) in DEFAULTS {
        if let Some([value]) = numbers(name).ok().filter(|value| *value != [default]) {
            let reason = format!("net.ipv4.vs.{name} is {value}");
            return Err(Problem::new(reason, format!("set it to {default}")));
        }
    }
    let mut set = || {
        if read_pace()? == SyncPace::KERNEL {
            record.note_or_warn(Owned::SyncPace, true);
            write_pace(SyncPace::OURS)?;
        }
        read_pace()
    };
    let reason = match set() {
        Ok(pace) if pace.is_prompt() => return Ok(()),
        Ok(_) => "net.ipv4.vs.sync_threshold keeps IPVS from telling of new connections".to_owned(),
        Err(error) => format!("net.ipv4.vs.sync_threshold can't be set: {error}"),
    };
    let SyncPace { threshold, period, refresh_s } = SyncPace::OURS;
    let remedy =
        format!("set it to \"{threshold} {period}\", and sync_refresh_period to {refresh_s}");
    Err(Problem::new(reason, remedy))
}

fn path(name: &str) -> String {
    format!("/proc/sys/net/ipv4/vs/{name}")
}

fn write_pace(SyncPace { threshold, period, refresh_s }: SyncPace) -> io::Result<()> {
    fs::write(path("sync_refresh_period"), refresh_s.to_string())?;
    fs::write(path("sync_threshold"), format!("{threshold} {period}"))
}

fn read_pace() -> io::Result<SyncPace> {
    let [threshold, period] = numbers("sync_threshold")?;
    let [refresh_s] = numbers("sync_refresh_period")?;
    Ok(SyncPace { threshold, period, refresh_s })
}

fn numbers<const N: usize>(name: &str) -> io::Result<[usize; N]> {
    let text = fs::read_to_string(path(name))?;
    let all: Option<Vec<_>> = text.split_whitespace().map(|word| word.parse().ok()).collect();
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, format!("{name} is {text:?}"));
    all.and_then(|all| all.try_into().ok()).ok_or_else(invalid)
}

/// Any local user can send to the master's group. Only the kernel's socket has this address.
fn master_source() -> io::Result<SocketAddr> {
    let to = SocketAddrV4::new(GROUP, MASTER_PORT);
    let found = udp_sockets()?.into_iter().find(|it| it.remote == to && it.user == 0);
    found.map(|it| it.local.into()).ok_or_else(|| io::Error::other("its socket is not listed"))
}

/// A socket that gets what is sent to the daemons' group on this `port`.
pub(super) fn listen(port: u16) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind_device(Some(b"lo"))?;
    socket.bind(&SocketAddr::from((GROUP, port)).into())?;
    socket.join_multicast_v4(&GROUP, &Ipv4Addr::LOCALHOST)?;
    Ok(socket.into())
}

/// Whether our backup daemon has messages to read. It drops those that find no room.
pub(super) fn has_unread() -> io::Result<bool> {
    Ok(udp_sockets()?.iter().any(|it| it.local == BACKUP && it.unread > 0))
}

struct ListedSocket {
    local: SocketAddrV4,
    remote: SocketAddrV4,
    unread: u32,
    user: u32,
}

fn udp_sockets() -> io::Result<Vec<ListedSocket>> {
    let pair = |word: &str| {
        let (first, second) = word.split_once(':')?;
        u32::from_str_radix(first, 16).ok().zip(u32::from_str_radix(second, 16).ok())
    };
    let end = |word| {
        let (address, port) = pair(word)?;
        Some(SocketAddrV4::new(address.to_ne_bytes().into(), port.try_into().ok()?))
    };
    let table = fs::read_to_string("/proc/thread-self/net/udp")?;
    let sockets = table.lines().filter_map(|line| {
        let [_, local, remote, _, queues, _, _, user, ..] =
            Vec::from_iter(line.split_whitespace())[..]
        else {
            return None;
        };
        let local = end(local)?;
        let remote = end(remote)?;
        Some(ListedSocket { local, remote, unread: pair(queues)?.1, user: user.parse().ok()? })
    });
    Ok(sockets.collect())
}
