//! `leasehold demo`, with and without privileges.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_lab::cluster::SOON;
use leasehold_lab::{Host, Process, Program, Scratch, Signal, find_binary, until};
use leasehold_tests::Sample;

const WHOLE_DEMO: Duration = Duration::from_secs(240);

// Each of these runs the command that follows it.
const ROOT: &str = "env";
const USER: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups env PATH=/usr/bin:/bin";
const ROOT_OF_CONTAINER: &str = "setpriv --inh-caps=-all --bounding-set=-all,+setfcap";
const ROOT_OF_NAMESPACE: &str = "unshare --map-root-user";

/// A host with the binary in a directory that is not on PATH.
struct Machine {
    host: Host,
    binary: PathBuf,
    temporary: Scratch,
    _downloads: Scratch,
}

impl Machine {
    fn new() -> Result<Machine> {
        let (downloads, temporary) = (Scratch::new()?, Scratch::new()?);
        let (host, binary) = (Host::new("desk")?, downloads.join("leasehold (1)"));
        host.run("install", &[&find_binary()?.to_string_lossy(), &binary.to_string_lossy()])?;
        host.run("chmod", &["1777", &temporary.to_string_lossy()])?;
        Ok(Machine { host, binary, temporary, _downloads: downloads })
    }

    /// Starts the demo. /sys/fs/bpf is no BPF file system, and is closed to users, as under systemd.
    fn demo(&self, who: &str, options: &str) -> Result<Process> {
        let script = format!(
            "mount -n -t tmpfs -o ro,mode=700 none /sys/fs/bpf; unset SUDO_USER; \
             exec {who} \"$0\" demo {options}"
        );
        let shell = Program::new("demo", "sh").args(["-ec", &script]).arg(&self.binary);
        Ok(shell.env("TMPDIR", &*self.temporary).start(&self.host)?)
    }

    /// Runs `line` as if in another terminal.
    fn run(&self, who: &str, line: &str) -> leasehold_lab::Result<String> {
        self.host.run("sh", &["-c", &format!("cd /; {who} {line}")])
    }

    fn state(&self) -> Result<String> {
        let files = format!("find /run {} -xdev ! -path '/run/mount*'", self.temporary.display());
        Ok(self.run(ROOT, &format!("{files}; ip -brief address; ss -Hltn; nft list ruleset"))?)
    }
}

/// The demo's PID namespace. While it is open, no other namespace gets its number.
struct PidNamespace {
    name: PathBuf,
    _open: fs::File,
}

impl PidNamespace {
    fn of(demo: &Process) -> Result<PidNamespace> {
        demo.wait_for_line("starting three directors", SOON)?;
        let path = format!("/proc/{}/ns/pid_for_children", demo.pid());
        Ok(PidNamespace { name: fs::read_link(&path)?, _open: fs::File::open(&path)? })
    }

    /// The command lines of its processes. A zombie has none.
    fn processes(&self) -> Vec<String> {
        let all = fs::read_dir("/proc").expect("/proc").flatten().map(|entry| entry.path());
        all.filter(|path| fs::read_link(path.join("ns/pid")).is_ok_and(|name| name == self.name))
            .filter_map(|path| fs::read_to_string(path.join("cmdline")).ok())
            .filter(|line| !line.is_empty())
            .collect()
    }
}

/// Waits for the line that ends a part of the demo.
fn wait_for_part(demo: &Process, last: &str) -> Result<()> {
    let is_over = || demo.ended().is_some() || demo.output().iter().any(|line| line.contains(last));
    until(last, WHOLE_DEMO, || is_over().then_some(()))
        .and_then(|()| demo.wait_for_line(last, SOON).map(drop))
        .with_context(|| demo.output().join("\n"))
}

fn assert_failovers(demo: &Process, has_bpf: bool) -> Result<()> {
    wait_for_part(
        demo,
        "two directors never replied at the same time, and the download lost no byte",
    )?;
    let faults =
        ["of the daemon", "daemon and guard", "its peers", "power lost", "move", "SIGTERM"];
    for fault in faults.into_iter().chain(has_bpf.then_some("SIGCONT")) {
        let row = demo.wait_for_line(fault, SOON)?;
        let cells: Vec<_> = row.split_once(fault).context("a row")?.1.split_whitespace().collect();
        assert!(
            matches!(cells[..], [from, to, _, "ms", "0", _, _, _, "at", _, "kB"] if from != to),
            "{row}"
        );
        assert!(!row.contains("nobody"), "{row}");
    }
    let output = demo.output().join("\n");
    let printed = ["SIGSTOP", "slower:", "weaker:"].map(|word| output.contains(word));
    assert_eq!(printed, [has_bpf, !has_bpf, !has_bpf], "{output}");
    Ok(())
}

fn assert_no_request_fails(demo: &Process) -> Result<()> {
    wait_for_part(demo, "the holder took each failed server out")?;
    for (fault, server, others) in
        [("web server stopped", "rs1", ["rs2", "rs3"]), ("host powered off", "rs2", ["rs1", "rs3"])]
    {
        let row = demo.wait_for_line(fault, SOON)?;
        let cells: Vec<_> = row.split_once(fault).context("a row")?.1.split_whitespace().collect();
        let [failing, "80", "0", wait, "s", one, other] = cells[..] else { panic!("{row}") };
        assert_eq!((failing, [one, other]), (server, others), "{row}");
        // A client that is sent to a silent server tries again after a second.
        assert!(fault != "host powered off" || wait.parse::<f64>()? >= 1.0, "{row}");
    }
    Ok(())
}

