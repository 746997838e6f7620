//! The faults of a pair, and the evidence that each was injected.

use std::time::Duration;

use leasehold_lab::cluster::{Cluster, FLOWS_INSTANCE, Fault};
use leasehold_lab::disk::Unsynced;
use leasehold_lab::{End, Host, Result};

use super::ensure;
use crate::bench::wait_out;

/// Longer than keepalived needs for a takeover.
const LASTS: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Case {
    PowerLoss,
    Cable,
    Freeze,
    KillAll,
    KillDaemon,
    StandbyDies,
    Cut,
    ArbiterDown,
    ArbiterSlow,
    ArbiterWiped,
    PowerLossSlowArbiter,
    StandbyAndArbiter,
    HolderReturns,
    StandbyReturns,
}

impl Case {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Case::PowerLoss => "the holder loses power",
            Case::Cable => "the holder's cable is pulled",
            Case::Freeze => "the holder's processes freeze",
            Case::KillAll => "`kill -9` of all the holder's processes",
            Case::KillDaemon => "`kill -9` of the holder's daemon",
            Case::StandbyDies => "the standby loses power",
            Case::Cut => "the directors are cut apart",
            Case::ArbiterDown => "the arbiter is down",
            Case::ArbiterSlow => "the arbiter's packets are 4 s late",
            Case::ArbiterWiped => "the arbiter is wiped",
            Case::PowerLossSlowArbiter => "the holder loses power, with an arbiter 200 ms away",
            Case::StandbyAndArbiter => "the standby loses power, and the arbiter is away for 5 s",
            Case::HolderReturns => "both lose power, and only the holder returns",
            Case::StandbyReturns => "both lose power, and only the standby returns",
        }
    }

    pub(super) fn needs_arbiter(self) -> bool {
        self.arbiter_delay().is_some()
            || matches!(self, Case::ArbiterDown | Case::ArbiterWiped | Case::StandbyAndArbiter)
    }

    /// Whether the holder fails while the arbiter is healthy.
    pub(super) fn has_goal(self) -> bool {
        matches!(
            self,
            Case::PowerLoss | Case::Cable | Case::Freeze | Case::KillAll | Case::KillDaemon
        )
    }

    /// The caller delays the arbiter's frames by this much.
    pub(super) fn arbiter_delay(self) -> Option<Duration> {
        let delays = [(Case::ArbiterSlow, 4000), (Case::PowerLossSlowArbiter, 200)];
        delays.into_iter().find(|(case, _)| *case == self).map(|(_, ms)| Duration::from_millis(ms))
    }

    /// Injects the fault, and lets it take its course. Fails unless it has shown its effect.
    pub(super) fn play(self, cluster: &mut Cluster, holder: usize) -> Result<()> {
        let standby = 1 - holder;
        let keep = |fault: Fault, cluster: &Cluster| {
            fault.inject(cluster, FLOWS_INSTANCE, holder).and_then(|()| wait_out(LASTS))
        };
        let has_effect = match self {
            Case::PowerLoss | Case::PowerLossSlowArbiter => keep_off(cluster, holder, None)?,
            Case::StandbyDies => keep_off(cluster, standby, None)?,
            Case::HolderReturns => keep_off(cluster, standby, Some(holder))?,
            Case::StandbyReturns => keep_off(cluster, holder, Some(standby))?,
            Case::Cable => {
                keep(Fault::CutLink, cluster)?;
                !reaches(cluster, &cluster.client, holder)
            }
            Case::Freeze => {
                keep(Fault::Freeze(LASTS), cluster)?;
                let status = format!("/proc/{}/status", cluster.daemon(holder)?.pid());
                std::fs::read_to_string(status).is_ok_and(|text| text.contains("(stopped)"))
            }
            Case::KillAll => keep(Fault::KillAll, cluster).map(|()| !cluster.is_up(holder))?,
            Case::KillDaemon => {
                keep(Fault::KillDaemon, cluster).map(|()| !cluster.is_up(holder))?
            }
            Case::Cut => {
                keep(Fault::Partition, cluster)?;
                !reaches(cluster, &cluster.nodes()[standby].host, holder)
            }
            Case::ArbiterDown => {
                cluster.arbiter()?.stop()?;
                wait_for_one_vote(cluster)?;
                !cluster.arbiter()?.is_serving()
            }
            Case::ArbiterSlow => wait_for_one_vote(cluster).map(|()| true)?,
            Case::ArbiterWiped => {
                cluster.arbiter()?.wipe()?;
                let is_empty = cluster.arbiter()?.records()?.is_empty();
                wait_for_one_vote(cluster).map(|()| is_empty)?
            }
            Case::StandbyAndArbiter => {
                let arbiter = cluster.arbiter()?.host.clone();
                cluster.lan.link_down(&arbiter, End::Bridge)?;
                let are_off =
                    keep_off(cluster, standby, None)? && !reaches(cluster, &arbiter, holder);
                cluster.lan.link_up(&arbiter, End::Bridge).map(|()| are_off)?
            }
        };
        ensure(has_effect, "the fault was not injected")
    }
}

/// Cuts the power of `lost`, and of `returning`, which boots at once. Their unsynced writes are lost.
/// Returns whether `lost` has stayed off.
fn keep_off(cluster: &mut Cluster, lost: usize, returning: Option<usize>) -> Result<bool> {
    let all = || returning.into_iter().chain([lost]);
    all().try_for_each(|index| cluster.lan.link_down(&cluster.nodes()[index].host, End::Bridge))?;
    for index in all() {
        cluster.switch_off(index)?;
        if let Some(disk) = cluster.nodes()[index].disk() {
            disk.cut(Unsynced::Lost)?;
        }
    }
    if let Some(index) = returning {
        cluster.lan.link_up(&cluster.nodes()[index].host, End::Bridge)?;
        cluster.power_on(index)?;
        cluster.mark_down(index);
        cluster.launch_again(index)?;
    }
    wait_out(LASTS)?;
    Ok(!cluster.is_up(lost) && !reaches(cluster, &cluster.client, lost))
}

pub(super) fn reaches(cluster: &Cluster, from: &Host, director: usize) -> bool {
    let address = cluster.nodes()[director].port.v4.map(|address| address.to_string());
    address.is_some_and(|address| from.run("ping", &["-c1", "-W0.1", &address]).is_ok())
}

fn wait_for_one_vote(cluster: &Cluster) -> Result<()> {
    cluster.wait_for("the pair to go back to one vote", |this| {
        let status = this.status(0)?;
        let voters = status["nodes"].as_array()?.iter().filter(|node| node["has_vote"] == true);
        (voters.count() == 1 && status["cluster"]["armed"] == false).then_some(())
    })
}
