//! The timing settings that determine lease safety and failover speed.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use leasehold_model::BootNanos;
use serde::{Deserialize, Serialize};

const MILLION: u128 = 1_000_000;

/// The largest accepted `max_clock_drift_ppm`. A clock that is 10 % off is broken.
const DRIFT_PPM_MAX: u32 = 100_000;

/// A shorter ttl would leave no time for a late wake-up.
const TTL_MIN: Duration = Duration::from_millis(30);

/// A longer ttl is taken for a mistake: a failover and a return to a shorter ttl each last a ttl.
const TTL_MAX: Duration = Duration::from_secs(600);

/// A long ttl spaces the renewals no further than this, because they also test the paths.
const SPACED_MAX: Duration = Duration::from_millis(500);

/// While the renewals show no fault, the leader sends heartbeats this often, and members repeat an
/// unchanged report this often.
pub const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The lease and Raft timeouts of a cluster.
///
/// No holder may use a longer ttl than the voters wait for. Otherwise the holder would still answer
/// when the next holder opens. [`TimingChange`](crate::state::TimingChange) keeps this
/// rule while the timing changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Timing {
    /// How long a confirmed renewal is valid, counted from when it was sent.
    pub ttl: Duration,
    pub renew_interval: Duration,
    /// The pause before a failed report is retried. It also bounds how long large messages may
    /// delay a heartbeat.
    pub heartbeat: Duration,
    /// The interval between an idle leader's heartbeats. Defaults to `heartbeat`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_heartbeat: Option<Duration>,
    /// Raft's election timeout is chosen at random between `election_min` and `election_max`.
    pub election_min: Duration,
    pub election_max: Duration,
    /// The holder stops this much earlier and a voter waits this much longer, to cover the time
    /// between reading a clock and acting on it.
    pub margin: Duration,
    /// How late a member may wake up without counting as stalled.
    pub slack: Duration,
    /// How much faster one member's clock may run than another's, in parts per million.
    pub max_clock_drift_ppm: u32,
}

/// A named, consistent set of timings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// For small configurations on dedicated machines with fast disks and a lightly loaded LAN.
    Fastest,
    /// For a lightly loaded LAN.
    Fast,
    #[default]
    Default,
    /// For machines that stall, and for slow disks.
    Relaxed,
    /// For members that are tens of milliseconds apart.
    Wan,
    /// For a LAN where leases are fenced by address lifetimes, which the kernel counts in whole
    /// seconds.
    Lifetime,
}

impl Profile {
    /// All profiles, ordered by ttl, the shortest first.
    pub const ALL: [Self; 6] =
        [Self::Fastest, Self::Fast, Self::Default, Self::Relaxed, Self::Wan, Self::Lifetime];
}

/// A setting that breaks a rule the protocol relies on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting} is {value}, but must be {bound}")]
pub struct UnsafeTiming {
    pub setting: &'static str,
    pub value: String,
    pub bound: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a timing profile; use fastest, fast, default, relaxed, wan or lifetime")]
pub struct UnknownProfile(String);

impl Timing {
    #[must_use]
    pub fn profile(profile: Profile) -> Self {
        let ms = Duration::from_millis;
        let [ttl, renew_interval, heartbeat, election_min, election_max, margin, slack] =
            match profile {
                Profile::Fastest => [100, 20, 8, 16, 30, 4, 20],
                Profile::Fast => [250, 40, 15, 35, 70, 8, 50],
                Profile::Default => [560, 100, 50, 110, 185, 10, 90],
                Profile::Relaxed => [1000, 150, 50, 150, 300, 20, 150],
                Profile::Wan => [6000, 1000, 500, 1200, 2000, 100, 800],
                Profile::Lifetime => [6000, 500, 100, 300, 600, 100, 400],
            }
            .map(ms);
        Self {
            ttl,
            renew_interval,
            heartbeat,
            idle_heartbeat: (profile == Profile::Default).then_some(ms(110)),
            election_min,
            election_max,
            margin,
            slack,
            max_clock_drift_ppm: 10_000,
        }
    }

    /// The timing for any `ttl`, with three renewals or more to a ttl. Raft's timeouts are those of
    /// the default profile, or of `wan` from its ttl on.
    ///
    /// # Errors
    ///
    /// If `ttl` is out of range.
    pub fn with_ttl(ttl: Duration) -> Result<Self, UnsafeTiming> {
        check_ttl(ttl)?;
        let wan = Self::profile(Profile::Wan);
        let base = if ttl >= wan.ttl { wan } else { Self::profile(Profile::Default) };
        let margin = base.margin.min(ttl / 30);
        Ok(Self { ttl, renew_interval: base.renew_interval.min(ttl / 4), margin, ..base })
    }

    /// Whether a lease outlasts an election, so that the timing suits Raft too.
    #[must_use]
    pub fn outlasts_election(&self) -> bool {
        self.ttl >= self.leader_loss()
    }

    /// The timing of Raft, of reports and of all else that involves the leader. A short ttl speeds
    /// up only the renewals with the voters.
    #[must_use]
    pub fn for_control(self) -> Self {
        if self.outlasts_election() { self } else { Self::profile(Profile::Default) }
    }

    /// The profile that has exactly these timings, if any.
    #[must_use]
    pub fn name(&self) -> Option<Profile> {
        Profile::ALL.into_iter().find(|profile| Self::profile(*profile) == *self)
    }

    /// The interval between two heartbeat rounds of a leader that is not [idle](IDLE_INTERVAL).
    #[must_use]
    pub fn round_interval(&self) -> Duration {
        self.idle_heartbeat.unwrap_or(self.heartbeat)
    }

