//! The systemd units that repeat `realserver up` at every boot. Each VIP has its own.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::Context;
use leasehold_dataplane::real::{Mode, VipSetup};

const UNITS: &str = "/etc/systemd/system";
const PREFIX: &str = "leasehold-realserver-";
const WANTED_BY: &str = "multi-user.target";

pub(super) fn exists_any() -> bool {
    let all = glob::glob(&format!("{UNITS}/{PREFIX}*.service"));
    all.is_ok_and(|mut all| all.next().is_some())
}

pub(super) struct Unit {
    vip: IpAddr,
    file: PathBuf,
    /// The link by which the unit is enabled.
    link: PathBuf,
}

impl Unit {
    pub(super) fn of(vip: IpAddr) -> Self {
        let name = format!("{PREFIX}{vip}.service");
        let link = Path::new(UNITS).join(format!("{WANTED_BY}.wants")).join(&name);
        Self { vip, file: Path::new(UNITS).join(name), link }
    }

    /// The unit's text, if `program` is this binary.
    pub(super) fn text(&self, setup: VipSetup, program: &Path, state_dir: Option<&Path>) -> String {
        // A service may listen on the VIP, and starts after the network. A gateway needs the network.
        let order = match setup.mode {
            Mode::Dr => "After=network-pre.target\nBefore=network.target",
            Mode::Tun => "After=network-pre.target nftables.service\nBefore=network.target",
            Mode::Nat => "Wants=network-online.target\nAfter=network-online.target",
        };
        // The network may come later than its target. Older systemd restarts no unit of type oneshot.
        let kind = match setup.mode {
            Mode::Dr | Mode::Tun => "Type=oneshot",
            Mode::Nat => "Restart=on-failure\nRestartSec=3",
        };
        let vip = self.vip;
        let mut command = format!("{} {}", quote(program), arguments(vip, setup));
        command.extend(state_dir.map(|path| format!(" --state-dir {}", quote(path))));
        format!(
            "# `leasehold realserver down --vip {vip}` removes this unit.\n\
             [Unit]\nDescription=Real server for the VIP {vip}\n{order}\n\n\
             [Service]\n{kind}\nRemainAfterExit=yes\nExecStart={command}\n\n\
             [Install]\nWantedBy={WANTED_BY}\n"
        )
    }

    /// What [`install`](Self::install) does, as shell commands.
    pub(super) fn install_commands(&self, text: &str) -> String {
        let file = self.file.display();
        let link = self.link.display();
        format!(
            "cat > {file} <<'EOF'\n{text}EOF\nmkdir -p {UNITS}/{WANTED_BY}.wants\nln -sf {file} {link}"
        )
    }

    /// Writes and enables the unit. Returns what was done, if anything.
    pub(super) fn install(&self, text: &str) -> anyhow::Result<Option<String>> {
        let is_enabled = self.link.exists();
        if is_enabled && fs::read_to_string(&self.file).is_ok_and(|found| found == text) {
            return Ok(None);
        }
        let write = || {
            self.link.parent().map(fs::create_dir_all).transpose()?;
            fs::write(&self.file, text)?;
            fs::File::open(&self.file)?.sync_all()?;
            if self.link.is_symlink() {
                fs::remove_file(&self.link)?;
            }
            std::os::unix::fs::symlink(&self.file, &self.link)
        };
        write().with_context(|| format!("installing {}", self.file.display()))?;
        Ok(Some(format!("# {} repeats this at every boot", self.file.display())))
    }

    /// Whether an installed unit would set the VIP up in another way than `setup` at the next boot.
    pub(super) fn contradicts(&self, setup: VipSetup) -> bool {
        let wanted = arguments(self.vip, setup);
        fs::read_to_string(&self.file).is_ok_and(|text| {
            let mut commands = text.lines().filter_map(|line| line.split(" --state-dir ").next());
            !commands.any(|command| command.ends_with(&wanted))
        })
    }

    fn installed_files(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.link, &self.file].into_iter().filter(|path| path.symlink_metadata().is_ok())
    }

    pub(super) fn remove_commands(&self) -> Vec<String> {
        self.installed_files().map(|path| format!("rm {}", path.display())).collect()
    }

    /// Removes the unit, if there is one. Returns what was done.
    pub(super) fn remove(&self) -> anyhow::Result<Vec<String>> {
        let commands = self.remove_commands();
        for path in self.installed_files() {
            fs::remove_file(path).with_context(|| format!("removing {}", path.display()))?;
        }
        Ok(commands)
    }
}

fn arguments(vip: IpAddr, setup: VipSetup) -> String {
    let mode = match setup.mode {
        Mode::Dr => "dr",
        Mode::Tun => "tun",
        Mode::Nat => "nat",
    };
    let gateway = setup.gateway.map(|gateway| format!(" --gateway {gateway}"));
    format!("realserver up --vip {vip} --mode {mode}{}", gateway.unwrap_or_default())
}

/// A path as one word of `ExecStart`.
fn quote(path: &Path) -> String {
    let text = path.display().to_string();
    if text.chars().all(|found| found.is_ascii_alphanumeric() || "/._-".contains(found)) {
        return text;
    }
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installed_unit_contradicts_another_mode_or_gateway() {
        let folder = tempfile::tempdir().unwrap();
        let unit = Unit { file: folder.path().join("unit"), ..Unit::of([192, 0, 2, 1].into()) };
        let nat = |last| VipSetup { mode: Mode::Nat, gateway: Some([10, 0, 0, last].into()) };
        assert!(!unit.contradicts(nat(1)), "none is installed");
        let text = unit.text(nat(11), Path::new("/usr/bin/leasehold"), Some(Path::new("/run/rs")));
        fs::write(&unit.file, text).unwrap();
        assert!(!unit.contradicts(nat(11)) && unit.contradicts(nat(1)));
        assert!(unit.contradicts(VipSetup { mode: Mode::Dr, gateway: None }));
    }

    #[test]
    fn a_unit_repeats_the_command_and_waits_for_the_network_only_for_a_gateway() {
        let unit = Unit::of([192, 0, 2, 1].into());
        let direct = VipSetup { mode: Mode::Dr, gateway: None };
        let text = unit.text(direct, Path::new("/usr/bin/leasehold"), None);
        let start = "\nExecStart=/usr/bin/leasehold realserver up --vip 192.0.2.1 --mode dr\n";
        assert!(text.contains(start) && text.contains("\nBefore=network.target\n"), "{text}");

        let nat = VipSetup { mode: Mode::Nat, gateway: Some([10, 0, 0, 254].into()) };
        let text = unit.text(nat, Path::new("/opt/a b%/leasehold"), Some(Path::new("/run/rs")));
        let start = "\nExecStart=\"/opt/a b%%/leasehold\" realserver up --vip 192.0.2.1 --mode nat \
                     --gateway 10.0.0.254 --state-dir /run/rs\n";
        assert!(text.contains(start) && text.contains("\nAfter=network-online.target\n"), "{text}");
    }
}
