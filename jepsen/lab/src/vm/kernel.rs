//! The commands that boot the virtual machine. Their standard output is the program's, and their
//! standard error is the kernel's console.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Job, Shared};
use crate::{LabError, Result};

const MODULES: &str = "/usr/lib/uml/modules";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kernel {
    /// User Mode Linux. It has IPVS, but its nftables can't handle IP.
    UserMode,
    /// Debian's ordinary kernel under QEMU, which is slower.
    Emulated,
}

pub(super) fn command(job: &Job, shared: &Shared) -> Result<Command> {
    match job.kernel {
        Kernel::UserMode => {
            shared.write(
                "first",
                &FIRST.replace("MODULES", &user_mode_modules()?.display().to_string()),
            )?;
            Ok(user_mode(job, &shared.0))
        }
        Kernel::Emulated => emulated(job, &shared.0),
    }
}

fn missing(program: &str, install: &str) -> LabError {
    LabError::Missing { program: program.to_owned(), install: install.to_owned() }
}

fn user_mode_modules() -> Result<PathBuf> {
    let releases = fs::read_dir(MODULES).into_iter().flatten().flatten();
    releases
        .map(|entry| entry.path())
        .max()
        .ok_or_else(|| missing("linux.uml", "apt-get install user-mode-linux"))
}

fn user_mode(job: &Job, shared: &Path) -> Command {
    // The VM's memory is a file in TMPDIR, which may be small or on disk, so mount a tmpfs there.
    // Guest processes are also host processes. The PID namespace kills them all when its init
    // exits.
    let prepare = "mount -t tmpfs -o size=100% memory \"$TMPDIR\" && exec \"$@\"";
    // The VM has one CPU, and each system call in it switches between two host processes. Pinning
    // both to one host CPU makes these switches faster and more predictable.
    let processor = nix::sched::sched_getcpu().unwrap_or(0).to_string();
    let mut command = Command::new("taskset");
    command
        .args(["--cpu-list", &processor, "unshare"])
        .args([
            "--mount",
            "--pid",
            "--fork",
            "--kill-child",
            "sh",
            "-c",
            prepare,
            "sh",
            "linux.uml",
        ])
        .arg(format!("mem={}M", job.memory_mib))
        .args(["root=/dev/root", "rootfstype=hostfs", "rootflags=/", "ro", "noreboot", "panic=-1"])
        .arg(format!("init={}", shared.join("first").display()))
        .arg(format!("uml_dir={}", shared.display()))
        .args(["console=ttyS0", "con=null", "con0=null,fd:1", "ssl=null", "ssl0=null,fd:2"])
        .env("TMPDIR", shared.join("memory"));
    command
}

fn emulated(job: &Job, shared: &Path) -> Result<Command> {
    let default = || concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/kernel").into();
    let folder = fs::canonicalize(std::env::var_os("LEASEHOLD_KERNEL").unwrap_or_else(default));
    let folder = folder.map_err(|_| missing("Debian's kernel", "sh .ci/setup/kernel"))?;
    let mut command = Command::new("qemu-system-x86_64");
    command
        .args(qemu_arguments(&folder, Path::new("/"), shared))
        .args(["-cpu", "qemu64,+rdrand", "-m", &job.memory_mib.to_string()])
        // The guest's clock counts a nanosecond for each instruction. With the host's clock, the
        // timers of three daemons fire faster than a busy host can emulate their work.
        .args(["-icount", "shift=0"])
        .args(["-serial", "file:/dev/stderr", "-serial", "stdio"])
        // `norandmaps` speeds up process starts: with random addresses, QEMU would translate a
        // program anew for each run.
        .args([
            "-append",
            "console=ttyS0 panic=-1 quiet mitigations=off norandmaps OUTPUT=/dev/ttyS1",
        ]);
    Ok(command)
}

/// The arguments that boot a `kernel` folder of `.ci/setup/kernel` on a temporary copy of `root`. The guest
/// has `shared` at /run/vm, and runs the script `init` from there.
#[must_use]
pub fn qemu_arguments(kernel: &Path, root: &Path, shared: &Path) -> Vec<String> {
    let file = |name| kernel.join(name).display().to_string();
    let export = |path: &Path, tag| {
        format!("local,path={},security_model=none,multidevs=remap,mount_tag={tag}", path.display())
    };
    let options = [
        ("-display", "none".to_owned()),
        ("-kernel", file("vmlinuz")),
        ("-initrd", file("initrd")),
        ("-virtfs", export(root, "host,readonly=on")),
        ("-virtfs", export(&kernel.join("lib/modules"), "modules,readonly=on")),
        ("-virtfs", export(shared, "shared")),
    ];
    let options = options.into_iter().flat_map(|(name, value)| [name.to_owned(), value]);
    options.chain(["-nodefaults", "-no-reboot"].map(str::to_owned)).collect()
}

/// User Mode Linux's first program mounts an overlay on the host's root. The VM runs unattended, so
/// it powers off on any error.
const FIRST: &str = r#"#!/bin/sh
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
shared=${0%/*}
layer() {
    mount -t tmpfs over /mnt && mkdir /mnt/upper /mnt/work /mnt/root &&
        insmod MODULES/kernel/fs/overlayfs/overlay.ko &&
        mount -t overlay -o lowerdir=/,upperdir=/mnt/upper,workdir=/mnt/work over /mnt/root &&
        cd /mnt/root && mount -t tmpfs run run && mkdir -p run/vm "lib/modules/$(uname -r)" &&
        mount -t hostfs -o "$shared" shared run/vm &&
        mount --bind MODULES "lib/modules/$(uname -r)"
}
layer && exec chroot . /bin/sh /run/vm/init
/bin/busybox poweroff -f
"#;
