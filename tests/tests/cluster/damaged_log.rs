//! The log is damaged so badly that the storage engine panics. Every command that reads the log
//! must print a remedy.

use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Command;

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{Result, find_binary};

const PAGE: usize = 4096;
const PANICKED: &str = "the store is damaged: the storage engine panicked";

/// A command that reads the log but changes nothing, because no member has this name.
const RENUMBER: &[&str] = &["recover", "--address", "nobody=192.168.1.9:7400"];

const SERVICE: &str = r#"
[global]
dataplane = "nftables"

[[virtual_server]]
address = "192.168.1.100:80"
lb_algo = "rr"
lb_kind = "NAT"
real_server = [{ address = "192.168.1.50:80" }]
"#;

/// One director with a VIP and a virtual server.
fn configured_alone() -> Result<Cluster> {
    let cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    cluster.nodes()[0].host.sysctl("net.ipv4.ip_forward", "1")?;
    cluster.apply("toml", &(instance("VI_1", 88, &[vip]) + SERVICE))?;
    Ok(cluster)
}

fn has_table(cluster: &Cluster) -> bool {
    cluster.nodes()[0].host.run("nft", &["list", "tables"]).expect("nft").contains("leasehold")
}

fn log_of(cluster: &Cluster) -> PathBuf {
    cluster.nodes()[0].data_dir.join("store/raft/log.redb")
}

fn replace_log(cluster: &Cluster, bytes: &[u8]) {
    fs::write(log_of(cluster), bytes).expect("the test's own file");
}

/// Runs a command that must fail with exit status 1 and one line, and returns that line.
fn refusal(cluster: &Cluster, args: &[&str]) -> Result<String> {
    let node = &cluster.nodes()[0];
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", node.host.path().display())).arg(find_binary()?);
    command.arg("--data-dir").arg(&node.data_dir).args(args).env("RUST_LOG", "off");
    let output = node.host.with_files(|| command.output())?.expect("nsenter");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!((output.status.code(), stderr.lines().count()), (Some(1), 1), "{args:?}: {stderr}");
    Ok(stderr)
}

/// Returns a damaged copy of the stopped member's log. Corrupts the entry count of each page in
/// turn, until the copy makes the storage engine panic.
fn damaged_copy(cluster: &Cluster) -> Result<Vec<u8>> {
    let whole = fs::read(log_of(cluster)).expect("a log");
    let used = whole.chunks(PAGE).enumerate().filter(|(_, page)| page[0] != 0);
    for (number, _) in used {
        let mut damaged = whole.clone();
        damaged[number * PAGE + 3] ^= 0xff;
        replace_log(cluster, &damaged);
        if refusal(cluster, RENUMBER)?.contains(PANICKED) {
            replace_log(cluster, &whole);
            return Ok(damaged);
        }
    }
    panic!("the engine panics at none of this damage: find other damage at which it does");
}

#[test]
fn every_command_that_reads_the_log_gives_advice() -> Result<()> {
    let mut cluster = configured_alone()?;
    cluster.stop(0)?;
    let damaged = damaged_copy(&cluster)?;
    replace_log(&cluster, &damaged);
    for args in [&["run"], &["close"], &["recover"], RENUMBER] {
        let stderr = refusal(&cluster, args)?;
        let expected = format!("leasehold: {}: {PANICKED}", log_of(&cluster).display());
        assert!(stderr.starts_with(&expected), "{args:?}: {stderr}");
        assert!(stderr.contains("leasehold member remove NAME"), "{args:?}: {stderr}");
    }
    assert!(fs::read(log_of(&cluster)).expect("a log") == damaged, "it is kept for inspection");
    Ok(())
}

#[test]
fn close_removes_addresses_and_services_despite_a_damaged_log() -> Result<()> {
    let mut cluster = configured_alone()?;
    let is_bound = |cluster: &Cluster| {
        cluster.nodes()[0].host.ip("addr show dev eth0").expect("ip").contains("192.168.1.100")
    };
    cluster.stop(0)?;
    let damaged = damaged_copy(&cluster)?;
    cluster.run(0)?;
    cluster.wait_for("it to serve", |this| (is_bound(this) && has_table(this)).then_some(()))?;
    cluster.daemon(0)?.kill_tree()?;
    cluster.mark_down(0);
    replace_log(&cluster, &damaged);
    assert!(has_table(&cluster), "nobody was left to remove it");
    assert!(refusal(&cluster, &["close"])?.contains(PANICKED));
    assert!(!has_table(&cluster) && !is_bound(&cluster));
    Ok(())
}
