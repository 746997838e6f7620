//! The hosts of a run. Each runs this version of Leasehold as its [agent](super::agent): the installed
//! binary, or else a copy in a directory that goes when the login ends.

use std::path::Path;

use anyhow::{Context, anyhow, bail};
use serde::de::DeserializeOwned;

use super::agent::Request;
use super::package::Package;
use super::shell::Shell;

const VERSION: &str = concat!("leasehold ", env!("CARGO_PKG_VERSION"));

/// Prints the version of Leasehold, unless it is missing or dpkg was interrupted.
const INSTALLED_VERSION: &str = "dpkg-query -W -f '${Status}' leasehold 2>/dev/null | \
    grep -qE 'half-|unpacked' || [ ! -e /usr/bin/leasehold ] || /usr/bin/leasehold --version";

/// `/tmp`, `/var/tmp` and `/run` often forbid programs.
const ENTER_WORK_DIRECTORY: &str = "work=$(mktemp -d /var/lib/leasehold-setup.XXXXXX) && \
    trap 'rm -rf \"$work\"' EXIT && trap 'exit 1' HUP INT TERM PIPE && cd \"$work\"";

const INSTALLERS: &str = "for name in dpkg rpm tar; do command -v $name || true; done";

pub(super) struct Remote {
    pub(super) destination: String,
    pub(super) shell: Shell,
    /// The installed version, if it has Leasehold.
    pub(super) version: Option<String>,
    /// The package that waits in the agent's directory.
    pub(super) package: Option<Package>,
}

impl Remote {
    pub(super) fn log_in(destination: &str) -> anyhow::Result<Self> {
        let shell = Shell::open(destination).with_context(|| destination.to_owned())?;
        Ok(Self { destination: destination.to_owned(), shell, version: None, package: None })
    }

    pub(super) fn has_other_version(&self) -> bool {
        self.version.as_ref().is_some_and(|version| version != VERSION)
    }

    pub(super) fn start_agent(&mut self, packages: &[Package]) -> anyhow::Result<()> {
        let version = self.shell.run(INSTALLED_VERSION);
        let version = version.map_err(|why| anyhow!("{why}; install Leasehold there again"))?;
        self.version = Some(version).filter(|version| !version.is_empty());
        let program = match self.version.as_deref() {
            Some(VERSION) => "/usr/bin/leasehold",
            Some(_) | None => self.bring_agent(packages)?,
        };
        // The agent's requests must never reach the shell.
        self.shell.ask(&format!("{program} setup-agent; exit")).map(drop)
    }

    /// Returns the agent's path in the work directory.
    fn bring_agent(&mut self, packages: &[Package]) -> anyhow::Result<&'static str> {
        self.shell.run(ENTER_WORK_DIRECTORY)?;
        let machine = self.shell.run("uname -m")?;
        if !packages.is_empty() {
            let package = Package::choose(packages, &machine, &self.shell.run(INSTALLERS)?);
            let Some(package) = package else {
                bail!("no package suits this {machine} host; add one with --package");
            };
            self.shell.upload(&package.path, "package")?;
            self.shell.run(package.format.check()).map_err(|why| {
                anyhow!(
                    "{} has no Leasehold that runs here ({why}); correct --package",
                    package.name()
                )
            })?;
            self.package = Some(package.clone());
            if self.shell.run("usr/bin/leasehold --version").is_ok_and(|found| found == VERSION) {
                return Ok("usr/bin/leasehold");
            }
        }
        let remedy = format!("give the package of {VERSION} for that host with --package");
        if machine != std::env::consts::ARCH {
            bail!("this binary does not run on {machine}; {remedy}");
        }
        self.shell.upload(Path::new("/proc/self/exe"), "leasehold")?;
        match self.shell.run("chmod +x leasehold && ./leasehold --version") {
            Ok(_) => Ok("./leasehold"),
            Err(why) => bail!("this binary does not run there ({why}); {remedy}"),
        }
    }

    /// The agent's result, and what it has printed.
    pub(super) fn call_with_output<T: DeserializeOwned>(
        &mut self,
        request: &Request,
    ) -> anyhow::Result<(T, String)> {
        let answer = self.shell.ask(&serde_json::to_string(request)?)?;
        // The parser's message could quote a secret.
        let result: Result<T, String> = serde_json::from_str(&answer.text)
            .map_err(|_| anyhow!("the host has another build of {VERSION}; run setup there"))?;
        Ok((result.map_err(|why| anyhow!(why))?, answer.output))
    }

    pub(super) fn call<T: DeserializeOwned>(&mut self, request: &Request) -> anyhow::Result<T> {
        self.call_with_output(request).map(|(result, _)| result)
    }
}

/// Runs `work` for all hosts at once, each with its position. The error is that of the first host.
pub(super) fn on_all<T: Send>(
    remotes: &mut [Remote],
    work: impl Fn(usize, &mut Remote) -> anyhow::Result<T> + Sync,
) -> anyhow::Result<Vec<T>> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(remotes.iter_mut().enumerate().map(|(nth, remote)| {
            let work = &work;
            scope.spawn(move || work(nth, remote).map_err(|why| on_host(remote, &why)))
        }));
        threads.into_iter().map(|thread| thread.join().expect("a panic ends the process")).collect()
    })
}

pub(super) fn on_host(remote: &Remote, why: &anyhow::Error) -> anyhow::Error {
    anyhow!("{}: {why:#}", remote.destination)
}
