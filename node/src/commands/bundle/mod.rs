//! `bundle`: prints what a bug report needs, from all members and without secrets.
//!
//! The command asks each member itself, with this node's or the client's certificate. So it needs
//! no leader and no local daemon, and each member checks the caller's rights.

mod collect;
mod members;
mod redacted;

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use leasehold_daemon::api::status::host_report::{HostReport, output};
use leasehold_daemon::member::cluster_file::ClusterFile;
use leasehold_daemon::support::out;
use leasehold_raft::identity::Identity;
use tokio::process::Command;

use super::run::default_cluster_file;
use crate::commands::need_root;
use crate::support::client::Target;
use collect::{Bundle, Json};
use members::Members;

const DOCTOR_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn bundle(target: &Target, cluster_file: Option<PathBuf>) -> anyhow::Result<()> {
    // A secret can hide in a message, and the operator has yet to read the bundle.
    out::keep_private(|| true)?;
    let cluster_file = cluster_file.or_else(|| default_cluster_file(target.data_dir()));
    let cluster_file = if target.is_remote() { None } else { cluster_file };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let bundle = runtime.block_on(gather(target, cluster_file.as_deref()));
    // A name lookup may still hang.
    runtime.shutdown_background();
    let bundle = bundle?;
    out::pretty_json(&bundle.redacted()?)?;
    for gap in bundle.gaps() {
        out::note(&format!("missing: {}", gap.replace(char::is_control, " ")));
    }
    out::note(
        "the bundle has names, addresses and operators' messages; read it before you send it",
    );
    Ok(())
}

async fn gather(target: &Target, cluster_file: Option<&Path>) -> anyhow::Result<Bundle> {
    let node = if target.is_remote() { None } else { Identity::read(target.data_dir()).ok() };
    let (settings, identity) = node.unzip();
    let file = cluster_file.and_then(|path| ClusterFile::read(path).ok());
    let mut bundle = Bundle::default();
    let mut members = Members::new(settings.as_ref(), file.as_ref());
    let mut own = settings.map_or_else(|| "this host".to_owned(), |settings| settings.name);
    match members::open(target.channel()).await {
        Ok(opened) => {
            own.clone_from(&opened.status.node.name);
            members.learn(&opened.status);
            bundle.add_member(&own, opened).await;
        }
        Err(error) if target.is_remote() => return Err(error),
        Err(error) => bundle.lacks(&own, "daemon", &error),
    }
    while let Some(round) = members.next_round() {
        let dialled =
            round.values().map(|address| members::dial(target, identity.as_ref(), address));
        for (name, opened) in round.keys().zip(join_all(dialled).await) {
            match opened {
                Ok(opened) => {
                    members.learn(&opened.status);
                    bundle.add_member(name, opened).await;
                }
                Err(error) => bundle.lacks(name, "all", &error),
            }
        }
    }
    if target.is_remote() {
        return Ok(bundle);
    }
    if !members.is_complete {
        bundle.lacks(
            "the cluster",
            "member list",
            &"no daemon answered; run `leasehold bundle` on each host",
        );
    }
    if let Some(secret) = file.and_then(|file| std::fs::read_to_string(file.secret_path).ok()) {
        bundle.redactor.add_secret(secret.trim());
    }
    if !bundle.has(&own, "host") {
        bundle.add_host(&own, HostReport::read(cluster_file).await);
    }
    bundle.add(&own, "doctor", doctor(target.data_dir()).await);
    Ok(bundle)
}

/// Runs `doctor` as a process, because its checks can block on a broken machine.
async fn doctor(data_dir: &Path) -> anyhow::Result<Json> {
    need_root("it needs root")?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["doctor", "--json", "--data-dir"]).arg(data_dir);
    Ok(serde_json::from_str(&output(&mut command, DOCTOR_TIMEOUT).await?)?)
}
