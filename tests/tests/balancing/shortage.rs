//! A director runs out of conntrack entries, source ports or descriptors. Its real servers stay up, a
//! dead one is still found, the VIP stays, and `status` names the cause.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::peers::nginx::Nginx;
use leasehold_lab::site::{LATER, NatSite, plan, table};
use leasehold_lab::vm::{Job, inside};
use leasehold_lab::{Host, Result, Scratch, find_binary, until};
use leasehold_tests::http::wait_for_metric;
use leasehold_tests::{root, with_ipvs_and_nftables};

const PORTS: u32 = 64_512;
/// Steps of this size reach each port once, and spread the used ones evenly. In one block, they would
/// make the kernel's short search for a free port fail long before all are used.
const STRIDE: u32 = 39_871;

/// For each family: the VIP, the real servers' network, and the director's address there.
const FAMILIES: [(&str, &str, &str); 2] =
    [(NatSite::VIP, "10.9.0.", "10.9.0.11"), ("fd01::100", "fd09::", "fd09::11")];

/// Each kind of check has a virtual server in each family. `SERVER` stands for the address and port.
const CHECKS: [&str; 6] = [
    r#"type = "tcp""#,
    r#"type = "dns""#,
    r#"type = "udp", reply = "2e2e""#,
    r#"type = "ping""#,
    r#"type = "http", url = [{ path = "/" }]"#,
    r#"type = "misc", script = "/usr/bin/curl -gsfm 2 http://SERVER/", delay_loop_ms = 3000"#,
];

fn with_port(address: &str, port: usize) -> String {
    if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
}