/// The manual shows the whole output of an optimised build.
fn assert_sample_in_manual(demo: &Process) {
    let mut lines = demo.output();
    lines.retain(|line| !line.contains("unoptimised build"));
    let sample = Sample::new("docs/start/demo.md", "demo").masking(r"\b([dr]s)\d", "$1");
    sample.masking(r"\d+ kB", "SIZE").assert_shows(&lines.join("\n"));
}

#[test]
fn as_root_the_demo_shows_every_fault_and_ends() -> Result<()> {
    let machine = Machine::new()?;
    let before = machine.state()?;
    let demo = machine.demo(ROOT, "")?;
    let namespace = PidNamespace::of(&demo)?;
    assert_failovers(&demo, true)?;
    assert_no_request_fails(&demo)?;
    assert!(demo.wait(SOON)?.success());
    assert_sample_in_manual(&demo);
    assert_eq!((namespace.processes(), machine.state()?), (vec![], before));
    Ok(())
}

#[test]
fn as_root_the_demo_keeps_a_cluster_whose_commands_work() -> Result<()> {
    try_kept_cluster(ROOT)
}

#[test]
fn as_a_user_the_demo_leaves_out_the_freeze_and_keeps_a_cluster_whose_commands_work() -> Result<()>
{
    try_kept_cluster(USER)
}

fn try_kept_cluster(who: &str) -> Result<()> {
    let machine = Machine::new()?;
    let before = machine.state()?;
    let demo = machine.demo(who, "--keep")?;
    let namespace = PidNamespace::of(&demo)?;
    assert_failovers(&demo, who == ROOT)?;
    assert_no_request_fails(&demo)?;

    let line = demo.wait_for_line("status page", SOON)?;
    let url = line.rsplit(' ').next().context("the address")?;
    let page = machine.run(USER, &format!("curl -fsS --noproxy '*' {url} {url}status.json"))?;
    assert!(page.contains("<title>Leasehold") && page.contains("VI_1"), "{page}");
    let ports = machine.run(ROOT, "ss -Hltn")?;
    assert!(ports.lines().all(|line| line.contains(" 127.0.0.1:")), "{ports}");

    let mut commands = demo.output();
    commands.retain(|line| line.starts_with("  /proc/"));
    let expected = ["rs", "192.168.1.100", "VI_1", "", "VI_1", "", "VI_1 moved"];
    assert_eq!(commands.len(), expected.len(), "{commands:?}");
    for (command, text) in commands.iter().zip(expected) {
        let output = machine.run(who, command)?;
        assert!(output.contains(text), "{command}: {output}");
        let request = format!("{} --max-time 1", commands[0]);
        until("the VIP to answer", SOON, || machine.run(who, &request).ok())?;
    }
    // Root can use anybody's demo, but a user cannot use root's.
    machine.run(ROOT, &commands[1])?;
    assert_eq!(machine.run(USER, &commands[1]).is_ok(), who == USER);

    demo.kill(Signal::SIGINT)?;
    demo.wait(SOON)?;
    assert_eq!((namespace.processes(), machine.state()?), (vec![], before));
    Ok(())
}

#[test]
fn root_without_privileges_gets_the_demo_of_a_user() -> Result<()> {
    let machine = Machine::new()?;
    for who in [ROOT_OF_CONTAINER, ROOT_OF_NAMESPACE] {
        let demo = machine.demo(who, "")?;
        demo.wait_for_line("weaker:", SOON)?;
        demo.wait_for_line("holds 192.168.1.100", WHOLE_DEMO)?;
    }
    Ok(())
}

#[test]
fn a_demo_that_is_killed_while_it_starts_leaves_nothing() -> Result<()> {
    let machine = Machine::new()?;
    let before = machine.state()?;
    for (who, signal) in [(ROOT, Signal::SIGKILL), (USER, Signal::SIGTERM)] {
        let demo = machine.demo(who, "--keep")?;
        let namespace = PidNamespace::of(&demo)?;
        let guard = || namespace.processes().into_iter().find(|line| line.contains("guard"));
        until("the first guard", SOON, guard)?;
        demo.kill(signal)?;
        assert_eq!(demo.wait(SOON)?.signal(), Some(signal as i32));
        until("the demo to leave nothing", SOON, || {
            (namespace.processes().is_empty() && machine.state().ok()? == before).then_some(())
        })?;
    }
    Ok(())
}

#[test]
fn a_forbidden_demo_says_in_one_line_what_to_allow() -> Result<()> {
    let machine = Machine::new()?;
    let after = |command: &str| format!("sh -ec '{command}; exec \"$@\"' sh");
    // This limit belongs to the test's own user namespace.
    let limit = after("echo 0 > /proc/sys/user/max_user_namespaces");
    // The kernel refuses a new /proc while a part of the old one is hidden, as in a container. Files
    // in that place stand in for the sysctls of Debian's and Ubuntu's kernels.
    let hidden = |then: &str| {
        let hide = "mount -n -t tmpfs none /proc/sys/kernel; cd /proc/sys/kernel";
        format!("{} {USER}", after(&format!("{hide}; {then}")))
    };
    for (who, remedy) in [
        (format!("{ROOT_OF_NAMESPACE} {limit}"), "sysctl user.max_user_namespaces=1000"),
        (hidden("true"), "--security-opt systempaths=unconfined"),
        (hidden("echo 0 > unprivileged_userns_clone"), "kernel.unprivileged_userns_clone=1"),
        (hidden("echo 1 > apparmor_restrict_unprivileged_userns"), "unprivileged_userns=0"),
        ("setpriv --inh-caps=-all --bounding-set=-all".to_owned(), "CAP_SETFCAP"),
    ] {
        let demo = machine.demo(&who, "")?;
        let line = demo.wait_for_line(remedy, SOON)?;
        assert_eq!(demo.wait(SOON)?.code(), Some(1), "{line}");
        assert_eq!(demo.output(), [line]);
    }
    Ok(())
}
