//! The netlink socket: queries, and batched changes.

use std::io::{self, Read};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

use crate::attribute::{self, Attribute, Writer};
use crate::message::{self, Payload};
use crate::request::{attr, command};
use crate::{
    DestinationStatus, Error, Refusal, Request, ServiceId, ServiceStatus, SyncDaemon, Timeouts,
    family,
};

const AF_NETLINK: i32 = 16;
const NETLINK_GENERIC: i32 = 16;

/// Reply timeout in seconds. The kernel executes a request during the send, so replies are prompt.
const REPLY_TIMEOUT_S: u64 = 30;

/// The batch size in bytes at which requests are sent in one system call.
const BATCH: usize = 32 * 1024;

/// The most requests in one system call. If all requests fail, their error replies arrive at once,
/// and each reply takes about 1 KiB of kernel memory. The replies must fit in the smallest receive
/// buffer that the system allows.
const BATCH_REQUESTS: usize = 200;

/// The size of the kernel's longest dump datagram.
const DATAGRAM: usize = 64 * 1024;

const RECEIVE_BUFFER: usize = 1 << 20;

/// A connection to the IPVS of the network namespace that it was opened in.
#[derive(Debug)]
pub struct Client {
    channel: Channel,
    family: u16,
}

/// Counts of the netlink messages and system calls so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Requests and queries sent.
    pub messages: u64,
    /// The number of send system calls.
    pub sends: u64,
    /// The number of receive system calls.
    pub receives: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Info {
    /// Major, minor and patch.
    pub version: (u8, u8, u8),
    /// The number of buckets in the connection table.
    pub table_size: u32,
}

/// Every service with its destinations, in the kernel's order.
pub type Table = Vec<(ServiceStatus, Vec<DestinationStatus>)>;

impl Client {
    /// Opens a socket and looks up the IPVS family. Loads the `ip_vs` module if necessary.
    ///
    /// # Errors
    /// If the socket cannot be opened, or the kernel has no IPVS.
    pub fn open() -> Result<Self, Error> {
        let mut channel = Channel::open()?;
        let family = family::resolve(&mut channel)?;
        Ok(Self { channel, family })
    }

    #[must_use]
    pub fn counters(&self) -> Counters {
        self.channel.counters
    }

    /// Executes the requests in order. A refused request does not stop the other requests.
    ///
    /// # Errors
    /// If the kernel cannot be reached. It is then unknown which requests were executed.
    pub fn apply(&mut self, requests: &[Request]) -> Result<Vec<Refusal>, Error> {
        let mut refusals = Vec::new();
        let mut batch = Vec::with_capacity(BATCH);
        let mut first = 0;
        for (index, request) in requests.iter().enumerate() {
            let (command, attributes) = request.write();
            let start = batch.len();
            let sequence = self.channel.next();
            message::write(&mut batch, self.family, command, 0, sequence, &attributes);
            let last = index + 1 == requests.len();
            let count = index + 1 - first;
            if last || batch.len() >= BATCH || count == BATCH_REQUESTS {
                message::acknowledge(&mut batch, start);
                let refused = self.channel.execute(&batch, count, sequence)?;
                refusals.extend(refused.into_iter().map(|(nth, why)| {
                    let index = first + nth;
                    Refusal::new(index, &requests[index], why)
                }));
                batch.clear();
                first = index + 1;
            }
        }
        Ok(refusals)
    }

    /// Every service, without its destinations. Services with a protocol or family that is unknown
    /// to this crate are left out.
    ///
    /// # Errors
    /// If the kernel cannot be reached.
    pub fn services(&mut self) -> Result<Vec<ServiceStatus>, Error> {
        self.list(command::GET_SERVICE, &Writer::default(), attr::SERVICE, ServiceStatus::read)
    }

    /// The destinations of a service. Empty if the service does not exist.
    ///
    /// # Errors
    /// If the kernel cannot be reached.
    pub fn destinations(&mut self, of: &ServiceId) -> Result<Vec<DestinationStatus>, Error> {
        let mut query = Writer::default();
        query.nested(attr::SERVICE, |to| of.write(to));
        self.list(command::GET_DEST, &query, attr::DEST, |bytes| {
            DestinationStatus::read(bytes, of.family())
        })
    }

    /// All services with their destinations. Not atomic: other programs may change them meanwhile.
    ///
    /// # Errors
    /// If the kernel cannot be reached.
    pub fn table(&mut self) -> Result<Table, Error> {
        let services = self.services()?;
        let with = |status: ServiceStatus| {
            let destinations = self.destinations(&status.service.id)?;
            Ok((status, destinations))
        };
        services.into_iter().map(with).collect()
    }

    /// The running sync daemons: at most one master and one backup.
    ///
    /// # Errors
    /// If the kernel cannot be reached.
    pub fn sync_daemons(&mut self) -> Result<Vec<SyncDaemon>, Error> {
        let read = |bytes: &[u8]| SyncDaemon::read(bytes).map(Some);
        self.list(command::GET_DAEMON, &Writer::default(), attr::DAEMON, read)
    }

    /// The TCP, TCP FIN and UDP timeouts.
    ///
    /// # Errors
    /// If the kernel cannot be reached.
    pub fn timeouts(&mut self) -> Result<Timeouts, Error> {
        let mut timeouts = Timeouts::default();
        let none = Writer::default();
        self.channel
            .query(self.family, command::GET_CONFIG, 0, &none, |found| timeouts.take(&found))?;
        Ok(timeouts)
    }

