//! Files, programs and named pipes that tests use to communicate with a daemon's scripts.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, sync_channel};

use leasehold_lab::Scratch;
use leasehold_lab::cluster::SOON;

/// A temporary directory that other users can access, because scripts do not run as root.
pub struct Folder(Scratch);

impl Folder {
    pub fn readable() -> Self {
        Self::with_mode(0o755)
    }

    pub fn writable() -> Self {
        Self::with_mode(0o777)
    }

    fn with_mode(mode: u32) -> Self {
        let scratch = Scratch::new().expect("a temporary directory");
        fs::set_permissions(&*scratch, fs::Permissions::from_mode(mode)).expect("its mode");
        Self(scratch)
    }

    /// Writes an executable file.
    pub fn program(&self, name: &str, text: &str) -> PathBuf {
        let path = self.join(name);
        fs::write(&path, text).expect("a program");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("its mode");
        path
    }

    /// Creates a named pipe that any user may write to. Returns its path and a receiver of its
    /// lines.
    pub fn pipe(&self, name: &str) -> (PathBuf, Receiver<String>) {
        make_pipe(self.join(name), "666")
    }

    /// Like [`pipe`](Self::pipe), but only the owner may write to the pipe.
    pub fn private_pipe(&self, name: &str) -> (PathBuf, Receiver<String>) {
        make_pipe(self.join(name), "600")
    }
}

impl Deref for Folder {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

/// Waits for the next line.
pub fn next(receiver: &Receiver<String>) -> String {
    receiver.recv_timeout(SOON).expect("no line arrived")
}

fn make_pipe(path: PathBuf, mode: &str) -> (PathBuf, Receiver<String>) {
    let made = Command::new("mkfifo").args(["-m", mode]).arg(&path).status();
    assert!(made.expect("mkfifo").success());
    let file = fs::OpenOptions::new().read(true).write(true).open(&path).expect("the pipe");
    let (sender, receiver) = sync_channel(1024);
    std::thread::spawn(move || {
        for line in BufReader::new(file.take(1 << 20)).lines().map_while(std::io::Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    (path, receiver)
}
