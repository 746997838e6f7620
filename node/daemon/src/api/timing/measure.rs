//! Measures round-trip times, disk syncs and the lease thread's wake-up delay on each member.

use std::sync::PoisonError;
use std::time::{Duration, Instant};

use futures::future::{join, join_all};
use leasehold_model::NodeId;
use leasehold_node_core::changes::timing_measurement::{
    DiskTest, MemberMeasurement, TimingMeasurement,
};
use leasehold_proto::control::SurveyRequest;
use leasehold_raft::clock::boot_now;
use leasehold_raft::state::Member;
use tokio::time::timeout;

use super::ClusterTiming;

const SAMPLES: usize = 5;
/// The timeout for all disk samples together. If the samples time out, this duration is reported as
/// the sync time.
const SYNCS_WITHIN: Duration = Duration::from_secs(2);
/// A member is reported as not responding if its measurement takes longer than this.
const MEASURED_WITHIN: Duration = Duration::from_secs(8);

impl ClusterTiming {
    pub(crate) async fn measure_here(&self) -> TimingMeasurement {
        TimingMeasurement { members: [(self.name.clone(), self.measure().await)].into() }
    }

    pub(crate) async fn measure_all(&self) -> TimingMeasurement {
        let ask = async |(node, member): (NodeId, Member)| {
            let conditions = match node == self.node {
                true => self.measure().await,
                false => timeout(MEASURED_WITHIN, self.measure_remote(node, &member))
                    .await
                    .ok()
                    .flatten(),
            };
            (member.name, conditions)
        };
        TimingMeasurement { members: join_all(self.started().map(ask)).await.into_iter().collect() }
    }

    /// The members that have started at least once. The rest cannot be measured.
    fn started(&self) -> impl Iterator<Item = (NodeId, Member)> + use<> {
        self.state().members.clone().into_iter().filter(|(_, member)| member.incarnation > 0)
    }

    async fn measure_remote(&self, node: NodeId, member: &Member) -> Option<MemberMeasurement> {
        let mut client = self.peers.connect(node, &member.address).await.ok()?;
        let answer = client.measure_timing(SurveyRequest { local: true }).await.ok()?;
        let survey: TimingMeasurement = serde_json::from_str(&answer.get_ref().json).ok()?;
        survey.members.into_values().next()?
    }

    /// Measures this node. Returns `None` if a disk sync fails.
    async fn measure(&self) -> Option<MemberMeasurement> {
        let others = self.started().filter(|(node, _)| *node != self.node);
        let round_trips = join_all(others.map(|(node, member)| self.round_trip(node, member)));
        let (round_trips, sync_us) = join(round_trips, self.sync_us()).await;
        Some(MemberMeasurement {
            round_trips_us: round_trips.into_iter().collect(),
            sync_us: sync_us?,
            late_us: micros(self.lateness.borrow().recent()),
            claim_us: self.claim_time.borrow().map(micros),
            unfit: self.unfit.clone(),
        })
    }

    /// Tests the disk. Automatic timing measures all day, so it reuses a recent result.
    async fn sync_us(&self) -> Option<u64> {
        let last = || self.last_disk_test.lock().unwrap_or_else(PoisonError::into_inner);
        let is_auto = self.state().retimed.is_some_and(|retimed| retimed.auto);
        if let Some(test) = last().filter(|test| is_auto && test.is_reusable(boot_now())) {
            return Some(test.sync_us);
        }
        let syncs = timeout(SYNCS_WITHIN, longest(|| self.disk.sync())).await;
        let sync_us = syncs.unwrap_or(Some(micros(SYNCS_WITHIN)))?;
        *last() = Some(DiskTest { at: boot_now(), sync_us });
        Some(sync_us)
    }

    async fn round_trip(&self, node: NodeId, member: Member) -> (String, Option<u64>) {
        let reach = || self.peers.connect(node, &member.address);
        // Do not time the first call, which may have to connect.
        let time = if reach().await.is_ok() { longest(reach).await } else { None };
        (member.name, time)
    }
}

/// The duration of the slowest of `SAMPLES` attempts, in microseconds. `None` if any attempt fails.
async fn longest<T, E, F: Future<Output = Result<T, E>>>(attempt: impl Fn() -> F) -> Option<u64> {
    let mut longest = Duration::ZERO;
    for _ in 0..SAMPLES {
        let begun = Instant::now();
        attempt().await.ok()?;
        longest = longest.max(begun.elapsed());
    }
    Some(micros(longest))
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}
