//! Networking for directors that run in a virtual machine, in 192.168.1.0/24.

use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::{Host, Lan, Observer, PortSpec, Result, Settings};

/// Gives `host` the device `tap0`, which is bridged to `lan`.
pub fn connect(host: &Host, lan: &Lan) -> Result<()> {
    lan.attach_with(host, "wire", 3, &PortSpec { without_v4: true, without_v6: true, mac: None })?;
    for command in [
        "link add br0 up type bridge forward_delay 0",
        "tuntap add tap0 mode tap",
        "link set tap0 master br0 up",
        "link set wire master br0",
    ] {
        host.ip(command)?;
    }
    Ok(())
}

/// Starts an observer that probes less often than in other tests, because each reply costs the
/// emulator time. A sender address recurs only after the ttl of the profile `wan`: the backlog of a
/// stalled emulator would otherwise look like two replies to one probe.
pub fn observe(client: &Host, vip: IpAddr) -> Result<Observer> {
    // The recipes' hosts are in the gap.
    let senders = (101..181).chain(185..255).map(|last| [192, 168, 1, last].into()).collect();
    Observer::start(
        client,
        Settings { interval: Duration::from_millis(40), senders, ..Settings::new("eth0", &[vip]) },
    )
}
