//! VRRP between Leasehold and Debian's keepalived. Each accepts the other's adverts, and the lease
//! decides which director is master.

use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::peers::keepalived::Keepalived;
use leasehold_lab::{Host, Port, Result, Returns, Signal, find_binary, until};

const INSTANCE: &str = "VI_1";
/// keepalived's master-down interval at priority 100, plus a margin for a busy machine.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(4);

/// One variant of VRRP: version, authentication, address family and transport.
struct Kind {
    name: &'static str,
    vip: &'static str,
    /// Settings for Leasehold's instance.
    ours: &'static str,
    /// Settings for keepalived's instance.
    theirs: &'static str,
    unicast: bool,
}

const KINDS: [Kind; 5] = [
    Kind {
        name: "version 2 with a password",
        vip: "192.168.1.100",
        ours: "authentication = { auth_type = \"PASS\", auth_pass = \"1111\" }\n",
        theirs: "    version 2\n    advert_int 1\n    authentication {\n        auth_type PASS\n        \
                 auth_pass 1111\n    }\n",
        unicast: false,
    },
    Kind {
        name: "version 2 with an authentication header",
        vip: "192.168.1.101",
        ours: "authentication = { auth_type = \"AH\", auth_pass = \"1111\" }\n",
        theirs: "    version 2\n    advert_int 1\n    authentication {\n        auth_type AH\n        \
                 auth_pass 1111\n    }\n",
        unicast: false,
    },
    Kind {
        name: "version 3",
        vip: "192.168.1.102",
        ours: "version = 3\nadvert_int_ms = 500\n",
        theirs: "    version 3\n    advert_int 0.5\n",
        unicast: false,
    },
    Kind {
        name: "version 3 over IPv6",
        vip: "fd77::100",
        ours: "version = 3\n",
        theirs: "    version 3\n    advert_int 1\n",
        unicast: false,
    },
    Kind {
        name: "version 2 to peers",
        vip: "192.168.1.103",
        ours: "",
        theirs: "    version 2\n    advert_int 1\n",
        unicast: true,
    },
];

/// A cluster, and a host for keepalived on the same link.
struct ClusterWithKeepalived {
    cluster: Cluster,
    host: Host,
    port: Port,
}

impl ClusterWithKeepalived {
    fn start() -> Result<Self> {
        let plan =
            Plan { subnet6: Some("fd77::/64"), logs_grants: true, ..Plan::new(find_binary()?) };
        let cluster = Cluster::start(&plan)?;
        let host = Host::new("neighbour")?;
        let port = cluster.lan.attach(&host, "eth0", 60)?;
        Ok(Self { cluster, host, port })
    }

    /// Applies Leasehold's instance, with priority 150.
    fn apply(&self, kind: &Kind, more: &str) -> Result<()> {
        let prefix = if kind.vip.contains(':') { 64 } else { 24 };
        let peers = if kind.unicast {
            let ours = self.cluster.nodes().iter().filter_map(|node| node.port.v4);
            let all: Vec<_> =
                ours.chain(self.port.v4).map(|address| format!("\"{address}\"")).collect();
            format!("unicast_peer = [{}]\n", all.join(", "))
        } else {
            String::new()
        };
        let text = format!(
            "[instance.{INSTANCE}]\nvirtual_router_id = 51\ninterface = \"eth0\"\n\
             priority = 150\nvirtual_ipaddress = [\"{}/{prefix}\"]\n{}{peers}{more}",
            kind.vip, kind.ours
        );
        self.cluster.apply("toml", &text).map(drop)
    }

    fn neighbour(&self, kind: &Kind, priority: u8) -> Result<Keepalived> {
        let peers = match (kind.unicast, self.port.v4) {
            (true, Some(own)) => {
                let ours = self.cluster.nodes().iter().filter_map(|node| node.port.v4);
                let ours: String = ours.map(|address| format!("        {address}\n")).collect();
                format!("    unicast_src_ip {own}\n    unicast_peer {{\n{ours}    }}\n")
            }
            (true | false, _) => String::new(),
        };
        let prefix = if kind.vip.contains(':') { 64 } else { 24 };
        let text = format!(
            "vrrp_instance {INSTANCE} {{\n    state BACKUP\n    interface eth0\n    \
             virtual_router_id 51\n    priority {priority}\n{}{peers}    virtual_ipaddress {{\n        \
             {}/{prefix}\n    }}\n}}\n",
            kind.theirs, kind.vip
        );
        Keepalived::start(&self.host, &text)
    }

    /// Removes the instance, so that the directors release its VIP.
    fn release(&self) -> Result<()> {
        let other = "[instance.OTHER]\nvirtual_router_id = 7\ninterface = \"eth0\"\n\
                     virtual_ipaddress = [\"192.168.1.200/24\"]\n";
        self.cluster.apply("toml", other).map(drop)
    }

