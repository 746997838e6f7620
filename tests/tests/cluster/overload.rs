//! Conditions that must not move a lease or lose a change: many concurrent callers, wall clock
//! jumps, an unread log, and changes that affect all directors equally. Full disks are in
//! `durability.rs`.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Process, Program, Result, Returns, find_binary, now_ns, wrap_binary};
use leasehold_tests::assert_outages_below;

const INSTANCE: &str = "VI_1";
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));
const CROWD: usize = 200;

/// The holder is not the leader, so its lease depends on the network, and it forwards calls to the
/// leader.
const HOLDER: usize = 0;

/// A document with `servers` virtual servers. Their address is not a VIP, so they get no traffic.
fn document(servers: u16) -> String {
    let server = |port| {
        format!(
            "[[virtual_server]]\naddress = \"192.0.2.1:{port}\"\nlb_algo = \"rr\"\n\
             real_server = [{{ address = \"192.0.2.7:{port}\" }}]\n"
        )
    };
    let servers: String = (1..=servers).map(server).collect();
    instance(INSTANCE, 88, &[VIP]) + "director.ds1.priority = 150\n" + &servers
}

/// Runs `trouble` and asserts that the lease does not move. A client watches the VIP throughout.
fn moves_no_lease(plan: &Plan, trouble: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
    let cluster = Cluster::start(plan)?;
    cluster.apply("toml", &document(0))?;
    cluster.settled_on(INSTANCE, HOLDER)?;
    let epoch = |cluster: &Cluster| cluster.instance(INSTANCE).expect("a status")["epoch"].clone();
    let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
    observer.wait_for(VIP, None, SOON)?;
    let (before, begun) = (epoch(&cluster), now_ns());
    trouble(&cluster)?;
    observer.wait_for(VIP, None, SOON)?;
    let seen = observer.stop()?;
    assert_eq!(epoch(&cluster), before);
    assert_eq!(seen.duplicates(VIP, Returns::AtMost(0)), []);
    assert_outages_below(&seen, begun, Duration::from_millis(500));
    assert!((0..3).all(|index| cluster.is_up(index)));
    Ok(())
}

/// Starts `count` commands on the holder's machine. A file lock makes them all begin at the same
/// moment.
fn at_once(
    cluster: &Cluster,
    count: usize,
    args: impl Fn(usize) -> String,
) -> Result<Vec<Process>> {
    let (node, binary) = (&cluster.nodes()[HOLDER], find_binary()?);
    let path = node.data_dir.with_file_name(format!("gate-{}", now_ns()));
    let gate = fs::File::create(&path).expect("a file");
    gate.lock().expect("a lock");
    let start = |nth| {
        let program = Program::new("caller", "flock").arg("--shared").arg(&path).arg(&binary);
        program.arg("--data-dir").arg(&node.data_dir).args(args(nth).split(' ')).start(&node.host)
    };
    (0..count).map(start).collect()
}

fn succeeds(caller: &Process) -> Result<bool> {
    Ok(caller.wait(SOON * 6)?.success())
}

#[test]
fn two_hundred_callers_at_once_and_ten_that_never_read() -> Result<()> {
    moves_no_lease(&Plan::new(find_binary()?), |cluster| {
        let watchers = at_once(cluster, 10, |_| "history --follow".to_owned())?;
        for watcher in &watchers {
            watcher.wait_for_line("root", SOON)?;
            watcher.freeze_tree()?;
        }
        let address = |nth| format!("192.0.2.1:{}", 1000 + nth);
        let editors = at_once(cluster, CROWD, |nth| format!("vs add {} -s rr", address(nth)))?;
        let acknowledged: Vec<bool> = editors.iter().map(succeeds).collect::<Result<_>>()?;
        let export = cluster.cli(HOLDER, &["export"])?;
        for (nth, (editor, done)) in editors.iter().zip(&acknowledged).enumerate() {
            assert_eq!(export.contains(&address(nth)), *done, "{:?}", editor.output());
            if !done {
                editor.wait_for_line("nothing was changed; try again", SOON)?;
            }
        }
        // Each editor tries 32 times, and an attempt fails only if another editor succeeded. So at
        // least 32 editors succeed.
        assert!(acknowledged.iter().filter(|done| **done).count() >= 32);
        drop(editors);

        // With 2000 virtual servers each response is slow. The callers use TLS and go to the
        // leader, which also confirms the leases.
        cluster.apply("toml", &document(2000))?;
        let file = cluster.nodes()[HOLDER].data_dir.with_file_name("client.pem");
        fs::write(&file, cluster.cli(HOLDER, &["member", "certificate", "ops"])?).expect("a file");
        let leader = cluster.peer_address(cluster.wait_for("a leader", Cluster::leader)?)?;
        let status = format!("--connect {leader} --certificate {} member list", file.display());
        for reader in at_once(cluster, CROWD, |_| status.clone())? {
            assert!(succeeds(&reader)?, "{:?}", reader.output());
        }
        Ok(())
    })
}

