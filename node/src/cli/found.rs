//! `init` and `join`: both write the data directory and exit.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow};
use leasehold_proto::peer::admission_client::AdmissionClient;
use leasehold_raft::identity::{Token, complete_join, found, prepare_join};
use leasehold_raft::lease::Timing;

use super::args::{DATA_DIR, Init, Join};
use super::client::Target;
use super::member_address;
use crate::member::dial::cause;
use crate::support::out;

const ANSWER_WITHIN: Duration = Duration::from_secs(15);

pub(super) fn init(data_dir: &Path, args: &Init) -> anyhow::Result<()> {
    let timing = serde_json::to_value(Timing::profile(args.profile))?;
    let founded = found(data_dir, &args.name, &args.listen, timing)?;
    out::data(&format!(
        "{} is node {} of the new cluster {}; next: {}",
        args.name,
        founded.node,
        founded.cluster,
        how_to_start(data_dir)
    ))
}

pub(super) fn join(target: &Target, args: &Join) -> anyhow::Result<()> {
    let token: Token = args.token.parse().context("--token")?;
    if member_address::rejoin(target, args, &token)? {
        return Ok(());
    }
    let data_dir = target.data_dir();
    let pending = prepare_join(data_dir, &args.name, &args.listen, token)?;
    let endpoint = pending.endpoint(&args.peer)?;
    let endpoint = endpoint.connect_timeout(Duration::from_secs(5)).timeout(ANSWER_WITHIN);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let answer = runtime.block_on(async {
        let channel = endpoint.connect().await.map_err(|error| {
            anyhow!(
                "{} does not answer as a member of the token's cluster: {}",
                args.peer,
                cause(&error)
            )
        })?;
        let answer = AdmissionClient::new(channel).join(pending.request()).await;
        answer.map_err(|status| anyhow!("{} refused the join: {}", args.peer, status.message()))
    })?;
    let directory = complete_join(pending, answer.into_inner())?;
    let settings = directory.settings();
    out::data(&format!(
        "{} is node {}, a {}, of cluster {}; next: {}",
        settings.name,
        settings.node,
        settings.role,
        settings.cluster,
        how_to_start(data_dir)
    ))
}

/// The command that starts the daemon: `systemctl` if systemd runs, the unit is installed and
/// `data_dir` is the default; otherwise `leasehold run`.
fn how_to_start(data_dir: &Path) -> String {
    let has_unit = |folder: &&str| Path::new(folder).join("leasehold.service").exists();
    let is_installed = Path::new("/run/systemd/system").exists()
        && ["/etc/systemd/system", "/lib/systemd/system"].iter().any(has_unit);
    if is_installed && data_dir == Path::new(DATA_DIR) {
        return "systemctl enable --now leasehold".to_owned();
    }
    format!("leasehold run --data-dir {}", data_dir.display())
}
