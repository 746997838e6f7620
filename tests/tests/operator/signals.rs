//! SIGHUP, SIGUSR1 and SIGUSR2 end no process of a member, and scripts get them as usual.

use std::fs;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Host, Lan, Program, Result, Scratch, Signal, find_binary};
use leasehold_tests::INSTANCE;

const REQUESTS: [Signal; 3] = [Signal::SIGHUP, Signal::SIGUSR1, Signal::SIGUSR2];

#[test]
fn daemon_and_guard_survive_and_the_state_is_logged_at_any_level() -> Result<()> {
    let run = vec!["--log-level", "warn"];
    let mut cluster = Cluster::start(&Plan { directors: 1, run, ..Plan::new(find_binary()?) })?;
    let mut text = instance(INSTANCE, 51, &[[192, 168, 1, 100].into()]);
    text += "track_script = { 1 = -1, 10 = -1, 12 = -1 }\n";
    for number in REQUESTS.map(|signal| signal as i32) {
        text += &format!("[script.{number}]\nscript = \"/bin/sh -c 'kill -{number} $$'\"\n");
    }
    cluster.apply("toml", &text)?;
    cluster.settled(INSTANCE)?;
    let epoch = |cluster: &Cluster| cluster.instance(INSTANCE).expect("a status")["epoch"].clone();
    let (before, daemon) = (epoch(&cluster), cluster.daemon(0)?);
    let guard = daemon.children_running("guard");
    for signal in REQUESTS {
        daemon.wait_for_line(&format!("ended by signal {} ", signal as i32), SOON)?;
        let mark = daemon.mark();
        assert_eq!(daemon.signal_some(&[daemon.pid(), guard[0]], signal).len(), 2);
        if signal != Signal::SIGHUP {
            daemon.wait_for_line_after(mark, "state: instance VI_1 holder=ds1", SOON)?;
        }
    }
    assert_eq!((epoch(&cluster), daemon.children_running("guard")), (before, guard));
    cluster.stop(0)
}

#[test]
fn a_daemon_that_waits_for_the_other_hosts_survives() -> Result<()> {
    let (host, scratch, binary) = (Host::new("ds1")?, Scratch::new()?, find_binary()?);
    let lan = Lan::new("service", "192.168.1.0/24", None)?;
    lan.attach(&host, "eth0", 1)?;
    let [file, secret, data] =
        ["cluster.toml", "secret", "data"].map(|name| scratch.join(name).display().to_string());
    let members = "[cluster.directors]\nds1 = \"192.168.1.1\"\nds2 = \"192.168.1.2\"\n";
    fs::write(&file, members).expect("a file");
    host.run(&binary.display().to_string(), &["secret", "create", &secret])?;
    let run = ["--data-dir", &data, "run", "--cluster-file", &file];
    let daemon = Program::new("ds1", binary).args(run).start(&host)?;
    daemon.wait_for_line("ds2", SOON)?;
    REQUESTS.into_iter().try_for_each(|signal| daemon.kill(signal))?;
    fs::write(&file, members.replace("ds2", "renamed")).expect("a file");
    daemon.wait_for_line("renamed", SOON)?;
    daemon.kill_tree()
}
