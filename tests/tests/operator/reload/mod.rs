//! Changes through the cluster file: reloads, stale files, unconfirmed changes and a restore.

mod editor;
mod first_file;

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Result, Returns, Signal, find_binary, now_ns};
use leasehold_tests::{INSTANCE, assert_outages_below};

use super::blocking_check::BlockingCheck;

const FILE: &str = "/etc/leasehold/cluster.toml";
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));
const WITNESS: usize = 2;

/// Two directors and a witness, whose files are what runs.
fn serving() -> Result<Cluster> {
    let plan =
        Plan { directors: 2, witness: true, cluster_file: true, ..Plan::new(find_binary()?) };
    let cluster = Cluster::start(&plan)?;
    let text =
        read(&cluster, 0) + &instance(INSTANCE, 88, &[VIP]) + "director.ds1.priority = 150\n";
    (0..3).for_each(|host| write(&cluster, host, &text));
    for host in 0..3 {
        cluster.cli(host, &["reload"])?;
    }
    cluster.settled_on(INSTANCE, 0)?;
    Ok(cluster)
}

fn read(cluster: &Cluster, host: usize) -> String {
    fs::read_to_string(cluster.nodes()[host].host.file(FILE)).expect("the file")
}

fn write(cluster: &Cluster, host: usize, text: &str) {
    fs::write(cluster.nodes()[host].host.file(FILE), text).expect("the file");
}

fn edit(cluster: &Cluster, host: usize, from: &str, to: &str) {
    let text = read(cluster, host);
    assert!(text.contains(from), "{text}");
    write(cluster, host, &text.replace(from, to));
}

fn revisions(cluster: &Cluster) -> Result<usize> {
    Ok(cluster.cli(1, &["history"])?.lines().count() - 1)
}

#[track_caller]
fn assert_fails(result: Result<String>, parts: &[&str]) {
    let refusal = result.expect_err("a refusal").to_string();
    assert!(parts.iter().all(|part| refusal.contains(part)), "{refusal}");
}

#[test]
fn an_edit_makes_one_revision_and_a_stale_or_invalid_file_makes_none() -> Result<()> {
    let mut cluster = serving()?;
    let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
    observer.wait_for(VIP, None, SOON)?;
    let begun = now_ns();

    (0..3).for_each(|host| edit(&cluster, host, "/24\"]", "/24\", \"192.168.1.101/24\"]"));
    cluster.stop(1)?;
    cluster.run(1)?;
    cluster.eventually_prints(WITNESS, &["status"], &format!("ds1, ds2: {FILE} was edited"))?;
    assert!(cluster.cli(1, &["diff"])?.contains("192.168.1.101"));
    assert!(cluster.cli(WITNESS, &["reload"])?.contains("a witness applies nothing"));
    assert_eq!(revisions(&cluster)?, 1);
    for reload in [0, 1].map(|host| cluster.member_cli(host).run_in_background(&["reload"])) {
        reload.result(SOON).expect("a result")?;
    }
    assert_eq!((revisions(&cluster)?, cluster.cli(1, &["diff"])?), (2, String::new()));

    edit(&cluster, 0, "1.101", "1.102");
    cluster.daemon(0)?.kill(Signal::SIGHUP)?;
    cluster.eventually_prints(
        WITNESS,
        &["health"],
        &format!("ds2: the cluster has changed since {FILE}"),
    )?;
    assert!(cluster.cli(1, &["reload"])?.starts_with("nothing changed"));
    edit(&cluster, 1, "= 150", "= 160 # the faster host");
    assert_fails(cluster.cli(1, &["reload", "--confirm-within", "1h"]), &["nothing was applied"]);
    assert_fails(cluster.cli(1, &["reload"]), &["- 192.168.1.102", "150 -> 160", "leasehold edit"]);
    cluster.cli(1, &["export", "--to-cluster-file"])?;
    assert!(read(&cluster, 1).contains("director.ds1.priority = 150 # the faster host"));
    assert!(cluster.nodes()[1].host.run("cat", &[&format!("{FILE}.~1~")])?.contains("= 160"));
    edit(&cluster, 1, "= 150", "= 1600");
    assert_fails(cluster.cli(1, &["reload"]), &["cluster.toml:", "1600"]);
    assert_eq!(revisions(&cluster)?, 3);
    edit(&cluster, 1, "= 1600", "= 160");
    cluster.cli(1, &["reload", "-m", "the faster host"])?;
    assert!(cluster.cli(0, &["history"])?.contains("the faster host"));
    let running = cluster.cli(0, &["export"])?;
    assert!(running.contains("= 160") && running.contains("1.102"), "{running}");

    let seen = observer.stop()?;
    assert_eq!(seen.duplicates(VIP, Returns::AtMost(0)), []);
    assert_outages_below(&seen, begun, Duration::from_millis(300));
    Ok(())
}

