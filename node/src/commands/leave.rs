//! `leave`: removes this machine from the cluster, and deletes the cluster's state from the
//! machine.
//!
//! The command can be repeated if a step fails. The steps: hand over the leases, remove the member,
//! stop the daemon, clean up the kernel, and wipe the node's data. On the last member, the data
//! directory is renamed instead of wiped.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Parser;
use leasehold_daemon::director::leftovers;
use leasehold_daemon::member::cluster_file::ClusterFile;
use leasehold_daemon::member::own_address;
use leasehold_daemon::support::out;
use leasehold_daemon::support::paths::pin_dir;
use leasehold_daemon::support::status::decode;
use leasehold_model::Role;
use leasehold_proto::control::change_member_request::Change;
use leasehold_proto::control::{ChangeMemberRequest, DrainRequest};
use leasehold_raft::identity::{Directory, Error, Identity, Settings};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::close;
use super::need_root;
use super::recover::{is_mount_point, path_to_keep};
use super::show;
use crate::args::{Arguments, Command};
use crate::support::client::Target;
use crate::support::units;

/// Enough time for a daemon to hand over, run its notify scripts, send mail and exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) fn leave(target: &Target) -> anyhow::Result<()> {
    if target.is_remote() {
        bail!(
            "leave does not work with --connect; run it on the host that leaves, or use \
             `leasehold member remove MEMBER`"
        );
    }
    need_root("leave needs root: it stops the daemon and unbinds the VIPs")?;
    let data_dir = target.data_dir();
    let (Settings { name, cluster, role, .. }, _) = Identity::read(data_dir)?;
    let daemon_pid = locking_pid(data_dir);
    let path = cluster_file(data_dir, daemon_pid.as_deref()).filter(|path| path.exists());
    let next_name = path.map(|path| next_name(&path, &name, role)).transpose()?.flatten();
    let standing = fetch_membership(target, &name)?;
    if daemon_pid.as_deref().is_some_and(runs_in_container) {
        bail!(
            "leave can't stop a container; stop it, run `leasehold member remove {name}` on another member, and delete {}",
            data_dir.display()
        );
    }
    match standing {
        Membership::OneOfMany if role == Role::Witness => remove(target, &name)?,
        Membership::OneOfMany => drain_and_remove(target, &name)?,
        Membership::Last if is_mount_point(data_dir)? => bail!(
            "{name} is the last member, and its data directory {} is a mount point, which can't \
             be renamed; stop the daemon, back up the directory, and run `leasehold remove-fence`",
            data_dir.display()
        ),
        Membership::Last | Membership::Removed => {}
    }
    let directory = stop(data_dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(close::finish(&directory))?;
    let pins = pin_dir(&directory.identity());
    if standing != Membership::Last {
        directory.wipe()?;
        if next_name.is_none() && pins.exists() {
            out::note(leftovers::FENCE_STAYS);
        }
        let next = next_name.map(|next| format!("; it joins as {next} when its daemon starts"));
        let next = next.unwrap_or_default();
        return out::data(&format!(
            "{name} has left cluster {cluster}, and its data is wiped{next}"
        ));
    }
    // This was the last director, so no other holder is left and the fence can be removed.
    if let Err(error) = runtime.block_on(leftovers::remove_fence(&pins)) {
        out::note(&format!("{error:#}"));
    }
    let kept = set_aside(data_dir, &cluster)?;
    out::data(&format!(
        "{name} was the last member of cluster {cluster}; its data is kept in {}",
        kept.display()
    ))
}

/// The process that has locked the data directory, by its number in its own PID namespace.
pub(crate) fn locking_pid(data_dir: &Path) -> Option<String> {
    let Err(Error::InUse { pid, .. }) = Directory::open(data_dir) else { return None };
    Some(pid)
}

/// The name under which this host will join, if the file lists it with another name or role. Fails
/// if it would join unchanged. An invalid file counts too, because somebody may correct it.
fn next_name(path: &Path, name: &str, role: Role) -> anyhow::Result<Option<String>> {
    let shown = path.display();
    let file = ClusterFile::read(path).with_context(|| {
        format!("{shown} may list {name}, which would join again (delete that file here first)")
    })?;
    if file.members.iter().any(|member| member.name == name && member.role == role) {
        bail!("{shown} lists {name}, so it would join again; delete that file here first");
    }
    let mut here = file.members.into_iter().filter(|member| own_address::is_here(&member.address));
    Ok(here.next().map(|member| member.name))
}

/// The file that the daemon reads when its service manager starts it again.
fn cluster_file(data_dir: &Path, daemon_pid: Option<&str>) -> Option<PathBuf> {
    match daemon_pid.and_then(cluster_file_option) {
        // systemd gives the witness's unit a copy of the file, which lasts as long as the daemon.
        Some(copy) if copy.starts_with("/run/credentials") => {
            units::witness_file(data_dir).or(Some(copy))
        }
        Some(chosen) => Some(chosen),
        None => units::cluster_file(data_dir),
    }
}

