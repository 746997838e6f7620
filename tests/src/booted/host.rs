//! One Debian host under systemd-nspawn, in the network namespace of a host of the lab.

use std::fs::{self, File, Permissions};
use std::io::{Read, Seek};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use leasehold_lab::{End, Host, LabError, Lan, Mac, Process, Program, Result, until};
use nix::sys::memfd::{MFdFlags, memfd_create};

use super::cgroup::Cgroup;
use super::disk::{self, ChangeTime, Disk};
use crate::root;

const BOOT_TIMEOUT: Duration = Duration::from_secs(60);
const COMMAND_TIMEOUT: &str = "300s";

/// Runs `$0` as after a login of root. The lab finds a program's processes by `LEASEHOLD_LAB`.
const LOGIN: &str = "cd /root; umask 022; exec env -i LEASEHOLD_LAB=\"$LEASEHOLD_LAB\" HOME=/root \
    USER=root PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin bash -ec \"$0\"";

pub struct BootedHost {
    running: Mutex<Option<Running>>,
    cables: Vec<Cable>,
    disk: Disk,
    /// How the disk differed from the Debian root after the first boot.
    fresh: OnceLock<Vec<(String, ChangeTime)>>,
    network: Host,
}

struct Running {
    nspawn: Process,
    systemd: u32,
    cgroup: Cgroup,
}

struct Cable {
    lan: Arc<Lan>,
    interface: String,
    nth: u16,
}

#[derive(Debug)]
pub struct Outcome {
    pub succeeded: bool,
    /// Both outputs.
    pub text: String,
}

impl BootedHost {
    /// The host is off, and has no network yet.
    pub fn new(name: &str) -> Result<Self> {
        let network = Host::new(name)?;
        let host = Self {
            running: Mutex::default(),
            cables: Vec::new(),
            disk: Disk::create(&network)?,
            fresh: OnceLock::new(),
            network,
        };
        let id = fs::read_to_string("/proc/sys/kernel/random/uuid").expect("a random id");
        host.write("/etc/machine-id", &id.replace('-', ""));
        host.write("/etc/hostname", &format!("{name}\n"));
        host.write("/etc/hosts", &format!("127.0.0.1 localhost\n127.0.1.1 {name}\n"));
        Ok(host)
    }

    /// Gives a host that is off the `nth` addresses of `lan`, which systemd-networkd sets at each boot.
    pub fn attach(&mut self, lan: &Arc<Lan>, interface: &str, nth: u16) -> Result<()> {
        let cable = Cable { lan: Arc::clone(lan), interface: interface.to_owned(), nth };
        let mut text = format!("[Match]\nName={interface}\n[Network]\nIPv6AcceptRA=no\n");
        for address in self.plug_in(&cable)? {
            text += &format!("Address={address}\n");
        }
        self.write(&format!("/etc/systemd/network/{interface}.network"), &text);
        self.cables.push(cable);
        Ok(())
    }

    /// Returns the addresses that the lab has chosen, and leaves the interface without them.
    fn plug_in(&self, cable: &Cable) -> Result<Vec<String>> {
        cable.lan.attach(&self.network, &cable.interface, cable.nth)?;
        let selector = format!("dev {} scope global", cable.interface);
        let listing = self.network.ip(&format!("-brief address show {selector}"))?;
        self.network.ip(&format!("address flush {selector}"))?;
        Ok(listing.split_whitespace().skip(2).map(str::to_owned).collect())
    }

    pub fn name(&self) -> &str {
        self.network.label()
    }

    /// The lab's host, for a [`Lan`] and for sockets. Its programs and files are this machine's.
    pub fn network(&self) -> &Host {
        &self.network
    }

    /// The MAC address of the first interface.
    pub fn mac(&self) -> Mac {
        self.cables[0].lan.port(&self.network).expect("an attached host").mac
    }

    pub fn is_on(&self) -> bool {
        self.running().is_some()
    }

    pub fn boot(&self) -> Result<()> {
        self.power_on()?;
        self.wait_for_boot()
    }

    /// Returns as soon as systemd takes commands.
    pub fn power_on(&self) -> Result<()> {
        assert!(!self.is_on(), "{} is on already", self.name());
        let cgroup = Cgroup::create(&self.network);
        let nspawn = Program::new(self.name(), "sh")
            .arg(root().join("tests/data/booted/nspawn"))
            .args([Path::new(disk::ROOT), &self.network.path(), &cgroup.path])
            .start(&self.network)?;
        let listens =
            |pid: &u32| Path::new(&format!("/proc/{pid}/root/run/systemd/private")).exists();
        let systemd = until("systemd", BOOT_TIMEOUT, || match nspawn.ended() {
            None => cgroup.systemd().filter(listens).map(Some),
            Some(_) => Some(None),
        })?;
        let systemd = systemd.ok_or_else(|| LabError::Command {
            command: "systemd-nspawn".to_owned(),
            stderr: nspawn.output().join("\n"),
        })?;
        *self.running() = Some(Running { nspawn, systemd, cgroup });
        Ok(())
    }

