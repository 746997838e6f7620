//! Tests whether a store gives each record to one winner at most.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{join, join_all};
use leasehold_model::NodeId;
use leasehold_node_config::cluster_file::ArbiterSetting;
use leasehold_node_core::placement::timers::SLOW_ARBITER_CALL_WITHIN;
use leasehold_node_core::quorum::arbiter::Fault;
use leasehold_node_core::quorum::spare_vote::{Record, UNOPENED};
use leasehold_node_lease::spare_vote::{Arbiter, Call, within};

use super::command::Command;

pub const RACES: usize = 200;

/// The daemon and `doctor` may share an ssh connection, which allows ten sessions by default.
const COMMAND_RACES_AT_ONCE: usize = 2;

/// SeaweedFS takes 2 s for each race.
const S3_RACES_AT_ONCE: usize = 20;

const TIMED_CLAIMS: usize = 3;

const FIRST: NodeId = NodeId(1);
const SECOND: NodeId = NodeId(2);

/// After a failed or cancelled step, the test goes on where it was. That bounds its calls.
pub struct FitnessTest {
    arbiter: Arc<dyn Arbiter>,
    races: usize,
    races_at_once: usize,
    /// The records that may exist and are not deleted yet.
    records: Vec<NodeId>,
}

impl FitnessTest {
    pub fn new(arbiter: Arc<dyn Arbiter>, setting: &ArbiterSetting) -> Self {
        let races_at_once = match setting {
            ArbiterSetting::Command(_) => COMMAND_RACES_AT_ONCE,
            ArbiterSetting::S3(_) => S3_RACES_AT_ONCE,
        };
        Self { arbiter, races: 0, races_at_once, records: Vec::new() }
    }

    /// Shows that the store takes writes and honours the condition. Returns the median time of a claim,
    /// by the driver [as a director calls it](super::for_director).
    pub async fn check_claims(
        &mut self,
        director_driver: &Arc<dyn Arbiter>,
    ) -> Result<Duration, Fault> {
        let mut times = self
            .with_records(1, async |bare_driver, spare| {
                claim_twice(director_driver, bare_driver, spare).await
            })
            .await?;
        self.with_records(1, claim_deleted).await?;
        while times.len() < TIMED_CLAIMS {
            times.extend(
                self.with_records(1, async |_, spare| claim_once(director_driver, spare).await)
                    .await?,
            );
        }
        times.sort();
        Ok(times[TIMED_CLAIMS / 2])
    }

    /// Runs the remaining races, but starts none after `end`. Returns the number of races.
    pub async fn run_races(&mut self, end: Option<Instant>) -> Result<usize, Fault> {
        while self.races < RACES && end.is_none_or(|end| Instant::now() < end) {
            self.with_records(self.races_at_once, race).await?;
            self.races += self.races_at_once;
        }
        Ok(std::mem::take(&mut self.races))
    }

    /// The races that an unfinished test has passed.
    pub(super) fn races(&self) -> usize {
        self.races
    }

    /// Deletes what a failed or cancelled step has left.
    pub(super) async fn clean_up(&mut self) -> Result<(), Fault> {
        let deletions = self.records.iter().map(|spare| answer(self.arbiter.delete(*spare)));
        join_all(deletions).await.into_iter().collect::<Result<(), _>>()?;
        self.records.clear();
        Ok(())
    }

    /// Opens `count` records at once. A store may drop calls that overlap, so each that has failed is
    /// replaced once, alone and under a new name.
    async fn open_records(&mut self, count: usize) -> Result<Vec<NodeId>, Fault> {
        let new_spare = || NodeId::spare(rand::random());
        self.records.resize_with(count, new_spare);
        let mut spares = self.records.clone();
        let results = join_all(spares.iter().map(|spare| answer(self.arbiter.open(*spare)))).await;
        for (spare, result) in spares.iter_mut().zip(results) {
            if result.is_err() {
                *spare = new_spare();
                self.records.push(*spare);
                answer(self.arbiter.open(*spare)).await?;
            }
        }
        Ok(spares)
    }

