//! `ok-to-stop`, `pause` and the verdict, on two directors that track their HAProxy.

use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, Fault, Plan, SOON, instance};
use leasehold_lab::{Process, Program, Result, Returns, find_binary};
use leasehold_tests::{Folder, INSTANCE};

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));
const WITNESS: usize = 2;
const DAY_NS: i64 = 86_400_000_000_000;

const HAPROXY: &str = "frontend ready\n mode http\n bind 127.0.0.1:8404\n monitor-uri /\n";

const BY_SCRIPT: &str = "track_script = { haproxy = {} }
[script.haproxy]
script = '/usr/bin/curl -sf http://127.0.0.1:8404/'
";

const BY_ENDPOINT: &str = "track_endpoint = { haproxy = {} }
[endpoint.haproxy]
url = 'http://127.0.0.1:8404/'
";

const SHARED: &str = "[instance.shared]
virtual_router_id = 89
interface = 'lo'
virtual_ipaddress = ['192.0.2.1/32']
shared = true
";

struct HaproxyPair {
    proxies: [Option<Process>; 2],
    cluster: Cluster,
    folder: Folder,
}

impl HaproxyPair {
    /// ds1 has the higher priority, and the VIP.
    fn start(plan: Plan, tracking: &str) -> Result<Self> {
        let cluster = Cluster::start(&Plan { directors: 2, ..plan })?;
        for node in cluster.nodes() {
            node.host.ip("route add default dev eth0")?;
        }
        let mut site = Self { proxies: [None, None], cluster, folder: Folder::readable() };
        std::fs::write(site.folder.join("haproxy.cfg"), HAPROXY).expect("a file");
        (0..2).try_for_each(|director| site.start_proxy(director))?;
        site.apply(tracking)?;
        site.cluster.settled_on(INSTANCE, 0)?;
        Ok(site)
    }

    fn apply(&self, more: &str) -> Result<String> {
        let text = instance(INSTANCE, 88, &[VIP]) + "director.ds1.priority = 150\n" + more;
        self.cluster.apply("toml", &text)
    }

    fn start_proxy(&mut self, director: usize) -> Result<()> {
        let host = &self.cluster.nodes()[director].host;
        let program = Program::new("haproxy", "haproxy").args(["-db", "-n", "100", "-f"]);
        self.proxies[director] = Some(program.arg(self.folder.join("haproxy.cfg")).start(host)?);
        let request = |_: &Cluster| host.run("curl", &["-sf", "http://127.0.0.1:8404/"]).ok();
        self.cluster.wait_for("HAProxy", request).map(drop)
    }

    fn stop_proxy(&mut self, director: usize) -> Result<()> {
        self.proxies[director].take().expect("it runs").kill_tree()
    }

    fn run(&self, member: usize, line: &str) -> Result<String> {
        self.cluster.cli(member, &Vec::from_iter(line.split(' ')))
    }

    fn refuses(&self, member: usize, line: &str, why: &str) -> Result<()> {
        let read = || self.run(member, line).map_err(|error| error.to_string());
        let is_refusal = |answer: &std::result::Result<String, String>| {
            answer.as_ref().is_err_and(|error| error.contains(why))
        };
        self.cluster.eventually(why, read, is_refusal).map(drop)
    }

    /// Waits until the member shows this verdict, with conditions of exactly these codes.
    fn shows(&self, member: usize, verdict: &str, codes: &[&str]) -> Result<()> {
        let read = || self.cluster.status(member).unwrap_or_default()["health"].take();
        let is_right = |health: &serde_json::Value| {
            let conditions = health["conditions"].as_array().into_iter().flatten();
            health["verdict"] == verdict
                && conditions.filter_map(|found| found["code"].as_str()).eq(codes.iter().copied())
        };
        self.cluster.eventually(verdict, read, is_right).map(drop)
    }
}

