//! A host gets another name or role in the cluster file, and follows the advice of `status`.

use std::fs;
use std::net::IpAddr;

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Result, Returns};

use super::ListedHosts;

fn edit_files(site: &ListedHosts, old: &str, new: &str) {
    let text = fs::read_to_string(site.path(0, "cluster.toml")).expect("a file");
    assert!(text.contains(old), "{text}");
    for host in 0..3 {
        fs::write(site.path(host, "cluster.toml"), text.replace(old, new)).expect("a file");
    }
}

fn leave_and_start(site: &mut ListedHosts, host: usize) -> Result<()> {
    site.cli(host, &["ok-to-stop", "--wait"])?;
    let output = site.cli(host, &["leave"])?;
    assert!(output.contains("joins as") && !output.contains("remove-fence"), "{output}");
    let daemon = site.daemons[host].take().expect("a daemon");
    assert!(daemon.wait(SOON)?.success());
    let log = daemon.output().join("\n");
    let (_, stop) = log.split_once("received a stop signal").expect("a clean stop");
    assert!(!stop.contains("ERROR") && !stop.contains("quorum"), "{log}");
    site.start(host)?;
    site.wait_until_ready(host).map(drop)
}

#[test]
fn a_host_leaves_without_an_error_and_joins_with_its_new_name_or_role() -> Result<()> {
    let (mut site, vip) = (ListedHosts::new()?, IpAddr::from([192, 168, 1, 100]));
    (0..3).try_for_each(|host| site.start(host))?;
    site.wait_until_ready(0)?;
    let observer = site.lan.observe(&site.client, &[vip])?;

    let old_setting = "director.ds1.priority = 150\n";
    edit_files(&site, "ds1 =", "lb1 =");
    site.assert_waits(1, "lists ds1 as lb1; to rename it");
    edit_files(&site, old_setting, &format!("{old_setting}director.lb1.priority = 150\n"));
    site.cli(1, &["reload"])?;
    leave_and_start(&mut site, 0)?;
    observer.wait_for(vip, Some(site.lan.port(&site.hosts[0])?.mac), SOON)?;
    edit_files(&site, old_setting, "");
    site.cli(1, &["reload"])?;
    site.assert_waits(1, "OK: 1 of 1 instances served");

    let entry = "ds2 = \"192.168.1.182\"\n";
    edit_files(&site, entry, "");
    edit_files(&site, "web1 =", &format!("{entry}web1 ="));
    site.assert_waits(0, "lists ds2 as a witness, but it is a director");
    leave_and_start(&mut site, 1)?;
    assert_eq!(site.cli(0, &["member", "list"])?.matches("witness").count(), 2);

    site.stop_and_wipe(1)?;
    edit_files(&site, "ds2 =", "w2 =");
    site.start(1)?;
    site.assert_waits(1, "run `leasehold member remove ds2` on a director");
    site.cli(0, &["member", "remove", "ds2"])?;
    site.wait_until_ready(1)?;
    assert_eq!(observer.stop()?.duplicates(vip, Returns::AtMost(1)), []);
    Ok(())
}
