//! How long each kind of fault lasts.

use std::time::Duration;

use leasehold_random::Random;

use super::{ClusterShape, FENCE_RESTORED_WITHIN, Kind, firewall_outage_max, pair_outage_max};

impl Kind {
    /// Draws the fault's duration.
    pub(super) fn length(self, random: &mut Random, site: &ClusterShape) -> Duration {
        let (least, most) = self.length_range(site.ttl);
        random.between(least, most)
    }

    fn length_range(self, ttl: Duration) -> (Duration, Duration) {
        let seconds = Duration::from_secs;
        match self {
            // This range covers three events: the lease expires, the lease is granted again, and
            // the guard times out.
            Kind::StopDaemon | Kind::StopGuard | Kind::StopBoth | Kind::StopAll => {
                (ttl / 5, ttl * 3)
            }
            Kind::KillDaemon
            | Kind::KillGuard
            | Kind::KillBoth
            | Kind::KillAll
            | Kind::Restart
            | Kind::TornWrite
            | Kind::Reboot => (ttl / 10, ttl * 4),
            Kind::PartitionHalves
            | Kind::PartitionOut
            | Kind::PartitionIn
            | Kind::PartitionBridge
            | Kind::IsolateHolder
            | Kind::IsolateLeader => (ttl / 5, ttl * 5),
            // Long enough for the holder's lease to expire, and for a new lease to start.
            Kind::LateAnswers => (ttl * 3, ttl * 5),
            // Longer than the allowed outage. Otherwise the heal would hide an outage that never
            // ends.
            Kind::FirewallLeader => {
                let allowed = firewall_outage_max(ttl);
                (allowed + ttl * 3, allowed + ttl * 4)
            }
            Kind::PairStopVoter
            | Kind::PairStopStandby
            | Kind::PairKillStandby
            | Kind::PairCut
            | Kind::ArmedReboot
            | Kind::ArmedKill
            | Kind::ArmedFreeze
            | Kind::ArmedApart => (pair_outage_max(ttl) + ttl * 6, pair_outage_max(ttl) + ttl * 8),
            // Allow extra time for two configuration changes.
            Kind::AddressMoved => (ttl * 3 + seconds(1), ttl * 4 + seconds(2)),
            Kind::Flapping | Kind::LinkFlap | Kind::SinglePath => (ttl, ttl * 6),
            Kind::Loss
            | Kind::Delay
            | Kind::Duplication
            | Kind::RateLimit
            | Kind::LossBursts
            | Kind::FsyncSlow
            | Kind::CpuStarved => (seconds(1), seconds(6)),
            Kind::DiskFull
            | Kind::DiskStall
            | Kind::FsyncFailing
            | Kind::ReadFailing
            | Kind::MemoryPressure => (ttl / 5, ttl * 4),
            // Long enough for another director to hold the VIP for a while.
            Kind::CleanStop => (ttl * 2 + seconds(1), ttl * 4 + seconds(2)),
            Kind::ProgramAhead => {
                (FENCE_RESTORED_WITHIN + ttl * 3, FENCE_RESTORED_WITHIN + ttl * 5)
            }
            Kind::FenceDetached => (FENCE_RESTORED_WITHIN, seconds(3)),
            Kind::AddressRemoved | Kind::Churn | Kind::Move => (seconds(1), seconds(3)),
            Kind::Drain | Kind::Demote | Kind::Rejoin => (seconds(1), seconds(4)),
            Kind::Shutdown | Kind::OffInTurn | Kind::Wipe | Kind::Restore | Kind::Recover => {
                (seconds(1), seconds(3))
            }
            // These last until their steps are done.
            Kind::Reload
            | Kind::Confirmed
            | Kind::Unconfirmed
            | Kind::LostMajority
            | Kind::LongFork
            | Kind::Overrule
            | Kind::Copy
            | Kind::Drill
            | Kind::CheckEverywhere
            | Kind::CheckClosedStandby
            | Kind::MarginDeadService
            | Kind::MarginClosedPort
            | Kind::MarginFailsTwice
            | Kind::RealServers
            | Kind::Streams => (ttl, ttl * 2),
            Kind::Pause => (seconds(2), seconds(4)),
            Kind::RollingRestart => (seconds(8), seconds(15)),
            Kind::ClockJump => (ttl / 2, ttl * 3),
            Kind::ArbiterSlow | Kind::ArbiterLate | Kind::ArbiterAway | Kind::ArbiterWiped => {
                (ttl / 2, ttl * 10)
            }
            // Long enough for the pair to go back to one vote.
            Kind::ArmedArbiter => (seconds(12), seconds(15)),
        }
    }
}