    /// Waits until each enabled unit has started or failed, and the host has its addresses.
    pub fn wait_for_boot(&self) -> Result<()> {
        self.try_run(
            "systemctl is-system-running --wait || true; systemctl start network-online.target",
        )?;
        self.fresh.get_or_init(|| self.disk.differences());
        Ok(())
    }

    /// A power loss: the host sends nothing more, and keeps only its disk.
    pub fn power_off(&self) -> Result<()> {
        let unplug = self.cables.iter().map(|cable| format!("link set {} down", cable.interface));
        self.network.ip_batch(&Vec::from_iter(unplug))?;
        self.end()?;
        self.renew_network()
    }

    /// Stops all units in good order, and powers off.
    pub fn shut_down(&self) -> Result<()> {
        // The host may end the command before it has exited.
        self.attempt("systemctl poweroff");
        self.running().as_ref().expect("a host that is on").nspawn.wait(BOOT_TIMEOUT)?;
        self.power_off()
    }

    pub fn reboot(&self) -> Result<()> {
        self.shut_down()?;
        self.boot()
    }

    /// Brings all of the host's ports up or down, at the switch.
    pub fn set_carrier(&self, is_up: bool) -> Result<()> {
        let set = if is_up { Lan::link_up } else { Lan::link_down };
        self.cables.iter().try_for_each(|cable| set(&cable.lan, &self.network, End::Bridge))
    }

    fn end(&self) -> Result<()> {
        let Some(Running { nspawn, cgroup, .. }) = self.running().take() else { return Ok(()) };
        drop(nspawn);
        until("the host's processes to end", BOOT_TIMEOUT, || cgroup.is_empty().then_some(()))
    }

    /// A new namespace of the same name has no addresses, rules, sysctls or connections.
    fn renew_network(&self) -> Result<()> {
        for cable in &self.cables {
            self.network.ip(&format!("link delete {}", cable.interface))?;
        }
        for verb in ["delete", "add"] {
            let ip = Command::new("ip").args(["netns", verb, self.network.namespace()]).status();
            assert!(ip.expect("ip").success(), "cannot {verb} the namespace of {}", self.name());
        }
        self.network.ip("link set lo up")?;
        self.cables.iter().try_for_each(|cable| self.plug_in(cable).map(drop))
    }

    /// Runs shell commands as root, in `/root`. They must succeed.
    #[track_caller]
    pub fn run(&self, commands: &str) -> String {
        let Outcome { succeeded, text } = self.attempt(commands);
        assert!(succeeded, "{}# {commands}\n{text}", self.name());
        text
    }

    /// Like [`Self::run`], but a failure is an error.
    pub fn try_run(&self, commands: &str) -> Result<String> {
        let Outcome { succeeded, text } = self.attempt(commands);
        let command = format!("{}# {commands}", self.name());
        if succeeded { Ok(text) } else { Err(LabError::Command { command, stderr: text }) }
    }

    pub fn attempt(&self, commands: &str) -> Outcome {
        // A pipe would stay open for as long as a process that the commands leave behind.
        let mut output = File::from(memfd_create("output", MFdFlags::MFD_CLOEXEC).expect("a file"));
        let share = || output.try_clone().expect("a descriptor");
        let status = self.command(commands).stdout(share()).stderr(share()).status();
        let mut bytes = Vec::new();
        output.rewind().and_then(|()| output.read_to_end(&mut bytes)).expect("the output");
        let text = String::from_utf8_lossy(&bytes).into_owned();
        Outcome { succeeded: status.expect("a shell").success(), text }
    }

    /// The program that runs shell commands on the host, with a time limit.
    pub fn command(&self, commands: &str) -> Command {
        // Without a terminal, no program can ask whoever runs the tests.
        let mut shell = Command::new("setsid");
        shell.args(["--wait", "timeout", "--verbose", COMMAND_TIMEOUT, "nsenter"]);
        shell.args(self.nsenter_arguments(commands)).stdin(Stdio::null());
        shell
    }

    /// Starts shell commands. They are the children of the returned process, which ends with them.
    pub fn spawn(&self, commands: &str) -> Result<Process> {
        let program = Program::new(self.name(), "nsenter");
        program.args(self.nsenter_arguments(commands)).start(&self.network)
    }