    fn wait_for_holder(&self) -> Result<usize> {
        self.cluster.wait_for_holder(INSTANCE)
    }
}

/// keepalived stays backup while a director holds the VIP. keepalived takes over when the cluster
/// releases the VIP, and yields when the cluster returns. If keepalived has the higher priority, it
/// keeps the VIP while it runs. Two directors never reply at once.
fn beside_keepalived(site: &ClusterWithKeepalived, kind: &Kind) -> Result<()> {
    let vip: IpAddr = kind.vip.parse().expect("an address");
    site.apply(kind, "foreign_master = \"yield\"\n")?;
    let observer = site.cluster.lan.observe(&site.cluster.client, &[vip])?;
    let holder = site.wait_for_holder()?;
    observer.wait_for(vip, Some(site.cluster.nodes()[holder].port.mac), SOON)?;

    let theirs = site.neighbour(kind, 100)?;
    theirs.process().wait_for_line("Entering BACKUP STATE", SOON)?;
    let early = theirs.process().wait_for_line("Entering MASTER STATE", TAKEOVER_TIMEOUT);
    assert!(early.is_err(), "{}: it took what we hold: {early:?}", kind.name);

    let mark = theirs.process().mark();
    site.release()?;
    theirs.process().wait_for_line_after(mark, "Entering MASTER STATE", SOON)?;
    observer.wait_for(vip, Some(site.port.mac), SOON)?;

    let mark = theirs.process().mark();
    site.apply(kind, "foreign_master = \"yield\"\n")?;
    theirs.process().wait_for_line_after(mark, "Entering BACKUP STATE", SOON)?;
    let holder = site.wait_for_holder()?;
    observer.wait_for(vip, Some(site.cluster.nodes()[holder].port.mac), SOON)?;
    drop(theirs);

    let theirs = site.neighbour(kind, 200)?;
    theirs.process().wait_for_line("Entering MASTER STATE", SOON)?;
    observer.wait_for(vip, Some(site.port.mac), SOON)?;
    let explained = site.cluster.wait_for("nobody of ours to hold it", |this| {
        let text = this.cli(0, &["explain", INSTANCE]).ok()?;
        let has_no_holder = text.lines().next()?.contains("no holder");
        (has_no_holder && text.contains("it yields to routers outside the cluster")).then_some(text)
    })?;
    assert!(explained.contains("with priority 200"), "{explained}");

    theirs.process().kill(Signal::SIGTERM)?;
    let holder = site.wait_for_holder()?;
    observer.wait_for(vip, Some(site.cluster.nodes()[holder].port.mac), SOON)?;
    theirs.process().wait(SOON)?;

    let seen = observer.stop()?;
    let among_ours = seen.duplicates(vip, Returns::Granted(&site.cluster.grants(INSTANCE)?));
    let theirs = site.port.mac;
    let among_ours: Vec<_> = among_ours
        .iter()
        .filter(|duplicate| duplicate.mac != theirs && duplicate.holder != theirs)
        .collect();
    assert!(among_ours.is_empty(), "{}: {among_ours:#?}\n{:#?}", kind.name, seen.reply_runs(vip));
    Ok(())
}

#[test]
fn keepalived_and_we_take_turns() -> Result<()> {
    let site = ClusterWithKeepalived::start()?;
    for kind in &KINDS {
        beside_keepalived(&site, kind)?;
    }
    Ok(())
}

/// Checks what `tcpdump` prints for adverts with a custom multicast group and VRID.
#[test]
fn adverts_use_the_configured_multicast_group_and_vrid() -> Result<()> {
    let site = ClusterWithKeepalived::start()?;
    site.cluster.apply(
        "toml",
        "[global]\nvrrp_mcast_group4 = \"224.100.100.100\"\n\
         [instance.VI_1]\nvirtual_router_id = 88\ninterface = \"eth0\"\n\
         virtual_ipaddress = [\"192.168.1.100/24\"]\n\
         authentication = { auth_type = \"PASS\", auth_pass = \"1111\" }\n\
         [instance.VI_1.director.ds1]\npriority = 100\n\
         [instance.VI_1.director.ds2]\npriority = 90\n",
    )?;
    site.cluster.wait_for("the first by priority", |this| {
        (this.holder(INSTANCE) == Some(0)).then_some(())
    })?;
    let listen = || {
        let args = ["-nn", "-t", "-i", "eth0", "-c", "2", "ip", "proto", "112"];
        site.cluster.client.run("tcpdump", &args)
    };
    let line = |director: usize, priority: u8| {
        let source = site.cluster.nodes()[director].port.v4.expect("an address");
        format!(
            "IP {source} > 224.100.100.100: VRRPv2, Advertisement, vrid 88, prio {priority}, \
             authtype simple, intvl 1s, length 20"
        )
    };
    let captured = listen()?;
    assert_eq!(captured.trim().lines().collect::<Vec<_>>(), [line(0, 100), line(0, 100)]);
    site.cluster.daemon(0)?.kill_tree()?;
    let captured = until("the second by priority", SOON, || {
        let captured = listen().ok()?;
        captured.lines().all(|advert| advert == line(1, 90)).then_some(captured)
    })?;
    assert_eq!(captured.lines().count(), 2, "nobody else speaks: {captured}");
    Ok(())
}