/// Answers each datagram to port 80 as a name server would, until it is dropped.
struct Responder(#[expect(dead_code, reason = "it keeps the thread running")] Arc<UdpSocket>);

impl Responder {
    fn start(host: &Host) -> Result<Self> {
        let socket = Arc::new(host.enter(|| UdpSocket::bind("[::]:80"))?.expect("a free port"));
        socket.set_read_timeout(Some(Duration::from_millis(100))).expect("a timeout");
        let weak = Arc::downgrade(&socket);
        std::thread::spawn(move || {
            let mut bytes = [0; 512];
            while let Some(socket) = weak.upgrade() {
                if let Ok((length, from)) = socket.recv_from(&mut bytes) {
                    bytes[2] |= 0x80;
                    drop(socket.send_to(&bytes[..length], from));
                }
            }
        });
        Ok(Self(socket))
    }
}

/// One director, with these checks of three real servers.
fn start(checks: &[&str]) -> Result<(NatSite, Vec<Option<Responder>>)> {
    let site = NatSite::of(&Plan { directors: 1, ..plan(NatSite::SUBNET, "eth0")? })?;
    let mut responders = Vec::new();
    for (nth, host) in
        (1..).zip(site.real.iter().map(|real| &real.host)).chain([(11, director(&site))])
    {
        host.sysctl("net.ipv6.conf.eth1.disable_ipv6", "0")?;
        host.ip(&format!("address add fd09::{nth}/64 dev eth1 nodad"))?;
        responders.push(Some(Responder::start(host)?));
    }
    director(&site).sysctl("net.ipv6.conf.eth0.disable_ipv6", "0")?;
    director(&site).sysctl("net.ipv6.conf.all.forwarding", "1")?;
    let mut text = String::new();
    for (id, (vip, network, _)) in (1..).zip(FAMILIES) {
        text += &leasehold_lab::cluster::instance(
            &format!("v{id}"),
            id,
            &[vip.parse().expect("a VIP")],
        );
        for (port, check) in (80..).zip(checks) {
            let address = with_port(vip, port);
            text += &format!("[[virtual_server]]\naddress = \"{address}\"\nsource_nat = true\n");
            for real in (1..=3).map(|nth| with_port(&format!("{network}{nth}"), 80)) {
                let check = check.replace("SERVER", &real);
                text += &format!(
                    "[[virtual_server.real_server]]\naddress = \"{real}\"\ncheck = [{{ {check} }}]\n"
                );
            }
        }
    }
    site.cluster.apply("toml", &text)?;
    for nth in 0..3 {
        wait_for(&site.cluster, nth, "/check_results/0/result", &vec!["passed"; checks.len()])?;
    }
    Ok((site, responders))
}

fn director(site: &NatSite) -> &Host {
    &site.cluster.nodes()[0].host
}

/// Waits until a field of the `nth` real server has these values, one for each check, in each family.
fn wait_for(cluster: &Cluster, nth: usize, field: &str, values: &[&str]) -> Result<()> {
    let read = || {
        let status = cluster.status(0)?;
        let of = |server: &serde_json::Value| {
            Some(server["real_servers"][nth].pointer(field)?.as_str()?.to_owned())
        };
        status["virtual_servers"].as_array()?.iter().map(of).collect::<Option<Vec<_>>>()
    };
    let is_right = |found: &Option<Vec<String>>| {
        found.as_ref().is_some_and(|all| all.chunks(values.len()).all(|chunk| chunk == values))
    };
    cluster.eventually(&format!("rs{} to have {values:?}", nth + 1), read, is_right).map(drop)
}

fn wait_for_problem(cluster: &Cluster, member: usize, text: &str) -> Result<String> {
    let mut last = String::new();
    let found = until(text, LATER, || {
        last = cluster.cli(member, &["status"]).ok()?;
        last.contains(text).then(|| last.clone())
    });
    found.inspect_err(|_| eprintln!("{last}"))
}

fn assert_never_down(cluster: &Cluster, servers: &[&str]) -> Result<()> {
    let log = cluster.daemon(0)?.output();
    let blames = |line: &&String| {
        (line.contains(" is down: ") || line.contains(" is dead: "))
            && servers.iter().any(|server| line.contains(&format!(" {server}")))
    };
    assert_eq!(Vec::from_iter(log.iter().filter(blames)), [""; 0]);
    Ok(())
}

/// Writes entries that the kernel can't evict. Meanwhile the `host` tracks no new flow, and forgets
/// those that would expire and make room.
fn write_entries(host: &Host, entries: &str) -> Result<()> {
    let pause = "table inet pause {\n\
        chain in { type filter hook prerouting priority raw; notrack; }\n\
        chain out { type filter hook output priority raw; notrack; }\n}\n";
    host.feed("nft", &["-f", "-"], pause)?;
    // These fail if nothing matches. A check that was under way when conntrack started is tracked
    // from the server's side.
    let protocols = ["icmp", "icmpv6", "112", "udp --dport 80", "tcp --dport 80", "tcp --sport 80"];
    for protocol in protocols {
        let words = Vec::from_iter(["-D", "-p"].into_iter().chain(protocol.split(' ')));
        drop(host.run("conntrack", &words));
    }
    let scratch = Scratch::new()?;
    let file = scratch.join("entries");
    std::fs::write(&file, entries).expect("a file");
    if let Err(error) = host.run("conntrack", &["--load-file", &file.display().to_string()]) {
        assert!(error.to_string().contains("not enough memory"), "{error}");
    }
    host.run("nft", &["delete", "table", "inet", "pause"]).map(drop)
}

fn fill_table(host: &Host) -> Result<()> {
    if inside() {
        // The limit is the whole machine's, so only the virtual one may get another.
        std::fs::write("/proc/sys/net/netfilter/nf_conntrack_max", "2000").expect("a sysctl");
    }
    let max = host.run("sysctl", &["-n", "net.netfilter.nf_conntrack_max"])?;
    let mut entries = String::new();
    for nth in 0..max.trim().parse::<u32>().expect("a number") {
        let client = Ipv4Addr::from_bits(0x6440_0000 + nth);
        let flow = "-d 192.0.2.1 -p udp --sport 9 --dport 9 -t 600 -u SEEN_REPLY,ASSURED";
        writeln!(entries, "-I -s {client} {flow}").expect("a string");
    }
    write_entries(host, &entries)
}

/// Takes these of the director's source ports towards rs1, in each family.
fn use_ports(site: &NatSite, ports: std::ops::Range<u32>) -> Result<()> {
    let mut entries = String::new();
    for (vip, network, own) in FAMILIES {
        let client = if vip.parse::<IpAddr>().is_ok_and(|vip| vip.is_ipv4()) {
            "100.64.0.1"
        } else {
            "fd64::1"
        };
        for port in ports.clone().map(|nth| 1024 + nth * STRIDE % PORTS) {
            let original = format!("-s {client} -d {vip} -p tcp --sport {port} --dport 8080");
            let reply =
                format!("-r {network}1 -q {own} --reply-port-src 80 --reply-port-dst {port}");
            let state = "--state ESTABLISHED -t 600 -u SEEN_REPLY,ASSURED";
            writeln!(entries, "-I {original} {reply} {state}").expect("a string");
        }
    }
    write_entries(director(site), &entries)
}

#[test]
fn a_full_table_hides_no_change_and_takes_no_server_out() -> Result<()> {
    let (mut site, mut responders) = start(&CHECKS)?;
    site.back.isolate(&site.real[2].host)?;
    wait_for(&site.cluster, 2, "/state", &["down"; 6])?;
    fill_table(director(&site))?;
    director(&site).ip("neighbour flush dev eth1")?;
    let status = wait_for_problem(&site.cluster, 0, "is full, so it drops new connections")?;
    assert!(status.contains("nf_conntrack_max"), "{status}");
    // A page and a program can't be checked without an entry.
    let results = ["passed", "passed", "passed", "passed", "error", "error"];
    wait_for(&site.cluster, 0, "/check_results/0/result", &results)?;

    site.back.heal_all()?;
    wait_for(&site.cluster, 2, "/state", &["up", "up", "up", "up", "down", "down"])?;
    site.real[1].stop();
    responders[1] = None;
    wait_for(&site.cluster, 1, "/state", &["down", "down", "down", "up", "down", "down"])?;
    site.back.isolate(&site.real[2].host)?;
    wait_for(&site.cluster, 2, "/state", &["down"; 6])?;
    site.cluster.daemon(0)?.wait_for_line("real server 10.9.0.3 is dead", LATER)?;
    wait_for(&site.cluster, 0, "/check_results/0/result", &results)?;
    assert_never_down(&site.cluster, &["10.9.0.1:80", "10.9.0.1 ", "[fd09::1]", "fd09::1 "])
}

#[test]
fn a_full_table_takes_only_a_dead_server_out_with_ipvs() -> Result<()> {
    with_ipvs_and_nftables(|| {
        let (mut site, _responders) = start(&[r#"type = "tcp", delay_loop_ms = 2000"#])?;
        until("the services", LATER, || {
            table(&site.cluster, 0).ok().filter(|rows| rows.len() == 8)
        })?;
        fill_table(director(&site))?;
        wait_for_problem(&site.cluster, 0, "is full, so it drops new connections")?;
        site.real[1].stop();
        wait_for(&site.cluster, 1, "/state", &["down"])?;
        assert_never_down(&site.cluster, &["10.9.0.1:80", "[fd09::1]", "10.9.0.3:80", "[fd09::3]"])
    })
}

#[test]
fn source_ports_are_named_from_70_per_cent_and_their_lack_takes_no_server_out() -> Result<()> {
    let (mut site, _responders) = start(&[CHECKS[0], CHECKS[4]])?;
    let servers = "source ports for real servers 10.9.0.1:80, [fd09::1]:80";
    let most = PORTS * 72 / 100;
    use_ports(&site, 0..most)?;
    let status = wait_for_problem(&site.cluster, 0, &format!("70 % of its {servers}"))?;
    assert!(status.contains("source_nat = \"vip\""), "{status}");
    let metric = r#"leasehold_real_server_source_ports_used{real_server="10.9.0.1:80"}"#;
    wait_for_metric(&site.cluster, 0, metric, 42_000.0..50_000.0)?;

    use_ports(&site, most..PORTS)?;
    wait_for_problem(&site.cluster, 0, &format!("run out of {servers}"))?;
    wait_for(&site.cluster, 0, "/check_results/0/result", &["passed", "error"])?;
    assert_never_down(&site.cluster, &["10.9.0.", "[fd09::"])?;
    site.real[0].stop();
    wait_for(&site.cluster, 0, "/state", &["down"; 2])?;

    site.real[0].start_again()?;
    director(&site).run("conntrack", &["-F"])?;
    site.cluster.eventually_prints(0, &["health"], "OK").map(drop)
}

#[test]
fn a_lack_of_descriptors_takes_no_server_out_and_hides_no_dead_one() -> Result<()> {
    let (mut site, _responders) = start(&[CHECKS[0], CHECKS[4]])?;
    let host = director(&site).clone();
    let pid = site.cluster.daemon(0)?.pid().to_string();
    let limit = |files: u32| host.run("prlimit", &["--pid", &pid, &format!("--nofile={files}:")]);
    limit(3)?;
    site.cluster.daemon(0)?.wait_for_line("it has run out of file descriptors", LATER)?;
    site.cluster.daemon(0)?.wait_for_line("because this host has run out of file", LATER)?;
    site.real[1].stop();
    site.cluster.daemon(0)?.wait_for_line("[fd09::2]:80 of fd01::100 81 is down", LATER)?;
    limit(1024)?;
    wait_for(&site.cluster, 0, "/check_results/0/result", &["passed"; 2])?;
    assert_never_down(&site.cluster, &["10.9.0.1:80", "[fd09::1]", "10.9.0.3:80", "[fd09::3]"])
}

#[test]
fn a_holder_with_a_full_table_keeps_its_lease_and_sends_adverts() -> Result<()> {
    let site = NatSite::start()?;
    let cluster = &site.cluster;
    let _local: Vec<_> =
        cluster.nodes().iter().map(|node| Nginx::start(&node.host)).collect::<Result<_>>()?;
    let tracking = "client_check = 80\ntrack_endpoint = { web = {} }\ntrack_script = { web = {} }\n\
        [endpoint.web]\nurl = \"http://127.0.0.1/\"\n\
        [script.web]\nscript = \"/usr/bin/curl -sfm 1 http://127.0.0.1/\"\ntimeout_ms = 5000\n\
        [[virtual_server]]";
    let config = NatSite::config("rr", [1; 3], "check = \"tcp\"");
    cluster.apply("toml", &config.replace("[[virtual_server]]", tracking))?;
    let holder = cluster.settled(NatSite::INSTANCE)?;
    cluster.eventually_prints(holder, &["health"], "OK")?;
    let epoch = || cluster.instance(NatSite::INSTANCE).map(|instance| instance["epoch"].clone());
    let before = epoch();
    let host = &cluster.nodes()[holder].host;
    let other = (holder + 1) % 3;

    fill_table(host)?;
    let status = wait_for_problem(cluster, other, "The load would follow, so the instance stays")?;
    assert!(!status.contains("real server") && !status.contains("gateway"), "{status}");
    let doctor = cluster.cli(holder, &["doctor"]).expect_err("clients are refused").to_string();
    assert!(doctor.contains("nf_conntrack_max") && !doctor.contains("gateway"), "{doctor}");
    let adverts = r#"leasehold_adverts_received_total{vrrp_instance="VI_1"}"#;
    let received = leasehold_tests::http::metric(&cluster.nodes()[other].host, adverts);
    wait_for_metric(cluster, other, adverts, received.expect("a counter") + 8.0..)?;

    host.run("conntrack", &["-D", "-d", "192.0.2.1"])?;
    wait_for_problem(cluster, other, "OK: ")?;
    assert!(before.as_ref().is_some_and(serde_json::Value::is_u64) && epoch() == before);
    Ok(())
}

/// The limits and the module belong to the whole machine, so this always runs in the virtual one.
#[test]
fn a_director_sizes_the_tables_unless_the_operator_has_with_ipvs() -> Result<()> {
    let script = include_str!("../../data/table-sizes.sh");
    let binary = find_binary()?.display().to_string();
    let unit = root().join("node/systemd/leasehold.service").display().to_string();
    let ended = Job::new(["sh", "-c", script, "sh", &binary, &unit]).run()?;
    assert_eq!(ended.status, 0, "{}", ended.output);
    Ok(())
}