    /// # Errors
    /// If the kernel cannot be reached.
    pub fn info(&mut self) -> Result<Info, Error> {
        let mut info = Info::default();
        let none = Writer::default();
        self.channel.query(self.family, command::GET_INFO, 0, &none, |attribute| {
            match attribute.kind {
                1 => {
                    let [_, major, minor, patch] = attribute.u32()?.to_be_bytes();
                    info.version = (major, minor, patch);
                }
                2 => info.table_size = attribute.u32()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(info)
    }

    /// Dumps `command`, and collects what `read` makes of every attribute of type `kind`.
    fn list<T>(
        &mut self,
        command: u8,
        query: &Writer,
        kind: u16,
        read: impl Fn(&[u8]) -> Result<Option<T>, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut all = Vec::new();
        self.channel.query(self.family, command, message::DUMP, query, |attribute| {
            if attribute.kind == kind {
                all.extend(read(attribute.value)?);
            }
            Ok(())
        })?;
        Ok(all)
    }
}

/// A generic netlink socket, for any family.
#[derive(Debug)]
pub(crate) struct Channel {
    socket: Socket,
    sequence: u32,
    buffer: Vec<u8>,
    counters: Counters,
}

impl Channel {
    pub(crate) fn open() -> Result<Self, Error> {
        let protocol = Some(Protocol::from(NETLINK_GENERIC));
        let socket = Socket::new(Domain::from(AF_NETLINK), Type::RAW, protocol);
        let socket = socket.map_err(Error::Socket)?;
        let limit = Some(Duration::from_secs(REPLY_TIMEOUT_S));
        socket.set_read_timeout(limit).map_err(Error::Socket)?;
        // The kernel caps this size at `net.core.rmem_max`.
        socket.set_recv_buffer_size(RECEIVE_BUFFER).map_err(Error::Socket)?;
        let buffer = vec![0; DATAGRAM];
        Ok(Self { socket, sequence: 0, buffer, counters: Counters::default() })
    }

    fn next(&mut self) -> u32 {
        self.sequence = self.sequence.wrapping_add(1);
        self.counters.messages += 1;
        self.sequence
    }

    /// A socket that is not connected sends to the kernel.
    fn send(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.counters.sends += 1;
        self.socket.send(bytes).map_err(Error::Socket).map(drop)
    }

    fn receive(&mut self) -> Result<usize, Error> {
        loop {
            self.counters.receives += 1;
            return match (&self.socket).read(&mut self.buffer) {
                Ok(length) => Ok(length),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    Err(Error::Timeout(REPLY_TIMEOUT_S))
                }
                Err(error) => Err(Error::Socket(error)),
            };
        }
    }

    /// Sends one query, and calls `each` with every attribute of the reply.
    pub(crate) fn query(
        &mut self,
        family: u16,
        command: u8,
        flags: u16,
        query: &Writer,
        mut each: impl FnMut(Attribute<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let sequence = self.next();
        // A dump ends with `NLMSG_DONE`. Any other query requests an acknowledgement to mark its
        // end.
        let flags = if flags == 0 { message::ACK } else { flags };
        let mut bytes = Vec::new();
        message::write(&mut bytes, family, command, flags, sequence, query);
        self.send(&bytes)?;
        loop {
            let length = self.receive()?;
            for message in message::read(&self.buffer[..length]) {
                let message = message?;
                if message.sequence != sequence {
                    continue;
                }
                match message.payload {
                    Payload::Data(bytes) => {
                        attribute::read(bytes).try_for_each(|found| each(found?))?
                    }
                    Payload::Outcome(0) | Payload::Done => return Ok(()),
                    Payload::Outcome(number) => {
                        return Err(Error::Refused(io::Error::from_raw_os_error(number)));
                    }
                }
            }
        }
    }

    /// Sends `count` requests, and returns the errors. Only the last request, with the sequence
    /// number `last`, asks for an acknowledgement. A request has succeeded if no error for it
    /// arrives before that acknowledgement.
    fn execute(
        &mut self,
        batch: &[u8],
        count: usize,
        last: u32,
    ) -> Result<Vec<(usize, io::Error)>, Error> {
        self.send(batch)?;
        let mut refused = Vec::new();
        loop {
            let length = self.receive()?;
            for message in message::read(&self.buffer[..length]) {
                let message = message?;
                // Older sequence numbers are replies to an abandoned request.
                let ago = usize::try_from(last.wrapping_sub(message.sequence)).ok();
                let Some(ago) = ago.filter(|ago| *ago < count) else { continue };
                if let Payload::Outcome(number) = message.payload {
                    if number != 0 {
                        let why = io::Error::from_raw_os_error(number);
                        refused.push((count - 1 - ago, why));
                    }
                    if ago == 0 {
                        return Ok(refused);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Error replies queue up in the socket until the whole batch has been executed. The test uses
    /// generic netlink's control family, which lacks this command and refuses every request.
    #[test]
    fn each_of_thousands_of_refusals_is_reported() {
        let channel = Channel::open().expect("a netlink socket");
        // The default `net.core.rmem_max` of most systems.
        channel.socket.set_recv_buffer_size(212_992).expect("a smaller buffer");
        let mut client = Client { channel, family: family::CONTROL };
        let requests = vec![Request::Flush; 3000];
        let refusals = client.apply(&requests).expect("the buffer holds what is refused at once");
        let indexes: Vec<usize> = refusals.iter().map(|refusal| refusal.index).collect();
        assert_eq!(indexes, (0..requests.len()).collect::<Vec<_>>());
    }
}
