//! Traffic that a director forwards, and the VIPs that a stopped director's fence releases.
//!
//! The test bed's client acts as the holder, and a guest is connected behind the director.

use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use leasehold_dataplane::frame::{Arp, announcement};
use leasehold_fence::{Fence, Hook, VipInterface};

use super::programs::{Place, attach_accepting};
use super::{PATIENCE, SLOT, fence, hooks};
use crate::bed::{self, Bed, CLIENT_IP, Client, VIP, VIP6};

const BOTH: [IpAddr; 2] = [IpAddr::V4(VIP), IpAddr::V6(VIP6)];
const LONG: Duration = Duration::from_secs(5);

fn ip(namespace: &str, commands: &[&str]) {
    for command in commands {
        bed::ip(&format!("-n {namespace} {command}"));
    }
}

fn run_in(namespace: &str, command: &str) {
    bed::run("nsenter", &format!("--net=/run/netns/{namespace} {command}"));
}

/// Makes the client the holder, and wires the client of `other` to the director's `inner`.
fn with_guest<'a>(bed: &Bed, other: &'a Bed) -> &'a str {
    let guest = &other.client;
    ip(&bed.client, &["addr add 10.77.0.100/24 dev eth0", "addr add fd77::100/64 dev eth0 nodad"]);
    ip(guest, &["link del eth0"]);
    let wire = format!("link add inner type veth peer eth0 netns {guest}");
    ip(&bed.director, &[&wire, "link set inner up"]);
    ip(guest, &["link set eth0 up"]);
    guest
}

fn route_guest(bed: &Bed, guest: &str) {
    run_in(&bed.director, "sysctl net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1");
    ip(&bed.director, &["addr add 10.78.0.1/24 dev inner", "addr add fd78::1/64 dev inner nodad"]);
    ip(guest, &["addr add 10.78.0.2/24 dev eth0", "addr add fd78::2/64 dev eth0 nodad"]);
    ip(guest, &["route add default via 10.78.0.1", "route add default via fd78::1"]);
    ip(&bed.client, &["route add default via 10.77.0.1", "route add default via fd77::1"]);
}

fn bridge_guest(bed: &Bed, guest: &str) {
    ip(&bed.director, &["link add br0 type bridge mcast_snooping 0", "link set br0 up"]);
    ip(&bed.director, &["link set eth0 master br0", "link set inner master br0"]);
    ip(guest, &["addr add 10.77.0.3/24 dev eth0", "addr add fd77::3/64 dev eth0 nodad"]);
}

fn close_both(fence: &mut Fence) {
    fence.gate.set_vips(&BOTH.map(|vip| ((vip, 0), SLOT)).into()).unwrap();
}

/// Sets the fence up as a daemon does when it stops.
fn stop(bed: &Bed, fence: &mut Fence) {
    let interface = bed.on_director(|| nix::net::if_::if_nametoindex("eth0").unwrap());
    fence
        .transit
        .set(BOTH.map(|vip| ((vip, 0), VipInterface { interface, drops_packets: false })))
        .unwrap();
    fence.transit.set_stopped(true).unwrap();
}

pub(super) fn socket(namespace: &str, address: IpAddr) -> UdpSocket {
    bed::in_ns(namespace, move || UdpSocket::bind((address, 7)).unwrap())
}

/// Sends datagrams to `to` for up to `patience`, and returns whether any arrives at `receiver`.
pub(super) fn arrives(
    sender: &UdpSocket,
    to: IpAddr,
    receiver: &UdpSocket,
    patience: Duration,
) -> bool {
    receiver.set_read_timeout(Some(PATIENCE)).unwrap();
    (0..patience.as_millis() / PATIENCE.as_millis()).any(|_| {
        // The send fails if the fence drops the datagram.
        let _ = sender.send_to(b"?", (to, 7));
        receiver.recv(&mut [0; 1]).is_ok()
    })
}

#[test]
fn a_guest_behind_a_router_or_a_bridge_reaches_the_holder() {
    for (hook, connect) in
        hooks().flat_map(|hook| [route_guest, bridge_guest].map(|connect| (hook, connect)))
    {
        let (bed, other) = (Bed::new(), Bed::new());
        let guest = with_guest(&bed, &other);
        connect(&bed, guest);
        let mut fence = fence(&bed, hook);
        close_both(&mut fence);
        fence.transit.set(BOTH.map(|vip| ((vip, 0), VipInterface::default()))).unwrap();
        for vip in BOTH {
            run_in(guest, &format!("ping -c 1 -i 0.2 -w 20 {vip}"));
        }
        assert_eq!(fence.gate.drops().unwrap(), Default::default(), "{hook:?}");

        fence.transit.end([(VIP.into(), 0)]).unwrap();
        let (sender, holder) = (socket(guest, [0; 4].into()), socket(&bed.client, VIP.into()));
        assert!(!arrives(&sender, VIP.into(), &holder, PATIENCE), "{hook:?}: it may be bound");
    }
}

#[test]
fn a_later_program_that_accepts_packets_keeps_the_mark_or_is_noticed() {
    for hook in hooks() {
        let (bed, other) = (Bed::new(), Bed::new());
        let guest = with_guest(&bed, &other);
        route_guest(&bed, guest);
        let fence = fence(&bed, hook);
        let to = IpAddr::from([10, 78, 0, 2]);
        let (holder, guest) = (socket(&bed.client, VIP.into()), socket(guest, to));
        assert!(arrives(&holder, to, &guest, LONG), "{hook:?}");
        while guest.recv(&mut [0; 1]).is_ok() {}

        let agent = attach_accepting(&bed, hook, Place::Last);
        assert_eq!(arrives(&holder, to, &guest, 5 * PATIENCE), hook == Hook::Tcx);
        assert_eq!(fence.mark_erased_within(LONG).is_some(), hook == Hook::Clsact);
        assert_eq!(fence.mark_erased_within(Duration::ZERO), None);
        bed.on_director(move || drop(agent));
    }
}

