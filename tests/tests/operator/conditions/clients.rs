//! A holder fails its clients in ways that only the other members can see. With `--nocapture`, the
//! tests print how soon each way is shown.

use std::fmt::Write;
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::peers::nginx::Nginx;
use leasehold_lab::peers::web::ask;
use leasehold_lab::site::NatSite;
use leasehold_lab::{Host, Result, find_binary};
use serde_json::Value;

use super::views::{assert_in_all_views, assert_shown, is_served, wait_for};

const URL: &str = "client_check = \"http://192.168.1.100/\"";
const SHOWN_WITHIN: Duration = Duration::from_secs(10);

/// nginx runs on every director, and ds1 is preferred.
pub(super) struct NginxCluster {
    pub(super) cluster: Cluster,
    pub(super) servers: Vec<Nginx>,
}

pub(super) fn config(settings: &str) -> String {
    format!(
        "[instance.web]\nvirtual_router_id = 51\ninterface = \"eth0\"\n\
         virtual_ipaddress = [\"192.168.1.100/24\"]\ndirector.ds1.priority = 150\n{settings}\n"
    )
}

impl NginxCluster {
    pub(super) fn start(settings: &str) -> Result<Self> {
        Self::of(Cluster::start(&Plan::new(find_binary()?))?, settings)
    }

    pub(super) fn of(cluster: Cluster, settings: &str) -> Result<Self> {
        let servers = cluster.nodes().iter().map(|node| Nginx::start(&node.host));
        let servers = servers.collect::<Result<_>>()?;
        cluster.apply("toml", &config(settings))?;
        cluster.settled_on("web", 0)?;
        wait_for(&cluster, "ok", "")?;
        Ok(Self { cluster, servers })
    }

    pub(super) fn host(&self, member: usize) -> &Host {
        &self.cluster.nodes()[member].host
    }

    pub(super) fn epoch(&self) -> Value {
        self.cluster.instance("web").expect("a status")["epoch"].clone()
    }

