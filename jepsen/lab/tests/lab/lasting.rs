//! Tests that lasting faults (relays, packet loss, full and stalled disks) take effect and end.

use std::io::{Read, Write};
use std::net::{SocketAddrV4, TcpListener, TcpStream};
use std::time::Duration;

use leasehold_lab::disk::{Disk, Make};
use leasehold_lab::relay::Impairments;
use leasehold_lab::{Host, Lan, Result, now_ns};

const TIMEOUT: Duration = Duration::from_secs(20);

struct Pair {
    lan: Lan,
    client: Host,
    server: Host,
    to: SocketAddrV4,
}

/// Two hosts, the second of which runs a TCP echo server.
fn pair(subnet: &str) -> Result<Pair> {
    let lan = Lan::new("lasting", subnet, None)?;
    let (client, server) = (Host::new("one")?, Host::new("other")?);
    lan.attach(&client, "eth0", 1)?;
    let port = lan.attach(&server, "eth0", 2)?;
    let to = SocketAddrV4::new(port.v4.expect("it has an address"), 7);
    let listener = server.enter(|| TcpListener::bind(to))?.expect("the port is free");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut sent = Vec::new();
            // A client that disconnects early needs no reply.
            let _ = stream.read_to_end(&mut sent).and_then(|_| stream.write_all(&sent));
        }
    });
    Ok(Pair { lan, client, server, to })
}

impl Pair {
    /// Sends `bytes` bytes and reads the echo; returns the time taken.
    fn echo(&self, bytes: usize) -> Result<std::io::Result<Duration>> {
        self.client.enter(|| {
            let begun_ns = now_ns();
            let mut stream = TcpStream::connect(self.to)?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            let sent = vec![7; bytes];
            stream.write_all(&sent)?;
            stream.shutdown(std::net::Shutdown::Write)?;
            let mut echoed = Vec::new();
            stream.read_to_end(&mut echoed)?;
            assert_eq!(echoed, sent);
            Ok(Duration::from_nanos(now_ns() - begun_ns))
        })
    }
}

#[test]
fn a_relay_delays_reorders_and_duplicates_without_corrupting_data() -> Result<()> {
    let pair = pair("10.79.0.0/24")?;
    let (delay, jitter) = (Duration::from_millis(40), Duration::from_millis(20));
    let impairments = Impairments { delay, jitter, repeated_percent: 30, ..Impairments::default() };
    let out = pair.lan.relay(&pair.client, &[&pair.server], impairments, 1)?;
    // The transfer is large enough to use segmentation offload as well as checksum offload.
    let took = pair.echo(200_000)?.expect("it arrives whole");
    assert!(took >= delay * 2, "a connection and an exchange took {took:?}");
    assert!(out.passed() > 0);
    pair.lan.bypass(out)?;
    assert!(pair.echo(1000)?.expect("the bridge passes it again") < delay);
    Ok(())
}

#[test]
fn packet_loss_drops_some_packets_until_it_is_cleared() -> Result<()> {
    let pair = pair("10.80.0.0/24")?;
    let asked = |count: &str| {
        let to = pair.to.ip().to_string();
        // ping can exit with 1 when packets are lost. Only its statistics matter here.
        let line = format!("ping -q -c {count} -i 0.01 -W 1 {to} || true");
        pair.client.run("sh", &["-c", &line])
    };
    pair.echo(1)?.expect("nothing is lost yet");
    pair.lan.lose(&[&pair.client], &[&pair.server], 50)?;
    let text = asked("100")?;
    assert!(!text.contains(" 0% packet loss") && !text.contains("100% packet loss"), "{text}");
    pair.lan.lose(&[&pair.client], &[&pair.server], 0)?;
    let text = asked("20")?;
    assert!(text.contains(" 0% packet loss"), "{text}");
    Ok(())
}

#[test]
fn a_disk_is_full_until_it_is_freed_and_stalls_until_it_thaws() -> Result<()> {
    let directory = std::env::temp_dir().join(format!("leasehold-lasting-{}", std::process::id()));
    let disk = Disk::make(Make::Ext4, directory.clone(), 16)?;
    let file = directory.join("file");
    let write = || std::fs::write(&file, vec![1_u8; 8192]);
    write().expect("there is disk space");
    disk.fill()?;
    std::fs::remove_file(&file).expect("it was written");
    std::fs::write(directory.join("last"), vec![1_u8; 8192]).expect("the space that the file had");
    let full = write().and_then(|()| std::fs::write(directory.join("more"), vec![1_u8; 65_536]));
    assert_eq!(full.expect_err("it is full").kind(), std::io::ErrorKind::StorageFull);
    disk.free()?;
    write().expect("there is disk space again");
    disk.stall()?;
    assert!(disk.is_stalled());
    let (sender, done) = std::sync::mpsc::sync_channel(1);
    let late_file = directory.join("other");
    let writer = std::thread::spawn(move || {
        let _ = sender.send(std::fs::write(late_file, b"late"));
    });
    assert!(done.recv_timeout(Duration::from_millis(200)).is_err(), "a write waits");
    disk.thaw()?;
    done.recv_timeout(TIMEOUT).expect("it goes on").expect("and is done");
    writer.join().expect("it ended");
    drop(disk);
    let mounts = std::fs::read_to_string("/proc/self/mounts").expect("Linux has it");
    assert!(!mounts.contains(&directory.display().to_string()));
    let _ = std::fs::remove_dir_all(&directory);
    Ok(())
}
