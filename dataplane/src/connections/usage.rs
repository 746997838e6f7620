//! Measures what new connections need: conntrack entries, source ports and descriptors.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

use leasehold_dataplane_core::capacity::{PortsInUse, SOURCE_PORTS, Scan, Usage};
use leasehold_model::BootNanos;
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;
use nix::time::{ClockId, clock_gettime};

use crate::connections::conntrack::{Entry, dump, number};
use crate::fence::boot_now;
use crate::host::sysctl::conntrack_path;
use crate::netlink::raw::attribute;

/// `IPCTNL_MSG_CT_GET_STATS_CPU`.
const GET_COUNTERS: libc::c_int = 0x104;
/// `CTA_STATS_INSERT_FAILED`, `CTA_STATS_DROP` and `CTA_STATS_EARLY_DROP`.
const DROP_COUNTERS: [u16; 3] = [9, 10, 11];

/// Thousands of checks may fail at once, and then share a reading.
const FRESH_FOR: Duration = Duration::from_millis(5);

/// More than the start of a script needs.
const SPARE_DESCRIPTORS: usize = 8;

/// The descriptors are kept, so that a lack of them does not hide another shortage.
#[derive(Default)]
struct Gauges {
    files: Option<[File; 2]>,
    socket: Option<Socket>,
    usage: Usage,
    read_at: BootNanos,
}

static GAUGES: LazyLock<Mutex<Gauges>> = LazyLock::new(Mutex::default);

/// The state of the conntrack table now. All threads share what earlier calls have seen.
#[must_use]
pub fn conntrack() -> Usage {
    let mut gauges = GAUGES.lock().unwrap_or_else(PoisonError::into_inner);
    let Gauges { files, socket, usage, read_at } = &mut *gauges;
    let now = boot_now();
    if now.since(*read_at) >= FRESH_FOR {
        *read_at = now;
        usage.handle_reading(read_size(files).unwrap_or_default(), || read_drops(socket), now);
    }
    *usage
}

/// Lets [`conntrack`] tell a lack of source ports from the few drops that any busy host has.
pub fn note_scan(ports: &PortsInUse) {
    GAUGES.lock().unwrap_or_else(PoisonError::into_inner).usage.handle_scan(ports);
}

fn read_size(kept: &mut Option<[File; 2]>) -> Option<(u64, u64)> {
    let open = |name| File::open(conntrack_path(name)).ok();
    let files = kept.take().or_else(|| Some([open("count")?, open("max")?]))?;
    let read = |file: &File| {
        let mut text = [0; 24];
        let length = file.read_at(&mut text, 0).ok()?;
        str::from_utf8(&text[..length]).ok()?.trim().parse().ok()
    };
    let size = (read(&files[0])?, read(&files[1])?);
    *kept = Some(files);
    Some(size)
}

/// Uses netlink, since some kernels lack `/proc/net/stat/nf_conntrack`.
fn read_drops(kept: &mut Option<Socket>) -> Option<u64> {
    let socket = kept.take().or_else(|| Socket::new(NETLINK_NETFILTER).ok())?;
    let mut total = 0;
    let add = |of_cpu: &[u8]| {
        let counters =
            DROP_COUNTERS.iter().filter_map(|kind| attribute(of_cpu, *kind)?.first_chunk());
        total += counters.map(|bytes| u64::from(u32::from_be_bytes(*bytes))).sum::<u64>();
        Ok(ControlFlow::Continue(()))
    };
    dump(&socket, GET_COUNTERS, &[], add).ok()?;
    *kept = Some(socket);
    Some(total)
}

/// Whether this process is about to run out of file descriptors, or has.
#[must_use]
pub fn lacks_descriptors() -> bool {
    let spare: io::Result<Vec<_>> = (0..SPARE_DESCRIPTORS).map(|_| File::open("/")).collect();
    spare.is_err_and(|error| is_lack_of_descriptors(&error))
}

pub(crate) fn is_lack_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// Counts the source ports that NAT uses towards `servers`, from at most `most` entries. Servers with
/// under a tenth of their ports in use are left out.
///
/// # Errors
/// If the table can't be read.
pub fn scan_ports(servers: &BTreeSet<IpAddr>, most: u64) -> io::Result<Scan> {
    let begun = cpu_time();
    let mut counts = HashMap::<_, u64>::new();
    let mut seen = 0;
    let is_whole = dump(&Socket::new(NETLINK_NETFILTER)?, number::GET, &[], |entry| {
        if let Some(Entry { protocol, client, real, source, .. }) = Entry::parse(entry)
            && source.ip() != client.ip()
            && servers.contains(&real.ip())
        {
            *counts.entry((protocol as u8, source.ip(), real)).or_default() += 1;
        }
        seen += 1;
        Ok(if seen < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    let total = if is_whole { seen } else { conntrack().entries };
    let mut ports = PortsInUse::new();
    for ((.., server), count) in counts {
        let used = (count * total / seen).min(SOURCE_PORTS);
        if used >= SOURCE_PORTS / 10 {
            ports.entry(server).and_modify(|most| *most = used.max(*most)).or_insert(used);
        }
    }
    Ok(Scan { ports, is_whole, cpu_time: cpu_time().saturating_sub(begun) })
}

/// The processor time of the calling thread so far, by which scans are paced.
#[must_use]
pub fn cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from).unwrap_or_default()
}
