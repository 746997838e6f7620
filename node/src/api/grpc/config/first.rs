//! Applies the first configuration from the cluster file, and reports where the cluster falls short
//! of that file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{anyhow, bail};
use leasehold_node_core::report::Fact;
use leasehold_node_lease::ReportSender;
use leasehold_proto::control::ApplyRequest;
use tokio::time::Instant;

use crate::api::grpc::control::ControlService;
use crate::member::cluster_file::ClusterFile;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The interval while the cluster falls short of the file.
const PENDING_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long the first configuration waits for the listed members, so that a VIP starts on the right
/// director.
const MEMBERS_JOIN_WITHIN: Duration = Duration::from_secs(10);

pub(crate) async fn follow_cluster_file(
    control: ControlService,
    path: PathBuf,
    report: ReportSender,
) {
    let apply_by = Instant::now() + MEMBERS_JOIN_WITHIN;
    loop {
        let why = control.compare(&path, apply_by).await.err().map(|why| format!("{why:#}"));
        let pause = if why.is_some() { PENDING_POLL_INTERVAL } else { POLL_INTERVAL };
        report.send(Fact::ClusterFile(why));
        tokio::time::sleep(pause).await;
    }
}

impl ControlService {
    async fn compare(&self, path: &Path, apply_by: Instant) -> anyhow::Result<()> {
        let (state, owned) = (self.state(), path.to_owned());
        let is_unconfigured = state.revision.0 == 0;
        let read = tokio::task::spawn_blocking(move || {
            if !owned.exists() {
                return anyhow::Ok(Default::default());
            }
            let file = ClusterFile::read(&owned)?;
            file.secret()?;
            let config = if is_unconfigured { file.config()? } else { None };
            Ok((file.members, config))
        });
        let (listed, config) = read.await??;
        let has_started =
            |name: &&str| state.node_named(name).is_some_and(|(_, member)| member.incarnation > 0);
        let names = listed.iter().map(|member| member.name.as_str());
        let missing: Vec<_> = names.filter(|name| !has_started(name)).collect();
        if let Some(config) = config.filter(|_| missing.is_empty() || Instant::now() >= apply_by) {
            let request = ApplyRequest {
                config: serde_json::to_vec(&config)?,
                if_revision: Some(0),
                author: "the cluster file".to_owned(),
                ..ApplyRequest::default()
            };
            if !self.raft.leadership().borrow().is_leader {
                bail!("the first configuration is not applied yet; wait for the leader");
            }
            let applied = self.apply_config(request).await.map_err(|status| {
                anyhow!("the first configuration was refused: {}", status.message())
            })?;
            applied.get_ref().warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        }
        if !missing.is_empty() {
            bail!("listed in the cluster file, but not joined: {}", missing.join(", "));
        }
        // If every listed host were wiped, they would found a second cluster beside this member.
        let is_listed =
            |name: &str| listed.is_empty() || listed.iter().any(|host| host.name == name);
        if let Some(member) = state.members.values().find(|member| !is_listed(&member.name)) {
            bail!("the cluster file does not list {}; add it, or remove that member", member.name);
        }
        Ok(())
    }
}
