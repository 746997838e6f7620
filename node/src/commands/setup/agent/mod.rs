//! `setup-agent`: does the work of `setup`, `upgrade` and `uninstall` on one host. It reads a request
//! from each line of its input, and prints each result behind the mark. Both are JSON, and
//! [encrypted](super::cipher). Both ends are of the same version.

mod files;
mod lock;
mod member;
mod ports;
mod program;
mod removal;
mod survey;
mod tracked_url;
mod vips;

use std::io::BufRead;
use std::path::PathBuf;

use anyhow::Context;
use leasehold_daemon::support::out;
use leasehold_model::{Config, TrackEndpoint};
use leasehold_node_config::cluster_file::ListedMember;
use leasehold_node_core::observability::status::Readiness;
use leasehold_node_core::setup::uninstall::Action;
use leasehold_node_core::setup::{Firewall, Unit};
use serde::{Deserialize, Serialize};
use serde_json::{Value, to_value};

use super::cipher::Offer;
use super::package::Format;
use super::shell::MARK;
use crate::commands::{migrate, show};
use crate::support::client::Target;
pub(super) use files::Secrets;
pub(super) use ports::Peer;

const OTHER_BUILD: &str = "this host has another build of this version; run the command here";

/// The command for which a host is surveyed.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Purpose {
    /// `file` is the finished cluster file, if there is one.
    Setup {
        file: Option<String>,
        listens_for_adverts: bool,
    },
    Upgrade,
    Uninstall,
}

/// Requests have secrets, so this type is not `Debug`. A [`Format`] is that of the uploaded package.
/// Without a package, the agent's own binary is what the host gets.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Request {
    Survey {
        purpose: Purpose,
        package: Option<Format>,
    },
    /// For the director of this name.
    ReadKeepalived(String),
    ProbeVips {
        director: String,
        config: Box<Config>,
    },
    TryUrl(Box<TrackEndpoint>),
    /// These two give the tracked service this URL.
    CorrectUrlInFile(String),
    CorrectUrlInCluster(String),
    /// Moves the new cluster's VIP to this director, and leaves no pin.
    MoveVip(String),
    /// Answers on this address, until `StopListening`.
    Listen(String),
    Reach(Vec<Peer>),
    StopListening,
    /// The name of the first of these members whose port answers.
    Answering(Vec<ListedMember>),
    Install(Option<Format>),
    Upgrade(Option<Format>),
    LiftSandbox,
    OpenFirewall {
        firewall: Firewall,
        address: String,
    },
    /// Creates the secret at this path unless there is one.
    Secrets(PathBuf),
    /// Writes a new file that only root can read.
    Create {
        path: PathBuf,
        text: String,
    },
    /// Adds the member to the unit's cluster file.
    ListMember(Unit, ListedMember),
    /// Also enables the unit.
    Start(Unit),
    RestartIfOutdated(Unit),
    /// Why the unit's cluster falls short of this.
    Obstacle(Unit, Readiness),
    ObjectionToStop(Unit),
    /// Which successor still lacks its copy of the connections.
    MissingCopy(Unit),
    Rehearse(Box<Config>),
    Status(Unit),
    Uninstall(Action),
    /// What is left in Leasehold's places.
    OtherFiles,
}

pub(crate) fn serve(target: &Target) -> anyhow::Result<()> {
    lock::take()?;
    let offer = Offer::new()?;
    out::data(&format!("{MARK}{}", offer.public))?;
    let mut lines = std::io::stdin().lock().lines();
    let Some(greeting) = lines.next() else { return Ok(()) };
    let mut cipher = offer.accept(&greeting?).context(OTHER_BUILD)?;
    out::data(MARK)?;
    let mut listener = None;
    for line in lines {
        // The parser's message could quote a secret.
        let request = cipher.decrypt(&line?).and_then(|text| serde_json::from_str(&text).ok());
        let request = request.context(OTHER_BUILD)?;
        let _working = lock::keep_while_working();
        let result = handle(target, request, &mut listener).map_err(|why| format!("{why:#}"));
        out::data(&format!("\n{MARK}{}", cipher.encrypt(&serde_json::to_string(&result)?)?))?;
    }
    Ok(())
}

fn handle(
    target: &Target,
    request: Request,
    listener: &mut Option<ports::Listener>,
) -> anyhow::Result<Value> {
    let result = match request {
        Request::Survey { purpose, package } => {
            to_value(survey::survey(target, &purpose, package)?)
        }
        Request::ReadKeepalived(director) => to_value(super::keepalived::record(&director)?),
        Request::ProbeVips { director, config } => to_value(vips::probe(&director, *config)?),
        Request::TryUrl(endpoint) => to_value(tracked_url::try_once(&endpoint)?),
        Request::CorrectUrlInFile(url) => to_value(tracked_url::correct_in_file(&url)?),
        Request::CorrectUrlInCluster(url) => {
            to_value(tracked_url::correct_in_cluster(target, &url)?)
        }
        Request::MoveVip(director) => to_value(member::move_vip(target, &director)?),
        Request::Listen(address) => {
            *listener = Some(ports::Listener::open(&address)?);
            Ok(Value::Null)
        }
        Request::Reach(peers) => to_value(ports::reach(&peers)),
        Request::StopListening => {
            *listener = None;
            Ok(Value::Null)
        }
        Request::Answering(members) => to_value(ports::first_answering(&members)),
        Request::Install(format) => to_value(program::install(format)?),
        Request::Upgrade(format) => to_value(program::upgrade(format)?),
        Request::LiftSandbox => to_value(member::lift_sandbox()?),
        Request::OpenFirewall { firewall, address } => to_value(ports::open(firewall, &address)?),
        Request::Secrets(path) => to_value(files::secrets(&path)?),
        Request::Create { path, text } => to_value(files::create_private(&path, &text)?),
        Request::ListMember(unit, listed) => to_value(files::list_member(&unit, &listed)?),
        Request::Start(unit) => to_value(member::start(&unit)?),
        Request::RestartIfOutdated(unit) => to_value(member::restart_if_outdated(&unit)?),
        Request::Obstacle(unit, wanted) => to_value(member::obstacle(target, &unit, wanted)),
        Request::MissingCopy(unit) => to_value(member::missing_copy(target, &unit)),
        Request::ObjectionToStop(unit) => to_value(member::objection_to_stop(target, &unit)),
        Request::Rehearse(config) => {
            to_value(migrate::rehearse_unless_configured(target, &config)?)
        }
        Request::Status(unit) => to_value(show::fetch_text(&member::daemon(target, &unit))?),
        Request::Uninstall(action) => to_value(removal::take(&action)?),
        Request::OtherFiles => to_value(removal::other_files()),
    };
    Ok(result?)
}