#[test]
fn an_unconfirmed_change_is_rolled_back_even_if_the_leader_dies() -> Result<()> {
    let mut cluster = serving()?;
    let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
    edit(&cluster, 0, "= 150", "= 160");
    let first = cluster.status(0).expect("a status")["cluster"]["revision"].to_string();
    cluster.cli(0, &["reload", "--confirm-within", "1h"])?;
    cluster.eventually_prints(WITNESS, &["status"], "is not confirmed")?;
    let other_change = cluster.cli(1, &["instance", "set", INSTANCE, "advert_int_ms=2000"]);
    assert_fails(other_change, &[&format!("`leasehold rollback {first}`")]);
    cluster.cli(1, &["rollback", &first])?;
    cluster.cli(0, &["apply", "--confirm-within", "1h"])?;
    assert_fails(cluster.cli(WITNESS, &["confirm"]), &["a witness may not"]);
    cluster.cli(1, &["confirm"])?;
    let confirmed = cluster.cli(0, &["export"])?;
    assert!(confirmed.contains("= 160"), "{confirmed}");

    edit(&cluster, 0, "eth0", "eht0");
    assert_fails(cluster.cli(0, &["reload", "--confirm-within", "8s"]), &["eht0"]);
    assert_fails(cluster.cli(0, &["reload", "--dry-run"]), &["`leasehold reload --force`"]);
    cluster.cli(0, &["reload", "--force", "--confirm-within", "8s"])?;
    let leader = cluster
        .wait_for("a director to lead", |this| this.leader().filter(|leader| *leader != WITNESS))?;
    let survivor = 1 - leader;
    cluster.daemon(leader)?.kill_tree()?;
    cluster.mark_down(leader);
    cluster.eventually_prints(survivor, &["export", "--local"], "eht0")?;
    cluster.eventually_prints(survivor, &["export", "--local"], &confirmed)?;
    observer.wait_for(VIP, Some(cluster.nodes()[survivor].port.mac), SOON)?;
    assert_fails(cluster.cli(survivor, &["confirm"]), &["was not confirmed within 8s"]);
    assert_eq!(observer.stop()?.duplicates(VIP, Returns::AtMost(1)), []);
    Ok(())
}

#[test]
fn a_file_that_is_corrected_after_a_rollback_reloads() -> Result<()> {
    let cluster = serving()?;
    let first = cluster.status(0).expect("a status")["cluster"]["revision"].to_string();
    edit(&cluster, 0, "= 150", "= 160");
    cluster.cli(0, &["reload"])?;
    cluster.cli(1, &["rollback", &first])?;
    edit(&cluster, 0, "= 88", "= 89");
    assert_fails(cluster.cli(0, &["reload"]), &["nothing was applied", "leasehold edit"]);
    edit(&cluster, 0, "= 160", "= 170");
    cluster.cli(0, &["reload", "--confirm-within", "2s"])?;
    cluster.eventually_prints(0, &["history"], "was not confirmed")?;
    edit(&cluster, 0, "= 170", "= 170\ndirector.ds2.priority = 90");
    let refusal = ["still has a change that was rolled back", "150 -> 170"];
    assert_fails(cluster.cli(0, &["reload"]), &refusal);
    edit(&cluster, 0, "= 170", "= 180");
    assert_fails(cluster.cli(0, &["reload"]), &["rolled back", "88 -> 89"]);
    edit(&cluster, 0, "= 89", "= 88");
    cluster.cli(0, &["reload"])?;
    assert!(cluster.cli(1, &["export"])?.contains("= 180"));
    Ok(())
}

