//! Requests that the kernel refuses or alters, and incomplete listings, on a kernel with IPVS.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::thread;
use std::time::Duration;

use leasehold_dataplane::balancer::ipvs::{Ipvs, key};
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::service::{Drains, Key, Server, Service, Settings, Stickiness, Table};
use leasehold_dataplane::{Balancer, DesiredServices, Owned, PassResult, ServiceRecord, clear};
use leasehold_ipvs::{Client, Connection, Kind, SyncSender, Synced};
use leasehold_lab::vm::with_module;
use leasehold_lab::{Host, LabError, Lan, Result, until};
use leasehold_model::{Dataplane, Forward, GroupId, LvsTimeouts, SchedulerFlags};
use nix::sched::{CloneFlags, unshare};

/// The PIDs and names of the IPVS sync threads. A restart changes the PID.
fn sync_threads() -> Vec<String> {
    let text = std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(|entry| {
        let name = std::fs::read_to_string(entry.path().join("comm")).ok()?;
        let is_sync = name.starts_with("ipvs-m:") || name.starts_with("ipvs-b:");
        is_sync.then(|| format!("{} {}", entry.file_name().display(), name.trim()))
    });
    let mut all: Vec<String> = text.collect();
    all.sort();
    all
}

/// Runs `body` in a new network namespace, on a kernel with IPVS.
fn with_ipvs(body: impl FnOnce() -> Result<()>) -> Result<()> {
    with_module("ip_vs", || {
        unshare(CloneFlags::CLONE_NEWNET).map_err(any)?;
        // Until an interface is up, IPVS does not accept any address as unicast.
        ip("link set lo up")?;
        body()
    })
}

fn ip(arguments: &str) -> Result<()> {
    let status = Command::new("ip").args(arguments.split(' ')).status().map_err(any)?;
    if status.success() { Ok(()) } else { Err(any(format!("ip {arguments}"))) }
}

fn any(error: impl std::fmt::Display) -> LabError {
    LabError::Argument(error.to_string())
}

fn named(name: &str) -> Key {
    name.parse().expect("a service")
}

fn table(names: &[&str]) -> Table {
    let settings = Settings {
        scheduler: "rr".to_owned(),
        flags: SchedulerFlags::default(),
        one_packet: false,
        persistence: None,
    };
    let address = "10.9.0.1:80".parse().expect("an address");
    let server = Server { address, forward: Forward::Nat, weight: 1, upper: 0, lower: 0 };
    let servers = vec![server];
    let service = Service {
        group: GroupId(1),
        port_set: None,
        settings,
        servers,
        quiescent: [].into(),
        hides_refusals_at: None,
        keeps_connections: true,
        is_standby: false,
    };
    names.iter().map(|name| (named(name), service.clone())).collect()
}

/// One reconciliation pass over only these services.
struct Pass {
    table: Table,
    owned: BTreeSet<Key>,
    timeouts: Option<LvsTimeouts>,
}

impl Pass {
    fn new(names: &[&str]) -> Pass {
        Pass { table: table(names), owned: BTreeSet::new(), timeouts: None }
    }

    fn put(&self, balancer: &mut Balancer) -> Result<PassResult> {
        let desired = DesiredServices {
            table: &self.table,
            owned: &self.owned,
            flows: None,
            timeouts: self.timeouts,
            drain_for: Duration::ZERO,
        };
        balancer.apply(&desired, &mut Drains::default(), boot_now()).map_err(any)
    }
}

fn listed() -> Result<BTreeSet<Key>> {
    let services = Ipvs::open().map_err(any)?.client().services().map_err(any)?;
    Ok(services.into_iter().map(|status| key(status.service.id)).collect())
}