#[test]
fn a_dead_service_on_the_standby_degrades_the_cluster_and_forbids_the_holders_stop() -> Result<()> {
    let mut site =
        HaproxyPair::start(Plan { witness: true, ..Plan::new(find_binary()?) }, BY_SCRIPT)?;
    for (member, node) in site.cluster.nodes().iter().enumerate() {
        let answer = site.run(member, "ok-to-stop --wait")?;
        assert!(answer.starts_with(&format!("ok to stop {}:", node.name)), "{answer}");
    }
    site.refuses(0, "ok-to-stop ds9 --wait", "no member is named")?;
    site.cluster.stop(WITNESS)?;
    site.refuses(1, "ok-to-stop", "the quorum would be lost")?;
    site.refuses(WITNESS, "ok-to-stop", "do not stop this member")?;
    site.cluster.run(WITNESS)?;
    site.run(1, "drain")?;
    site.refuses(0, "ok-to-stop", "VI_1 would go down: ds2: drained")?;
    site.run(1, "undrain")?;
    site.cluster.wait_for("the script to pass on both directors", |cluster| {
        let mut lines = (0..3).flat_map(|member| cluster.daemon(member)).flat_map(Process::output);
        lines.find(|line| line.contains("passes on a holder and a standby"))
    })?;

    site.stop_proxy(1)?;
    site.shows(0, "degraded", &["script_failed"])?;
    // Neither the standby nor the leader has the script's past in its memory after this.
    site.cluster
        .wait_for("ds2 to lead", |cluster| cluster.leader().filter(|leader| *leader == 1))?;
    site.cluster.stop(1)?;
    site.cluster.run(1)?;
    site.run(1, "wait")?;
    site.shows(WITNESS, "degraded", &["script_failed"])?;
    site.refuses(WITNESS, "ok-to-stop ds1 --wait --timeout 1s", "script haproxy exited with 7")?;
    assert!(site.run(1, "ok-to-stop --wait --json")?.contains(r#""ok":true"#));

    let waiting = site.cluster.member_cli(0).run_in_background(&["ok-to-stop", "--wait"]);
    site.start_proxy(1)?;
    waiting.result(SOON).expect("the wait ends")?;
    site.cluster.stop(0)?;
    assert_eq!(site.cluster.wait_for_holder(INSTANCE)?, 1);
    Ok(())
}

#[test]
fn a_pair_may_stop_its_voter_unless_a_role_or_the_last_share_is_there() -> Result<()> {
    let mut site = HaproxyPair::start(Plan::new(find_binary()?), BY_ENDPOINT)?;
    site.apply(&format!("{SHARED}{BY_ENDPOINT}"))?;
    site.run(0, "ok-to-stop --wait")?;
    site.stop_proxy(1)?;
    site.refuses(0, "ok-to-stop", "shared would go down")?;

    site.apply(&format!("follow_role = true\n{BY_SCRIPT}"))?;
    site.refuses(0, "ok-to-stop", "ds2: it does not have the role")?;
    site.run(1, "ok-to-stop --wait")?;
    assert!(site.run(0, "pause 1h")?.contains("except those with follow_role"));
    site.stop_proxy(0)?;
    site.refuses(0, "ok-to-stop", "nobody holds it")?;
    site.start_proxy(1)?;
    site.cluster.settled_on(INSTANCE, 1)?;

    site.apply("")?;
    site.run(1, "ok-to-stop --wait")?;
    assert_eq!(site.cluster.holder(INSTANCE), Some(1), "the pause postpones the preemption");
    site.cluster.stop(1)?;
    assert_eq!(site.cluster.wait_for_holder(INSTANCE)?, 0);
    site.refuses(0, "ok-to-stop", "the quorum would be lost")
}

#[test]
fn a_pause_outlasts_its_leader_and_ends_on_time_whatever_the_wall_clocks_say() -> Result<()> {
    let plan = Plan { witness: true, wall_clocks: true, ..Plan::new(find_binary()?) };
    let mut site = HaproxyPair::start(plan, BY_ENDPOINT)?;
    let shift = |site: &HaproxyPair, by_ns| {
        let mut nodes = site.cluster.nodes().iter();
        nodes.try_for_each(|node| node.wall_clock().expect("the plan has them").shift(by_ns))
    };
    let epoch =
        |site: &HaproxyPair| site.cluster.instance(INSTANCE).expect("the instance")["epoch"].take();
    let before = epoch(&site);
    site.refuses(0, "pause 8d", "at most 7 days")?;
    site.refuses(WITNESS, "pause 1h", "run this on a director")?;
    site.run(0, "pause 1h --message restart")?;
    site.shows(WITNESS, "ok", &["paused"])?;
    shift(&site, DAY_NS)?;
    site.stop_proxy(0)?;
    site.shows(1, "down", &["tracking_fault", "paused"])?;
    site.cluster
        .wait_for("ds2 to lead", |cluster| cluster.leader().filter(|leader| *leader == 1))?;
    site.cluster.stop(1)?;
    site.cluster.run(1)?;
    site.shows(1, "down", &["tracking_fault", "paused"])?;
    site.start_proxy(0)?;
    site.run(0, "wait")?;
    site.run(0, "resume")?;
    site.shows(1, "ok", &[])?;
    assert_eq!(epoch(&site), before);

    let begun = Instant::now();
    site.run(0, "pause 4s")?;
    shift(&site, -DAY_NS)?;
    site.stop_proxy(0)?;
    site.cluster
        .wait_for("the move", |cluster| cluster.holder(INSTANCE).filter(|holder| *holder == 1))?;
    assert!(begun.elapsed() >= Duration::from_secs(4));
    for event in ["paused moves for 60 min: restart", "ended the pause", "the pause has expired"] {
        site.cluster.eventually_prints(WITNESS, &["events"], event)?;
    }
    Ok(())
}

#[test]
fn a_lost_interface_a_drain_and_a_death_move_a_paused_vip() -> Result<()> {
    let site =
        HaproxyPair::start(Plan { witness: true, ..Plan::new(find_binary()?) }, BY_ENDPOINT)?;
    let (cluster, nodes) = (&site.cluster, site.cluster.nodes());
    for node in &nodes[..2] {
        node.host.ip("link add uplink up type veth peer name switch")?;
        node.host.ip("link set switch up")?;
    }
    site.apply(&format!("track_interface = {{ uplink = {{}} }}\n{BY_ENDPOINT}"))?;
    cluster.settled_on(INSTANCE, 0)?;
    let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
    let answers = |director: usize| observer.wait_for(VIP, Some(nodes[director].port.mac), SOON);
    site.run(0, "pause 1h")?;
    answers(0)?;
    nodes[0].host.ip("link set switch down")?;
    answers(1)?;
    nodes[0].host.ip("link set switch up")?;
    site.run(1, "drain")?;
    answers(0)?;
    site.run(1, "undrain")?;
    Fault::PowerLoss.inject(cluster, INSTANCE, 0)?;
    answers(1)?;
    site.shows(1, "degraded", &["member_unreachable", "paused"])?;
    assert_eq!(observer.stop()?.duplicates(VIP, Returns::AtMost(2)), []);
    Ok(())
}

#[test]
fn a_weighted_endpoint_that_fails_on_the_holder_moves_the_vip_and_ends_the_margin() -> Result<()> {
    let plan = Plan { witness: true, ..Plan::as_shipped(find_binary()?) };
    let mut site = HaproxyPair::start(plan, &format!("{BY_ENDPOINT}weight = -60\n"))?;
    site.cluster.eventually_prints(WITNESS, &["status"], "survives 1 more failure")?;
    site.cluster.wait_for("the endpoint to pass on both directors", |cluster| {
        let mut lines = (0..3).flat_map(|member| cluster.daemon(member)).flat_map(Process::output);
        lines.find(|line| line.contains("passes on a holder and a standby"))
    })?;
    site.stop_proxy(0)?;
    site.cluster.settled_on(INSTANCE, 1)?;
    site.shows(WITNESS, "degraded", &["tracking_warning"])?;
    site.cluster.eventually_prints(WITNESS, &["status"], "one more failure can cause an outage")?;
    site.refuses(1, "ok-to-stop", "endpoint haproxy failed")?;
    site.start_proxy(0)?;
    site.cluster.eventually_prints(WITNESS, &["status"], "survives 1 more failure").map(drop)
}
