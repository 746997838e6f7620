//! Changes the cluster's timing: on request, or automatically after `leasehold timing --auto`.

use std::time::Duration;

use leasehold_node_core::changes::timing_measurement::{MEASURE_EVERY, TimingMeasurement, Tuner};
use leasehold_proto::control::{Done, SetTimingRequest};
use leasehold_raft::lease::{Timing, UnknownProfile};
use leasehold_raft::state::{Command, State, TimingSource};
use tokio::time::{sleep, timeout};
use tonic::{Response, Status};

use crate::api::errors::check_supported;
use crate::api::grpc::control::{ControlService, done_if};
use crate::api::grpc::wait::{COMPLETION_TIMEOUT, POLL_INTERVAL};

/// A timing that the members can run with, and the command that sets it.
pub(crate) struct CheckedTiming {
    timing: Timing,
    pub(crate) command: Command,
    survey: TimingMeasurement,
}

impl ControlService {
    /// Checks the `asked` timing against the members' measurements. `None` asks for automatic timing.
    pub(crate) async fn check_timing(
        &self,
        asked: Option<Timing>,
    ) -> Result<CheckedTiming, Status> {
        let (choice, current) =
            (asked.map_or(TimingSource::Auto, |_| TimingSource::Manual), self.timing());
        let change = self.retime(asked.unwrap_or(current), choice);
        check_supported(&self.state(), &change)?;
        let survey = self.measure_all().await;
        let timing = asked.unwrap_or_else(|| Timing::profile(survey.recommended()));
        if let Some(why) = survey.refusal(&current, &timing) {
            return Err(Status::failed_precondition(format!(
                "the timing was not changed from {current}: {why}"
            )));
        }
        Ok(CheckedTiming { timing, command: self.retime(timing, choice), survey })
    }

    pub(crate) async fn change_timing(
        &self,
        request: SetTimingRequest,
        author: &str,
    ) -> Result<Response<Done>, Status> {
        let asked = asked_timing(&request)?;
        let current = self.timing();
        let CheckedTiming { timing, command, survey } = self.check_timing(asked).await?;
        let recommended = survey.recommended();
        let was_auto = self.state().retimed.is_some_and(|retimed| retimed.auto);
        let index = self.propose_for(author, command).await?.index;
        let mut message = format!("the timing is {timing}");
        if timeout(COMPLETION_TIMEOUT + current.ttl, self.wait_until_applied(index)).await.is_err()
        {
            message += "; the longer ttl applies until every holder has the new timing (see \
                 `leasehold timing`)";
        }
        if asked.is_none() {
            message += "; from now on it is adjusted automatically";
        } else if !survey.allows(&timing) && timing.name() != Some(recommended) {
            message += &format!("; current measurements recommend the profile {recommended}");
        }
        Ok(done_if(timing != current || was_auto != asked.is_none(), message))
    }

    /// Waits until the timing change at `index` is complete, and this node's Raft uses the new
    /// timing.
    async fn wait_until_applied(&self, index: u64) {
        let is_in_force = || {
            let (state, running) = (self.state(), self.raft.timing());
            let timing = state.timing(running);
            state.applied >= index
                && state.longest_timing(running) == timing
                && timing.for_control() == running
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

/// The timing that the request names. `None` for `auto`.
fn asked_timing(request: &SetTimingRequest) -> Result<Option<Timing>, Status> {
    let timing = match (request.profile.as_str(), request.ttl_ms) {
        ("auto", None) => return Ok(None),
        (name, None) => {
            name.parse().map(Timing::profile).map_err(|why: UnknownProfile| why.to_string())
        }
        ("", Some(ttl_ms)) => {
            Timing::with_ttl(Duration::from_millis(ttl_ms)).map_err(|why| why.to_string())
        }
        (_, Some(_)) => Err("give either a profile or a ttl, not both".to_owned()),
    };
    timing.map(Some).map_err(Status::invalid_argument)
}

/// With automatic timing, the leader measures periodically and changes to the recommended profile.
pub(crate) async fn tune(control: ControlService) {
    let (mut tuner, mut states) = (Tuner::default(), control.raft.state());
    let is_auto = |state: &State| state.retimed.is_some_and(|retimed| retimed.auto);
    while states.wait_for(|state| is_auto(state)).await.is_ok() {
        sleep(MEASURE_EVERY).await;
        if !is_auto(&control.state()) || !control.raft.leadership().borrow().is_leader {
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
