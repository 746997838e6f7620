//! Keeps a director's own connections from using a VIP as their source: see [`SourceTable`].

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use leasehold_dataplane_core::plan::{SourceChoice, SourceTable};
use leasehold_model::{Family, Source};
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::IpBindAddressNoPort;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;

use crate::sockets::control_traffic;

/// The source table. The thread that binds VIPs writes it, and each connect reads it. All clones
/// share one table.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    table: watch::Sender<Arc<SourceTable>>,
    /// For IPv4 and IPv6. They are kept, because a new socket costs more than a route lookup.
    lookup_sockets: Arc<[Mutex<Option<Socket>>; 2]>,
}

impl Sources {
    pub fn set(&self, table: SourceTable) {
        self.table.send_replace(Arc::new(table));
    }

    pub(crate) fn edit(&self, edit: impl FnOnce(&mut SourceTable)) {
        self.table.send_modify(|table| edit(Arc::make_mut(table)));
    }

    /// Connects to a peer, never from a VIP.
    ///
    /// # Errors
    /// If connecting fails, or this machine has no addresses other than VIPs.
    pub async fn connect(&self, to: SocketAddr) -> io::Result<TcpStream> {
        let source = Source::default();
        let socket = routed(&source, to, Type::STREAM, None)?;
        control_traffic::prepare_tcp(&socket)?;
        match self.choose(&source, to) {
            SourceChoice::Kernel => {}
            SourceChoice::Own(own) | SourceChoice::OnlyVip { elsewhere: Some(own) } => {
                bind(&socket, (own, 0).into())?
            }
            SourceChoice::OnlyVip { elsewhere: None } => {
                let why = format!(
                    "cannot connect to {to}: this host has no source address other than VIPs"
                );
                return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, why));
            }
        }
        TcpSocket::from_std_stream(socket.into()).connect(to).await
    }

    /// Opens a socket for checking `to`, and binds it as `source` specifies. The source address is
    /// a VIP in only two cases: `bindto` names that VIP, or the machine has no other address on
    /// that network.
    pub(crate) fn open(
        &self,
        source: &Source,
        to: SocketAddr,
        kind: Type,
        protocol: Option<Protocol>,
    ) -> io::Result<Socket> {
        let socket = routed(source, to, kind, protocol)?;
        let from = source.bindto.or_else(|| match self.choose(source, to) {
            SourceChoice::Own(own) => Some(own),
            SourceChoice::Kernel | SourceChoice::OnlyVip { .. } => None,
        });
        if from.is_some() || source.bind_port.is_some() {
            let any = if to.is_ipv4() { IpAddr::from([0_u8; 4]) } else { IpAddr::from([0_u8; 16]) };
            bind(&socket, (from.unwrap_or(any), source.bind_port.unwrap_or(0)).into())?;
        }
        Ok(socket)
    }

    /// The source address of a check of `to`. `None` without a route, and if `to` is this machine.
    pub(crate) fn towards(&self, to: SocketAddr) -> Option<IpAddr> {
        let picked = self.picked(&Source::default(), to).filter(|picked| *picked != to.ip())?;
        Some(self.in_place_of(picked, to.ip()))
    }

    /// The source address of a check of `to`, for which the kernel has `picked` one.
    pub(crate) fn in_place_of(&self, picked: IpAddr, to: IpAddr) -> IpAddr {
        match self.table.borrow().choose(picked, to) {
            SourceChoice::Own(own) => own,
            SourceChoice::Kernel | SourceChoice::OnlyVip { .. } => picked,
        }
    }

    fn choose(&self, source: &Source, to: SocketAddr) -> SourceChoice {
        let table = self.table.borrow().clone();
        if !table.has_vips(Family::of(to.ip())) {
            return SourceChoice::Kernel;
        }
        // If there is no route, leave it to the actual connect call to report the error.
        self.picked(source, to).map_or(SourceChoice::Kernel, |picked| table.choose(picked, to.ip()))
    }

    /// The source address that the kernel picks for `to`.
    fn picked(&self, source: &Source, to: SocketAddr) -> Option<IpAddr> {
        let open = || routed(source, to, Type::DGRAM, None).ok();
        let has_zone = matches!(to, SocketAddr::V6(to) if to.scope_id() != 0);
        if source.fwmark.is_some() || source.bind_if.is_some() || has_zone {
            return look_up_source(&open()?, to);
        }
        let slot = &self.lookup_sockets[usize::from(to.is_ipv6())];
        let kept = || slot.lock().unwrap_or_else(PoisonError::into_inner);
        let socket = kept().take().or_else(open)?;
        let picked = look_up_source(&socket, to);
        // Disconnecting frees the port, and makes the kernel pick an address anew.
        *kept() = rustix::net::connect_unspec(&socket).is_ok().then_some(socket);
        picked
    }
}

/// Connecting a datagram socket sends nothing.
fn look_up_source(socket: &Socket, to: SocketAddr) -> Option<IpAddr> {
    socket.connect(&to.into()).ok()?;
    Some(socket.local_addr().ok()?.as_socket()?.ip())
}

/// A non-blocking socket with the firewall mark and the interface that `source` names.
fn routed(
    source: &Source,
    to: SocketAddr,
    kind: Type,
    protocol: Option<Protocol>,
) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(to), kind.nonblocking(), protocol)?;
    if let Some(mark) = source.fwmark {
        socket.set_mark(mark)?;
    }
    if let Some(interface) = &source.bind_if {
        socket.bind_device(Some(interface.as_bytes()))?;
    }
    Ok(socket)
}

fn bind(socket: &Socket, from: SocketAddr) -> io::Result<()> {
    if from.port() != 0 {
        // Otherwise a fixed port stays busy until the previous connection has timed out.
        socket.set_reuse_address(true)?;
    } else if socket.r#type()? == Type::STREAM {
        // Let `connect` pick the port, so that connections to different destinations can share it.
        setsockopt(socket, IpBindAddressNoPort, &true)?;
    }
    socket.bind(&from.into())
}
