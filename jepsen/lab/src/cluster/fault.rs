//! Faults to inject into a lease holder, and how to heal them.

use std::time::Duration;

use super::Cluster;
use crate::{End, LabError, Result, Signal};

/// A fault or a planned change. All except `KillLeader` target the instance's holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// kill -9 of the daemon alone.
    KillDaemon,
    /// kill -9 of the daemon and all its child processes at once.
    KillAll,
    /// SIGSTOP of all the holder's processes, then SIGCONT after this duration.
    Freeze(Duration),
    /// The holder's cable is pulled at the switch.
    CutLink,
    /// The holder's link goes down and its processes are killed. Its disk loses no data.
    PowerLoss,
    /// Blocks all traffic between the holder and its peers. The client still reaches all hosts.
    Partition,
    /// Blocks traffic from the holder to its peers.
    PartitionOut,
    /// Blocks traffic from the peers to the holder.
    PartitionIn,
    /// kill -9 of all the leader's processes. The leader must not be the holder.
    KillLeader,
    /// `leasehold move`. For keepalived, a reload that lowers the preferred router's priority.
    Move,
    /// SIGTERM to the daemon.
    Terminate,
    /// `leasehold drain`.
    Drain,
}

impl Fault {
    /// All faults, in the order of the rows in the benchmark table.
    pub const ALL: [Fault; 12] = [
        Fault::KillDaemon,
        Fault::KillAll,
        Fault::Freeze(Duration::from_secs(20)),
        Fault::CutLink,
        Fault::PowerLoss,
        Fault::Partition,
        Fault::PartitionOut,
        Fault::PartitionIn,
        Fault::KillLeader,
        Fault::Move,
        Fault::Terminate,
        Fault::Drain,
    ];

    pub fn name(self) -> String {
        match self {
            Fault::KillDaemon => "kill -9 of the daemon".to_owned(),
            Fault::KillAll => "kill -9 of daemon and guard".to_owned(),
            Fault::Freeze(span) => format!("SIGSTOP of all, {} s, SIGCONT", span.as_secs()),
            Fault::CutLink => "link cut".to_owned(),
            Fault::PowerLoss => "power lost".to_owned(),
            Fault::Partition => "partition from its peers".to_owned(),
            Fault::PartitionOut => "one-way, holder to peers cut".to_owned(),
            Fault::PartitionIn => "one-way, peers to holder cut".to_owned(),
            Fault::KillLeader => "leader killed, another holds".to_owned(),
            Fault::Move => "move".to_owned(),
            Fault::Terminate => "SIGTERM".to_owned(),
            Fault::Drain => "drain".to_owned(),
        }
    }

    /// Whether the VIP is expected to move to another director.
    pub fn moves(self) -> bool {
        self != Fault::KillLeader
    }

    /// Injects the fault. A lasting fault is ended by [`heal`](Self::heal).
    pub fn inject(self, cluster: &Cluster, instance: &str, holder: usize) -> Result<()> {
        let host = &cluster.nodes()[holder].host;
        let others = cluster.nodes().iter().map(|node| &node.host).filter(|peer| *peer != host);
        let others: Vec<_> = others.collect();
        match self {
            Fault::KillDaemon => cluster.daemon(holder)?.kill(Signal::SIGKILL),
            Fault::KillAll => cluster.daemon(holder)?.kill_tree(),
            Fault::Freeze(_) => cluster.daemon(holder)?.freeze_tree(),
            Fault::CutLink => cluster.lan.link_down(host, End::Bridge),
            Fault::PowerLoss => {
                cluster.lan.link_down(host, End::Bridge)?;
                cluster.daemon(holder)?.kill_tree()
            }
            Fault::Partition => cluster.lan.partition(&[host], &others),
            Fault::PartitionOut => cluster.lan.cut(&[host], &others, crate::Traffic::All),
            Fault::PartitionIn => cluster.lan.cut(&others, &[host], crate::Traffic::All),
            Fault::KillLeader => {
                let leader = cluster.leader().filter(|leader| *leader != holder);
                let none = || LabError::Argument("no leader other than the holder".to_owned());
                cluster.daemon(leader.ok_or_else(none)?)?.kill_tree()
            }
            Fault::Move if cluster.pair.is_some() => {
                let file = cluster.nodes()[holder].data_dir.join("keepalived.conf");
                host.run("sed", &["-i", "s/priority 150/priority 50/", &file.to_string_lossy()])?;
                cluster.daemon(holder)?.kill(Signal::SIGHUP)
            }
            Fault::Move => {
                let to = (0..cluster.nodes().len())
                    .rfind(|index| *index != holder && !cluster.nodes()[*index].is_witness);
                let to = &cluster.nodes()[to.unwrap_or_default()].name;
                cluster.cli(holder, &["move", instance, "--to", to]).map(drop)
            }
            Fault::Terminate => cluster.daemon(holder)?.kill(Signal::SIGTERM),
            Fault::Drain => {
                cluster.cli(holder, &["drain", &cluster.nodes()[holder].name]).map(drop)
            }
        }
    }

    /// How long to leave the fault in place before healing it.
    pub fn lasts(self) -> Duration {
        match self {
            Fault::Freeze(span) => span,
            Fault::CutLink | Fault::Partition | Fault::PartitionOut | Fault::PartitionIn => {
                Duration::from_secs(4)
            }
            Fault::KillDaemon
            | Fault::KillAll
            | Fault::PowerLoss
            | Fault::KillLeader
            | Fault::Move
            | Fault::Terminate
            | Fault::Drain => Duration::ZERO,
        }
    }

    /// Ends the fault: restores links, resumes processes or undrains. Does not restart daemons.
    pub fn heal(self, cluster: &Cluster, holder: usize) -> Result<()> {
        match self {
            Fault::Freeze(_) => {
                cluster.daemon(holder)?.thaw_tree();
                Ok(())
            }
            Fault::CutLink
            | Fault::PowerLoss
            | Fault::Partition
            | Fault::PartitionOut
            | Fault::PartitionIn => cluster.lan.heal_all(),
            Fault::Drain => {
                let up = cluster.any_up()?;
                cluster.cli(up, &["undrain", &cluster.nodes()[holder].name]).map(drop)
            }
            Fault::KillDaemon
            | Fault::KillAll
            | Fault::KillLeader
            | Fault::Move
            | Fault::Terminate => Ok(()),
        }
    }
}
