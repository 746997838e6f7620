//! `init`, `join` and `secret`: each writes its files and exits. Running one again changes nothing.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use leasehold_model::{NodeId, Role};
use leasehold_proto::peer::JoinResponse;
use leasehold_proto::peer::admission_client::AdmissionClient;
use leasehold_raft::identity::{
    Addresses, Founded, Identity, PendingJoin, Settings, SharedSecret, Token, complete_join, found,
    prepare_join,
};
use leasehold_raft::lease::Timing;
use tonic::Code;

use super::args::{DATA_DIR, Init, Join, Output, Secret};
use super::client::Target;
use super::{config, member_address};
use crate::member::dial::cause;
use crate::member::own_address;
use crate::support::out;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// The directories in which the systemd unit may be installed.
const UNIT_DIRS: [&str; 4] = [
    "/etc/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

pub(super) fn init(data_dir: &Path, args: &Init) -> anyhow::Result<()> {
    let addresses = Addresses::from(&args.addresses);
    if let Ok((settings, _)) = Identity::read(data_dir)
        && (settings.node, &settings.name, settings.addresses())
            == (NodeId(1), &args.name, addresses.clone())
    {
        return print_existing(&settings, args.output);
    }
    own_address::check_reachable(&addresses.listen)?;
    let missing = own_address::check_here(&addresses.listen);
    let timing = crate::member::timing::initial(Timing::profile(args.profile));
    let founded = found(data_dir, &args.name, addresses, timing)?;
    if missing.is_err() {
        let name = &args.name;
        out::note(&format!(
            "warning: this machine does not have the address in --listen; add it, or correct it \
             with `leasehold member address {name} HOST:PORT`"
        ));
    }
    let (name, Founded { node, cluster, .. }, next) = (&args.name, founded, how_to_start(data_dir));
    let message = format!("{name} is node {node} of the new cluster {cluster}; next: {next}");
    out::done(&message, true, args.output.json)
}

/// Prints the result of an `init` or `join` that had already been run.
pub(super) fn print_existing(settings: &Settings, output: Output) -> anyhow::Result<()> {
    let Settings { name, node, cluster, .. } = settings;
    let message = format!("nothing changed: {name} is already node {node} of cluster {cluster}");
    out::done(&message, false, output.json)
}

pub(super) fn join(target: &Target, args: &Join) -> anyhow::Result<()> {
    let token: Token = match &args.token_file {
        Some(file) => config::read(file)?.parse().context("--token-file")?,
        None => args.token.as_deref().unwrap_or_default().parse().context("--token")?,
    };
    if member_address::rejoin(target, args, &token)? {
        return Ok(());
    }
    let (data_dir, addresses) = (target.data_dir(), Addresses::from(&args.addresses));
    own_address::check_reachable(&addresses.listen)?;
    own_address::check_here(&addresses.listen).context("--listen")?;
    let pending = prepare_join(data_dir, &args.name, addresses, token)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let answer = runtime.block_on(request_admission(&pending, args))?;
    let directory = complete_join(pending, answer)?;
    let Settings { name, node, role, cluster, peers, .. } = directory.settings();
    if peers.len() == 2 && *role == Role::Director {
        out::note(
            "note: a pair needs a witness to survive its holder's death; to add one, run \
             `leasehold token create --role witness`",
        );
    }
    let next = how_to_start(data_dir);
    let message = format!("{name} is node {node}, a {role}, of cluster {cluster}; next: {next}");
    out::done(&message, true, args.output.json)
}

/// With `--wait`, repeats the request for as long as it certainly had no effect.
async fn request_admission(pending: &PendingJoin, args: &Join) -> anyhow::Result<JoinResponse> {
    let (peer, until) = (&args.peer, Instant::now() + args.wait.unwrap_or_default());
    let endpoint = pending.endpoint(peer)?;
    let endpoint = endpoint.connect_timeout(Duration::from_secs(5)).timeout(JOIN_TIMEOUT);
    loop {
        let why = match endpoint.connect().await {
            Err(error) => {
                anyhow!(
                    "{peer} does not answer as a member of the token's cluster: {}",
                    cause(&error)
                )
            }
            Ok(channel) => match AdmissionClient::new(channel).join(pending.request()).await {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(status) => {
                    let why = anyhow!("{peer} refused the join: {}", status.message());
                    if ![Code::Unavailable, Code::ResourceExhausted].contains(&status.code()) {
                        return Err(why);
                    }
                    why
                }
            },
        };
        if Instant::now() >= until {
            return Err(why);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// `secret create` and `secret witness`.
pub(super) fn secret(command: &Secret) -> anyhow::Result<()> {
    match command {
        Secret::Create { file, output } => {
            let is_new = !file.exists();
            if is_new { SharedSecret::create(file) } else { SharedSecret::read(file).map(drop) }?;
            let message = format!("the secret is in {}; copy it to every director", file.display());
            out::done(&message, is_new, output.json)
        }
        Secret::Witness { file } => out::data(SharedSecret::read(file)?.reveal_for_witness()),
    }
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