#[test]
fn refused_timeouts_do_not_block_services() -> Result<()> {
    with_ipvs(|| {
        let mut balancer = Balancer::open(Dataplane::Ipvs).map_err(any)?;
        let mut pass = Pass::new(&["-t 10.0.0.1:80"]);
        pass.timeouts = Some(LvsTimeouts { tcp: Some(u32::MAX), tcpfin: None, udp: None });
        assert_eq!(pass.put(&mut balancer)?.failures.len(), 0);
        assert_eq!(listed()?, BTreeSet::from([named("-t 10.0.0.1:80")]));
        // The largest configurable timeout; 0 leaves a timeout unchanged.
        pass.timeouts = Some(LvsTimeouts { tcp: Some(2_147_483), tcpfin: Some(0), udp: Some(7) });
        pass.put(&mut balancer)?;
        let is = Ipvs::open().map_err(any)?.client().timeouts().map_err(any)?;
        assert_eq!((is.tcp, is.udp), (Some(2_147_483), Some(7)));
        assert_ne!(is.tcp_fin, Some(0));
        Ok(())
    })
}

/// Runs the calling test again, with an `nft` that lists no tables and fails every other command.
fn again_with_a_broken_nft() -> Result<()> {
    let folder = tempfile::tempdir().map_err(any)?;
    let nft = folder.path().join("nft");
    let script = "#!/bin/sh\n[ \"$*\" = 'list chains inet' ] && exit\necho broken >&2; exit 1\n";
    std::fs::write(&nft, script).map_err(any)?;
    std::fs::set_permissions(&nft, std::fs::Permissions::from_mode(0o755)).map_err(any)?;
    let path = std::env::var("PATH").map_err(any)?;
    let path = format!("{}:{path}", folder.path().display());
    let mut test = Command::new(std::env::current_exe().map_err(any)?);
    test.args(["--exact", &leasehold_lab::test_name(), "--nocapture"])
        .env("PATH", path)
        .env(BROKEN, "");
    let status = test.status().map_err(any)?;
    if status.success() { Ok(()) } else { Err(any("it failed with a broken nft")) }
}

const BROKEN: &str = "LEASEHOLD_TEST_NFT_IS_BROKEN";

#[test]
fn an_nft_that_fails_does_not_stop_ipvs() -> Result<()> {
    with_ipvs(|| {
        if std::env::var_os(BROKEN).is_none() {
            return again_with_a_broken_nft();
        }
        let pass = Pass::new(&["-t 10.0.0.1:80"]);
        let owned: BTreeSet<Key> = pass.table.keys().copied().collect();
        let folder = tempfile::tempdir().map_err(any)?;
        let path = folder.path().join("services");
        let mut record = ServiceRecord::open(&path).map_err(any)?;
        record.write(owned).map_err(any)?;
        let mut balancer = Balancer::open_alone(Dataplane::Ipvs, &mut record).map_err(any)?;
        assert_eq!(pass.put(&mut balancer)?.failures.len(), 0);
        clear(&path).map_err(any)?;
        assert_eq!(listed()?.len(), 0);
        assert_eq!(ServiceRecord::open(&path).map_err(any)?.keys().len(), 0);
        Ok(())
    })
}

#[test]
fn our_sync_daemon_keeps_running_and_gives_way_to_a_setting_that_prevents_it() -> Result<()> {
    with_ipvs(|| {
        let folder = tempfile::tempdir().map_err(any)?;
        let mut record = ServiceRecord::open(&folder.path().join("services")).map_err(any)?;
        let mut ipvs = Ipvs::open().map_err(any)?;
        let source = ipvs.run_sync(&mut record).map_err(any)?;
        let threads = sync_threads();
        assert_eq!(threads.len(), 1, "{threads:?}");
        assert_eq!((ipvs.run_sync(&mut record), sync_threads()), (Ok(source), threads));
        std::fs::write("/proc/sys/net/ipv4/vs/backup_only", "1").map_err(any)?;
        let problem = ipvs.run_sync(&mut record).expect_err("a backup daemon would stop IPVS");
        assert_eq!((&*problem.reason, sync_threads()), ("net.ipv4.vs.backup_only is 1", vec![]));
        Ok(())
    })
}

