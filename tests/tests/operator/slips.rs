//! Slips in the cluster file, each reloaded under a steady client. With `--nocapture`, the test prints
//! what each reload said, and the outage.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::peers::nginx::Nginx;
use leasehold_lab::peers::web;
use leasehold_lab::site::{NatSite, plan};
use leasehold_lab::{Host, Result, until};
use leasehold_tests::{assert_outages_below, proven_ms};

use super::keep_serving::said;
use Expected::{Harmless, Refused, RemovesPool};

const FILE: &str = "/etc/leasehold/cluster.toml";
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));

/// How long the client goes on after an accepted slip: two failures of any check below.
const WATCHED_FOR: Duration = Duration::from_millis(1200);

const GOOD: &str = r#"
[instance.web]
virtual_router_id = 51
interface = "eth0"
virtual_ipaddress = ["192.168.1.100/24", { address = "10.9.0.254/24", dev = "eth1" }]
director.ds1.priority = 150
virtual_routes = ["blackhole 192.168.7.0/25"]
track_gateway = ["192.168.1.254"]
track_interface = { eth1 = {} }
track_endpoint = { proxy = {} }
track_script = { key = {} }
track_process = { proxy = {} }
track_file = { maintenance = 0 }

[endpoint.proxy]
url = "http://127.0.0.1:80/index.html"
timeout_ms = 5000

[script.key]
script = "/usr/bin/test -r /etc/leasehold/secret"
user = "root"
timeout_ms = 4000

[process.proxy]
process = "nginx"

[file.maintenance]
file = "/run/maintenance"

[[virtual_server]]
address = "192.168.1.100:80"
lb_algo = "rr"
lb_kind = "NAT"
real_server = [
  { address = "10.9.0.1:80", weight = 2, check = [{ type = "http", url = [{ path = "/" }] }] },
  { address = "10.9.0.2:80", weight = 2, check = [{ type = "http", url = [{ path = "/" }] }] },
]

[instance.mail]
virtual_router_id = 52
interface = 'eth0'
virtual_ipaddress = ["192.168.1.25/24"]
"#;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Refused,
    /// Applied, and the client notices nothing.
    Harmless,
    /// Applied, because it looks like a deliberate removal of the client's virtual server.
    RemovesPool,
}

/// As a replacement: the file ends before the text.
const CUT: &str = "<end>";

/// The slip, the right and the wrong text, the result, and a part of the message.
#[rustfmt::skip]
const SLIPS: &[(&str, &str, &str, Expected, &str)] = &[
    ("an endpoint's port", "1:80/index", "1:88/index", Refused, "ds2: fault: endpoint proxy"),
    ("an endpoint's path", "index.html", "index.htm", Refused, "404"),
    ("an endpoint's scheme", "http://", "https://", Refused, "TLS"),
    ("a script's argument", "/secret", "/secrets", Refused, "script key exited with 1"),
    ("a script's user is left out", "user = \"root\"", "", Refused, "script key exited with 1"),
    ("a script's user", "\"root\"", "\"rot\"", Harmless, "user rot does not exist"),
    ("a script's path", "bin/test", "bin/tets", Harmless, "ds1, ds2: script key did not start"),
    ("a process's name", "\"nginx\"", "\"ngnix\"", Refused, "found 0"),
    ("a tracked file's path", "/run/maintenance", "/proc/sys/kernel/pid_max", Refused, "instead of 0"),
    ("a reversed check", "key = {}", "key = { reverse = true }", Refused, "must not be"),
    ("a missing interface", "\"eth0\"", "\"eht0\"", Refused, "eht0 is down or missing"),
    ("another interface", "\"eth0\"", "\"eth1\"", Refused, "does not answer on eth1"),
    ("a tracked interface", "eth1 = {}", "eth2 = {}", Refused, "eth2 is down or missing"),
    ("a gateway's address", "1.254", "1.245", Refused, "192.168.1.245 does not answer"),
    ("a route", "7.0/25", "1.0/25", Refused, "hides the VIP's network"),
    ("a short prefix", "100/24", "100/2", Harmless, "check the prefix"),
    ("no prefix", "100/24", "100", Harmless, "is now active"),
    ("the address of a pool's VIP", "1.100/24", "1.10/24", Refused, "192.168.1.100"),
    ("a VIP's address", "1.25/", "1.52/", Harmless, "removed: 192.168.1.25 of mail"),
    ("the router's address as a VIP", "1.25/", "1.254/", Refused, "is the default gateway"),
    ("a new name and a missing interface", "web]\nvirtual_router_id = 51\ninterface = \"eth0",
        "www]\nvirtual_router_id = 51\ninterface = \"eth", Refused, "100 of web would go down"),
    ("an instance's name", "instance.web", "instance.wbe", Harmless, "is now active"),
    ("the real servers' port", ":80\", w", ":88\", w", Refused, "ds2: real server 10.9.0.1:88"),
    ("one real server's port", "0.2:80", "0.2:88", Harmless, "real server 10.9.0.2:88 fails"),
    ("a health check's path", "\"/\"", "\"/helth\"", Refused, "192.168.1.100:80 would go down"),
    ("the weights", "weight = 2", "weight = 0", Refused, "192.168.1.100:80 would go down"),
    ("a file cut off in a line", "0.2:80", CUT, Refused, "cluster.toml:"),
    ("a file cut off before the checks", "[endpoint.", CUT, Refused, "cluster.toml:"),
    ("a file cut off in a pool", "real_server", CUT, Refused, "192.168.1.100:80"),
    ("a file cut off before an instance", "[instance.mail", CUT, Harmless, "removed: 192.168.1.25"),
    ("a pool's port", "100:80", "100:88", RemovesPool, "removed: virtual server 192.168.1.100:80"),
];

