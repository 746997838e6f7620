//! Each step of `setup` is interrupted when only some hosts have taken it. The last run finishes.

use std::fs;

use leasehold_lab::cluster::SOON;
use leasehold_lab::site::LATER;
use leasehold_lab::{Process, Result, Signal, until};
use leasehold_tests::booted::BootedHosts;

use super::{SERVED, THREE, traces, wait_until_served_by};

const AGAIN: &str = "run the same command again to finish";

#[track_caller]
pub(super) fn assert_ends_with_one_error(output: &str, step: &str, words: &str) {
    let [.., last_step, error] = Vec::from_iter(output.lines())[..] else { panic!("{output}") };
    eprintln!("{error}");
    assert!(
        last_step.starts_with(step) && error.contains(words) && error.ends_with(AGAIN),
        "{output}"
    );
}

/// systemd runs this generator at each `daemon-reload`, which `systemctl enable` includes.
const GENERATOR: (&str, &str) = (
    "/etc/systemd/system-generators/hold",
    "#!/bin/sh\n: >/run/held\nwhile [ -e /run/held ]; do sleep 0.1; done\n",
);

/// Runs `command` until systemd on the host `name` is in a reload, and then calls `interrupt`. That
/// call of `systemctl` fails. Returns the output.
pub(super) fn interrupt_in_reload(
    site: &BootedHosts,
    (command, name): (&str, &str),
    interrupt: impl FnOnce(&Process),
) -> Result<String> {
    let host = site.host(name);
    let (path, script) = GENERATOR;
    host.write(path, script);
    let running = site.spawn(&format!("exec {command} >/run/interrupted 2>&1"))?;
    until("the step on that host", LATER, || host.file("/run/held").exists().then_some(()))?;
    interrupt(&running);
    assert!(!running.wait(SOON)?.success());
    host.run("kill -KILL $(pgrep -x systemctl)");
    for file in [path, "/run/held"] {
        fs::remove_file(host.file(file)).expect("the generator's file");
    }
    fs::remove_dir(host.file(path).with_file_name("")).expect("the generator's folder");
    Ok(site.desk.read("/run/interrupted"))
}

/// Signals the command, and then its ssh processes.
pub(super) fn signal(command: &Process, signal: Signal) {
    let own = ["setup", "upgrade", "uninstall"].map(|word| command.children_running(word));
    assert_ne!(command.signal_some(&own.concat(), signal), [0; 0]);
    command.signal_some(&command.children(), signal);
}

#[test]
fn after_an_interruption_of_each_step_the_same_command_finishes() -> Result<()> {
    let site = BootedHosts::start("ds1 ds2 ds3")?;
    let output = interrupt_in_reload(&site, (THREE, "ds2"), |setup| signal(setup, Signal::SIGINT))?;
    assert_ends_with_one_error(&output, "installing Leasehold", "leasehold: interrupted");

    // A dangling link is no file to the survey, and no file may replace it.
    let mut secrets = Vec::new();
    for (file, step) in
        [("secret", "writing the secret"), ("cluster.toml", "writing the cluster file")]
    {
        site.on("ds2", &format!("mkdir -p /etc/leasehold; ln -s nowhere /etc/leasehold/{file}"));
        assert_ends_with_one_error(&site.attempt(THREE).text, step, "ds2: cannot write");
        site.on("ds2", &format!("rm /etc/leasehold/{file}"));
        secrets.push(site.on("ds3", "cat /etc/leasehold/secret"));
    }

    let output = interrupt_in_reload(&site, (THREE, "ds2"), |_| {
        site.on("ds2", "kill -KILL $(ps -o ppid= -C systemctl)");
    })?;
    assert_ends_with_one_error(&output, "starting Leasehold on ds1, ds2, ds3", "ds2: ");
    let output =
        interrupt_in_reload(&site, (THREE, "ds2"), |setup| signal(setup, Signal::SIGKILL))?;
    assert!(output.ends_with("starting Leasehold on ds2\n"), "{output}");

    assert!(site.run(THREE).contains(SERVED));
    wait_until_served_by(&site, "ds1")?;
    secrets.extend(["ds1", "ds2", "ds3"].map(|name| site.on(name, "cat /etc/leasehold/secret")));
    assert!(secrets.iter().all(|secret| *secret == secrets[0]));
    assert!(!traces(&site, "ds1 ds2 ds3").contains("leasehold-setup"));
    Ok(())
}