    fn nsenter_arguments(&self, commands: &str) -> [String; 7] {
        let systemd = self.systemd().unwrap_or_else(|| panic!("{} is off", self.name()));
        let target = format!("--target={systemd}");
        [&target, "--all", "--root", "/bin/sh", "-c", LOGIN, commands].map(str::to_owned)
    }

    /// Repeats shell commands until they succeed, and returns their output.
    #[track_caller]
    pub fn wait_for(&self, commands: &str) -> String {
        let succeeds = || self.try_run(commands).ok();
        until(commands, BOOT_TIMEOUT, succeeds).unwrap_or_else(|_| self.run(commands))
    }

    /// Where the test finds the host's `path`. A host that is off has no `/run` and no `/tmp`.
    pub fn file(&self, path: &str) -> PathBuf {
        let running = self.systemd().map(|pid| PathBuf::from(format!("/proc/{pid}/root")));
        disk::below(running.as_ref().unwrap_or(&self.disk.root), path)
    }

    /// A file's text, or nothing if it does not exist.
    pub fn read(&self, path: &str) -> String {
        fs::read_to_string(self.file(path)).unwrap_or_default()
    }

    /// Writes a file, and makes its folder. A text that starts with `#!` becomes executable.
    pub fn write(&self, path: &str, text: &str) {
        let file = self.file_in_new_folder(path);
        fs::write(&file, text).expect("a file");
        if text.starts_with("#!") {
            fs::set_permissions(file, Permissions::from_mode(0o755)).expect("a mode");
        }
    }

    pub fn append(&self, path: &str, text: &str) {
        self.write(path, &(self.read(path) + text));
    }

    /// Copies a file of this machine to `path`.
    pub fn copy(&self, from: &Path, path: &str) {
        fs::copy(from, self.file_in_new_folder(path)).expect("a copy");
    }

    /// Mounts a folder of this machine at `path`, read-only. The host must be off.
    pub fn share(&self, folder: &Path, path: &str) {
        let mut mount = Command::new("mount");
        mount.args(["--mkdir", "--bind", "--read-only"]).arg(folder).arg(self.file(path));
        assert!(mount.status().expect("mount").success(), "cannot share {}", folder.display());
    }

    fn file_in_new_folder(&self, path: &str) -> PathBuf {
        let file = self.file(path);
        fs::create_dir_all(file.parent().expect("a folder")).expect("a folder");
        file
    }

    /// Installs a deb of this machine, and returns dpkg's output.
    #[track_caller]
    pub fn install(&self, deb: &Path) -> String {
        self.copy(deb, "/tmp/package.deb");
        self.run("dpkg -i /tmp/package.deb; rm /tmp/package.deb")
    }

    /// Installs one of the spare packages of `.ci/setup/booted`. Debian starts its service.
    #[track_caller]
    pub fn install_spare(&self, package: &str) {
        self.run(&format!(
            "DEBIAN_FRONTEND=noninteractive dpkg -i /var/cache/spare/{package}_*.deb"
        ));
    }

    /// The files and folders that were added, changed or removed since the first boot, apart from logs,
    /// caches and dpkg's database.
    pub fn changed_files(&self) -> Vec<String> {
        let fresh = self.fresh.get().expect("a host that has booted");
        let changed = self.disk.differences().into_iter().filter(|file| !fresh.contains(file));
        changed.map(|(path, _)| path).collect()
    }

    /// The output of `journalctl` with these arguments, for all boots. The host may be off.
    pub fn journal(&self, arguments: &[&str]) -> String {
        let mut journalctl = Command::new("journalctl");
        journalctl.arg("--directory").arg(self.disk.root.join("var/log/journal"));
        let output = journalctl.args(["--quiet", "--no-pager"]).args(arguments).output();
        output
            .map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
            .unwrap_or_default()
    }

    /// Keeps the journal from being printed, for a program that is no test.
    pub fn discard_journal(&self) {
        let _may_be_gone = fs::remove_dir_all(self.disk.root.join("var/log/journal"));
    }

    fn systemd(&self) -> Option<u32> {
        self.running().as_ref().map(|running| running.systemd)
    }

    fn running(&self) -> MutexGuard<'_, Option<Running>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for BootedHost {
    /// The test harness shows the journal only if the test fails.
    fn drop(&mut self) {
        // The lab ends a process that outlasts this wait.
        let _ = self.end();
        let journal = self.journal(&["--lines=60", "--output=short-precise", "--no-hostname"]);
        if !journal.is_empty() {
            eprintln!("--- the journal of {}\n{journal}", self.name());
        }
    }
}
