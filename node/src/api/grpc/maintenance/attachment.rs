//! Waits for a cloud provider to attach the addresses of instances that have moved.

use leasehold_model::{Code, GroupId};
use tonic::Status;

use crate::api::grpc::control::ControlService;
use crate::api::grpc::wait::{COMPLETION_TIMEOUT, POLL_INTERVAL};

impl ControlService {
    /// Fails if the provider takes too long, or if one of the groups moves on meanwhile.
    pub(super) async fn wait_for_attachments(&self, groups: &[GroupId]) -> Result<(), Status> {
        let (before, until) = (self.state(), tokio::time::Instant::now() + COMPLETION_TIMEOUT);
        for (name, group, instance, lease) in before.instances() {
            if instance.cloud.is_none() || !groups.contains(&group) {
                continue;
            }
            loop {
                let findings =
                    self.fetch_failover_preview().await.and_then(|preview| preview.findings);
                if self.state().leases.get(&group).is_none_or(|now| now.holder != lease.holder) {
                    return Err(Status::aborted(format!(
                        "{name} moved on before its addresses were attached; see `leasehold status`"
                    )));
                }
                if findings.is_some_and(|all| all.find(name, Code::CloudUnattached).is_none()) {
                    break;
                }
                if tokio::time::Instant::now() >= until {
                    return Err(Status::deadline_exceeded(format!(
                        "{name} has moved, but its addresses are not attached yet; run `leasehold wait`"
                    )));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
