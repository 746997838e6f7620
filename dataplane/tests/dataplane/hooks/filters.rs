//! Without tcx: the fence beside the qdiscs and filters of other programs.

use leasehold_fence::{Fence, FenceError, Hook};
use leasehold_model::zone_of;

use super::transit::{arrives, socket};
use super::{PATIENCE, SLOT, attach_all, fence, unguarded};
use crate::bed::{self, Bed, CLIENT_IP, VIP};

fn tc(bed: &Bed, command: &str) -> String {
    bed::run("tc", &format!("-n {} {command}", bed.director))
}

fn remove(bed: &Bed) {
    let pin_dir = bed.pin_dir.clone();
    bed.on_director(move || Fence::remove(&pin_dir)).unwrap();
}

/// Asserts that each direction passes the bound VIP's packets exactly while the fence is open.
fn assert_fenced(bed: &Bed, fence: &mut Fence) {
    let (vip, client) = (socket(&bed.director, VIP.into()), socket(&bed.client, CLIENT_IP.into()));
    for (sender, to, receiver) in [(&vip, CLIENT_IP, &client), (&client, VIP, &vip)] {
        fence.gate.open_until(SLOT, u64::MAX).unwrap();
        assert!(arrives(sender, to.into(), receiver, 50 * PATIENCE), "to {to}");
        fence.gate.close(SLOT).unwrap();
        while receiver.recv(&mut [0; 1]).is_ok() {}
        assert!(!arrives(sender, to.into(), receiver, PATIENCE), "to {to}");
    }
}

fn assert_refused(bed: &Bed, why: &str) {
    let pin_dir = bed.pin_dir.clone();
    let error = bed.on_director(move || {
        let mut fence = Fence::open_with(&pin_dir, zone_of, Hook::Clsact).unwrap();
        let error = fence.attach_all().unwrap_err();
        assert_eq!(fence.unguarded().unwrap(), ["eth0"]);
        error
    });
    assert!(matches!(error, FenceError::IngressQdisc { .. }), "{error}");
    assert!(error.to_string().contains(why), "{error}");
}

#[test]
fn a_port_with_an_ingress_qdisc_is_fenced_both_ways_and_left_as_it_was() {
    let bed = Bed::new();
    bed.bind(VIP.into());
    tc(&bed, "qdisc add dev eth0 ingress");
    tc(&bed, "filter add dev eth0 parent ffff: prio 50 u32 match u32 0 0 flowid :1");
    let filters = || tc(&bed, "filter show dev eth0 ingress").lines().count();
    let shown = || (tc(&bed, "qdisc show dev eth0"), filters());
    let before = shown();
    let (mut fence, missing) = unguarded(&bed, fence(&bed, Hook::Clsact));
    assert_eq!(missing, [""; 0]);
    assert_fenced(&bed, &mut fence);
    tc(&bed, "qdisc del dev eth0 root");
    assert_eq!(attach_all(&bed, fence).1, ["eth0"]);
    remove(&bed);
    assert_eq!(shown(), before);
}

#[test]
fn a_rate_limit_is_refused_if_packets_could_bypass_the_fence() {
    let bed = Bed::new();
    tc(&bed, "qdisc add dev eth0 ingress");
    tc(&bed, "filter add dev eth0 parent ffff: prio 1 u32 match u32 0 0 flowid :1");
    assert_refused(&bed, "of priority 1");
    tc(&bed, "filter del dev eth0 parent ffff: prio 1");
    tc(&bed, "qdisc add dev eth0 root handle 1: htb");
    assert_refused(&bed, "its root qdisc");

    let ip = |command| bed::ip(&format!("-n {} link {command}", bed.director));
    ip("add br0 type bridge");
    ip("set eth0 master br0");
    let off =
        "sysctl -e net.bridge.bridge-nf-call-iptables=0 net.bridge.bridge-nf-call-ip6tables=0";
    bed::run("nsenter", &format!("--net=/run/netns/{} {off}", bed.director));
    assert_eq!(unguarded(&bed, fence(&bed, Hook::Clsact)).1, [""; 0]);
    ip("set br0 type bridge nf_call_iptables 1");
    assert_refused(&bed, "its root qdisc");
    remove(&bed);
    assert_eq!(tc(&bed, "filter show dev eth0"), "");
    assert!(tc(&bed, "qdisc show dev eth0").contains("htb 1:"));
}

#[test]
fn a_program_that_replaces_handle_1_runs_after_the_fence() {
    let directory = tempfile::tempdir().unwrap();
    let object = directory.path().join("agent.o");
    let text = "__attribute__((section(\"classifier\"))) int agent(void *skb) { return 0; }";
    std::fs::write(&object, bed::compile_bpf(text)).unwrap();
    for is_upgrade in [false, true] {
        let bed = Bed::new();
        bed.bind(VIP.into());
        let replace = |side, program: &str| {
            let command =
                format!("filter replace dev eth0 {side} prio 1 handle 1 bpf da {program}");
            bed.on_director(move || bed::run("tc", &command));
        };
        let mut fence = fence(&bed, Hook::Clsact);
        if is_upgrade {
            // An earlier release has other instructions at handle 1, as the other side's are.
            let listed = tc(&bed, "filter show dev eth0 ingress");
            let id = listed.split_whitespace().skip_while(|word| *word != "id").nth(1).unwrap();
            tc(&bed, "filter del dev eth0 egress");
            replace("egress", &format!("pinned {}/layout1/programs/{id}", bed.pin_dir.display()));
            fence = attach_all(&bed, fence).0;
        }
        for side in ["ingress", "egress"] {
            replace(side, &format!("obj {}", object.display()));
        }
        assert_fenced(&bed, &mut fence);
        remove(&bed);
        assert_eq!(tc(&bed, "filter show dev eth0 egress").matches("handle").count(), 1);
    }
}
