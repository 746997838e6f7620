//! `recover`: creates a new cluster from one member's data, after a majority is permanently lost.
//!
//! The new cluster has its own CA and id, so a lost member that returns can't change it. It keeps a proof
//! of its succession, by which one of the two clusters yields when they meet. Until they meet, both may
//! serve. Therefore nothing is changed until the operator has typed the names of the lost members.

mod spare_vote;
mod survivors;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufRead;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use clap::Args;
use leasehold_daemon::director::guard;
use leasehold_daemon::director::leftovers;
use leasehold_daemon::member::{own_address, saved_outages};
use leasehold_daemon::support::out;
use leasehold_daemon::support::paths::pin_dir;
use leasehold_dataplane::fence::Fence;
use leasehold_model::{NodeId, Role};
use leasehold_node_core::lease::first_takeover::Served;
use leasehold_raft::Peer;
use leasehold_raft::clock::unix_ms;
use leasehold_raft::identity::{Directory, Identity, SavedFile, Settings, check_address, found};
use leasehold_raft::state::{AlertLog, Member, Predecessor, State, Succession};
use leasehold_raft::store::{self, StoreContents};

use crate::commands::need_root;
use crate::support::units::{self, how_to_start};

#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// The new address that this member listens on, and that other members connect to.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: Option<String>,
    /// Keep the cluster, and set its members' new addresses. Give the same list on every member.
    #[arg(long, value_name = "MEMBER=HOST:PORT", num_args = 1.., value_parser = node_and_address,
          conflicts_with = "listen")]
    pub(crate) address: Vec<(String, String)>,
    /// The cluster file that names a pair's arbiter, if it is not at the default path.
    #[arg(long, value_name = "FILE", conflicts_with = "address")]
    cluster_file: Option<PathBuf>,
}

fn node_and_address(argument: &str) -> Result<(String, String), String> {
    match argument.split_once('=') {
        Some((node, address)) if !node.is_empty() && !address.is_empty() => {
            Ok((node.to_owned(), address.to_owned()))
        }
        Some(_) | None => {
            Err("expected MEMBER=HOST:PORT, such as ds1=192.168.2.181:7400".to_owned())
        }
    }
}

pub(crate) fn recover(data_dir: &Path, args: &Recover) -> anyhow::Result<()> {
    if !args.address.is_empty() {
        return super::member_address::renumber(data_dir, &args.address);
    }
    need_root("recover needs root: it removes the old cluster's fence")?;
    let directory = Directory::open(data_dir)?;
    let listen = args.listen.as_ref().unwrap_or(&directory.settings().listen).clone();
    if args.listen.is_some() {
        check_address(&listen)?;
        own_address::check_here(&listen)?;
    }
    let file = args.cluster_file.clone().or_else(|| units::cluster_file(data_dir));
    // Canonicalize the path. Sibling directories are named after its last component, which could
    // otherwise be `..`.
    let data_dir = &data_dir.canonicalize().with_context(|| data_dir.display().to_string())?;
    if is_mount_point(data_dir)? {
        bail!(
            "{} is a mount point, so it can't be renamed; copy it to an ordinary directory with \
             `cp -a`, and recover there with --data-dir",
            data_dir.display()
        );
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        guard::wait_for_predecessor(data_dir).await?;
        let survey = store::inspect(&directory.store()).await?;
        let others = others(directory.settings(), &survey.state)?;
        let found = survivors::ask(&directory.identity(), &survey.state, &others).await?;
        print_summary(directory.settings(), &survey, &others);
        found.notes.iter().for_each(|note| out::note(note));
        warn_if_unconfirmed(found.newer.as_ref().unwrap_or(&survey.state));
        warn_if_address_missing(&listen, &survey.state);
        let spare =
            spare_vote::inspect(file.as_deref(), &survey.state, directory.settings().node).await;
        confirm(&others, &survey.state)?;
        if let Some(spare) = spare {
            spare.claim(&survey.state).await?;
        }
        let (path, cluster) = rebuild(data_dir, &directory, &survey, found.newer.as_ref(), listen)?;
        remove_old_fence(&pin_dir(&directory.identity())).await?;
        swap(data_dir, directory.settings(), &path, &cluster)
    })
}

