//! Changes the cluster's timing: on request, or automatically after `leasehold timing --auto`.

use leasehold_node_core::timing_measurement::{MEASURE_EVERY, Tuner};
use leasehold_proto::control::{Done, SetTimingRequest};
use leasehold_raft::lease::{Profile, Timing};
use leasehold_raft::state::{Command, TimingSource};
use tokio::time::{sleep, timeout};
use tonic::{Response, Status};

use crate::api::grpc::control::{ControlService, done};
use crate::api::grpc::wait::{COMPLETION_TIMEOUT, POLL_INTERVAL};

impl ControlService {
    pub(crate) async fn change_timing(
        &self,
        request: SetTimingRequest,
        author: &str,
    ) -> Result<Response<Done>, Status> {
        let named = (request.profile != "auto").then(|| request.profile.parse::<Profile>());
        let named = named.transpose().map_err(|why| Status::invalid_argument(why.to_string()))?;
        let (choice, current) =
            (named.map_or(TimingSource::Auto, |_| TimingSource::Manual), self.timing());
        if let Some(why) = self.state().unsupported_reason(&self.retime(current, choice)) {
            return Err(Status::failed_precondition(why));
        }
        let survey = self.measure_all().await;
        let (recommended, profile) =
            (survey.recommended(), named.unwrap_or_else(|| survey.recommended()));
        let timing = Timing::profile(profile);
        if let Some(why) = survey.refusal(&current, profile) {
            return Err(Status::failed_precondition(format!(
                "the timing was not changed from {current}: {why}"
            )));
        }
        let index = self.propose_for(author, self.retime(timing, choice)).await?.index;
        let mut message = format!("the timing is {timing}");
        if timeout(COMPLETION_TIMEOUT + current.ttl, self.wait_until_applied(index)).await.is_err()
        {
            message += "; the longer ttl applies until every holder has the new timing (see \
                 `leasehold timing`)";
        }
        if choice == TimingSource::Auto {
            message += "; from now on it is adjusted automatically";
        } else if timing.slack < survey.slack_needed() && recommended != profile {
            message += &format!("; current measurements recommend the profile {recommended}");
        }
        Ok(done(message))
    }

    /// Waits until the timing change at `index` is complete, and this node's Raft uses the new
    /// timing.
    async fn wait_until_applied(&self, index: u64) {
        let is_in_force = || {
            let (state, running) = (self.state(), self.raft.timing());
            let timings = [state.timing(running), state.longest_timing(running)];
            state.applied >= index && timings == [running; 2]
        };
        while !is_in_force() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The cluster's timing, according to this node's applied state.
    fn timing(&self) -> Timing {
        self.state().timing(self.raft.timing())
    }

    fn retime(&self, to: Timing, choice: TimingSource) -> Command {
        Command::Retime { from: Box::new(self.timing()), to: Box::new(to), choice }
    }
}

/// With automatic timing, the leader measures periodically and changes to the recommended profile.
pub(crate) async fn tune(control: ControlService) {
    let mut tuner = Tuner::default();
    loop {
        sleep(MEASURE_EVERY).await;
        let is_auto = control.state().retimed.is_some_and(|retimed| retimed.auto);
        if !is_auto || !control.raft.leadership().borrow().is_leader {
            tuner = Tuner::default();
            continue;
        }
        let survey = control.measure_all().await;
        let Some(profile) = tuner.handle_measurement(&survey, &control.timing()) else { continue };
        let [round_trip, sync, late] = survey.worst();
        tracing::warn!(?round_trip, ?sync, ?late, "changing the timing to {profile}");
        let command = control.retime(Timing::profile(profile), TimingSource::Measured);
        if let Err(status) = control.propose_for(&control.view.name, command).await {
            tracing::warn!("the timing was not changed: {}", status.message());
        }
    }
}
