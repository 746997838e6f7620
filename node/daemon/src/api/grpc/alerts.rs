//! Handles `TestAlerts`, and `SendAlert` from a member that can't reach a channel itself.

use leasehold_proto::control::{AlertResult, SendAlertRequest, TestAlertsResponse};
use tonic::{Response, Status};

use super::Reply;
use super::control::ControlService;

impl ControlService {
    pub(super) async fn send_test_alerts(&self) -> Reply<TestAlertsResponse> {
        let Some(results) = self.alerts.send_tests().await else {
            return Err(Status::failed_precondition(
                "no channel gets alerts; set notification_email and smtp_server, slack, ntfy, \
                 alertmanager or webhook_alerts in [global.alerts]",
            ));
        };
        Ok(Response::new(TestAlertsResponse { results }))
    }

    pub(super) async fn send_for_peer(&self, request: SendAlertRequest) -> Reply<AlertResult> {
        let message = serde_json::from_str(&request.json).map_err(|error| {
            Status::invalid_argument(format!("the message is invalid: {error}"))
        })?;
        Ok(Response::new(self.alerts.send_for_peer(&request.channel, &message).await))
    }
}
