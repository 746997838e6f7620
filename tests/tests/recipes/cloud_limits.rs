//! What the providers' documents warn of: rate limits, locks, stale reads, full interfaces, and
//! calls that take an address from whoever has it.

use std::time::Instant;

use anyhow::Result;
use leasehold_tests::cloud::{CloudCluster, DELAY, Kind, Refusal, plan};

fn refusal<T: std::fmt::Debug, E: std::fmt::Display>(result: Result<T, E>) -> String {
    format!("{:#}", result.expect_err("a refusal"))
}

#[test]
fn a_move_ends_although_only_single_requests_pass() -> Result<()> {
    let site = CloudCluster::serving(Kind::Hetzner, &plan()?, "")?;
    site.fake.state().throttled_until = Some(Instant::now());
    site.cli("move web --to ds2")?;
    assert!(site.fake.state().refused > 0);
    site.wait_until_served_by(1)
}

fn returns_to_the_address(site: &CloudCluster, code: &str) -> Result<()> {
    let back = site.measure(|| {
        assert!(site.cli("drain ds1").is_err());
        site.cluster.eventually_prints(0, &["status"], &format!("Hetzner answers {code}"))?;
        site.wait_until_served_by(0)
    })?;
    assert!(back.outage < DELAY * 50, "{back:?}");
    Ok(())
}

#[test]
fn a_long_lock_is_named_and_the_instance_returns_to_its_address() -> Result<()> {
    let site = CloudCluster::serving(Kind::Hetzner, &plan()?, "")?;
    site.fake.state().refusals[1] = Some(Refusal::Locked);
    returns_to_the_address(&site, "locked")
}

#[test]
fn a_failed_action_is_named_and_the_instance_returns_to_its_address() -> Result<()> {
    let site = CloudCluster::serving(Kind::Hetzner, &plan()?, "")?;
    site.fake.state().actions_fail = true;
    returns_to_the_address(&site, "server_error")
}

#[test]
fn a_floating_ip_does_not_wait_for_the_action_of_another() -> Result<()> {
    let site = CloudCluster::unconfigured(Kind::Hetzner, &plan()?)?;
    let config = site.config().replace("ipaddress = [", "ipaddress = [\"203.0.113.9\", ");
    site.cluster.apply("toml", &config)?;
    site.cluster.eventually("the second address", || site.fake.state().owner, Option::is_some)?;
    site.wait_until_served_by(0)
}

#[test]
fn a_stale_read_is_no_theft() -> Result<()> {
    let site = CloudCluster::serving(Kind::AwsElastic, &plan()?, "")?;
    let stale = site.measure(|| {
        site.fake.state().stale_reads = 1;
        site.wait_until("the stale read", || site.fake.state().stale_reads == 0)?;
        let before = site.fake.state().requests;
        site.wait_until("further calls", || site.fake.state().requests > before + 1)
    })?;
    assert!(stale.attaches.is_empty() && !site.cli("events")?.contains("something else"));
    Ok(())
}

#[test]
fn a_move_ends_although_the_metadata_lags() -> Result<()> {
    let site = CloudCluster::serving(Kind::AwsPrivate, &plan()?, "")?;
    site.fake.state().is_metadata_stuck = true;
    site.cli("move web --to ds2")?;
    site.wait_until_served_by(1)
}

#[test]
fn a_new_address_is_refused_if_a_stranger_has_it_but_not_if_a_director_does() -> Result<()> {
    for (kind, stranger) in [
        (Kind::AwsPrivate, "eni-7"),
        (Kind::AwsElastic, "eni-7"),
        (Kind::Hetzner, "server 5000000007"),
    ] {
        let site = CloudCluster::unconfigured(kind, &plan()?)?;
        site.cluster.eventually_prints(0, &["health"], "OK: ")?;
        let apply = || site.cluster.apply_with("toml", &site.config(), &["--keep-serving"]);
        site.fake.steer(7);
        let refusal = refusal(apply());
        assert!(refusal.contains(&format!("would be taken from {stranger}")), "{refusal}");
        site.fake.steer(1);
        apply()?;
    }
    Ok(())
}

#[test]
fn a_standby_in_another_project_is_no_spare() -> Result<()> {
    let site = CloudCluster::unconfigured(Kind::Hetzner, &plan()?)?;
    site.fake.state().outsider = Some(1);
    site.cluster.apply("toml", &site.config())?;
    site.wait_until_served_by(0)?;
    site.cluster.eventually_prints(0, &["status"], "is not in the project")?;
    assert!(refusal(site.cli("ok-to-stop ds1")).contains("web would go down"));
    Ok(())
}

#[test]
fn a_standby_without_room_for_all_vips_is_no_spare() -> Result<()> {
    let site = CloudCluster::serving(Kind::AwsPrivate, &plan()?, "")?;
    site.fake.state().room = Some(2);
    let web = site.config();
    let second = web[web.find("[instance").expect("an instance")..].replace(".web", ".db");
    let second = second.replace("= 51", "= 52").replace(".100", ".101");
    site.cluster.apply("toml", &(web + &second))?;
    let reason = "would go down: ds2: eth0 has room for 2 addresses, and needs 3";
    let answer = || site.cli("ok-to-stop ds1").unwrap_or_else(|error| format!("{error:#}"));
    site.cluster.eventually("the objection", answer, |answer| answer.contains(reason))?;
    site.cluster.eventually_prints(0, &["doctor"], "must allow 2 VIPs on eth0")?;
    Ok(())
}

#[test]
fn doctor_names_a_vip_that_the_image_has_configured() -> Result<()> {
    let site = CloudCluster::serving(Kind::AwsPrivate, &plan()?, "")?;
    assert!(!site.cli("doctor")?.contains("has configured"));
    site.cluster.nodes()[1].host.ip("address add 192.168.1.100/32 dev eth0")?;
    site.cluster.eventually_prints(1, &["doctor"], "has configured 192.168.1.100 on eth0")?;
    Ok(())
}
