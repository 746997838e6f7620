//! Waits for a cloud provider to attach the addresses of instances that have moved.

use leasehold_model::{Code, GroupId};
use leasehold_node_core::observability::cluster_health::LeaderFindings;
use leasehold_raft::state::State;
use tonic::Status;

use crate::api::grpc::control::ControlService;
use crate::api::grpc::wait::{COMPLETION_TIMEOUT, POLL_INTERVAL, wait_for_state};

impl ControlService {
    /// Fails if the provider takes too long, or if one of the groups moves on meanwhile.
    pub(super) async fn wait_for_attachments(&self, groups: &[GroupId]) -> Result<(), Status> {
        let before = self.state();
        let until = tokio::time::Instant::now() + COMPLETION_TIMEOUT;
        for (name, group, instance, _) in before.instances() {
            if instance.cloud.is_none() || !groups.contains(&group) {
                continue;
            }
            let holder_in = |state: &State| state.leases.get(&group)?.holder;
            let holder =
                wait_for_state(&self.raft, holder_in, || format!("no director holds {name}"))
                    .await?;
            loop {
                let findings =
                    self.view.fetch_failover_preview().await.and_then(|preview| preview.findings);
                if holder_in(&self.state()) != Some(holder) {
                    return Err(Status::aborted(format!(
                        "{name} moved on before its addresses were attached; see `leasehold status`"
                    )));
                }
                if findings.is_some_and(|all| is_attached(&all, name, &before.name_of(holder))) {
                    break;
                }
                if tokio::time::Instant::now() >= until {
                    return Err(Status::deadline_exceeded(format!(
                        "the addresses of {name} are not attached to its holder yet; see `leasehold status`"
                    )));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}

/// A new leader may lack the holder's report, and then knows nothing of its addresses.
fn is_attached(findings: &LeaderFindings, instance: &str, holder: &str) -> bool {
    let mut unreachable =
        findings.conditions.iter().filter(|found| found.code == Code::MemberUnreachable);
    findings.find(instance, Code::CloudUnattached).is_none()
        && unreachable.all(|found| !found.members.contains(holder))
}
