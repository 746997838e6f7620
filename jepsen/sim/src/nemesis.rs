//! Generates random faults from the seed.

use leasehold_model::GroupId;
use leasehold_raft::lease::Profile;
use leasehold_random::Random;

use crate::arbiter::ArbiterFault;

/// A fault or an operator's action. Hosts are indices. Durations are in milliseconds, except
/// `late`, which is in microseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// The daemon is killed, and its guard closes the fence and releases the leases.
    KillDaemon {
        host: usize,
        down: u64,
    },
    /// Daemon and guard are killed: only the fence is left.
    KillAll {
        host: usize,
        down: u64,
    },
    CutPower {
        host: usize,
        down: u64,
    },
    /// SIGSTOP of the daemon, then SIGCONT. If `guard_too` is set, the guard is stopped as well.
    Stop {
        host: usize,
        span: u64,
        guard_too: bool,
    },
    /// Blocks messages from `from` to `to`, and in the other direction too if `both` is set.
    Cut {
        from: usize,
        to: usize,
        both: bool,
    },
    /// Blocks all messages to the host (`inward`), from the host (`outward`), or both.
    Isolate {
        host: usize,
        inward: bool,
        outward: bool,
    },
    /// Partitions the first `size` hosts from the rest.
    Halves {
        size: usize,
    },
    /// Messages are lost and duplicated (rates per million), and delayed by up to `late`.
    Degrade {
        from: usize,
        to: usize,
        lost: u64,
        doubled: u64,
        late: u64,
    },
    /// Every message to the host is delayed by about `late`.
    Late {
        host: usize,
        late: u64,
    },
    HealNetwork,
    /// The host's clock runs faster by `faster` parts per billion.
    Rate {
        host: usize,
        faster: i64,
    },
    SlowDisk {
        host: usize,
        takes: u64,
    },
    /// Binding or unbinding addresses takes `takes` milliseconds.
    SlowKernel {
        host: usize,
        takes: u64,
    },
    FailDisk {
        host: usize,
    },
    HealDisk {
        host: usize,
    },
    Transfer,
    Retime {
        host: usize,
        profile: Profile,
    },
    Configure {
        host: usize,
    },
    Drain {
        host: usize,
        drained: bool,
    },
    Pin {
        group: GroupId,
        host: usize,
    },
    /// The group is granted to the host, whether or not its holder has failed.
    Revoke {
        group: GroupId,
        host: usize,
    },
    /// The host gains or loses its vote.
    Vote {
        host: usize,
        votes: bool,
    },
    /// The calls of `host` to the arbiter have this fault, or those of all hosts.
    Arbiter {
        host: Option<usize>,
        fault: ArbiterFault,
    },
    HealArbiter,
    WipeArbiter,
}

/// The limits for a run's random faults.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) hosts: usize,
    pub(crate) has_arbiter: bool,
    pub(crate) ttl_ms: u64,
    /// The largest clock rate error in parts per billion. Two clocks can differ by twice this.
    pub(crate) rate: i64,
}

impl Bounds {
    /// Draws the next fault.
    pub(crate) fn draw(&self, random: &mut Random) -> Fault {
        let hosts = self.hosts as u64;
        let any = |random: &mut Random| usize::try_from(random.in_range(0, hosts)).unwrap_or(0);
        let host = any(random);
        if self.has_arbiter && random.one_in(5) {
            return of_arbiter(host, random);
        }
        let down = random.in_range(200, 4_000);
        match random.in_range(0, 39) {
            0 | 1 => Fault::KillDaemon { host, down },
            2 => Fault::KillAll { host, down },
            3 => Fault::CutPower { host, down: down + 1_000 },
            4..=7 => {
                let span = random.in_range(self.ttl_ms / 10, self.ttl_ms * 3);
                Fault::Stop { host, span, guard_too: random.one_in(2) }
            }
            8 | 9 => Fault::Cut { from: host, to: any(random), both: random.one_in(2) },
            10..=12 => {
                let way = random.in_range(0, 3);
                Fault::Isolate { host, inward: way != 1, outward: way != 0 }
            }
            13 => {
                let size = usize::try_from(random.in_range(1, hosts)).unwrap_or(1);
                Fault::Halves { size }
            }
            14 => Fault::Degrade {
                from: host,
                to: any(random),
                lost: random.in_range(0, 400_000),
                doubled: random.in_range(0, 300_000),
                late: random.in_range(1, self.ttl_ms / 2) * 1_000,
            },
            15 => {
                let late = random.in_range(self.ttl_ms / 8, self.ttl_ms / 2) * 1_000;
                Fault::Late { host, late }
            }
            16..=19 => Fault::HealNetwork,
            20 | 21 => {
                let span = random.in_range(0, u64::try_from(self.rate).unwrap_or(0) * 2 + 1);
                Fault::Rate { host, faster: span.cast_signed() - self.rate }
            }
            22 => Fault::SlowDisk { host, takes: random.in_range(5, self.ttl_ms * 2) },
            23 if random.one_in(3) => Fault::FailDisk { host },
            23 | 24 => Fault::HealDisk { host },
            25 => Fault::Transfer,
            26 | 27 => Fault::Configure { host },
            28 => Fault::Drain { host, drained: random.one_in(2) },
            29 => Fault::SlowKernel { host, takes: random.in_range(5, self.ttl_ms * 2) },
            30 | 31 => {
                let nth = usize::try_from(random.in_range(0, 4)).unwrap_or(0);
                Fault::Retime { host, profile: Profile::ALL[nth] }
            }
            32 => Fault::Pin { group: any_group(random), host },
            33..=35 => Fault::Revoke { group: any_group(random), host },
            _ => Fault::Vote { host, votes: random.one_in(3) },
        }
    }
}

fn of_arbiter(host: usize, random: &mut Random) -> Fault {
    match random.below(10) {
        0 => Fault::WipeArbiter,
        1..=3 => Fault::HealArbiter,
        _ => Fault::Arbiter {
            host: random.one_in(2).then_some(host),
            fault: random.pick(&ArbiterFault::ALL),
        },
    }
}

fn any_group(random: &mut Random) -> GroupId {
    GroupId(u32::try_from(random.in_range(1, 4)).unwrap_or(1))
}
