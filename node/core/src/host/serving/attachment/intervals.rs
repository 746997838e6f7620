//! How often directors call a provider, so that all their polling takes at most a tenth of the
//! account's allowance.

use std::time::Duration;

use leasehold_model::{Cloud, Config};

/// The time in which an account regains one request: 5 a second for each of the EC2 actions that
/// attach, which is less than for reads, and 3,600 an hour for a Hetzner project.
const AWS_REFILL: Duration = Duration::from_millis(200);
const HETZNER_REFILL: Duration = Duration::from_secs(1);

/// Holders use one request in this many, and standbys one in that many.
const HOLDERS_ONE_IN: u32 = 15;
const STANDBYS_ONE_IN: u32 = 40;

/// The intervals for one instance, if a read takes one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Intervals {
    /// Between the holder's reads.
    pub read: Duration,
    /// Between a standby's reads, and between any director's tests.
    pub test: Duration,
}

impl Intervals {
    #[must_use]
    pub fn of(cloud: &Cloud, config: &Config, directors: usize) -> Self {
        let (refill, requests_of_tests) = match cloud {
            Cloud::Aws(aws) => (AWS_REFILL, directors * (aws.route_tables.len() + 1)),
            // A token is tested only once.
            Cloud::Hetzner(_) => (HETZNER_REFILL, 0),
            Cloud::Command(commands) => {
                let interval = Duration::from_millis(commands.interval_ms.into());
                return Self { read: interval, test: interval };
            }
        };
        let all = config.instances.values().filter_map(|instance| instance.cloud.as_ref());
        let instances = all.filter(|other| other.provider() == cloud.provider()).count();
        let times = |count: usize| refill * u32::try_from(count.max(1)).unwrap_or(u32::MAX);
        let requests = (directors.saturating_sub(1) + requests_of_tests).max(1);
        Self {
            read: times(instances) * HOLDERS_ONE_IN,
            test: times(instances * requests) * STANDBYS_ONE_IN,
        }
    }
}
