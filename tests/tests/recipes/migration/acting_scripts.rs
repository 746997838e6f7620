//! Migrations of set-ups whose scripts do more than check.

use leasehold_lab::Result;
use leasehold_tests::eventually;

use super::faults::{assert_refused, edit};
use super::round_trip::{changes_nothing, go_back, switch};
use super::setup::Setup;
use super::site::KeepalivedHosts;

/// A set-up whose check is `script`, as `/etc/watch`.
fn with_check(script: &str) -> Setup {
    let mut setup = Setup::read("init_fail").without_notify_scripts();
    setup.conf = setup.conf.replace("lab/check --quiet", "watch");
    setup.prepare = format!("printf '#!/bin/sh\n{script}\n' | install /dev/stdin /etc/watch");
    setup
}

fn spare_keepaliveds_children(site: &KeepalivedHosts) -> Result<()> {
    for director in &site.directors {
        let drop_in = "/etc/systemd/system/keepalived.service.d/override.conf";
        director.write(drop_in, "[Service]\nKillMode=process\n");
        director.run("systemctl daemon-reload")?;
    }
    Ok(())
}

#[test]
fn the_former_master_restarts_a_service_that_notify_stop_has_ended() -> Result<()> {
    let site = KeepalivedHosts::start(Setup::read("notify_stop_fails_the_check"))?;
    site.rehearse()?;
    switch(&site, || site.migrate("switch").map(drop))?;
    // From now on the check counts again.
    site.shell(0, "systemctl stop nginx")?;
    eventually("the release", || site.misplaced_vips(), |all| !all.is_empty());

    // Uninstalling removes the switch's mask, and nothing removes the operator's own.
    site.shell(1, "systemctl unmask keepalived; systemctl mask keepalived")?;
    site.shell(1, "systemctl stop leasehold; leasehold remove-fence")?;
    site.shell(0, "dpkg --remove leasehold")?;
    assert_refused(site.shell(1, "systemctl start keepalived"), "masked");
    site.shell(0, "systemctl start nginx")?;
    site.start_first_keepalived()
}

#[test]
fn a_switch_that_ends_the_service_is_refused_and_fails_if_it_is_forced() -> Result<()> {
    let site = KeepalivedHosts::start(Setup::read("notify_stop_stops_the_service"))?;
    // keepalived exits without waiting for notify_stop, so systemd could kill that before it has acted.
    spare_keepaliveds_children(&site)?;
    site.rehearse()?;
    edit(&site, "/notify_master/d")?;
    assert_refused(site.migrate("switch --ignore-failing-checks"), "--accept notify-stop");
    let error = site.migrate("switch --accept notify-stop").expect_err("a failure").to_string();
    for part in ["192.168.1.100:80 answered before", "no notify_master", "remove-fence"] {
        assert!(error.contains(part), "{error}");
    }
    let health = site.shell(0, "leasehold health || true")?;
    assert!(health.starts_with("DEGRADED: 1 of 1") && health.contains(":80 answered"), "{health}");
    assert!(site.migrate("status").is_err());
    go_back(&site).map(drop)
}

#[test]
fn a_check_that_stops_keepalived_must_be_replaced_and_lose_its_idle_weight() -> Result<()> {
    let check = "/usr/bin/systemctl is-active nginx";
    let mut setup = with_check(&format!("{check} || systemctl stop keepalived"));
    setup.conf = setup.conf.replace("init_fail", "weight 2");
    let site = KeepalivedHosts::start(setup)?;
    site.set_up()?;
    assert_eq!(
        site.json(0, "leasehold migrate status").to_string().matches("moves nowhere").count(),
        1
    );
    edit(&site, &format!("s,/etc/watch,{check},"))?;
    site.migrate("allow-scripts")?;
    assert_refused(site.migrate("switch"), "remove the weight");
    edit(&site, "/^weight/d")?;
    assert!(site.migrate("status")?.contains("if script ready fails on ds1, web moves to ds2"));
    site.migrate("switch")?;
    site.shell(0, "systemctl stop nginx")?;
    eventually("the failover", || site.misplaced_vips(), |all| all.len() == 2);
    site.wait_for_service();
    Ok(())
}

/// keepalived's check has started nginx, which is then a process of keepalived's unit. A helper's
/// unit stops with keepalived's. The rehearsal has a check that starts nothing.
fn rehearse_with_objections() -> Result<KeepalivedHosts> {
    let mut setup = with_check("pgrep -x nginx || nginx");
    setup.scripts_run_service = true;
    let site = KeepalivedHosts::start(setup)?;
    let helper = "[Unit]\nPartOf=keepalived.service\n[Service]\nExecStart=/bin/sleep infinity\n";
    site.directors[0].write("/etc/systemd/system/helper.service", helper);
    site.shell(0, "systemctl start helper")?;
    changes_nothing(&site, || {
        site.set_up()?;
        edit(&site, "s,/etc/watch,/bin/true,")?;
        site.migrate("allow-scripts")?;
        site.wait_for_report(|report| report["failing_checks"] == serde_json::json!([]));
        assert_refused(site.migrate("switch"), "would end nginx, which");
        assert_refused(site.migrate("switch --accept unit-processes"), "helper.service on ds1");
        Ok(())
    })?;
    Ok(site)
}

#[test]
fn a_forced_switch_ends_what_belongs_to_keepaliveds_unit_and_fails() -> Result<()> {
    let site = rehearse_with_objections()?;
    let forced = site.migrate("switch --accept unit-processes,dependent-units");
    assert_refused(forced, "192.168.1.100:80 answered before");
    assert_refused(site.shell(0, "systemctl is-active helper"), "inactive");
    site.directors[0].booted().wait_for("systemctl is-enabled keepalived | grep disabled");
    go_back(&site).map(drop)
}

#[test]
fn what_belongs_to_keepaliveds_unit_survives_the_switch_after_the_remedies() -> Result<()> {
    let site = rehearse_with_objections()?;
    site.shell(0, "sed -i /PartOf/d /etc/systemd/system/helper.service")?;
    spare_keepaliveds_children(&site)?;
    site.wait_until_passing();
    switch(&site, || site.migrate("switch").map(drop))?;
    site.shell(0, "systemctl is-active helper").map(drop)
}
