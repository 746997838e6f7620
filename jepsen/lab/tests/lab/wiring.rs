//! Tests of hosts, links, cuts and processes, and of their cleanup.

use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::{End, Host, Lan, PinDir, Program, Result, Scratch, Traffic, sweep, until};
use nix::sys::signal::Signal;

const LIMIT: Duration = Duration::from_secs(10);

/// Three hosts on one LAN. Tests inject faults between the first two.
fn three() -> Result<(Lan, [Host; 3])> {
    let lan = Lan::new("wiring", "10.78.0.0/24", Some("fd78::/64"))?;
    let hosts = [Host::new("a")?, Host::new("b")?, Host::new("c")?];
    for (n, host) in hosts.iter().enumerate() {
        lan.attach(host, "eth0", n as u16 + 1)?;
    }
    Ok((lan, hosts))
}

fn reaches(host: &Host, address: &str) -> bool {
    host.run("ping", &["-c", "1", "-W", "1", address]).is_ok()
}

#[test]
fn a_partition_leaves_the_third_host_reachable() -> Result<()> {
    let (lan, [a, b, c]) = three()?;
    assert!(reaches(&a, "10.78.0.2") && reaches(&a, "fd78::2"));
    lan.partition(&[&a], &[&b])?;
    assert!(!reaches(&a, "10.78.0.2") && !reaches(&b, "fd78::1"));
    assert!(reaches(&a, "10.78.0.3") && reaches(&c, "10.78.0.2"));
    lan.heal_all()?;
    assert!(reaches(&a, "10.78.0.2"));
    lan.isolate(&a)?;
    assert!(!reaches(&a, "10.78.0.3") && reaches(&b, "10.78.0.3"));
    assert!(a.ip("-br link show eth0")?.contains("LOWER_UP"));
    Ok(())
}

#[test]
fn a_one_way_cut_lets_the_other_way_pass() -> Result<()> {
    let (lan, [a, b, _]) = three()?;
    // Use static neighbour entries, so that the cut affects only the ping and not ARP.
    let (from_a, from_b) = (lan.port(&a)?.mac, lan.port(&b)?.mac);
    a.ip(&format!("neigh replace 10.78.0.2 lladdr {from_b} dev eth0 nud permanent"))?;
    b.ip(&format!("neigh replace 10.78.0.1 lladdr {from_a} dev eth0 nud permanent"))?;
    let received = |host: &Host| -> Result<u64> {
        let text = host.run("cat", &["/proc/net/snmp"])?;
        let line = text.lines().filter(|line| line.starts_with("Icmp:")).nth(1).unwrap();
        Ok(line.split_ascii_whitespace().nth(1).unwrap().parse().unwrap())
    };
    lan.cut(&[&b], &[&a], Traffic::All)?;
    let before = (received(&a)?, received(&b)?);
    assert!(!reaches(&a, "10.78.0.2"));
    assert_eq!((received(&a)?, received(&b)?), (before.0, before.1 + 1));
    lan.uncut(&[&b], &[&a], Traffic::All)?;
    assert!(reaches(&a, "10.78.0.2"));
    Ok(())
}

#[test]
fn a_cut_of_one_tcp_port_leaves_the_rest() -> Result<()> {
    let (lan, [a, b, _]) = three()?;
    let listen = || std::net::TcpListener::bind(("10.78.0.2", 7400));
    let _listener = b.enter(listen)?.unwrap();
    let unblocked = b.enter(|| std::net::TcpListener::bind(("10.78.0.2", 7401)))?.unwrap();
    let connects = |port: u16| {
        let address = (IpAddr::from([10, 78, 0, 2]), port).into();
        let limit = Duration::from_millis(500);
        a.enter(|| std::net::TcpStream::connect_timeout(&address, limit).is_ok())
    };
    assert!(connects(7400)?);
    lan.cut(&[&b], &[&a], Traffic::Tcp(7400))?;
    assert!(!connects(7400)? && connects(7401)?);
    drop(unblocked);
    Ok(())
}

#[test]
fn a_link_shows_no_carrier_or_down_depending_on_the_end() -> Result<()> {
    let (lan, [a, b, _]) = three()?;
    lan.link_down(&a, End::Bridge)?;
    until("the host to see the loss of carrier", LIMIT, || {
        a.ip("-br link show eth0").ok()?.contains("NO-CARRIER").then_some(())
    })?;
    lan.link_up(&a, End::Bridge)?;
    assert!(reaches(&b, "10.78.0.1"));
    lan.link_down(&a, End::Host)?;
    assert!(a.ip("-br link show eth0")?.contains("DOWN"));
    lan.heal_all()?;
    assert!(reaches(&b, "10.78.0.1"));
    Ok(())
}

#[test]
fn a_host_may_be_in_two_lans() -> Result<()> {
    let service = Lan::new("service", "10.79.0.0/24", None)?;
    let control = Lan::new("control", "10.80.0.0/24", None)?;
    let (a, b) = (Host::new("a")?, Host::new("b")?);
    for (n, host) in [(1, &a), (2, &b)] {
        service.attach(host, "eth0", n)?;
        control.attach(host, "eth1", n)?;
    }
    service.partition(&[&a], &[&b])?;
    assert!(!reaches(&a, "10.79.0.2") && reaches(&a, "10.80.0.2"));
    Ok(())
}