/// A concurrent change can hide a service from a listing. So a delete request is sent even for an
/// unlisted service, but only once.
#[test]
fn a_stale_service_is_deleted_even_if_it_was_not_listed() -> Result<()> {
    with_ipvs(|| {
        let mut balancer = Balancer::open(Dataplane::Ipvs).map_err(any)?;
        let names = ["-t 10.0.0.1:80", "-u 10.0.0.1:53", "-f 7", "-t [fd00::1]:80"];
        let owned: BTreeSet<Key> = names.map(named).into();
        let pass = Pass::new(&names[..1]);
        let mut sent = |pass: &Pass| -> Result<u64> {
            assert_eq!(pass.put(&mut balancer)?.failures.len(), 0);
            let before = messages(&mut balancer);
            let failures = balancer.remove_stale(&pass.table, &owned).map_err(any)?;
            assert_eq!(failures.len(), 0, "{failures:?}");
            Ok(messages(&mut balancer) - before)
        };
        assert_eq!(sent(&pass)?, 4, "a list, and three that are not in it");
        assert_eq!(sent(&pass)?, 1, "a list: the kernel has said that it has none of them");
        let other = Pass::new(&names[1..2]);
        assert_eq!(sent(&other)?, 2, "a list, and the one that is over");
        assert_eq!(sent(&pass)?, 2, "what was put again has to be removed again");
        assert_eq!(listed()?, BTreeSet::from([named(names[0])]));
        Ok(())
    })
}

fn messages(balancer: &mut Balancer) -> u64 {
    let Balancer::Ipvs(ipvs) = balancer else { return 0 };
    ipvs.client().counters().messages
}

#[test]
fn a_dead_daemons_recorded_services_and_sync_daemon_are_cleared() -> Result<()> {
    with_ipvs(|| {
        let mut balancer = Balancer::open(Dataplane::Ipvs).map_err(any)?;
        Pass::new(&["-t 10.0.0.1:80", "-f 9"]).put(&mut balancer)?;
        let folder = tempfile::tempdir().map_err(any)?;
        let path = folder.path().join("services");
        let mut record = ServiceRecord::open(&path).map_err(any)?;
        Ipvs::open().map_err(any)?.run_sync(&mut record).map_err(any)?;
        record.write([named("-t 10.0.0.1:80"), named("-f 8")].into()).map_err(any)?;
        assert_eq!(sync_threads().len(), 1);
        clear(&path).map_err(any)?;
        assert_eq!(listed()?, BTreeSet::from([named("-f 9")]), "nobody noted this one");
        assert_eq!(sync_threads(), Vec::<String>::new());
        assert!(!ServiceRecord::open(&path).map_err(any)?.has(Owned::SyncDaemon));
        Ok(())
    })
}

/// Starts a server that sends its own address to every client.
fn serve_address(address: &'static str) -> Result<()> {
    let listener = TcpListener::bind((address, 80)).map_err(any)?;
    thread::spawn(move || {
        for stream in listener.incoming() {
            drop(stream.and_then(|mut stream| stream.write_all(address.as_bytes())));
        }
    });
    Ok(())
}

fn chosen_server() -> Result<String> {
    let mut text = String::new();
    let mut stream = TcpStream::connect("10.0.0.1:80").map_err(any)?;
    stream.read_to_string(&mut text).map_err(any)?;
    Ok(text)
}

#[test]
fn a_client_with_persistence_leaves_a_real_server_of_weight_0() -> Result<()> {
    with_ipvs(|| {
        let setting = "/proc/sys/net/ipv4/vs/expire_quiescent_template";
        let is = || std::fs::read_to_string(setting).map(|text| text.trim().to_owned());
        let mut balancer = Balancer::open(Dataplane::Ipvs).map_err(any)?;
        let mut pass = Pass::new(&["-t 10.0.0.1:80"]);
        let service = pass.table.values_mut().next().expect("one service");
        service.settings.persistence =
            Some(Stickiness { timeout_s: 360, prefix: 32, engine: None });
        let other = "10.9.0.2:80".parse().expect("an address");
        service.servers.push(Server { address: other, ..service.servers[0] });
        for address in ["10.0.0.1", "10.9.0.1", "10.9.0.2"] {
            ip(&format!("addr add {address}/32 dev lo"))?;
        }
        serve_address("10.9.0.1")?;
        serve_address("10.9.0.2")?;
        let folder = tempfile::tempdir().map_err(any)?;
        let path = folder.path().join("services");
        let mut record = ServiceRecord::open(&path).map_err(any)?;
        let mut ipvs = Ipvs::open().map_err(any)?;
        assert!(
            ipvs.set_expiry(&pass.table, &BTreeSet::new(), &mut record).map_err(any)?.is_empty()
        );
        pass.put(&mut balancer)?;

        let first = chosen_server()?;
        assert_eq!(chosen_server()?, first, "it comes back");
        let service = pass.table.values_mut().next().expect("one service");
        for server in &mut service.servers {
            server.weight = u32::from(server.address.ip().to_string() != first);
        }
        pass.put(&mut balancer)?;
        assert_ne!(chosen_server()?, first);

        assert_eq!(is().map_err(any)?, "1");
        clear(&path).map_err(any)?;
        assert_eq!(is().map_err(any)?, "0", "as it was");
        Ok(())
    })
}