    /// Asserts that the VIP stays, and that all members keep this verdict.
    pub(super) fn assert_steady(&self, verdict: &str, span: Duration) {
        let (epoch, begun) = (self.epoch(), Instant::now());
        for member in (0..3).cycle().take_while(|_| begun.elapsed() < span) {
            let status = self.cluster.status(member).expect("a status");
            let seen = (&status["health"]["verdict"], &status["instances"][0]["epoch"]);
            assert_eq!(seen, (&verdict.into(), &epoch), "after {:?}: {status}", begun.elapsed());
            // Sleeps to pace the polls.
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Waits until ds1 has answered two probes of each other member.
    fn wait_for_probes(&self) -> Result<()> {
        for node in &self.cluster.nodes()[1..] {
            let peer = node.port.v4.expect("an address");
            add_rule(self.host(0), OUTPUT, &format!("ip saddr VIP ip daddr {peer} counter"))?;
        }
        self.cluster.wait_for("the members' probes", |_| {
            let rules = self.host(0).run("nft", &["list table ip fault"]).ok()?;
            (!rules.contains("packets 0 ") && !rules.contains("packets 1 ")).then_some(())
        })?;
        remove_rules(self.host(0), OUTPUT)
    }

    /// Checks the views of a fault that has just begun, and again after `repair`.
    #[expect(clippy::print_stdout, reason = "the record of each way")]
    fn assert_shows(
        &self,
        way: &str,
        [verdict, code]: [&str; 2],
        repair: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let (begun, epoch) = (Instant::now(), self.epoch());
        assert!(!is_served(&self.cluster), "{way}");
        wait_for(&self.cluster, verdict, code)?;
        let shown = begun.elapsed();
        assert_in_all_views(&self.cluster, verdict, code)?;
        println!(
            "{way}: {verdict} after {shown:.1?}, all views read after {:.1?}",
            begun.elapsed()
        );
        assert!(shown < SHOWN_WITHIN, "{way}: {shown:?}");
        repair()?;
        assert_eq!(self.epoch(), epoch, "{way}");
        wait_for(&self.cluster, "ok", "")
    }
}

/// An nftables family, and a chain's type and hook.
type Chain = (&'static str, &'static str);
const INPUT: Chain = ("ip", "filter hook input");
const OUTPUT: Chain = ("ip", "filter hook output");
const NAT: Chain = ("ip", "nat hook prerouting");
const SWITCH: Chain = ("bridge", "filter hook forward");

fn add_rule(host: &Host, (family, hook): Chain, rule: &str) -> Result<()> {
    let rule = rule.replace("VIP", NatSite::VIP);
    let table = format!(
        "table {family} fault {{\nchain rules {{\ntype {hook} priority 0\n{rule}\n}}\n}}\n"
    );
    host.feed("nft", &["-f", "-"], &table).map(drop)
}

fn remove_rules(host: &Host, (family, _): Chain) -> Result<()> {
    host.run("nft", &["delete", "table", family, "fault"]).map(drop)
}

#[test]
fn by_default_a_vip_that_stops_answering_is_shown_and_stays() -> Result<()> {
    let site = NginxCluster::start("")?;
    let (holder, switch) = (site.host(0), site.cluster.lan.bridge());
    let shown = ["degraded", "ping_unanswered"];
    site.wait_for_probes()?;
    for (way, host, chain, rule) in [
        ("the port drops the VIP as a source", switch, SWITCH, "ip saddr VIP drop"),
        ("the switch drops traffic to the VIP", switch, SWITCH, "ip daddr VIP drop"),
        ("the firewall drops the VIP", holder, INPUT, "ip daddr VIP drop"),
    ] {
        add_rule(host, chain, rule)?;
        site.assert_shows(way, shown, || remove_rules(host, chain))?;
    }
    let rule = |verb| holder.ip(&format!("rule {verb} from {} blackhole", NatSite::VIP)).map(drop);
    rule("add")?;
    site.assert_shows("a routing rule discards the replies", shown, || rule("del"))
}

#[test]
fn a_full_conntrack_table_is_named() -> Result<()> {
    let site = NginxCluster::start("")?;
    let holder = site.host(0);
    site.wait_for_probes()?;
    // Only the VIP is tracked, so that no entry expires and makes room.
    let rules = "table ip tracking {\n\
        chain in { type filter hook prerouting priority raw; ip daddr != 192.168.1.100 notrack; }\n\
        chain out { type filter hook output priority raw; ip saddr != 192.168.1.100 notrack; }\n\
        chain filter { type filter hook input priority 0; ct state invalid drop; }\n}\n";
    let max = holder.run("sysctl", &["-n", "net.netfilter.nf_conntrack_max"])?;
    let mut entries = String::new();
    for nth in 0..max.trim().parse::<u32>().expect("a number") {
        let client = std::net::Ipv4Addr::from_bits(0x0a00_0000 + nth);
        let flow = "-d 192.168.1.100 -p udp --sport 9 --dport 9 -t 600 -u SEEN_REPLY,ASSURED";
        writeln!(entries, "-I -s {client} {flow}").expect("a string");
    }
    holder.feed("conntrack", &["--load-file", "-"], &entries)?;
    wait_for(&site.cluster, "degraded", "conntrack_full")?;
    holder.feed("nft", &["-f", "-"], rules)?;
    site.assert_shows("the conntrack table is full", ["down", "ping_unanswered"], || {
        site.cluster.eventually_prints(2, &["explain", "web"], "nf_conntrack_max")?;
        holder.run("conntrack", &["-F"]).map(drop)
    })
}

#[test]
fn a_failing_service_is_shown_and_stays_during_a_pause() -> Result<()> {
    let site = NginxCluster::start(URL)?;
    let (holder, shown) = (site.host(0), ["down", "client_check_failed"]);
    site.cluster.cli(0, &["pause", "10m"])?;
    for (way, chain, rule) in [
        ("the firewall drops the service", INPUT, "tcp dport 80 drop"),
        ("a stray rule redirects the service", NAT, "tcp dport 80 redirect to :81"),
        ("only handshakes get through", OUTPUT, "tcp sport 80 ip length > 100 drop"),
    ] {
        add_rule(holder, chain, rule)?;
        site.assert_shows(way, shown, || remove_rules(holder, chain))?;
    }
    let server = site.servers[0].process();
    server.freeze_tree()?;
    site.assert_shows("the service hangs", shown, || {
        server.thaw_tree();
        Ok(())
    })?;
    server.kill_tree()?;
    let mut restarted = None;
    site.assert_shows("the service is dead", shown, || {
        restarted = Some(Nginx::start(holder)?);
        Ok(())
    })
}

#[test]
fn a_failed_check_gives_each_director_its_turn_until_clients_are_served() -> Result<()> {
    let plan = Plan { directors: 2, witness: true, ..Plan::new(find_binary()?) };
    let site = NginxCluster::of(Cluster::start(&plan)?, "client_check = 80")?;
    let cluster = &site.cluster;
    let mistyped = cluster.apply_with("toml", &config("client_check = 88"), &["--keep-serving"]);
    let refusal = mistyped.expect_err("nothing listens there").to_string();
    assert!(
        refusal.contains("client check fails: cannot connect to 192.168.1.100:88"),
        "{refusal}"
    );

    site.wait_for_probes()?;
    for director in [1, 0] {
        add_rule(site.host(director), INPUT, "tcp dport 80 reject")?;
    }
    cluster.eventually_prints(2, &["events"], "the client check failed on ds2")?;
    cluster.eventually_prints(2, &["status"], "which get another turn within")?;
    assert!(!is_served(cluster));

    remove_rules(site.host(1), INPUT)?;
    cluster.wait_for("the next round", |_| is_served(cluster).then_some(()))?;
    cluster.settled_on("web", 1)?;
    assert_shown(cluster, "degraded", "client_check_failed_before")?;
    cluster.eventually_prints(2, &["explain", "web"], "run `leasehold move web --to ds1`")?;

    remove_rules(site.host(0), INPUT)?;
    cluster.cli(0, &["move", "web", "--to", "ds1"])?;
    cluster.settled_on("web", 0)?;
    assert!(is_served(cluster));
    wait_for(cluster, "ok", "")
}

#[test]
fn a_network_that_blocks_pings_from_the_start_is_no_alarm() -> Result<()> {
    let cluster = Cluster::start(&Plan::new(find_binary()?))?;
    add_rule(cluster.lan.bridge(), SWITCH, "ip daddr VIP ip protocol icmp counter drop")?;
    let site = NginxCluster::of(cluster, "")?;
    site.assert_steady("ok", SHOWN_WITHIN);
    let rules = site.cluster.lan.bridge().run("nft", &["list table bridge fault"])?;
    assert!(!rules.contains("packets 0 "), "{rules}");
    Ok(())
}

/// `LOSS_SECONDS=1800` makes this a soak test.
#[test]
fn a_busy_cluster_that_loses_packets_raises_no_alarm() -> Result<()> {
    let seconds = std::env::var("LOSS_SECONDS").map_or(10, |text| text.parse().expect("a number"));
    let pinged = "[instance.www]\nvirtual_router_id = 52\ninterface = \"eth0\"\n\
                  virtual_ipaddress = [\"192.168.1.101/24\"]\ndirector.ds2.priority = 150";
    let cluster = Cluster::start(&Plan::as_shipped(find_binary()?))?;
    let site = NginxCluster::of(cluster, &format!("{URL}\n{pinged}"))?;
    let Cluster { client, lan, .. } = &site.cluster;
    site.cluster.settled_on("www", 1)?;
    let other_epoch = || site.cluster.instance("www").expect("a status")["epoch"].clone();
    let before = other_epoch();
    add_rule(lan.bridge(), SWITCH, "numgen random mod 100 < 5 counter drop")?;
    let (span, begun) = (Duration::from_secs(seconds), Instant::now());
    let served: usize = std::thread::scope(|scope| {
        let requests = || {
            let replies = std::iter::repeat_with(|| ask(client, [192, 168, 1, 100].into()));
            replies.take_while(|_| begun.elapsed() < span).flatten().count()
        };
        let clients: Vec<_> = (0..16).map(|_| scope.spawn(requests)).collect();
        site.assert_steady("ok", span);
        clients.into_iter().map(|client| client.join().expect("a thread")).sum()
    });
    let rules = lan.bridge().run("nft", &["list table bridge fault"])?;
    println!("{served} requests in {seconds} s, with these losses:\n{rules}");
    assert!(served > 0 && !rules.contains("packets 0 "));
    assert_eq!(other_epoch(), before);
    Ok(())
}