pub(crate) fn is_mount_point(data_dir: &Path) -> anyhow::Result<bool> {
    let parent = data_dir.parent().context("the data directory can't be the root directory")?;
    let device = |path: &Path| {
        std::fs::metadata(path)
            .map(|metadata| metadata.dev())
            .with_context(|| path.display().to_string())
    };
    Ok(device(data_dir)? != device(parent)?)
}

type OtherMembers<'a> = Vec<(NodeId, &'a Member)>;

fn others<'a>(settings: &Settings, state: &'a State) -> anyhow::Result<OtherMembers<'a>> {
    let Settings { node, name, .. } = settings;
    if settings.role == Role::Witness {
        bail!(
            "{name} is a witness, which can't hold VIPs or sign certificates; run recover on a \
             director; if none is left, save the output of `leasehold export --local` here, \
             and apply it to a new cluster"
        );
    }
    if !state.members.contains_key(node) {
        bail!(
            "{name} is not a member according to its own log: it was removed, or never finished \
             joining"
        );
    }
    let others: OtherMembers<'a> = state
        .members
        .iter()
        .filter(|(id, _)| *id != node)
        .map(|(id, member)| (*id, member))
        .collect();
    if others.is_empty() && state.known_forks().loss().is_none() {
        bail!(
            "{name} is the cluster's only member, so there is nothing to recover; start its daemon"
        );
    }
    Ok(others)
}

fn print_summary(settings: &Settings, survey: &StoreContents, others: &OtherMembers<'_>) {
    let StoreContents { state, last, committed } = survey;
    let list: Vec<_> =
        others.iter().map(|(_, member)| format!("{} ({})", member.name, member.address)).collect();
    out::note(&format!(
        "{} has the log of cluster {} up to entry {}; entries up to {committed} are known to be \
         committed.\nConfiguration: revision {}, instances: {}.\nMembers to be removed \
         permanently: {}.\nChanges that only the unreachable members have are lost.\nIf the old \
         cluster runs again, both clusters serve the same VIPs until they hear each other. If the \
         wrong cluster then yields, its `leasehold status` gives the command that reverses that.",
        settings.name,
        settings.cluster,
        last.index,
        state.revision,
        state.config.instances.len(),
        list.join(", ")
    ));
    // The vote may have moved after this node's last entry.
    let directors = others.iter().filter(|(_, member)| member.role == Role::Director);
    for (id, Member { name, .. }) in directors {
        if state.dynamic_quorum || state.sole_voter() == Some(*id) {
            out::note(&format!(
                "{name} may have the only vote, and would then serve by itself: switch it off, or \
                 wipe its data directory."
            ));
        }
    }
}

fn warn_if_unconfirmed(state: &State) {
    if let Some(unconfirmed) = &state.unconfirmed {
        out::note(&format!(
            "Revision {} waited for confirmation, and will stay. To undo it afterwards, run \
             `leasehold rollback {}`.",
            state.revision, unconfirmed.previous
        ));
    }
}

/// If this machine lacks its listen address, prints a hint: the other members may still exist at
/// new addresses.
fn warn_if_address_missing(listen: &str, state: &State) {
    if let Some(missing) = own_address::missing_ip(listen) {
        let all: Vec<_> =
            state.members.values().map(|member| format!("{}=HOST:PORT", member.name)).collect();
        out::note(&format!(
            "This host does not have its listen address {missing}. Pass --listen HOST:PORT to \
             set a new address.\nIf the other members still exist and only their addresses \
             changed, keep the cluster instead: run `leasehold recover --address {}` on each \
             member.",
            all.join(" ")
        ));
    }
}

/// Asks the operator to type the names of the lost members, and fails if they do not match.
fn confirm(others: &OtherMembers<'_>, state: &State) -> anyhow::Result<()> {
    let names = others.iter().map(|(_, member)| member.name.as_str());
    let forks = state.known_forks();
    let names: BTreeSet<_> = names.chain(forks.loss().map(|loss| &*loss.winner.director)).collect();
    let expected = Vec::from_iter(names.clone()).join(" ");
    out::note(&format!("To continue, type the names of the permanently lost nodes: {expected}"));
    let mut typed = String::new();
    std::io::stdin().lock().read_line(&mut typed).context("reading the names")?;
    if typed.split_whitespace().collect::<BTreeSet<_>>() != names {
        bail!("you typed `{}` instead of `{expected}`; nothing was changed", typed.trim());
    }
    Ok(())
}

