//! Migrations of set-ups whose scripts do more than check.

use leasehold_lab::Result;

use super::faults::{CLUSTER_FILE, assert_refused};
use super::round_trip::{go_back, switch};
use super::setup::Setup;
use super::site::KeepalivedHosts;

#[test]
fn the_former_master_restarts_a_service_that_notify_stop_has_ended() -> Result<()> {
    let mut site = KeepalivedHosts::start(Setup::read("notify_stop_fails_the_check"))?;
    site.rehearse()?;
    switch(&mut site, |site| site.migrate("switch").map(drop))?;
    // From now on the check counts again.
    site.systemctl(0, "stop web")?;
    site.cluster.eventually("the release", || site.misplaced_vips(), |all| !all.is_empty())?;

    site.shell(1, "systemctl unmask keepalived; systemctl mask keepalived")?;
    for director in [1, 0] {
        site.stop_unit(director)?;
        site.shell(director, "leasehold close --all")?;
    }
    assert_refused(site.systemctl(1, "start keepalived"), "masked");
    site.systemctl(0, "start keepalived").map(drop)
}

#[test]
fn a_switch_that_ends_the_service_is_refused_and_fails_if_it_is_forced() -> Result<()> {
    let mut site = KeepalivedHosts::start(Setup::read("notify_stop_stops_the_service"))?;
    site.rehearse()?;
    site.shell(0, &format!("sed -i /notify_master/d {CLUSTER_FILE}; leasehold reload"))?;
    assert_refused(site.migrate("switch --ignore-failing-checks"), "--accept notify-stop");
    let error = site.migrate("switch --accept notify-stop").expect_err("a failure").to_string();
    for part in ["192.168.1.100:80 answered before", "no notify_master", "close --all"] {
        assert!(error.contains(part), "{error}");
    }
    let health = site.shell(0, "leasehold health || true")?;
    assert!(health.starts_with("DEGRADED: 1 of 1") && health.contains(":80 answered"), "{health}");
    assert!(site.migrate("status").is_err());
    go_back(&mut site).map(drop)
}

#[test]
fn a_check_that_stops_keepalived_must_be_replaced_and_lose_its_idle_weight() -> Result<()> {
    let (mut setup, check) = (Setup::read("init_fail"), "/etc/lab/systemctl is-active web");
    setup.conf = setup.conf.replace("check --quiet", "watch").replace("init_fail", "weight 2");
    setup.prepare = format!(
        "printf '#!/bin/sh\n{check} || /etc/lab/systemctl stop keepalived' | tee /etc/lab/watch\n\
         chmod 755 /etc/lab/watch"
    );
    let site = KeepalivedHosts::start(setup)?;
    assert!(site.begin_rehearsal()?.contains("web moves nowhere"));
    let edit =
        |rule: &str| site.shell(0, &format!("sed -i '{rule}' {CLUSTER_FILE}; leasehold reload"));
    edit(&format!("s,/etc/lab/watch,{check},"))?;
    site.migrate("allow-scripts")?;
    assert_refused(site.migrate("switch"), "remove the weight");
    edit("/^weight/d")?;
    assert!(site.migrate("status")?.contains("if script ready fails on ds1, web moves to ds2"));
    site.migrate("switch")?;
    site.systemctl(0, "stop web")?;
    site.cluster.eventually("the failover", || site.misplaced_vips(), |all| all.len() == 2)?;
    site.wait_for_service()
}

#[test]
fn a_test_vip_is_removed_as_the_refusal_says() -> Result<()> {
    let site = KeepalivedHosts::start(Setup::read("unicast_pair"))?;
    let test = "[instance.test]\ninterface = 'eth0'\nvirtual_router_id = 9\n\
                virtual_ipaddress = ['192.168.1.99/24']\n";
    site.write(0, CLUSTER_FILE, &(site.read(0, CLUSTER_FILE) + test));
    site.shell(0, "leasehold reload; leasehold wait")?;
    let remedy = "leasehold instance rm test --allow-empty";
    assert_refused(site.begin_rehearsal(), remedy);
    site.shell(0, remedy)?;
    site.rehearse()?;
    site.migrate("switch").map(drop)
}
