//! Checks that each kernel ends with the expected addresses, fence and IPVS table.
//!
//! The check runs once, after the last heal and a quiet time chosen by the caller. The kernels are
//! read one by one, so a VIP that moves meanwhile looks wrong. The caller should therefore retry on
//! a violation.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{Judged, Run, Violation, plural};
use crate::history::{Final, Kernel};

pub(super) fn judge(run: &Run) -> Judged {
    let Some(end) = run.end.as_ref().filter(|end| !end.kernels.is_empty()) else {
        return Judged::nothing("no kernel state was read at the end of the run");
    };
    let vips: BTreeSet<IpAddr> =
        run.setup.vips.keys().chain(end.plan.holders.keys()).copied().collect();
    let mut violations = Vec::new();
    for kernel in &end.kernels {
        let mut report = |what: String| {
            violations.push(Violation::new(kernel.taken_ns, format!("{}: {what}", kernel.node)));
        };
        for vip in &vips {
            address(kernel, *vip, end, &mut report);
        }
        for stray in kernel.addresses.difference(&vips) {
            report(format!("has {stray}, which is not a configured VIP"));
        }
        services(kernel, end, &mut report);
    }
    let inspected: BTreeSet<&str> = end.kernels.iter().map(|kernel| kernel.node.as_str()).collect();
    let names = run.setup.directors.iter().map(|director| director.name.as_str());
    let unseen: Vec<String> = names
        .filter(|name| !inspected.contains(name))
        .map(|name| format!("the kernel state of {name} was not read"))
        .collect();
    let note = format!("{}, {}", plural(end.kernels.len(), "kernel"), plural(vips.len(), "VIP"));
    Judged::by(violations, &unseen, vec![note])
}

fn address(kernel: &Kernel, vip: IpAddr, end: &Final, report: &mut impl FnMut(String)) {
    let holds = end.plan.holders.get(&vip) == Some(&kernel.node);
    let bound = kernel.addresses.contains(&vip);
    let gate = kernel.gates.get(&vip);
    let open = gate.is_some_and(|gate| gate.deadline_ns > kernel.taken_ns);
    match (holds, bound) {
        (true, false) => {
            report(format!("holds the lease for {vip}, but has not bound the address"))
        }
        (false, true) => report(format!("has {vip} bound, but does not hold its lease")),
        (true, true) | (false, false) => {}
    }
    match (holds, open) {
        (true, false) => report(format!("keeps the fence closed for {vip}, but holds its lease")),
        (false, true) => {
            report(format!("keeps the fence open for {vip}, but does not hold its lease"))
        }
        (true, true) | (false, false) => {}
    }
    if bound && gate.is_none() {
        report(format!("has {vip} bound without a fence"));
    }
}

fn services(kernel: &Kernel, end: &Final, report: &mut impl FnMut(String)) {
    let none = BTreeSet::new();
    let planned = end.plan.services.get(&kernel.node).unwrap_or(&none);
    for missing in planned.difference(&kernel.services) {
        report(format!("lacks the IPVS entry `{missing}`"));
    }
    for stray in kernel.services.difference(planned) {
        report(format!("has the unexpected IPVS entry `{stray}`"));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::fixtures::*;
    use super::*;
    use crate::check::{Doubt, Verdict};
    use crate::history::{FenceEntry, Observations, Planned};

    const LINE: &str = "TCP 192.0.2.1:80 wrr -> 10.0.0.1:80 masq 1";

    /// A correct final state. ds1 holds and serves the VIP. ds2's fence is closed for the VIP, and
    /// ds3's fence has no entry for it.
    fn good() -> Final {
        let set = |line: &str| BTreeSet::from([line.to_owned()]);
        let kernel = |node: &str, gates: &[u64]| Kernel {
            node: node.to_owned(),
            taken_ns: 1_000,
            gates: gates
                .iter()
                .map(|deadline| (vip(), FenceEntry { deadline_ns: *deadline }))
                .collect(),
            ..Kernel::default()
        };
        let mut holder = kernel("ds1", &[2_000]);
        (holder.addresses, holder.services) = (BTreeSet::from([vip()]), set(LINE));
        Final {
            outages: Vec::new(),
            kernels: vec![holder, kernel("ds2", &[900]), kernel("ds3", &[])],
            plan: Planned {
                holders: BTreeMap::from([(vip(), "ds1".to_owned())]),
                services: BTreeMap::from([("ds1".to_owned(), set(LINE))]),
            },
            ..Final::default()
        }
    }

    fn judged(end: Final) -> Judged {
        let mut run = run(Vec::new(), Observations::default());
        run.end = Some(end);
        judge(&run)
    }

    /// A change to the final state, and the text that the checker must report for it.
    type Deviation = (fn(&mut Final), &'static str);

    #[test]
    fn the_expected_final_state_is_valid() {
        assert_eq!(judged(good()).verdict, Verdict::Valid);
    }

    #[test]
    fn each_deviation_is_found() {
        let deviations: [Deviation; 9] = [
            (
                |end| end.kernels[0].addresses.clear(),
                "ds1: holds the lease for 192.0.2.1, but has not bound",
            ),
            (|end| end.kernels[1].addresses = BTreeSet::from([vip()]), "ds2: has 192.0.2.1"),
            (|end| end.kernels[2].addresses = BTreeSet::from([vip()]), "without a fence"),
            (|end| end.kernels[0].gates.clear(), "ds1: keeps the fence closed for 192.0.2.1"),
            (
                |end| {
                    end.kernels[1].gates =
                        BTreeMap::from([(vip(), FenceEntry { deadline_ns: 1_001 })])
                },
                "ds2: keeps the fence open for 192.0.2.1",
            ),
            (|end| end.kernels[0].services.clear(), "ds1: lacks the IPVS entry `TCP"),
            (
                |end| end.kernels[1].services = BTreeSet::from([LINE.to_owned()]),
                "ds2: has the unexpected IPVS entry `TCP",
            ),
            (
                |end| end.kernels[1].addresses = BTreeSet::from([IpAddr::from([192, 0, 2, 9])]),
                "ds2: has 192.0.2.9, which is not a configured VIP",
            ),
            (
                |end| end.plan.holders.clear(),
                "ds1: has 192.0.2.1 bound, but does not hold its lease",
            ),
        ];
        for (deviate, wanted) in deviations {
            let mut end = good();
            deviate(&mut end);
            let judged = judged(end);
            assert!(
                violations(&judged).iter().any(|violation| violation.what.contains(wanted)),
                "{judged:?}"
            );
        }
    }

    #[test]
    fn an_unread_kernel_is_inconclusive() {
        let mut end = good();
        end.kernels.pop();
        assert!(matches!(judged(end).verdict, Verdict::Unknown(Doubt::Unclear(_))));
        let none = judged(Final::default());
        assert!(matches!(none.verdict, Verdict::Unknown(Doubt::NothingToJudge(_))));
    }
}