/// Removes the old cluster's fence, which would keep dropping traffic for the new cluster's VIPs.
async fn remove_old_fence(pin_dir: &Path) -> anyhow::Result<()> {
    leftovers::strip_program(pin_dir, out::note).await?;
    Fence::remove(pin_dir).context("removing the old cluster's fence")
}

/// Creates the new cluster's data directory next to the old one. Returns it and the cluster's id.
fn rebuild(
    data_dir: &Path,
    old: &Directory,
    survey: &StoreContents,
    newer: Option<&State>,
    listen: String,
) -> anyhow::Result<(PathBuf, String)> {
    let path = data_dir.with_added_extension("recovering");
    if path.exists() {
        bail!("{} is left over from an earlier attempt; remove it and try again", path.display());
    }
    let Settings { node, name, timing, .. } = old.settings().clone();
    // A node that has moved keeps none of its other addresses.
    let known = old.settings().addresses();
    let addresses = if known.listen == listen { known } else { listen.as_str().into() };
    let peer = Peer { name: name.clone(), address: addresses.public().to_owned() };
    let mut founded = found(&path, &name, addresses, timing)?;
    let mut state = survey.state.clone();
    newer.inspect(|newer| state.adopt_config(newer));
    let mut state = state.recovered(node, &founded.cluster).context("this host is not a member")?;
    let proof = predecessor(&old.identity(), &survey.state, &founded.directory.identity());
    state.predecessor = Some(Arc::new(proof));
    let store = founded.directory.store();
    store::create_recovered(&store, (founded.node, peer), survey.last, state)?;
    // The new cluster then tells the end of the outage.
    SavedFile::ALERTS.save(&path, &SavedFile::ALERTS.read::<AlertLog>(old.path()))?;
    SavedFile::SERVED.save(&path, &SavedFile::SERVED.read::<Served>(old.path()))?;
    // With a non-zero incarnation, a missing store counts as data loss. The update also syncs the
    // store's directory entry.
    founded.directory.update(|settings| settings.incarnation = 1)?;
    saved_outages::copy(data_dir, &path);
    Ok((path, founded.cluster))
}

/// What the cluster of `new` keeps of the cluster in which this node was `old`.
fn predecessor(old: &Identity, state: &State, new: &Identity) -> Predecessor {
    let mut succession = Succession::new(state, old.node(), new.ca_keys().concat());
    let text = succession.signed_text();
    succession.by_ca = old.sign_as_director(text.as_bytes()).unwrap_or_default();
    succession.by_survivor = old.sign_as_node(text.as_bytes()).unwrap_or_default();
    let addresses = state.members.iter().map(|(node, member)| {
        let hosts = state.spare_addresses_of(*node).iter().chain([&member.address]);
        let known = hosts.filter_map(|host| old.host_addresses().get(host));
        (member.name.clone(), known.flatten().collect())
    });
    Predecessor::new(state, succession, old.ca_keys(), addresses.collect())
}

/// An unused path for a data directory of `cluster`. A host may leave the same cluster more than once.
pub(crate) fn path_to_keep(data_dir: &Path, cluster: &str) -> PathBuf {
    let path = data_dir.with_added_extension(cluster);
    if path.exists() { path.with_added_extension(unix_ms().to_string()) } else { path }
}

/// Renames the old data directory to keep it, and moves the new directory into its place.
fn swap(data_dir: &Path, old: &Settings, new: &Path, cluster: &str) -> anyhow::Result<()> {
    let kept = path_to_keep(data_dir, &old.cluster);
    let rename = |from: &Path, to: &Path| {
        std::fs::rename(from, to)
            .with_context(|| format!("renaming {} to {}", from.display(), to.display()))
    };
    rename(data_dir, &kept)?;
    if let Err(error) = rename(new, data_dir) {
        rename(&kept, data_dir)?;
        return Err(error);
    }
    let parent = data_dir.canonicalize()?;
    let parent = parent.parent().context("the data directory has no parent directory")?;
    File::open(parent)?.sync_all().with_context(|| format!("syncing {}", parent.display()))?;
    out::data(&format!(
        "{} is member 1 of the new cluster {cluster}; the old data is kept in {}; next: {}, then \
         run `leasehold rejoin` on each other member that still runs, and wipe the data directory \
         of each lost host before Leasehold starts there",
        old.name,
        kept.display(),
        how_to_start(data_dir)
    ))
}