/// Starts the backup daemon on `host`. Adds one service for an address, and one for firewall mark
/// 7.
fn listen(host: &Host) -> Result<leasehold_ipvs::SyncDaemon> {
    host.run("ipvsadm", &["--start-daemon", "backup", "--syncid", "5", "--sync-maxlen", "1024"])?;
    let services = "-A -t 10.0.0.1:80\n-A -f 7 -p\n-a -t 10.0.0.1:80 -r 10.9.0.2:80 -m\n\
                    -a -f 7 -r 10.9.0.3:80 -m\n";
    host.feed("ipvsadm", &["--restore"], services)?;
    Ok(host.enter(|| Client::open()?.sync_daemons())?.map_err(any)?.remove(0))
}

#[test]
fn a_backup_daemon_accepts_written_connections() -> Result<()> {
    with_module("ip_vs", || {
        let lan = Lan::new("sync", "10.1.0.0/24", None)?;
        let (sender, receiver) = (Host::new("sender")?, Host::new("receiver")?);
        lan.attach(&sender, "eth0", 1)?;
        lan.attach(&receiver, "eth0", 2)?;
        let daemon = listen(&receiver)?;
        let handshake = |port| format!("TCP 0B000001 {port:X} 0A000001 50 0A090002 50 SYN_RECV 59");
        let others = [
            "UDP 0B000002 A1 0A000001 35 0A090001 35 UDP 299",
            "TCP fd00::b A2 fd00::1 50 fd00::9 1F90 ESTABLISHED 899",
            "TCP 0B000002 0 0A000001 50 0A090002 50 ASSURED 299",
            "IP 0B000002 0 00000007 0 0A090003 50 ASSURED 299",
            // The client has used this port again, and got another real server.
            "TCP 0B000002 A3 0A000001 50 0A090001 50 TIME_WAIT 99",
            "TCP 0B000002 A3 0A000001 50 0A090002 50 FIN_WAIT 119",
        ];
        let lines = (1..=60).map(handshake).chain(others.map(str::to_owned));
        let mut sent: Vec<_> = lines.filter_map(|line| Connection::parse(&line)).collect();
        let send = || {
            let mut sender = SyncSender::open(&daemon)?;
            for &connection in &sent {
                let mark = if connection.kind == Kind::Template(None) { 7 } else { 0 };
                let forward = leasehold_ipvs::Forward::Masquerade;
                sender.push(&Synced { connection, forward, mark })?;
            }
            sender.flush()
        };
        sender.enter(send)?.map_err(any)?;

        sent.remove(sent.len() - 2);
        until("the receiver to have just these", Duration::from_secs(5), || {
            let read = || leasehold_ipvs::connections()?.collect::<std::io::Result<Vec<_>>>();
            let there = receiver.enter(read).ok()?.ok()?;
            let is_same = |sent: &Connection, other: &Connection| {
                sent.expires.abs_diff(other.expires) < 30
                    && *sent == Connection { expires: sent.expires, ..*other }
            };
            let is_there = |sent| there.iter().any(|other| is_same(sent, other));
            (there.len() == 65 && sent.iter().all(is_there)).then_some(())
        })?;
        let table = receiver.enter(|| Client::open()?.table())?.map_err(any)?;
        let servers = table.iter().flat_map(|(_, servers)| servers);
        let counts: BTreeSet<_> =
            servers.map(|server| (server.active, server.inactive, server.persistent)).collect();
        assert_eq!(counts, [(60, 1, 1), (0, 0, 1)].into(), "each is bound to its real server");
        Ok(())
    })
}
