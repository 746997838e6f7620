//! A host of a migration. It boots Debian, except in the virtual machine that provides IPVS.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use leasehold_lab::{Host, Lan, Process, Program, Result, find_binary, vm};
use leasehold_tests::booted::{BootedHost, Packages};
use leasehold_tests::root;

/// A network, the host's interface in it, and the host's number.
pub(super) type Cable<'a> = (&'a Arc<Lan>, &'a str, u16);

pub(super) enum Machine {
    /// It has the deb.
    Booted(Box<BootedHost>),
    /// A script stands in for `systemctl`. All commands share the mounts of this idle process.
    WithoutSystemd(Process),
}

impl Machine {
    pub(super) fn start(name: &str, cables: &[Cable<'_>]) -> Result<Self> {
        let machine = if vm::inside() {
            Self::without_systemd(name, cables)?
        } else {
            Self::boot(name, cables)?
        };
        copy_scripts(&machine.file("/etc/lab"));
        Ok(machine)
    }

    fn boot(name: &str, cables: &[Cable<'_>]) -> Result<Self> {
        let mut host = BootedHost::new(name)?;
        cables.iter().try_for_each(|(lan, interface, nth)| host.attach(lan, interface, *nth))?;
        host.boot()?;
        host.install(&Packages::under_test()?.deb());
        Ok(Self::Booted(Box::new(host)))
    }

    fn without_systemd(name: &str, cables: &[Cable<'_>]) -> Result<Self> {
        let host = Host::new(name)?;
        for (lan, interface, nth) in cables {
            lan.attach(&host, interface, *nth)?;
        }
        host.mount_pins()?;
        let machine =
            Self::WithoutSystemd(Program::new(name, "sleep").arg("infinity").start(&host)?);
        machine.run(&format!(
            "install -D -t /etc/lab {0}/tests/data/migration/systemctl; ln -s {1} /etc/lab/leasehold
             sysctl -p {0}/node/packaging/60-leasehold.conf",
            root().display(),
            find_binary()?.display()
        ))?;
        Ok(machine)
    }

    pub(super) fn name(&self) -> &str {
        self.network().label()
    }

    pub(super) fn network(&self) -> &Host {
        match self {
            Self::Booted(host) => host.network(),
            Self::WithoutSystemd(idle) => idle.host(),
        }
    }

    #[track_caller]
    pub(super) fn booted(&self) -> &BootedHost {
        let Self::Booted(host) = self else { panic!("{} has not booted", self.name()) };
        host
    }

    /// Runs shell commands as root.
    pub(super) fn run(&self, commands: &str) -> Result<String> {
        match self {
            Self::Booted(host) => host.try_run(commands),
            Self::WithoutSystemd(idle) => {
                let target = format!("--target={}", idle.pid());
                let commands = format!("cd /run; PATH=/etc/lab:$PATH; {commands}");
                idle.host().run("nsenter", &[&target, "--mount", "--root", "sh", "-ec", &commands])
            }
        }
    }

    fn file(&self, path: &str) -> PathBuf {
        match self {
            Self::Booted(host) => host.file(path),
            Self::WithoutSystemd(idle) => idle.host().file(path),
        }
    }

    /// A file's text, or nothing if it does not exist.
    pub(super) fn read(&self, path: &str) -> String {
        fs::read_to_string(self.file(path)).unwrap_or_default()
    }

    pub(super) fn write(&self, path: &str, text: &str) {
        let file = self.file(path);
        fs::create_dir_all(file.parent().expect("a folder")).expect("a folder");
        fs::write(file, text).expect("a file");
    }
}

impl Drop for Machine {
    /// The test harness shows the logs only if the test fails.
    fn drop(&mut self) {
        if let Self::WithoutSystemd(_) = self {
            let logs = self.run("tail -n 30 *.log").unwrap_or_default();
            eprintln!("--- the logs of {}\n{logs}", self.name());
        }
    }
}

/// Copies the scripts of `data/migration/host` into `folder`.
pub(super) fn copy_scripts(folder: &Path) {
    fs::create_dir_all(folder).expect("a folder");
    for entry in fs::read_dir(root().join("tests/data/migration/host")).expect("the scripts") {
        let script = entry.expect("a script");
        fs::copy(script.path(), folder.join(script.file_name())).expect("a copy");
    }
}
