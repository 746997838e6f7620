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

const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// The directories in which the systemd unit may be installed.
const UNIT_DIRS: [&str; 4] = [
    "/etc/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

pub(super) fn init(data_dir: &Path, args: &Init) -> anyhow::Result<()> {
    let timing = crate::member::timing::initial(Timing::profile(args.profile));
    let founded = found(data_dir, &args.name, &args.addresses, timing)?;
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
    let pending = prepare_join(data_dir, &args.name, &args.addresses, token)?;
    let endpoint = pending.endpoint(&args.peer)?;
    let endpoint = endpoint.connect_timeout(Duration::from_secs(5)).timeout(JOIN_TIMEOUT);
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

/// The command that starts the daemon for `data_dir` on this machine.
pub(super) fn how_to_start(data_dir: &Path) -> String {
    let has_unit = |folder: &&str| Path::new(folder).join("leasehold.service").exists();
    let is_installed = Path::new("/run/systemd/system").exists() && UNIT_DIRS.iter().any(has_unit);
    start_command(data_dir, is_installed)
}

/// The systemd unit uses the default data directory, so any other directory needs `leasehold run`.
fn start_command(data_dir: &Path, has_unit: bool) -> String {
    const SYSTEMCTL: &str = "systemctl enable --now leasehold";
    match (data_dir == Path::new(DATA_DIR), has_unit) {
        (true, true) => SYSTEMCTL.to_owned(),
        (true, false) => {
            format!("leasehold run (or install the systemd unit, and run {SYSTEMCTL})")
        }
        (false, _) => format!("leasehold run --data-dir {}", data_dir.display()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_command_is_systemctl_only_if_the_unit_would_work() {
        let default = Path::new(DATA_DIR);
        assert_eq!(start_command(default, true), "systemctl enable --now leasehold");
        let by_hand = start_command(default, false);
        assert!(
            by_hand.starts_with("leasehold run (") && by_hand.contains("systemctl"),
            "{by_hand}"
        );
        assert_eq!(start_command(Path::new("/srv/a"), true), "leasehold run --data-dir /srv/a");
    }
}