#[test]
fn only_a_forced_reload_repeats_a_value_that_a_script_has_taken_back() -> Result<()> {
    let cluster = serving()?;
    for setting in ["virtual_router_id=89", "virtual_router_id=88"] {
        cluster.cli(0, &["instance", "set", INSTANCE, setting])?;
    }
    edit(&cluster, 0, "= 88", "= 89");
    assert_fails(cluster.cli(0, &["reload"]), &["rolled back", "`leasehold reload --force`"]);
    cluster.cli(0, &["reload", "--force"])?;
    assert!(cluster.cli(1, &["export"])?.contains("virtual_router_id = 89"));
    Ok(())
}

#[test]
fn a_backup_restores_timing_quorum_and_configuration_on_empty_hosts() -> Result<()> {
    let mut cluster = serving()?;
    edit(&cluster, 0, "[cluster]\n", "[cluster]\ntiming = \"1200ms\"\nquorum = \"fixed\"\n");
    edit(&cluster, 0, "eth0", "eht0");
    assert_fails(cluster.cli(0, &["reload"]), &["eht0"]);
    assert_fails(cluster.cli(0, &["apply", "--confirm-within", "1m"]), &["changes the timing"]);
    write(&cluster, 0, read(&cluster, 0).split("[instance").next().expect("the members"));
    let said = cluster.cli(0, &["reload"])?;
    assert!(said.starts_with("timing: relaxed -> 1200ms\nquorum: auto -> fixed\n"), "{said}");
    assert!(cluster.cli(1, &["apply"])?.starts_with("nothing changed"));
    let backup = cluster.eventually_prints(1, &["export", "--cluster"], "1200ms")?;
    assert!(backup.contains("\"fixed\"") && backup.contains(INSTANCE), "{backup}");

    for host in 0..3 {
        cluster.switch_off(host)?;
        cluster.wipe(host)?;
        write(&cluster, host, &backup);
        cluster.power_on(host)?;
    }
    (0..3).try_for_each(|host| cluster.launch_again(host))?;
    (0..3).try_for_each(|host| cluster.wait_until_joined(host))?;
    cluster.cli(0, &["wait"])?;
    assert_eq!(cluster.cli(0, &["export", "--cluster"])?, backup);
    cluster.lan.observe(&cluster.client, &[VIP])?.wait_for(VIP, None, SOON).map(drop)
}

#[test]
fn check_judges_members_and_configuration_together() -> Result<()> {
    let host = leasehold_lab::Host::new("repository")?;
    let command = format!("{} check - 2>&1; echo exit $?", find_binary()?.display());
    let members =
        "[cluster.directors]\nds1 = \"192.168.1.181\"\n[cluster.witnesses]\nweb1 = \"web1\"\n";
    let valid = members.to_owned() + &instance(INSTANCE, 88, &[VIP]);
    let cases = [
        (members.to_owned(), "is valid", 0),
        (String::new(), "neither members nor a configuration", 1),
        (valid.replace(".181", ".100"), "is the address of the member ds1", 1),
        (format!("[cluster]\ntiming = \"1ms\"\n{valid}"), "timing in [cluster]", 1),
        (valid + "director.web1.priority = 9\n", "warning: no director is called web1", 0),
    ];
    for (text, words, status) in cases {
        let said = host.feed("sh", &["-c", &command], &text)?;
        assert!(said.contains(words) && said.ends_with(&format!("exit {status}\n")), "{said}");
    }
    Ok(())
}

#[test]
fn a_reload_follows_a_leader_that_changes_during_its_try() -> Result<()> {
    let cluster = serving()?;
    let check = BlockingCheck::new();
    let tracked = format!(
        "track_script.chk = -1\n[script.chk]\nscript = {:?}\nuser = \"root\"\n\
         interval_ms = 600000\n",
        check.program
    );
    write(&cluster, 0, &(read(&cluster, 0) + &tracked));
    let reload = cluster.member_cli(0).run_in_background(&["reload"]);
    let leader = cluster.wait_for("the try", |this| {
        let status = if check.has_begun() { this.status(0)? } else { return None };
        status["cluster"]["leader"].as_str().map(str::to_owned)
    })?;
    cluster.cli(0, &["member", "demote", &leader])?;
    check.let_pass();
    reload.result(SOON).expect("a result")?;
    assert_eq!(revisions(&cluster)?, 2);
    Ok(())
}
