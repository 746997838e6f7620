//! Reads what belongs to keepalived's unit, from systemd's properties and from /proc.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use leasehold_node_core::changes::migration::{KeepalivedUnit, Process, started_by_keepalived};

use super::keepalived;
use crate::director::tracking::processes::all_pids;

/// The properties that name the units which stop with a unit.
const DEPENDENTS: &str = "RequiredBy,RequisiteOf,BoundBy,ConsistsOf,PropagatesStopTo";

/// The tables in /proc/net, each with the state of a socket that waits for clients.
const SOCKET_TABLES: [(&str, &str); 4] =
    [("tcp", "0A"), ("tcp6", "0A"), ("udp", "07"), ("udp6", "07")];

/// The unit's properties as `NAME=VALUE` lines. Empty on a host without systemd.
pub(super) async fn properties() -> String {
    let verb = format!("show --property=ControlGroup,KillMode,{DEPENDENTS}");
    keepalived::ask_systemctl(&verb).await.unwrap_or_default()
}

/// `programs` has the names of the programs that keepalived's scripts call.
pub(super) fn read(properties: &str, programs: &BTreeSet<&str>) -> KeepalivedUnit {
    let properties =
        BTreeMap::from_iter(properties.lines().filter_map(|line| line.split_once('=')));
    // Without a control group, the unit is not what runs keepalived.
    let group = properties.get("ControlGroup").copied().filter(|group| !group.is_empty());
    let dependents = DEPENDENTS.split(',').filter_map(|name| properties.get(name));
    let processes = keepalived::find(None).map(|pid| {
        let sockets = listening_sockets();
        let all = all_pids().filter_map(|pid| Some((pid, read_process(pid, group, &sockets)?)));
        started_by_keepalived(&all.collect(), pid, programs)
    });
    KeepalivedUnit {
        kills_all: group
            .and(properties.get("KillMode"))
            .map(|mode| !matches!(*mode, "process" | "none")),
        processes: processes.unwrap_or_default(),
        dependents: dependents.flat_map(|all| all.split_whitespace()).map(str::to_owned).collect(),
    }
}

/// Whether this process shares its mounts neither with the system nor with keepalived.
pub(super) fn has_own_mounts() -> bool {
    let namespace = |pid: u32| fs::read_link(format!("/proc/{pid}/ns/mnt")).ok();
    let own = namespace(std::process::id());
    keepalived::find(None).into_iter().chain([1]).all(|pid| namespace(pid) != own)
}

/// `None` if the process has ended.
fn read_process(pid: u32, group: Option<&str>, sockets: &BTreeSet<PathBuf>) -> Option<Process> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
    let mut fields = fields.split_whitespace();
    fields.next().filter(|state| *state != "Z")?;
    let parent = fields.next()?.parse().ok()?;
    let session = fields.nth(1)?.parse().ok()?;
    let started = fields.nth(15)?.parse().ok()?;
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    let mut groups = groups.lines().filter_map(|line| line.splitn(3, ':').nth(2));
    let is_in_unit = group.is_some_and(|unit| groups.any(|own| Path::new(own).starts_with(unit)));
    // A server opens its listeners first, and may have a million connections after them.
    let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten().take(256);
    let mut targets = files.filter_map(|file| fs::read_link(file.path()).ok());
    let listens =
        (is_in_unit || group.is_none()) && targets.any(|target| sockets.contains(&target));
    Some(Process { name: name.to_owned(), parent, session, started, listens, is_in_unit })
}

/// The sockets that wait for clients, as the links in /proc/PID/fd name them.
fn listening_sockets() -> BTreeSet<PathBuf> {
    let mut all = BTreeSet::new();
    for (table, listening) in SOCKET_TABLES {
        let table = fs::read_to_string(format!("/proc/self/net/{table}")).unwrap_or_default();
        all.extend(table.lines().filter_map(|line| {
            let mut fields = line.split_whitespace();
            fields.nth(3).filter(|state| *state == listening)?;
            Some(PathBuf::from(format!("socket:[{}]", fields.nth(5)?)))
        }));
    }
    all
}
