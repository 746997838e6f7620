//! Turns IPVS's entries into records and back, and writes them through a backup sync daemon.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use leasehold_dataplane_core::connection::{IpvsTimeouts, Kind, Record, Scope, State};
use leasehold_dataplane_core::service::Key;
use leasehold_ipvs::{
    self as kernel, Client, Connection, Destination, Forward, Protocol, Request, Service,
    ServiceId, SyncSender, SyncState, Synced, TcpState,
};

use crate::balancer::ipvs::{FILLER, kernel_forward};
use crate::balancer::{expiry, sync_daemons};

/// The daemon has an ordinary priority, so it may be slow on a busy machine. What it has not read by
/// then is lost.
const READ_WITHIN: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_micros(500);

/// The master daemon wakes at once when this many messages wait, and otherwise after 20 ms.
const FILLER_FLOWS: usize = 9;

/// Our backup daemon, which stops when this is dropped. It runs only while it is needed, since any
/// local user could send it entries.
#[derive(Debug)]
pub(super) struct Backup {
    client: Client,
    sender: SyncSender,
    /// Gets each message when the daemon does. On a busy host, that is long after it was sent.
    witness: UdpSocket,
}

impl Backup {
    pub(super) fn start() -> io::Result<Self> {
        let mut client = Client::open().map_err(io::Error::other)?;
        let sender = SyncSender::open(&sync_daemons::ours(SyncState::Backup))?;
        let witness = sync_daemons::listen(sync_daemons::BACKUP.port())?;
        witness.set_read_timeout(Some(READ_WITHIN))?;
        sync_daemons::stop(&mut client, SyncState::Backup)?;
        sync_daemons::start(&mut client, SyncState::Backup)?;
        Ok(Self { client, sender, witness })
    }

    /// Returns once the kernel has read the `entries`, which must fit its socket.
    pub(super) fn write(&mut self, mut entries: impl Iterator<Item = Synced>) -> io::Result<()> {
        entries.try_for_each(|entry| self.sender.push(&entry))?;
        self.sender.flush()?;
        let until = Instant::now() + READ_WITHIN;
        (0..self.sender.take_sent()).try_for_each(|_| self.witness.recv(&mut [0]).map(drop))?;
        while sync_daemons::has_unread()? {
            if Instant::now() >= until {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "IPVS reads no entries"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        if let Err(error) = sync_daemons::stop(&mut self.client, SyncState::Backup) {
            tracing::warn!(%error, "cannot stop IPVS's backup daemon on lo");
        }
    }
}

pub(super) fn record(&Connection { kind, client, service, real, .. }: &Connection) -> Record {
    use TcpState::{
        Close, CloseWait, Established, FinWait, LastAck, SynAck, SynReceived, SynSent, TimeWait,
    };
    let (kind, state) = match kind {
        kernel::Kind::Tcp(SynSent | SynReceived | SynAck) => (Kind::Tcp, State::Opening),
        kernel::Kind::Tcp(Established) => (Kind::Tcp, State::Established),
        kernel::Kind::Tcp(CloseWait) => (Kind::Tcp, State::HalfClosed),
        kernel::Kind::Tcp(FinWait) => (Kind::Tcp, State::MaybeClosed),
        kernel::Kind::Tcp(TimeWait | Close | LastAck) => (Kind::Tcp, State::Closed),
        kernel::Kind::Udp => (Kind::Udp, State::Established),
        kernel::Kind::Template(None) => (Kind::MarkTemplate, State::Established),
        kernel::Kind::Template(Some(Protocol::Udp)) => (Kind::UdpTemplate, State::Established),
        kernel::Kind::Template(Some(_)) => (Kind::TcpTemplate, State::Established),
    };
    Record::new(kind, client, service, real).with_state(state)
}

/// `None` if the record's real server is not configured.
pub(super) fn entry(record: &Record, scope: &Scope, timeouts: &IpvsTimeouts) -> Option<Synced> {
    let place = scope.place(record)?;
    let server = place.server(record)?;
    let timeout = scope.timeout(record, place).unwrap_or_else(|| timeouts.of(record));
    let mut connection = connection(record, timeout);
    if record.kind.is_template() {
        // A template for all ports has port 0. The kernel needs the server's own port to find it.
        connection.real = server.address;
    }
    let mark = match place.key {
        Key::Fwmark { mark, .. } => mark,
        Key::Address { .. } => 0,
    };
    Some(Synced { connection, forward: kernel_forward(server.forward), mark })
}

/// IPVS deletes no entry on request, so this makes it expire.
pub(super) fn expiring(record: &Record) -> Synced {
    let connection = connection(record, Duration::from_secs(1));
    Synced { connection, forward: Forward::Masquerade, mark: 0 }
}

fn connection(record: &Record, timeout: Duration) -> Connection {
    let kind = match (record.kind, record.state) {
        (Kind::Tcp, State::Opening) => kernel::Kind::Tcp(TcpState::SynReceived),
        (Kind::Tcp, State::Established) => kernel::Kind::Tcp(TcpState::Established),
        (Kind::Tcp, State::HalfClosed) => kernel::Kind::Tcp(TcpState::CloseWait),
        (Kind::Tcp, _) => kernel::Kind::Tcp(TcpState::FinWait),
        (Kind::Udp, _) => kernel::Kind::Udp,
        (Kind::TcpTemplate, _) => kernel::Kind::Template(Some(Protocol::Tcp)),
        (Kind::UdpTemplate, _) => kernel::Kind::Template(Some(Protocol::Udp)),
        (Kind::MarkTemplate, _) => kernel::Kind::Template(None),
    };
    let expires = u32::try_from(timeout.as_secs()).unwrap_or(u32::MAX);
    Connection { kind, client: record.client, service: record.vip, real: record.real, expires }
}

/// Gives the master daemon newer entries: UDP flows to a service that exists on `lo` for that moment.
/// Returns the service's address, whose new port tells these flows from earlier ones.
pub(super) fn send_filler(scope: &Scope) -> io::Result<SocketAddr> {
    let mut client = Client::open().map_err(io::Error::other)?;
    let sink = UdpSocket::bind((FILLER, 0))?;
    let address = sink.local_addr()?;
    let id = ServiceId::Address { protocol: Protocol::Udp, address: FILLER, port: address.port() };
    // Any scheduler will do, and one in use has its module loaded.
    let scheduler = scope.table.values().next().map_or("rr", |service| &service.settings.scheduler);
    let mut request = |request| expiry::suspended(|| sync_daemons::request(&mut client, request));
    request(Request::AddService(Service::new(id, scheduler)))?;
    let send = |_| UdpSocket::bind((FILLER, 0))?.send_to(&[], address).map(drop);
    let sent = request(Request::AddDestination(id, Destination::new(address, Forward::Direct)))
        .and_then(|()| (0..FILLER_FLOWS).try_for_each(send));
    sent.and(request(Request::DeleteService(id))).map(|()| address)
}
