//! File helpers for the data directory: atomic writes, private permissions and locking.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use nix::fcntl::{Flock, FlockArg};

use super::Error;

/// The lock is held until it is dropped or the process dies.
pub(super) type Lock = Flock<File>;

/// Creates the directory and its parents, accessible only to the owner.
pub(super) fn make_private_directory(dir: &Path) -> Result<(), Error> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(Error::io("create", dir))?;
    fs::set_permissions(dir, fs::Permissions::from_mode(0o700))
        .map_err(Error::io("set the permissions of", dir))?;
    match dir.canonicalize().ok().as_deref().and_then(Path::parent) {
        Some(parent) => sync_directory(parent),
        None => Ok(()),
    }
}

/// Atomically replaces `dir/name`, with mode 0600, and returns once it is durable.
pub(super) fn write(dir: &Path, name: &str, content: &[u8]) -> Result<(), Error> {
    let temporary = dir.join(format!(".{name}.tmp"));
    let path = dir.join(name);
    let written =
        write_new(&temporary, &path, content).and_then(|()| fs::rename(&temporary, &path));
    if let Err(source) = written {
        // Best effort: the next attempt overwrites a leftover file.
        let _tidied = fs::remove_file(&temporary);
        return Err(Error::Io { action: "write", path, source });
    }
    sync_directory(dir)
}

/// The file gets the owner of the file that it `replaces`: root may be writing for a witness's user.
fn write_new(path: &Path, replaces: &Path, content: &[u8]) -> io::Result<()> {
    // That user could have left a link here.
    let _leftover = fs::remove_file(path);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.set_permissions(fs::Permissions::from_mode(0o600))?;
    if let Ok(owner) = fs::symlink_metadata(replaces) {
        // This fails without CAP_CHOWN. The writer is then the daemon, which can read its own file.
        let _handed_over = fchown(&file, Some(owner.uid()), Some(owner.gid()));
    }
    file.write_all(content)?;
    file.sync_all()
}

/// Writes a secret to a new file of mode 0600. Fails if the file exists.
pub(super) fn create_secret(path: &Path, text: &str) -> Result<(), Error> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.map_err(Error::io("create", path))
}

fn sync_directory(dir: &Path) -> Result<(), Error> {
    File::open(dir).and_then(|open| open.sync_all()).map_err(Error::io("sync", dir))
}

pub(super) fn read(path: &Path) -> Result<String, Error> {
    match fs::read(path) {
        Ok(bytes) => String::from_utf8(bytes).map_err(|error| {
            Error::damaged(path, format!("it is not UTF-8: {}", error.utf8_error()))
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(Error::damaged(path, "it is missing"))
        }
        Err(error) => Err(Error::io("read", path)(error)),
    }
}

/// Reads a secret. Fails if other users have access to the file, because they could have copied the
/// secret.
pub(super) fn read_secret(path: &Path) -> Result<String, Error> {
    let text = read(path)?;
    let mode = fs::metadata(path).map_err(Error::io("read", path))?.permissions().mode() & 0o7777;
    if mode & 0o077 != 0 {
        return Err(Error::Exposed { path: path.to_owned(), mode });
    }
    Ok(text)
}

/// Locks `dir/lock` and writes our process id to it. A second process shows that id in its error.
pub(super) fn lock(dir: &Path) -> Result<Lock, Error> {
    let path = dir.join("lock");
    let mut options = OpenOptions::new();
    let file = options.read(true).write(true).create(true).truncate(false).mode(0o600).open(&path);
    let file = file.map_err(Error::io("open", &path))?;
    let mut lock = match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => lock,
        Err((_, nix::errno::Errno::EWOULDBLOCK)) => {
            let pid = fs::read_to_string(&path).unwrap_or_default();
            let pid = Some(pid.trim()).filter(|pid| !pid.is_empty()).unwrap_or("unknown");
            return Err(Error::InUse { dir: dir.to_owned(), pid: pid.to_owned() });
        }
        Err((_, errno)) => return Err(Error::io("lock", &path)(errno.into())),
    };
    // Overwrite in place: on a full disk, a block that was freed may be gone at once.
    let pid = format!("{}\n", std::process::id());
    lock.write_all(pid.as_bytes())
        .and_then(|()| lock.set_len(pid.len() as u64))
        .map_err(Error::io("write", &path))?;
    Ok(lock)
}
