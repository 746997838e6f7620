//! Finds what this host has already. Nothing here changes the host.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::ensure;
use leasehold_daemon::director::guard;
use leasehold_daemon::director::kernel::lifetime;
use leasehold_daemon::member::cluster_file::{ClusterFile, DEFAULT_PATH, read_text};
use leasehold_daemon::member::own_address;
use leasehold_daemon::support::paths::PINS;
use leasehold_dataplane::fence::Fence;
use leasehold_model::{Config, Role};
use leasehold_node_core::setup::{HostFacts, Installation, Membership, SecretFacts, UnitFacts};
use leasehold_raft::identity::{Directory, Identity, SharedSecret};

use super::{install, ports, run, vips};
use crate::commands::config;
use crate::support::client::Target;
use crate::support::{host_addresses, units};

/// `given` is the finished cluster file, which may name members by DNS, or another place for the secret.
pub(super) fn survey(
    target: &Target,
    given: Option<&str>,
    listens_for_adverts: bool,
) -> anyhow::Result<HostFacts> {
    ensure!(
        units::has_systemd(),
        "systemd does not run here; see containers.md in the manual for other ways to start Leasehold"
    );
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (addresses, links) = runtime.block_on(host_addresses::read_with_links())?;
    let in_use = addresses.iter().filter(|own| own.suits_member).map(|own| own.interface.as_str());
    let vrids = match listens_for_adverts {
        true => runtime.block_on(vips::advertised_vrids(in_use.collect()))?,
        false => BTreeSet::new(),
    };
    let mut director = unit("leasehold", Path::new(DEFAULT_PATH), given, target.data_dir())?;
    if let Some(membership) = &mut director.membership {
        membership.config = running_config(target);
    }
    let obstacle = director.membership.is_none().then(director_obstacle).and_then(Result::err);
    let mut facts = HostFacts {
        hostname: nix::sys::utsname::uname()?.nodename().to_string_lossy().into_owned(),
        addresses,
        macs: links.values().filter_map(|link| Some(link.mac?.to_string())).collect(),
        interfaces: links.into_keys().collect(),
        vrids,
        installation: if install::has_units() {
            Installation::Complete
        } else {
            Installation::WithoutUnits
        },
        firewall: ports::running_firewall(),
        director_obstacle: obstacle.map(|why| format!("{why:#}")),
        witness_obstacle: witness_obstacle(),
        director,
        witnesses: witnesses()?,
        ..HostFacts::default()
    };
    let units = facts.witnesses.values().chain([&facts.director]);
    let texts = units.filter_map(|unit| unit.file.as_deref()).chain(given);
    let listed = texts.filter_map(|text| ClusterFile::parse(Path::new(""), text).ok());
    let listed = listed.flat_map(|file| file.members).map(|member| member.address);
    facts.listed_addresses = listed.filter(|address| own_address::is_here(address)).collect();
    Ok(facts)
}

/// `given` says where the secret will be, if the unit has no file yet.
fn unit(
    name: &str,
    path: &Path,
    given: Option<&str>,
    data_dir: &Path,
) -> anyhow::Result<UnitFacts> {
    let file = path.exists().then(|| read_text(path)).transpose()?;
    let parsed = file.as_deref().or(given).and_then(|text| ClusterFile::parse(path, text).ok());
    let secret = parsed.map_or_else(|| path.with_file_name("secret"), |file| file.secret_path);
    let secret = secret.exists().then(|| SharedSecret::read(&secret)).transpose()?;
    let secret = secret.map(|secret| SecretFacts {
        fingerprint: secret.fingerprint("setup"),
        is_directors: secret.has_key(Role::Director),
    });
    let identity =
        Directory::is_occupied(data_dir).then(|| Identity::read(data_dir)).transpose()?;
    let membership = identity.map(|(settings, _)| Membership {
        cluster: settings.cluster,
        listen: settings.listen,
        config: None,
    });
    let is = |state| run("systemctl", &[state, name]).is_ok();
    Ok(UnitFacts {
        file,
        secret,
        membership,
        is_enabled: is("is-enabled"),
        is_active: is("is-active"),
    })
}

/// This host's witnesses, and the folders in which an interrupted run may have left a secret.
fn witnesses() -> anyhow::Result<BTreeMap<String, UnitFacts>> {
    let mut all = BTreeMap::new();
    for name in units::witness_folders() {
        let file = units::witness_file_of(&name);
        let data_dir = units::witness_data_dir(&name);
        match unit(&format!("leasehold-witness@{name}"), &file, None, &data_dir) {
            Ok(facts) => drop(all.insert(name, facts)),
            Err(error) if units::is_witness(&name) => return Err(error),
            // The folder has another purpose, and its file `secret` is not Leasehold's.
            Err(_) => {}
        }
    }
    Ok(all)
}

fn running_config(target: &Target) -> Option<Config> {
    let config = config::parse_export("", &config::fetch(target, true, None).ok()?).ok()?;
    (config != Config::default()).then_some(config)
}

fn director_obstacle() -> anyhow::Result<()> {
    guard::require_pidfd()?;
    let options = fs::read_to_string("/etc/default/leasehold").unwrap_or_default();
    if options.lines().any(|line| !line.starts_with('#') && line.contains("address-lifetime")) {
        return Ok(());
    }
    Fence::try_loading(Path::new(PINS)).map_err(lifetime::suggest)
}

/// The witness's unit needs `LoadCredential`, or else a drop-in.
fn witness_obstacle() -> Option<String> {
    let version: u32 =
        run("systemctl", &["--version"]).ok()?.split_whitespace().nth(1)?.parse().ok()?;
    let has_drop_in = Path::new("/etc/systemd/system/leasehold-witness@.service.d").exists();
    (version < 247 && !has_drop_in).then(|| {
        format!(
            "systemd {version} is too old for its unit; set it up as witness.md in the manual says"
        )
    })
}
