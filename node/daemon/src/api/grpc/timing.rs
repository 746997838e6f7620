//! Handles `MeasureTiming` and `SetTiming`.

use std::time::Duration;

use leasehold_proto::control::{Done, SetTimingRequest, SurveyRequest, SurveyResponse};
use leasehold_raft::lease::{Timing, UnknownProfile};
use serde_json::json;
use tokio::time::{sleep, timeout};
use tonic::{Response, Status};

use super::Reply;
use super::control::{ControlService, done_if};
use super::wait::{COMPLETION_TIMEOUT, POLL_INTERVAL};
use crate::api::propose::propose_for;
use crate::api::timing::change::CheckedTiming;

impl ControlService {
    pub(super) async fn read_measurement(&self, request: SurveyRequest) -> Reply<SurveyResponse> {
        let survey = match request.local {
            true => self.timing.measure_here().await,
            false => self.timing.measure_all().await,
        };
        let json = json!({ "recommended": survey.recommended(), "members": survey.members });
        Ok(Response::new(SurveyResponse { json: json.to_string() }))
    }

    pub(super) async fn change_timing(
        &self,
        request: SetTimingRequest,
        author: &str,
    ) -> Reply<Done> {
        let asked = asked_timing(&request)?;
        let current = self.timing.current();
        let CheckedTiming { timing, command, survey } = self.timing.check(asked).await?;
        let recommended = survey.recommended();
        let was_auto = self.state().retimed.is_some_and(|retimed| retimed.auto);
        let index = propose_for(&self.raft, author, command).await?.index;
        let mut message = format!("the timing is {timing}");
        // The old ttl may be minutes, which no caller waits for.
        let old_ttl = if current.ttl <= COMPLETION_TIMEOUT { current.ttl } else { Duration::ZERO };
        if timeout(COMPLETION_TIMEOUT + old_ttl, self.wait_until_applied(index)).await.is_err() {
            message += "; the longer ttl applies until the last renewal with it has run out (see \
                 `leasehold timing`)";
        }
        if asked.is_none() {
            message += "; from now on it is adjusted automatically";
        } else if !survey.allows(&timing) && timing.name() != Some(recommended) {
            message += &format!("; current measurements recommend the profile {recommended}");
        }
        Ok(done_if(timing != current || was_auto != asked.is_none(), message))
    }

    async fn wait_until_applied(&self, index: u64) {
        while !self.timing.is_in_force(index) {
            sleep(POLL_INTERVAL).await;
        }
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