/// If the daemon is killed, the guard sends the priority 0 advert.
#[test]
fn priority_0_follows_a_kill_of_the_daemon() -> Result<()> {
    let site = ClusterWithKeepalived::start()?;
    site.apply(&KINDS[0], "")?;
    let holder = site.wait_for_holder()?;
    let source = site.cluster.nodes()[holder].port.v4.expect("an address").to_string();
    let client = site.cluster.client.clone();
    std::thread::scope(|scope| {
        let args = ["-nn", "-t", "-l", "-i", "eth0", "-c", "1", "ip", "src", &source];
        let filter = ["and", "proto", "112", "and", "ip[22]", "==", "0"];
        let all: Vec<String> = args.iter().chain(&filter).map(|word| (*word).to_owned()).collect();
        let captured = scope.spawn(move || {
            let all: Vec<&str> = all.iter().map(String::as_str).collect();
            client.run("timeout", &[&["20", "tcpdump"], &all[..]].concat())
        });
        // Waiting for two ordinary adverts gives the first tcpdump time to start.
        let args = ["-nn", "-t", "-i", "eth0", "-c", "2", "ip", "proto", "112"];
        site.cluster.client.run("tcpdump", &args)?;
        site.cluster.daemon(holder)?.kill(Signal::SIGKILL)?;
        let captured = captured.join().expect("a thread")?;
        assert!(captured.contains("vrid 51, prio 0, authtype simple"), "{captured}");
        Ok(())
    })
}

/// With `foreign_master = "warn"`, the default, a foreign master is reported and the holder keeps
/// the VIP.
#[test]
fn a_foreign_master_is_reported() -> Result<()> {
    let site = ClusterWithKeepalived::start()?;
    let kind = &KINDS[2];
    site.apply(kind, "")?;
    let holder = site.wait_for_holder()?;
    let theirs = site.neighbour(kind, 200)?;
    theirs.process().wait_for_line("Entering MASTER STATE", SOON)?;
    let captured = site.cluster.wait_for("the stranger in the status", |this| {
        let status = this.status(holder)?;
        let master = status["instances"][0]["vrrp"]["foreign_master"].clone();
        (!master.is_null()).then_some(master)
    })?;
    assert_eq!(captured["priority"], 200);
    assert_eq!(captured["address"], site.port.v4.expect("an address").to_string());
    let text = site.cluster.cli(holder, &["status"])?;
    assert!(text.contains(", sends adverts with priority 200"), "{text}");
    assert_eq!(site.cluster.holder(INSTANCE), Some(holder));
    Ok(())
}

#[test]
fn a_restarted_holder_does_not_take_its_successor_for_a_foreign_master() -> Result<()> {
    let (mut cluster, _) = leasehold_tests::serving()?;
    // A follower remembers its leader across a restart.
    let old = (cluster.wait_for("a leader", Cluster::leader)? + 1) % 3;
    cluster.cli(old, &["move", INSTANCE, "--to", &cluster.nodes()[old].name])?;
    cluster.daemon(old)?.kill_tree()?;
    cluster.mark_down(old);
    // The restarted director gets no log entries, but its reports reach the leader.
    let firewall = "table inet firewall { chain input { \
        type filter hook input priority 0; tcp dport 7400 drop; }; }";
    cluster.nodes()[old].host.run("nft", &[firewall])?;
    cluster.run(old)?;
    let vrrp = cluster.wait_for("three adverts", |this| {
        let vrrp = this.status(old)?["instances"][0]["vrrp"].take();
        (vrrp["heard"].as_u64()? >= 3).then_some(vrrp)
    })?;
    assert!(vrrp["foreign_master"].is_null(), "{vrrp}");
    let explanation = cluster.cli((old + 2) % 3, &["explain", INSTANCE])?;
    assert!(!explanation.contains("outside the cluster"), "{explanation}");
    let log = cluster.daemon(old)?.output().join("\n");
    assert!(!log.contains("outside the cluster"), "{log}");
    Ok(())
}