#[test]
fn no_slip_takes_down_a_vip_that_the_file_still_lists() -> Result<()> {
    let plan = plan(NatSite::SUBNET, "eth0")?;
    let site = NatSite::of(&Plan { directors: 2, witness: true, cluster_file: true, ..plan })?;
    let (cluster, router, mut proxies) = (&site.cluster, Host::new("router")?, Vec::new());
    cluster.lan.attach(&router, "eth0", 254)?;
    for node in &cluster.nodes()[..2] {
        node.host.ip("route replace default via 192.168.1.254")?;
        proxies.push(Nginx::start(&node.host)?);
    }
    let file = cluster.nodes()[1].host.file(FILE);
    let members = fs::read_to_string(&file).expect("the file");
    let write = |config: &str| fs::write(&file, format!("{members}{config}")).expect("the file");
    let restore = |command| {
        write(GOOD);
        cluster.cli(1, &[command])?;
        cluster.settled_on("web", 0)?;
        cluster.wait_for_holder("mail")?;
        cluster.client.enter(|| until("a reply", SOON, request))?
    };
    restore("apply")?;
    let mut unexpected = Vec::new();
    for (nth, &(slip, right, wrong, expected, message)) in (1..).zip(SLIPS) {
        let (start, _) = GOOD.split_once(right).expect(slip);
        write(&if wrong == CUT { start.to_owned() } else { GOOD.replace(right, wrong) });
        println!("{nth}. {slip}: {right:?} -> {wrong:?}");
        let history = cluster.cli(1, &["history"])?;
        let is_as_expected = reload_under_client(cluster, expected, message)?;
        let is_applied = cluster.cli(1, &["history"])? != history;
        if !is_as_expected || is_applied == (expected == Refused) {
            unexpected.push(slip);
        }
        if is_applied {
            restore("reload")?;
        }
    }
    assert!(unexpected.is_empty(), "{unexpected:?}");
    Ok(())
}

/// Returns whether the message, the lease and the requests were as expected.
#[expect(clippy::print_stdout, reason = "the record of each slip")]
fn reload_under_client(cluster: &Cluster, expected: Expected, message: &str) -> Result<bool> {
    let epoch = || {
        cluster.instance("web").or_else(|| cluster.instance("wbe")).map(|web| web["epoch"].clone())
    };
    let before = epoch();
    let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
    observer.wait_for_all(SOON)?;
    let cli = cluster.member_cli(1);
    let reload = std::thread::spawn(move || said(&cli, "reload", None));
    let lingers = if expected == Refused { Duration::ZERO } else { WATCHED_FOR };
    let (sent, failed) = cluster.client.enter(|| {
        let (mut sent, mut failed, mut ended) = (0, 0, None::<Instant>);
        while ended.is_none_or(|at| at.elapsed() < lingers) {
            (sent, failed) = (sent + 1, failed + u32::from(request().is_none()));
            ended = ended.or_else(|| reload.is_finished().then(Instant::now));
            // Sleeps to pace the client.
            std::thread::sleep(Duration::from_millis(10));
        }
        (sent, failed)
    })?;
    let (output, seen) = (reload.join().expect("no panic")?, observer.stop()?);
    let gap = seen.worst_outage(0).as_ref().map_or(0.0, proven_ms);
    println!(
        "{output}longest gap in ARP replies: {gap:.0} ms; {failed} of {sent} requests failed\n"
    );
    assert_outages_below(&seen, 0, Duration::from_millis(500));
    Ok(output.contains(message)
        && output.ends_with(if expected == Refused { "exit 1\n" } else { "exit 0\n" })
        && epoch() == before
        && (failed > 0) == (expected == RemovesPool))
}

/// Succeeds if a real server answers at the VIP.
fn request() -> Option<()> {
    let (_, body) = web::get(VIP, Duration::from_secs(4)).ok()?;
    body.starts_with("rs").then_some(())
}