/// The daemon's `--cluster-file`.
fn cluster_file_option(pid: &str) -> Option<PathBuf> {
    let daemon = Arguments::try_parse_from(command_line(pid.parse().ok()?)).ok()?;
    let Command::Run(options) = &daemon.command else { return None };
    let directory = std::fs::read_link(format!("/proc/{pid}/cwd")).unwrap_or_default();
    Some(directory.join(options.cluster_file.as_ref()?))
}

/// This node's membership, as its daemon knows it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Membership {
    OneOfMany,
    Last,
    /// Removed by another member, or by an earlier run of this command.
    Removed,
}

fn fetch_membership(target: &Target, name: &str) -> anyhow::Result<Membership> {
    let text = show::fetch_membership_text(target).with_context(|| {
        format!(
            "{name} can't leave without its daemon (instead, run `leasehold member remove {name}` \
             on another member, and `leasehold remove-fence` here)"
        )
    })?;
    let status = decode(&text)?;
    if status.node.removed {
        return Ok(Membership::Removed);
    }
    if !status.member_names().contains(&name) {
        bail!(
            "{name} has not received the member list yet; run `leasehold member remove {name}` on \
             another member, then stop the daemon here and run `leasehold remove-fence`"
        );
    }
    Ok(if status.nodes.len() > 1 { Membership::OneOfMany } else { Membership::Last })
}

/// Drains and removes this node. VIPs that no other director can hold go out of service.
fn drain_and_remove(target: &Target, name: &str) -> anyhow::Result<()> {
    let target = target.changing("status");
    let request = DrainRequest { node: name.to_owned(), drain: true };
    if let Err(error) = target.call(async |mut client| client.drain(request).await) {
        out::note(&format!("{error:#}"));
    }
    remove(&target, name).with_context(|| {
        format!("{name} was drained but not removed (to keep it, run `leasehold undrain {name}`)")
    })
}

fn remove(target: &Target, name: &str) -> anyhow::Result<()> {
    let request = ChangeMemberRequest {
        node: name.to_owned(),
        change: Change::Remove.into(),
        ..Default::default()
    };
    target.changing("status").call(async |mut client| {
        match client.change_member(request.clone()).await {
            // The drain can move the leadership, which aborts a removal that has just begun.
            Err(status) if status.code() == tonic::Code::Aborted => {
                client.change_member(request).await.map(drop)
            }
            answer => answer.map(drop),
        }
    })
}

/// Stops the daemon, and locks the data directory before a service manager can restart the daemon.
pub(crate) fn stop(data_dir: &Path) -> anyhow::Result<Directory> {
    let until = Instant::now() + STOP_TIMEOUT;
    let mut signalled = None;
    let directory = loop {
        let pid = match Directory::open(data_dir) {
            Err(Error::InUse { pid, .. }) => pid,
            opened => break opened?,
        };
        if Instant::now() >= until {
            bail!("process {pid} is still using {} after {STOP_TIMEOUT:?}", data_dir.display());
        }
        if let Ok(pid) = pid.parse()
            && signalled != Some(pid)
            && is_daemon(pid)
        {
            // The process may have exited already.
            let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
            signalled = Some(pid);
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    // The daemon unlocks the directory before it closes its log.
    while signalled.is_some_and(is_daemon) && Instant::now() < until {
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(directory)
}

/// Whether this command would die with the daemon, or is outside the daemon's PID namespace.
pub(crate) fn runs_in_container(pid: &str) -> bool {
    let program = |pid: &str| std::fs::read_link(format!("/proc/{pid}/exe")).ok();
    !pid.parse().is_ok_and(is_daemon) || program("1") == program(pid)
}

/// Whether `pid` is the daemon. The data directory may also be locked by a `close` command, which
/// exits without a signal.
fn is_daemon(pid: i32) -> bool {
    command_line(pid).iter().any(|word| word == "run")
}

/// Empty if the process has exited.
fn command_line(pid: i32) -> Vec<String> {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&line).split_terminator('\0').map(str::to_owned).collect()
}

/// Renames the data directory within its parent, as `recover` does.
fn set_aside(data_dir: &Path, cluster: &str) -> anyhow::Result<PathBuf> {
    let data_dir = data_dir.canonicalize().with_context(|| data_dir.display().to_string())?;
    let kept = path_to_keep(&data_dir, cluster);
    let renamed = std::fs::rename(&data_dir, &kept);
    renamed.with_context(|| format!("renaming {} to {}", data_dir.display(), kept.display()))?;
    Ok(kept)
}
