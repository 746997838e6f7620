//! `setup` adds hosts to a cluster that serves.

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Result, Signal};
use leasehold_tests::booted::BootedHosts;

use super::interruptions::{assert_ends_with_one_error, interrupt_in_reload, signal};
use super::refusals::assert_refused;
use super::{
    SERVED, VIP, assert_served_throughout, command_of, observe_from, run_within_a_minute, traces,
};

const FILE: &str = "/etc/leasehold/cluster.toml";

fn pair() -> Result<(BootedHosts, String)> {
    let site = BootedHosts::start("ds1 ds2 ds3 web1")?;
    site.run("leasehold setup ds1 ds2 --vip 192.168.1.100 --yes");
    Ok((site, format!("{} --yes", command_of("guides/members.md", "setup"))))
}

#[test]
fn a_pair_gets_a_director_and_a_witness_and_nothing_else_changes() -> Result<()> {
    let (site, command) = pair()?;
    site.host("ds1").append(FILE, "# Not reloaded.\npreempt = false\n");
    site.on("ds2", "leasehold migrate lift-sandbox");
    let state = || {
        site.on("ds1", "pgrep -x leasehold; leasehold export")
            + &site.on("ds2", "pgrep -x leasehold")
    };
    let before = state();
    let files = ["ds1", "ds2"].map(|name| site.host(name).read(FILE));
    let observer = observe_from(&site, "ds1")?;
    assert!(run_within_a_minute(&site, &command).contains("1 of 1 instances served; survives 1"));
    assert_served_throughout(observer, 0)?;

    assert_eq!(state(), before);
    let added = "ds3 = \"192.168.1.183\"\n\n[cluster.witnesses]\nweb1 = \"192.168.1.184\"\n";
    assert_eq!(["ds1", "ds2"].map(|name| site.host(name).read(FILE).replace(added, "")), files);
    assert!(
        site.host("ds3").read(FILE).contains(added)
            && !site.host("ds3").read(FILE).contains("preempt")
    );
    assert_eq!(site.on("ds3", "systemctl show -P ProtectSystem leasehold"), "no\n");
    assert_eq!(site.on("web1", "systemctl show -P ProtectHome leasehold-witness@ds1"), "yes\n");
    assert!(site.run(&command).contains("nothing changed"));
    assert_refused(&site, "leasehold setup ds1 ds2 ds3 --yes", "with the witness web1");

    // The pair alone would not have survived this.
    let observer = observe_from(&site, "ds1")?;
    site.host("ds1").power_off()?;
    observer.wait_for_other(VIP, site.host("ds1").mac(), SOON).map(drop)
}

#[test]
fn an_addition_waits_for_all_members_and_outlasts_an_interruption() -> Result<()> {
    let (site, command) = pair()?;
    let observer = observe_from(&site, "ds1")?;
    site.host("ds2").shut_down()?;
    assert_refused(&site, &command, "ds2: ssh: connect to host ds2");
    site.host("ds2").boot()?;
    site.on("ds2", "leasehold wait");
    site.on("ds2", "nft 'table inet own { chain input { type filter hook input priority 0; th dport 7400 drop; }; }'");
    site.host("ds1").wait_for("! leasehold wait --timeout 0s");
    assert_refused(&site, &command, "only while all others answer");
    assert_eq!(traces(&site, "ds3 web1"), "");
    site.on("ds2", "nft delete table inet own; leasehold wait");

    // The witness is listed everywhere, but does not start.
    site.install("web1");
    let output = interrupt_in_reload(&site, (&command, "web1"), |own| signal(own, Signal::SIGINT))?;
    assert_ends_with_one_error(&output, "starting Leasehold on web1", "interrupted");
    assert!(site.host("ds3").read(FILE).contains("web1"));
    assert!(run_within_a_minute(&site, &command).contains(SERVED));
    assert!(site.on("ds1", "leasehold member list").contains("web1"));
    assert_served_throughout(observer, 0)?;
    Ok(())
}