    /// Runs `step` on `count` new records at once.
    async fn with_records<T>(
        &mut self,
        count: usize,
        step: impl AsyncFn(&Arc<dyn Arbiter>, NodeId) -> Result<T, Fault>,
    ) -> Result<Vec<T>, Fault> {
        self.clean_up().await?;
        let mut results = match self.open_records(count).await {
            Ok(spares) => {
                join_all(spares.into_iter().map(|spare| step(&self.arbiter, spare))).await
            }
            Err(fault) => vec![Err(fault)],
        };
        // A wrong answer counts, whatever else has failed.
        if let Some(wrong) =
            results.iter().position(|result| matches!(result, Err(Fault::Unfit(_))))
        {
            results.swap(0, wrong);
            self.races = 0;
        }
        let cleaned = self.clean_up().await;
        let values = results.into_iter().collect::<Result<Vec<T>, Fault>>()?;
        cleaned.map(|()| values)
    }
}

/// Checks that a command also works without a connection that is open already.
pub async fn check_new_connection(setting: &ArbiterSetting) -> Result<(), Fault> {
    let ArbiterSetting::Command(line) = setting else { return Ok(()) };
    let command = Command::new(line).with_new_connections();
    answer(command.read(UNOPENED)).await.map(drop)
}

async fn claim_once(arbiter: &Arc<dyn Arbiter>, spare: NodeId) -> Result<Duration, Fault> {
    let start = Instant::now();
    let record = answer(arbiter.claim(spare, FIRST)).await?;
    require(record, Record::WonBy(FIRST), "the only claim of a record has lost")?;
    Ok(start.elapsed())
}

/// Returns the time of the first claim. The second needs `bare_driver`, since a director does not
/// send a claim that it knows to be lost.
async fn claim_twice(
    director_driver: &Arc<dyn Arbiter>,
    bare_driver: &Arc<dyn Arbiter>,
    spare: NodeId,
) -> Result<Duration, Fault> {
    let time = claim_once(director_driver, spare).await?;
    let won = Record::WonBy(FIRST);
    require(answer(bare_driver.claim(spare, SECOND)).await?, won, "a record was won twice")?;
    require(answer(bare_driver.read(spare)).await?, won, "a record has not kept its winner")?;
    Ok(time)
}

async fn claim_deleted(arbiter: &Arc<dyn Arbiter>, spare: NodeId) -> Result<(), Fault> {
    require(answer(arbiter.read(spare)).await?, Record::Open, "a new record was not open")?;
    answer(arbiter.delete(spare)).await?;
    require(answer(arbiter.claim(spare, FIRST)).await?, Record::Missing, "a missing record was won")
}

async fn race(arbiter: &Arc<dyn Arbiter>, spare: NodeId) -> Result<(), Fault> {
    let claim = |node| answer(arbiter.claim(spare, node));
    let (first, second) = join(claim(FIRST), claim(SECOND)).await;
    let first = first?;
    let second = second?;
    let won = Record::WonBy(if first == Record::WonBy(FIRST) { FIRST } else { SECOND });
    let why = "two claims at once did not get the same winner";
    require(first, won, why).and(require(second, won, why))
}

async fn answer<T>(call: Call<'_, T>) -> Result<T, Fault> {
    within(SLOW_ARBITER_CALL_WITHIN, call).await.map_err(Fault::Failing)
}

fn require(found: Record, expected: Record, why: &str) -> Result<(), Fault> {
    match found {
        _ if found == expected => Ok(()),
        // Anybody may empty the store at any time.
        Record::Missing => Err(Fault::Failing("it has lost a record".to_owned())),
        Record::Open | Record::WonBy(_) => Err(Fault::Unfit(why.to_owned())),
    }
}