#[test]
fn what_the_director_translates_to_or_from_a_closed_vip_is_dropped() {
    for hook in hooks() {
        let (bed, other) = (Bed::new(), Bed::new());
        let real_server = with_guest(&bed, &other);
        route_guest(&bed, real_server);
        ip(
            &bed.client,
            &["addr del 10.77.0.100/24 dev eth0", "route add 10.77.0.100 via 10.77.0.1"],
        );
        let balance = "nft add table ip t ; add chain ip t c { type nat hook prerouting priority 0 ; } ; \
                       add rule ip t c ip daddr 10.77.0.100 dnat to 10.78.0.2";
        run_in(&bed.director, balance);
        let mut fence = fence(&bed, hook);
        fence.transit.set([((VIP.into(), 0), VipInterface::default())]).unwrap();
        let client = socket(&bed.client, CLIENT_IP.into());
        let server = socket(real_server, [10, 78, 0, 2].into());

        fence.gate.open_until(SLOT, u64::MAX).unwrap();
        assert!(arrives(&client, VIP.into(), &server, LONG), "{hook:?}");
        assert!(arrives(&server, CLIENT_IP.into(), &client, LONG), "{hook:?}");
        fence.gate.close(SLOT).unwrap();
        // Repeated datagrams may have queued up.
        for socket in [&client, &server] {
            while socket.recv(&mut [0; 1]).is_ok() {}
        }
        assert!(!arrives(&client, VIP.into(), &server, PATIENCE), "{hook:?}: a request");
        assert!(!arrives(&server, CLIENT_IP.into(), &client, PATIENCE), "{hook:?}: a reply");

        let agent = attach_accepting(&bed, hook, Place::Last);
        assert!(hook == Hook::Clsact || !arrives(&client, VIP.into(), &server, PATIENCE));
        assert!(!arrives(&server, CLIENT_IP.into(), &client, PATIENCE), "{hook:?}: accepted");
        assert_eq!(fence.mark_erased_within(LONG), None);
        bed.on_director(move || drop(agent));
    }
}

#[test]
fn a_stopped_fence_blocks_old_sockets_and_frees_a_vip_that_is_bound_again() {
    for hook in hooks() {
        let bed = Bed::new();
        let mut fence = fence(&bed, hook);
        close_both(&mut fence);
        bed.bind(VIP6.into());
        let old_socket = socket(&bed.director, VIP6.into());
        ip(&bed.director, &["addr del fd77::100/64 dev eth0"]);
        stop(&bed, &mut fence);

        let (client, to) = (bed.client(), bed::CLIENT_IP6.into());
        let receiver = socket(&bed.client, to);
        assert!(!BOTH.iter().any(|vip| client.probe(*vip, PATIENCE)), "{hook:?}");
        assert!(!arrives(&old_socket, to, &receiver, 5 * PATIENCE), "{hook:?}");
        for vip in BOTH {
            bed.bind(vip);
            assert!(client.reaches(vip), "{hook:?}: {vip}");
        }
        assert!(arrives(&old_socket, to, &receiver, LONG), "{hook:?}");
        assert_eq!(fence.gate.vips().unwrap(), [].into());
    }
}

#[test]
fn an_announcement_frees_a_vip_only_after_a_stop() {
    let bed = Bed::new();
    let mut fence = fence(&bed, Hook::of_kernel());
    fence.transit.set([((VIP.into(), 0), VipInterface::default())]).unwrap();
    let director = Client::new(&bed.director, "eth0");
    let announces = || director.offer(&announcement(VIP.into(), director.mac, false));
    assert!(!announces());
    stop(&bed, &mut fence);
    assert!(announces());
    assert_eq!(fence.gate.vips().unwrap(), [].into());
}

#[test]
fn the_reply_of_an_arp_proxy_frees_nothing() {
    let (bed, other) = (Bed::new(), Bed::new());
    let guest = with_guest(&bed, &other);
    route_guest(&bed, guest);
    run_in(
        &bed.director,
        "sysctl net.ipv4.conf.inner.proxy_arp=1 net.ipv4.neigh.inner.proxy_delay=0",
    );
    let mut fence = fence(&bed, Hook::of_kernel());
    stop(&bed, &mut fence);
    let guest = Client::new(guest, "eth0");
    assert_frees_nothing(
        &fence,
        &guest,
        &Arp::request([10, 78, 0, 2].into(), guest.mac, VIP).frame(),
    );
}

#[test]
fn the_holders_announcement_frees_nothing_when_a_bridge_passes_it_on_unmarked() {
    let (bed, other) = (Bed::new(), Bed::new());
    bridge_guest(&bed, with_guest(&bed, &other));
    let mut fence = fence(&bed, Hook::of_kernel());
    stop(&bed, &mut fence);
    // This port is added after the stop, so it has no fence to mark the frame.
    bed.wire("late");
    ip(&bed.director, &["link set late master br0"]);
    let holder = Client::new(&bed.client, "late");
    assert_frees_nothing(&fence, &holder, &announcement(VIP.into(), holder.mac, false));
}

/// Sends `frame` until the director drops ARP on egress. Asserts that the VIP is still fenced.
fn assert_frees_nothing(fence: &Fence, sender: &Client, frame: &[u8]) {
    let is_dropped = || {
        sender.send(frame);
        (fence.gate.drops().unwrap().egress.arp > 0).then_some(())
    };
    leasehold_lab::until("a frame to be dropped", LONG, is_dropped).unwrap();
    assert_eq!(fence.gate.vips().unwrap().len(), 1);
}