/// Starts a shell with a child that keeps running if the shell is killed.
fn parent_and_child(host: &Host) -> Result<leasehold_lab::Process> {
    let program =
        Program::new("family", "sh").args(["-c", "setsid sleep 1000 & echo ready >&2; wait"]);
    let process = program.start(host)?;
    process.wait_for_line("ready", LIMIT)?;
    until("the child to start", LIMIT, || (process.tree().len() == 2).then_some(()))?;
    Ok(process)
}

#[test]
fn a_tree_is_killed_although_its_root_is_dead() -> Result<()> {
    let host = Host::new("tree")?;
    let process = parent_and_child(&host)?;
    process.kill(Signal::SIGKILL)?;
    assert!(!process.wait(LIMIT)?.success());
    assert!(process.kill(Signal::SIGTERM).is_err());
    // Poll, because a process briefly has no cookie while it is in exec.
    until("only the child to remain", LIMIT, || (process.tree().len() == 1).then_some(()))?;
    process.kill_tree()?;
    assert_eq!(process.tree(), Vec::<i32>::new());
    Ok(())
}

#[test]
fn a_killed_tree_has_released_the_lock_of_a_child_that_exits_slowly() -> Result<()> {
    let (host, folder) = (Host::new("slow")?, Scratch::new()?);
    let path = folder.join("lock");
    // The kernel takes milliseconds to close each packet socket, whichever end it begins at.
    let script = "
import fcntl, os, signal, socket, sys, threading
if os.fork() == 0:
    sockets = lambda: [socket.socket(socket.AF_PACKET, socket.SOCK_RAW) for _ in range(20)]
    before, lock, after = sockets(), open(sys.argv[1], 'w'), sockets()
    fcntl.flock(lock, fcntl.LOCK_EX)
    threading.Thread(target=signal.pause).start()
    print('ready', flush=True)
signal.pause()";
    let process = Program::new("locker", "python3").args(["-c", script]).arg(&path).start(&host)?;
    process.wait_for_line("ready", LIMIT)?;
    let lock = std::fs::File::open(&path).unwrap();
    assert!(lock.try_lock().is_err());
    process.kill_tree()?;
    lock.try_lock().expect("the child has ended");
    Ok(())
}

#[test]
fn a_frozen_tree_resumes_when_thawed() -> Result<()> {
    let host = Host::new("frozen")?;
    let program = "while :; do echo tick; sleep 0.01; done";
    let process = Program::new("ticker", "sh").args(["-c", program]).start(&host)?;
    process.wait_for_line("tick", LIMIT)?;
    process.freeze_tree()?;
    let mark = process.mark();
    let while_frozen = process.wait_for_line_after(mark + 1, "tick", Duration::from_millis(100));
    assert!(while_frozen.is_err());
    process.thaw_tree();
    process.wait_for_line_after(mark + 1, "tick", LIMIT)?;
    Ok(())
}

#[test]
fn everything_is_gone_after_a_panic() -> Result<()> {
    let host = Host::new("brief")?;
    let path = host.path();
    let process = parent_and_child(&host)?;
    let pids = process.tree();
    let test = std::thread::spawn(move || {
        let _both = (host, process);
        panic!("as a failing test does");
    });
    assert!(test.join().is_err());
    assert!(!path.exists());
    // An orphan remains a zombie until init reaps it.
    let lives = |pid: &i32| {
        std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z"))
    };
    assert!(!pids.iter().any(lives));
    Ok(())
}

/// The child process of the test below. Creates a host, processes and pins, and waits to be killed.
fn litter() -> Result<()> {
    let host = Host::new("litter")?;
    let process = parent_and_child(&host)?;
    let _pins = PinDir::new(format!("/sys/fs/bpf/leasehold/litter-{}", std::process::id()))?;
    eprintln!("LITTER {} {:?}", host.namespace(), process.tree());
    process.wait(Duration::from_secs(60)).map(drop)
}

#[test]
fn a_sweep_removes_what_a_killed_test_left() -> Result<()> {
    if std::env::var_os("LAB_LITTER").is_some() {
        return litter();
    }
    let mine = Host::new("mine")?;
    let litterer = Program::new("litterer", std::env::current_exe().unwrap())
        .args(["--exact", &leasehold_lab::test_name(), "--nocapture"])
        .env("LAB_LITTER", "1")
        .start(&mine)?;
    let line = litterer.wait_for_line("LITTER", LIMIT)?;
    let namespace = line.split_ascii_whitespace().nth(1).unwrap();
    litterer.kill(Signal::SIGKILL)?;
    litterer.wait(LIMIT)?;
    let left = format!("/run/netns/{namespace}");
    assert!(std::path::Path::new(&left).exists());
    // Another test may sweep first. Either way, the dead test's namespace must be gone, and this
    // test's namespace must remain.
    sweep();
    assert!(!std::path::Path::new(&left).exists());
    assert!(mine.path().exists());
    Ok(())
}

#[test]
fn pins_are_removed_below_one_directory_only() {
    assert!(PinDir::new("/sys/fs/bpf/other").is_err());
    assert!(PinDir::new("/sys/fs/bpf/leasehold/../other").is_err());
}
