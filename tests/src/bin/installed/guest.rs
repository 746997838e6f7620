//! A Debian machine in QEMU, with systemd as its first process and a root shell on a serial line.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use leasehold_lab::{Host, Lan, Mac, Process, Program, Scratch, until};
use leasehold_tests::emulator;

pub(crate) const ADDRESS: &str = "192.168.1.3";
pub(crate) const MAC: Mac = Mac([0x52, 0x54, 0, 0, 0, 3]);

/// The timeout for the guest. Emulation is slow, especially on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(600);

/// After a command's output, the guest prints a line with this prefix and the exit status. After a
/// boot, the prefix is followed by `up` instead.
const MARK: &str = "@@ ";

const FILES: [(&str, &str); 5] = [
    ("etc/hostname", "ds3\n"),
    ("etc/fstab", "/dev/vda / ext4 defaults 0 0\n"),
    (
        "etc/systemd/network/eth0.network",
        "[Match]\nName=eth0\n[Network]\nAddress=192.168.1.3/24\nLinkLocalAddressing=no\n",
    ),
    (
        "etc/systemd/system/shell.service",
        "[Unit]\nAfter=network-online.target\nWants=network-online.target\n\
         [Service]\nExecStart=/bin/sh /root/shell\nWorkingDirectory=/root\nKillMode=process\n",
    ),
    (
        "root/shell",
        "exec </dev/ttyS1 >/dev/ttyS1; stty raw -echo; echo '@@ up'\n\
         while read -r line; do bash -ec \"$line\" </dev/null >/run/said 2>&1; status=$?\n\
         cat /run/said; echo; echo @@ $status; done\n",
    ),
];

const ENABLED: [&str; 3] = [
    "/etc/systemd/system/shell.service",
    "/lib/systemd/system/systemd-networkd.service",
    "/lib/systemd/system/systemd-networkd-wait-online.service",
];

/// Units that must not start. Later steps unmask NetworkManager. The others would only waste time.
const MASKED: [&str; 7] = [
    "NetworkManager.service",
    "NetworkManager-wait-online.service",
    "e2scrub_reap.service",
    "serial-getty@ttyS0.service",
    "getty@tty1.service",
    "apt-daily.timer",
    "apt-daily-upgrade.timer",
];

pub(crate) struct Guest {
    shell: BufReader<UnixStream>,
    /// The QEMU process. Its output is the guest's console.
    pub(crate) emulator: Process,
    _folder: Scratch,
}

impl Guest {
    /// Boots the system in `tarball` on `lan`, with `package` in root's home.
    pub(crate) fn boot(tarball: &Path, package: &Path, lan: &Lan) -> Result<Self> {
        let (folder, host) = (Scratch::new()?, Host::new("emulator")?);
        let at = |name: &str| folder.join(name).display().to_string();
        let (root, disk) = (at("root"), at("disk"));
        fs::create_dir(&root)?;
        let tarball = tarball.display().to_string();
        host.run("tar", &["--xattrs", "--xattrs-include=*", "-xf", &tarball, "-C", &root])?;
        prepare_root(Path::new(&root), package)?;
        host.run("mke2fs", &["-q", "-t", "ext4", "-d", &root, &disk, "2G"])?;

        emulator::connect(&host, lan)?;
        let emulator = Program::new("qemu", "qemu-system-x86_64")
            .args(["-nodefaults", "-display", "none", "-cpu", "max", "-m", "1G"])
            .args(["-kernel", &at("root/vmlinuz"), "-initrd", &at("root/initrd.img")])
            // With random addresses, the emulator would translate a program anew for each run.
            .arg("-append")
            .arg("root=/dev/vda rw console=ttyS0 quiet net.ifnames=0 mitigations=off norandmaps")
            .args(["-drive", &format!("file={disk},format=raw,if=virtio,cache=unsafe")])
            .args(["-nic", &format!("tap,ifname=tap0,script=no,model=virtio-net-pci,mac={MAC}")])
            .args(["-serial", "stdio", "-serial", &format!("unix:{},server=on", at("shell"))])
            .start(&host)?;
        let shell = until("the emulator", TIMEOUT, || UnixStream::connect(at("shell")).ok())?;
        shell.set_read_timeout(Some(TIMEOUT))?;
        let mut guest = Self { shell: BufReader::new(shell), emulator, _folder: folder };
        guest.wait_for_boot()?;
        Ok(guest)
    }

    /// Runs a shell line in the guest and returns its output. Fails if any of its commands fails.
    pub(crate) fn run(&mut self, line: &str) -> Result<String> {
        self.send(line)?;
        let (output, status) = self.read().with_context(|| line.to_owned())?;
        ensure!(status == "0", "`{line}` ended with {status}:\n{output}");
        Ok(output)
    }

    /// Runs a line in the guest, and prints it with its output.
    pub(crate) fn show(&mut self, line: &str) -> Result<String> {
        println!("# {line}");
        let output = self.run(line)?;
        output.lines().for_each(|line| println!("  {line}"));
        Ok(output)
    }

    /// Like [`Self::show`], but fails unless the output contains `expected`.
    pub(crate) fn expect(&mut self, line: &str, expected: &str) -> Result<()> {
        ensure!(self.show(line)?.contains(expected), "`{line}` did not print {expected:?}");
        Ok(())
    }

    /// Sends a shell line to the guest without waiting for it to finish.
    pub(crate) fn send(&mut self, line: &str) -> Result<()> {
        Ok(writeln!(self.shell.get_mut(), "{line}")?)
    }

    pub(crate) fn wait_for_boot(&mut self) -> Result<()> {
        while self.read().context("waiting for the guest to boot")?.1 != "up" {}
        Ok(())
    }

    /// Returns the output up to the next [`MARK`], and the word that follows the mark.
    fn read(&mut self) -> Result<(String, String)> {
        let mut output = String::new();
        for line in (&mut self.shell).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            if let Some((_, word)) = line.split_once(MARK) {
                return Ok((output.trim().to_owned(), word.trim().to_owned()));
            }
            output += &(line + "\n");
        }
        bail!("the emulator has ended")
    }
}

fn prepare_root(root: &Path, package: &Path) -> Result<()> {
    for (path, text) in FILES {
        fs::write(root.join(path), text).context(path)?;
    }
    fs::copy(package, root.join("root/leasehold.deb")).context("the package")?;
    let units = root.join("etc/systemd/system");
    for unit in ENABLED.map(Path::new) {
        let name = unit.file_name().context("a unit's name")?;
        symlink(unit, units.join("multi-user.target.wants").join(name))?;
    }
    Ok(MASKED.iter().try_for_each(|unit| symlink("/dev/null", units.join(unit)))?)
}
