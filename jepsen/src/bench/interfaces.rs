//! Measures a holder's resource use and outages while container interfaces are added and deleted.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Host, Result, now_ns};

use super::steady::{addresses, held_by_first};
use super::usage::{Meter, rss_mib};
use super::wait_out;

const SPAN: Duration = Duration::from_secs(10);

const HEAD: &str = "| phase | CPU % | RSS MiB | pins | longest outage ms |\n\
    | --- | --- | --- | --- | --- |";

/// Reports a table line by line, with a row for each phase. The peer of each veth is in a
/// container's namespace.
///
/// # Errors
/// If the cluster does not start, or the interfaces can't be created.
pub fn run(binary: PathBuf, veths: u16, mut row: impl FnMut(String)) -> Result<()> {
    let vips = addresses(1);
    let cluster = held_by_first(binary, &vips)?;
    let (holder, daemon) = (&cluster.nodes()[0], cluster.daemon(0)?);
    let observer = cluster.lan.observe(&cluster.client, &vips)?;
    observer.wait_for(vips[0], Some(holder.port.mac), SOON)?;
    let (links, containers) = (cluster.pin_dir(0)?.join("layout1/links"), Host::new("containers")?);
    let add = |number: u16| {
        let namespace = containers.namespace();
        format!("link add veth{number} up type veth peer eth{number} netns {namespace}")
    };
    let delete = |number: u16| format!("link del veth{number}");
    let replace = |number: u16| [delete(number), add(number)];
    let phases: [(String, Vec<String>); 5] = [
        ("no veth".to_owned(), Vec::new()),
        (format!("{veths} veths are added"), (0..veths).map(add).collect()),
        ("the veths are unchanged".to_owned(), Vec::new()),
        ("each veth is replaced".to_owned(), (0..veths).flat_map(replace).collect()),
        ("all veths are deleted".to_owned(), (0..veths).map(delete).collect()),
    ];
    row(HEAD.to_owned());
    for (phase, commands) in phases {
        let (begun, meter) = (now_ns(), Meter::start(daemon));
        holder.host.ip_batch(&commands)?;
        wait_out(SPAN)?;
        let (cpu, rss) = (meter.cpu_percent(daemon), rss_mib(daemon.pid())?);
        let pins = fs::read_dir(&links).map_or(0, Iterator::count);
        let outage_ms = observer.snapshot().outage(vips[0], begun);
        let outage_ms = outage_ms.map_or(u64::MAX, |outage| outage.length_ns / 1_000_000);
        row(format!("| {phase} | {cpu:.1} | {rss:.0} | {pins} | {outage_ms} |"));
    }
    observer.stop().map(drop)
}
