//! Each step of `setup` is interrupted when only some hosts have taken it. The last run finishes.

use std::fs;

use leasehold_lab::cluster::SOON;
use leasehold_lab::site::LATER;
use leasehold_lab::{Result, Signal, until};
use leasehold_tests::bare_hosts::BareHosts;

use super::{SERVED, THREE, start, traces, wait_until_served_by};

const AGAIN: &str = "run the same command again to finish";

#[track_caller]
fn assert_ends_with_one_error(output: &str, step: &str, words: &str) {
    let [.., last_step, error] = Vec::from_iter(output.lines())[..] else { panic!("{output}") };
    eprintln!("{error}");
    assert!(
        last_step.starts_with(step) && error.contains(words) && error.ends_with(AGAIN),
        "{output}"
    );
}

/// Sends `signal` to `setup` and its ssh processes, while ds2 runs `systemctl VERB`.
fn signal_during(site: &BareHosts, verb: &str, signal: Signal) -> Result<String> {
    let (ds2, hook) = (site.host("ds2"), format!("/etc/lab/before-{verb}"));
    site.on(
        "ds2",
        &format!("echo ': >/run/reached; while [ -e {hook} ]; do sleep 0.1; done; exit 1' >{hook}"),
    );
    let setup = site.spawn(&format!("exec {THREE} >/run/interrupted 2>&1"))?;
    until("the step on ds2", LATER, || fs::remove_file(ds2.file("/run/reached")).ok())?;
    setup.kill(signal)?;
    setup.signal_tree(signal);
    assert!(!setup.wait(SOON)?.success());
    fs::remove_file(ds2.file(hook)).expect("the hook");
    Ok(fs::read_to_string(site.desk.file("/run/interrupted")).expect("the output"))
}

#[test]
fn after_an_interruption_of_each_step_the_same_command_finishes() -> Result<()> {
    let site = start("ds1 ds2 ds3")?;
    let output = signal_during(&site, "daemon-reload", Signal::SIGINT)?;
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

    site.on(
        "ds2",
        "echo 'rm /etc/lab/before-enable; kill -KILL $PPID; exit' >/etc/lab/before-enable",
    );
    assert_ends_with_one_error(
        &site.attempt(THREE).text,
        "starting Leasehold on ds1, ds2, ds3",
        "ds2: ",
    );
    assert!(
        signal_during(&site, "enable", Signal::SIGKILL)?.ends_with("starting Leasehold on ds2\n")
    );

    assert!(site.run(THREE).contains(SERVED));
    wait_until_served_by(&site, "ds1")?;
    secrets.extend(["ds1", "ds2", "ds3"].map(|name| site.on(name, "cat /etc/leasehold/secret")));
    assert!(secrets.iter().all(|secret| *secret == secrets[0]));
    assert!(!traces(&site, "ds1 ds2 ds3").contains("leasehold-setup"));
    Ok(())
}