#[test]
fn clocks_that_are_set_back_and_forward_by_an_hour() -> Result<()> {
    const HOUR_NS: i64 = 3_600_000_000_000;
    moves_no_lease(&Plan { wall_clocks: true, ..Plan::new(find_binary()?) }, |cluster| {
        let jumps = [-HOUR_NS, 2 * HOUR_NS].into_iter().flat_map(|by| [(0, by), (1, by), (2, by)]);
        for (servers, (index, by)) in (1..).zip(jumps) {
            let clock = cluster.nodes()[index].wall_clock().expect("the plan gave it one");
            assert!(clock.is_loaded_by(cluster.daemon(index)?.pid()));
            clock.shift(by)?;
            is_changed_and_renewed(cluster, servers)?;
        }
        Ok(())
    })
}

#[test]
fn a_standard_error_that_is_closed_or_not_read() -> Result<()> {
    // ds1 (the holder) has a full pipe as its stderr. ds2 has a pipe without a reader. ds3 has a
    // closed stderr.
    let script = r#"case "$*" in
        */ds1\ run) mkfifo "$2.log"; exec 2<>"$2.log"; head -c 65536 /dev/zero >&2 ;;
        */ds2\ run) exec 2> >(true) ;;
        */ds3\ run) exec 2>&- ;;
    esac"#;
    let wrapper =
        wrap_binary(&Path::new(env!("CARGO_TARGET_TMPDIR")).join("without-stderr"), script)?;
    moves_no_lease(&Plan::new(wrapper), |cluster| {
        for index in 0..3 {
            assert_eq!(cluster.daemon(index)?.output(), [""; 0], "its log goes nowhere");
        }
        (1..=3).try_for_each(|servers| is_changed_and_renewed(cluster, servers))
    })
}

#[test]
fn a_change_that_affects_all_directors_alike() -> Result<()> {
    // The script adds 100 to each director's priority. The holder's script is the last to succeed.
    let script = "track_script = { well = 100 }\n\
                  [script.well]\nscript = '/bin/true'\ntimeout_ms = 5000\ninterval_ms = 100\n\
                  init_fail = true\nrise = 2\nscript_at.ds1 = '/bin/sleep 0.3'\n";
    moves_no_lease(&Plan::new(find_binary()?), |cluster| {
        let reported_by = |count, what: &str| {
            cluster.wait_for(&format!("`{what}` of {count} directors"), |this| {
                let explained = this.cli(HOLDER, &["explain", INSTANCE]).ok()?;
                (explained.matches(what).count() == count).then_some(())
            })
        };
        // With IP forwarding off, a NAT service makes every director impaired.
        cluster.nodes().iter().try_for_each(|node| node.host.sysctl("net.ipv4.ip_forward", "0"))?;
        for (servers, impaired) in [(1, 3), (0, 0)].repeat(3) {
            cluster.apply("toml", &document(servers))?;
            reported_by(impaired, "ip_forward is 0")?;
        }
        cluster.apply("toml", &(document(0) + script))?;
        reported_by(3, "+100")
    })
}

fn is_changed_and_renewed(cluster: &Cluster, servers: u16) -> Result<()> {
    cluster.apply("toml", &document(servers))?;
    // Sleeps for longer than a lease lasts without a renewal.
    std::thread::sleep(Duration::from_millis(1200));
    for index in 0..3 {
        let export = cluster.cli(index, &["export", "--local"])?;
        assert!(export.contains(&format!("192.0.2.1:{servers}")), "{export}");
    }
    Ok(())
}