    /// The interval between a holder's renewals while they are answered: a tenth of a long ttl.
    #[must_use]
    pub fn holder_interval(&self) -> Duration {
        self.renew_interval.max((self.ttl / 10).min(SPACED_MAX))
    }

    /// The longest interval between the renewals of a member that holds no lease. Unless the ttl is short,
    /// it leaves room for two of a holder's, so that the member can renew with every second promise.
    #[must_use]
    pub fn standby_interval(&self) -> Duration {
        (self.holder_interval().saturating_mul(9) / 4).min(self.ttl.saturating_mul(2) / 5)
    }

    /// How often a member that holds no lease reports to the leader, unless it is
    /// [idle](IDLE_INTERVAL).
    #[must_use]
    pub fn report_interval(&self) -> Duration {
        self.renew_interval.saturating_mul(2)
    }

    /// The longest time that the loss of a leader can leave a member's reports without a reply.
    #[must_use]
    pub fn leader_loss(&self) -> Duration {
        let detection = self.election_max.saturating_mul(2);
        self.renew_interval.saturating_add(detection).saturating_add(self.slack)
    }

    /// When the holder must stop answering, on its own clock. `sent` must be read before the
    /// renewal is sent.
    #[must_use]
    pub fn holder_deadline(&self, sent: BootNanos) -> BootNanos {
        sent.after(self.ttl).before(self.margin)
    }

    /// When a deadline has certainly passed, on the clock of the node that confirmed its renewal at
    /// `confirmed`. The result allows for a holder whose clock runs slower.
    #[must_use]
    pub fn expiry(&self, confirmed: BootNanos) -> BootNanos {
        confirmed.after(self.stretched(self.ttl)).after(self.margin)
    }

    /// The longest that `span`, measured on one clock, may last on another; rounded up.
    #[must_use]
    pub fn stretched(&self, span: Duration) -> Duration {
        let drift = MILLION + u128::from(self.max_clock_drift_ppm);
        from_nanos((span.as_nanos().saturating_mul(drift)).div_ceil(MILLION))
    }

    /// Validates the settings.
    ///
    /// # Errors
    ///
    /// Returns every rule that the settings violate.
    pub fn check(&self) -> Result<(), Vec<UnsafeTiming>> {
        let mut broken = Vec::new();
        for (setting, value) in [
            ("ttl", self.ttl),
            ("renew_interval", self.renew_interval),
            ("heartbeat", self.heartbeat),
            ("election_min", self.election_min),
            ("election_max", self.election_max),
            ("margin", self.margin),
            ("slack", self.slack),
        ] {
            demand(&mut broken, !value.is_zero(), setting, value, || "more than 0".to_owned());
        }
        broken.extend(check_ttl(self.ttl).err());
        let least = self.renew_interval.saturating_mul(3);
        demand(&mut broken, self.ttl >= least, "ttl", self.ttl, || {
            format!("at least 3 * renew_interval, {least:?}")
        });
        demand(&mut broken, self.margin < self.renew_interval, "margin", self.margin, || {
            format!("less than renew_interval, {:?}", self.renew_interval)
        });
        let two = self.heartbeat.saturating_mul(2);
        demand(&mut broken, two <= self.election_min, "heartbeat", self.heartbeat, || {
            format!("at most half of election_min, {:?}", self.election_min / 2)
        });
        // Otherwise the leader would refuse writes between two rounds, for lack of a recent quorum.
        let round = self.idle_heartbeat.unwrap_or_default();
        demand(&mut broken, round <= self.election_min, "idle_heartbeat", round, || {
            format!("at most election_min, {:?}", self.election_min)
        });
        let spread = self.election_min < self.election_max;
        demand(&mut broken, spread, "election_min", self.election_min, || {
            format!("less than election_max, {:?}", self.election_max)
        });
        if self.max_clock_drift_ppm > DRIFT_PPM_MAX {
            broken.push(UnsafeTiming {
                setting: "max_clock_drift_ppm",
                value: self.max_clock_drift_ppm.to_string(),
                bound: format!("at most {DRIFT_PPM_MAX}"),
            });
        }
        if broken.is_empty() { Ok(()) } else { Err(broken) }
    }
}

fn check_ttl(ttl: Duration) -> Result<(), UnsafeTiming> {
    if (TTL_MIN..=TTL_MAX).contains(&ttl) {
        return Ok(());
    }
    let bound = format!("from {TTL_MIN:?} to {TTL_MAX:?}");
    Err(UnsafeTiming { setting: "ttl", value: format!("{ttl:?}"), bound })
}

fn demand(
    broken: &mut Vec<UnsafeTiming>,
    holds: bool,
    setting: &'static str,
    value: Duration,
    bound: impl FnOnce() -> String,
) {
    if !holds {
        broken.push(UnsafeTiming { setting, value: format!("{value:?}"), bound: bound() });
    }
}

fn from_nanos(nanos: u128) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

impl FromStr for Profile {
    type Err = UnknownProfile;

    fn from_str(name: &str) -> Result<Self, UnknownProfile> {
        let named = Self::ALL.into_iter().find(|profile| profile.to_string() == name);
        named.ok_or_else(|| UnknownProfile(name.to_owned()))
    }
}

/// Shows the profile's name and the ttl.
impl fmt::Display for Timing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(profile) => write!(f, "{profile} (ttl {} ms)", self.ttl.as_millis()),
            None => write!(f, "custom (ttl {} ms)", self.ttl.as_millis()),
        }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fastest => "fastest",
            Self::Fast => "fast",
            Self::Default => "default",
            Self::Relaxed => "relaxed",
            Self::Wan => "wan",
            Self::Lifetime => "lifetime",
        })
    }
}
