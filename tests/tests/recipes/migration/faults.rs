//! What `migrate` refuses, and faults during a rehearsal or a switch.

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Process, Program, Result, Signal, find_binary};

use super::round_trip::{changes_nothing, switch};
use super::setup::Setup;
use super::site::KeepalivedHosts;

pub(super) const CLUSTER_FILE: &str = "/etc/leasehold/cluster.toml";

#[track_caller]
pub(super) fn assert_refused(result: Result<String>, reason: &str) {
    let error = result.expect_err("a refusal").to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn a_check_runs_once_it_is_allowed_and_must_pass_before_the_switch() -> Result<()> {
    let mut setup = Setup::read("init_fail");
    setup.conf = setup.conf.replace("--quiet", "--needs-environment");
    let mut site = KeepalivedHosts::start(setup)?;
    changes_nothing(&mut site, |site| {
        assert!(site.begin_rehearsal()?.contains("/etc/lab/check"));
        assert!(site.migrate("status").is_err());
        assert!(site.migrate("switch --ignore-failing-checks").is_err());
        Ok(())
    })?;
    for node in site.directors() {
        assert!(!node.host.file("/run/checked-by-leasehold").exists());
    }
    changes_nothing(&mut site, |site| {
        site.migrate("allow-scripts")?;
        site.wait_for_report(|report| report["failing_checks"].to_string().contains("ready"))?;
        assert!(site.migrate("switch").is_err());

        let mended = site.read(0, CLUSTER_FILE).replace("--needs-environment", "--quiet");
        site.write(0, CLUSTER_FILE, &mended);
        site.cluster.cli(0, &["reload"])?;
        site.wait_for_report(|report| report["scripts"].to_string().contains("--quiet"))?;
        site.migrate("allow-scripts")?;
        site.wait_until_passing()?;
        site.migrate("status").map(drop)
    })?;
    switch(&mut site, |site| site.migrate("switch").map(drop)).map(drop)
}

#[test]
fn a_rehearsal_outlasts_the_faults_of_both_programs() -> Result<()> {
    let mut site = KeepalivedHosts::start(Setup::read("virtual_mac"))?;
    changes_nothing(&mut site, |site| {
        site.rehearse()?;
        let cluster = &mut site.cluster;
        cluster.stop(0)?;
        cluster.run(0)?;
        cluster.daemon(0)?.kill(Signal::SIGKILL)?;
        cluster
            .wait_for("the guard", |this| this.daemon(0).ok()?.tree().is_empty().then_some(()))?;
        cluster.mark_down(0);
        cluster.run(0)?;
        cluster.daemon(0)?.kill_tree()?;
        cluster.mark_down(0);
        cluster.cli(0, &["close"])?;
        cluster.cli(0, &["close", "--all"])?;
        cluster.run(0)?;
        site.wait_until_passing().map(drop)
    })?;

    site.systemctl(0, "stop keepalived")?;
    site.wait_for_report(|report| report["groups"][0]["keepalived"].to_string().contains("ds2"))?;
    site.systemctl(1, "stop keepalived")?;
    let requests = site.under_requests(|_| Ok(()))?;
    assert_eq!(requests.failed.len(), requests.begun as usize, "nobody may take the VIP");
    let status = || site.cluster.cli(0, &["status"]).unwrap_or_default();
    site.cluster
        .eventually("the outage", status, |text| text.starts_with("DOWN: rehearsing; 0 of 1"))?;
    site.start_every_keepalived()?;
    site.wait_until_passing()?;
    assert!(site.notified().is_empty(), "{:?}", site.notified());
    Ok(())
}

#[test]
fn a_failed_switch_restores_keepalived_and_can_be_repeated() -> Result<()> {
    let mut site = KeepalivedHosts::start(Setup::read("notify_backup_stops_the_service"))?;
    site.write(0, "/etc/lab/before-stop", "echo 'Access denied' >&2; exit 4");
    changes_nothing(&mut site, |site| {
        site.rehearse()?;
        assert_refused(site.migrate("switch"), "Access denied");
        site.cluster.wait_for("keepalived", |_| site.is_keepalived(true).then_some(()))?;
        site.wait_until_passing().map(drop)
    })?;
    site.write(0, "/etc/lab/before-stop", "");
    switch(&mut site, |site| site.migrate("switch").map(drop))?;

    let is_named = || {
        let status = site.cluster.status(0)?;
        Some(status.to_string().contains("\"keepalived_running\""))
    };
    assert_eq!(is_named(), Some(false));
    assert_refused(site.systemctl(1, "start keepalived"), "masked");
    site.systemctl(1, "unmask keepalived")?;
    for (words, runs) in [("start keepalived", true), ("stop keepalived", false)] {
        site.systemctl(1, words)?;
        site.cluster.eventually(words, is_named, |named| *named == Some(runs))?;
    }
    site.stop_unit(0)?;
    site.shell(1, "leasehold migrate forget")?;
    site.cluster.run(0)?;
    let unit = || site.shell(0, "systemctl is-enabled keepalived || true").unwrap_or_default();
    site.cluster.eventually("the mask's removal", unit, |unit| unit.contains("disabled")).map(drop)
}

/// Starts a switch by hand, and waits for its first instruction.
fn begin_by_hand(site: &KeepalivedHosts) -> Result<Process> {
    let node = &site.directors()[0];
    let program = Program::new("switch", find_binary()?).arg("--data-dir").arg(&node.data_dir);
    let command = program.args(["migrate", "switch", "--by-hand"]).start(&node.host)?;
    command.wait_for_line("keepalived on ds2", SOON)?;
    Ok(command)
}

#[test]
fn a_switch_by_hand_waits_for_the_operator_and_can_be_cancelled() -> Result<()> {
    let mut site = KeepalivedHosts::start(Setup::read("notify_backup_stops_the_service"))?;
    changes_nothing(&mut site, |site| {
        site.rehearse()?;
        let command = begin_by_hand(site)?;
        site.migrate("cancel")?;
        assert!(!command.wait(SOON)?.success());
        site.wait_until_passing().map(drop)
    })?;
    switch(&mut site, |site| {
        let command = begin_by_hand(site)?;
        let mark = command.mark();
        site.systemctl(1, "disable --now keepalived")?;
        command.wait_for_line_after(mark, "keepalived on ds1", SOON)?;
        site.systemctl(0, "disable --now keepalived")?;
        assert!(command.wait(SOON)?.success(), "{:?}", command.output());
        Ok(())
    })
    .map(drop)
}

#[test]
fn a_refused_or_cancelled_rehearsal_leaves_nothing_to_apply() -> Result<()> {
    let mut site = KeepalivedHosts::start(Setup::read("notify_backup_stops_the_service"))?;
    changes_nothing(&mut site, |site| {
        let (members, conf) = (site.read(0, CLUSTER_FILE), site.read(0, "/run/ds2.conf"));
        let block = "static_ipaddress {\n    192.168.1.9/24 dev eth0\n}\n";
        site.write(0, "/run/ds2.conf", &format!("{conf}{block}"));
        assert_refused(site.begin_rehearsal(), "static_ipaddress");
        site.write(
            0,
            "/run/ds2.conf",
            &format!("{conf}global_defs {{\nshutdown_script /bin/true\n}}\n"),
        );
        assert_refused(site.begin_rehearsal(), "shutdown_script would run");
        assert_eq!(site.read(0, CLUSTER_FILE), members);

        site.write(0, "/run/ds2.conf", &conf);
        site.rehearse()?;
        let rehearsed =
            site.cluster.status(0).expect("a status")["cluster"]["revision"].to_string();
        site.migrate("cancel")?;
        assert!(site.migrate("switch").is_err());
        assert_refused(site.cluster.cli(0, &["rollback", &rehearsed]), "cancelled rehearsal");
        site.cluster.cli(0, &["reload"])?;
        assert_eq!(site.cluster.instance("web"), None);
        site.rehearse()
    })
    .map(drop)
}
