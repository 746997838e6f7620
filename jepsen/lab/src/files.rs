//! A host's own `/run`, `/etc` and `/var/lib`.
//!
//! They are kept on a tmpfs. `/run` starts empty. The other two are overlays, which start with this
//! machine's files, except Leasehold's. Each program gets a new mount namespace with them, so it
//! also sees the disks that a test has mounted since the host was made.

use std::fs;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, SFlag, mknod};

use crate::netns::NAMES;
use crate::sandbox::Sandbox;
use crate::{LabError, Result};

/// Has a directory for each host, named after its network namespace.
const ROOTS: &str = "/run/leasehold-lab";

const RUN: &str = "/run";

/// If a host has a BPF file system here, its programs get that one in place of this machine's.
pub(crate) const OWN_PINS: &str = "/run/bpf";

/// What an installation on this machine has in the overlaid directories.
const HIDDEN: [&str; 2] = ["leasehold", "leasehold-witness"];

/// A container's runtime mounts these files, and an overlay does not show mounts.
const COPIED: [&str; 2] = ["/etc/hosts", "/etc/resolv.conf"];

#[derive(Debug)]
pub(crate) struct Files {
    root: PathBuf,
}

impl Files {
    pub(crate) fn of(namespace: &str) -> Files {
        Files { root: Path::new(ROOTS).join(namespace) }
    }

    pub(crate) fn create(&self) -> Result<()> {
        mount_new("tmpfs", &self.root, "mode=755")?;
        create_directory(&self.outside("/run/lock"))?;
        for (nth, lower) in overlaid().iter().enumerate() {
            let [upper, work] = ["upper", "work"].map(|name| self.outside(format!("{name}{nth}")));
            create_directory(&upper)?;
            create_directory(&work)?;
            for name in HIDDEN {
                // To overlayfs, the character device 0:0 is a deleted file.
                mknod(&upper.join(name), SFlag::S_IFCHR, Mode::empty(), 0)
                    .map_err(LabError::errno(format!("hiding {lower}/{name} from a host")))?;
            }
            for file in COPIED {
                if let (Ok(name), Ok(bytes)) = (Path::new(file).strip_prefix(lower), fs::read(file))
                {
                    fs::write(upper.join(name), bytes)
                        .map_err(LabError::system(format!("copying {file} to a host")))?;
                }
            }
            let (upper, work) = (upper.display(), work.display());
            let options = format!("lowerdir={lower},upperdir={upper},workdir={work}");
            mount_new("overlay", &self.outside(lower), &options)?;
        }
        Ok(())
    }

    pub(crate) fn remove(&self) {
        // Both calls fail only if there is nothing to remove.
        let _ = umount2(&self.root, MntFlags::MNT_DETACH);
        let _ = fs::remove_dir(&self.root);
    }

    /// Where the test finds the host's `path`.
    pub(crate) fn outside(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Gives the calling thread, and the programs that it starts, the host's directories for good.
    pub(crate) fn move_this_thread(&self) -> Result<()> {
        unshare_mounts().map_err(LabError::errno("making a mount namespace"))?;
        if Sandbox::current().is_none() {
            // Nobody has logged in to a test's host, so the authors of its changes are the same
            // whoever runs the test. A kernel without auditing has no such file.
            drop(fs::write("/proc/thread-self/loginuid", u32::MAX.to_string()));
        }
        let shared = shared_directories();
        // `/run` is the last, because it hides `self.root`.
        for own in overlaid().iter().chain(&[RUN]).map(Path::new) {
            let is_hidden =
                |path: &&PathBuf| path.starts_with(own) && *path != own && path.is_dir();
            for directory in shared.iter().filter(is_hidden) {
                create_directory(&self.outside(directory))?;
                bind(directory, &self.outside(directory))?;
            }
            bind(&self.outside(own), own)?;
        }
        if Path::new(OWN_PINS).exists() {
            bind(Path::new(OWN_PINS), Path::new("/sys/fs/bpf"))?;
        }
        Ok(())
    }
}

/// The demo, in its sandbox, writes to neither directory, and must work without overlayfs.
fn overlaid() -> &'static [&'static str] {
    if Sandbox::current().is_some() { &[] } else { &["/etc", "/var/lib"] }
}

/// Gives the calling thread a mount namespace whose new mounts do not reach the machine.
pub(crate) fn unshare_mounts() -> nix::Result<()> {
    let none = None::<&str>;
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none)
}

/// Mounts a new file system of this kind on an existing directory.
pub(crate) fn mount_kind(kind: &str, at: &str) -> nix::Result<()> {
    mount(Some(kind), at, Some(kind), MsFlags::MS_NOSUID | MsFlags::MS_NODEV, None::<&str>)
}

/// Returns a path to `program` that every user can reach; its own directory may be closed to them.
/// The calling thread must have a host's directories.
pub(crate) fn expose(program: &Path) -> Result<PathBuf> {
    let directory = Path::new(RUN).join("lab-bin");
    create_directory(&directory)?;
    let exposed = directory.join(program.file_name().unwrap_or_default());
    let mount_point = fs::File::options().create(true).append(true).open(&exposed);
    mount_point.map_err(LabError::system(exposed.display().to_string()))?;
    bind(program, &exposed).map(|()| exposed)
}

/// What all hosts share, wherever it is: the namespaces' names, the test's files, and programs.
fn shared_directories() -> Vec<PathBuf> {
    let mut all = vec![NAMES.into(), std::env::temp_dir()];
    all.extend(std::env::current_exe().ok().and_then(|path| Some(path.parent()?.to_owned())));
    all.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    all
}

pub(crate) fn create_directory(path: &Path) -> Result<()> {
    fs::create_dir_all(path).map_err(LabError::system(format!("creating {}", path.display())))
}

/// Removes a directory with its content, if it exists.
pub(crate) fn remove_directory(path: &Path) -> Result<()> {
    if !path.exists() {
        return Ok(());
    }
    fs::remove_dir_all(path).map_err(LabError::system(format!("removing {}", path.display())))
}

fn mount_new(kind: &str, at: &Path, options: &str) -> Result<()> {
    create_directory(at)?;
    mount(Some(kind), at, Some(kind), MsFlags::empty(), Some(options))
        .map_err(LabError::errno(format!("mounting {kind} on {}", at.display())))
}

fn bind(from: &Path, to: &Path) -> Result<()> {
    mount(Some(from), to, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)
        .map_err(LabError::errno(format!("mounting {} on {}", from.display(), to.display())))
}
