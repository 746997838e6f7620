//! Synthetic observations: each kind of duplicate must be detected, and clean takeovers accepted.

use super::observation::{Announcement, Record, Reply};
use super::*;
use crate::{Carried, DuplicateKind, Frame, Grant, Observation, Returns};

const A: Mac = Mac([2, 0, 0, 0, 0, 0xa]);
const B: Mac = Mac([2, 0, 0, 0, 0, 0xb]);
const MS: u64 = 1_000_000;

fn vip() -> IpAddr {
    IpAddr::from([10, 0, 0, 100])
}

/// Builds an observation with one character per probe, 2 ms apart. `A` or `B` is a reply from that
/// director, `-` no reply, `2` a reply from both, and `=` two replies from A.
fn seen(script: &str) -> Observation {
    let mut record = Record::default();
    for (n, letter) in script.chars().enumerate() {
        let sent_ns = n as u64 * 2 * MS;
        record.sent_ns.push(sent_ns);
        let macs: &[Mac] = match letter {
            'A' => &[A],
            'B' => &[B],
            '2' => &[A, B],
            '=' => &[A, A],
            _ => &[],
        };
        for mac in macs {
            record.replies.push(Reply { sent_ns, received_ns: sent_ns + MS / 10, mac: *mac });
        }
    }
    Observation {
        started_ns: 0,
        ended_ns: script.len() as u64 * 2 * MS,
        frames_lost: 0,
        records: [(vip(), record)].into(),
    }
}

fn kinds(script: &str, returns: Returns<'_>) -> Vec<DuplicateKind> {
    seen(script).duplicates(vip(), returns).iter().map(|duplicate| duplicate.kind).collect()
}

/// Builds grants with one character per probe. `A` or `B` is a grant to that director just before
/// the probe, `-` a release, and `.` no change.
fn grants(script: &str) -> Vec<Grant> {
    let grant = |(epoch, letter): (u64, char)| {
        let holder = [('A', Some(A)), ('B', Some(B)), ('-', None)];
        let (_, holder) = holder.into_iter().find(|(name, _)| *name == letter)?;
        let applied_ns = (epoch * 2 * MS).saturating_sub(MS);
        Some(Grant { epoch, holder, earliest_ns: applied_ns, cleared_ns: applied_ns })
    };
    (0..).zip(script.chars()).filter_map(grant).collect()
}

fn granted(answers: &str, script: &str) -> Vec<DuplicateKind> {
    kinds(answers, Returns::Granted(&grants(script)))
}

#[test]
fn replies_under_a_short_grant_are_not_duplicates() {
    assert_eq!(granted("AAABAAA", "A..BA.."), []);
    assert_eq!(granted("AABABB", "A.BAB."), []);
}

#[test]
fn a_return_without_a_grant_is_a_duplicate_even_if_the_holder_stops_replying() {
    let answers = format!("AA-BB-A{}", "-".repeat(100));
    assert_eq!(granted(&answers, "A..B"), [DuplicateKind::AfterTakeover]);
    assert_eq!(granted("AA-A", "A.-."), [DuplicateKind::AfterTakeover], "after a release");
    assert_eq!(granted("AABB", "A..."), [DuplicateKind::AfterTakeover; 2], "never granted");
}

#[test]
fn a_reply_before_its_grant_is_a_duplicate() {
    assert_eq!(granted("AABBA--AA", "A.B....A."), [DuplicateKind::AfterTakeover]);
}

#[test]
fn two_replies_to_one_probe_are_a_duplicate_despite_grants() {
    assert_eq!(
        granted("AA2BB", "A.B.."),
        [DuplicateKind::AfterTakeover, DuplicateKind::TwoAnswerers]
    );
    assert_eq!(granted("AA=AA", "A...."), [DuplicateKind::Twice]);
}

#[test]
fn replies_must_follow_the_epoch_order_even_if_grant_start_times_are_unknown() {
    let early = |grant| Grant { earliest_ns: 0, ..grant };
    let grants: Vec<Grant> = grants("A..B....A").into_iter().map(early).collect();
    assert_eq!(kinds("AABBBBBAA", Returns::Granted(&grants)), []);
    assert_eq!(kinds("AABBABBAA", Returns::Granted(&grants)), [DuplicateKind::AfterTakeover; 2]);
}

#[test]
fn a_frame_is_a_duplicate_if_it_was_certainly_sent_after_the_next_grant() {
    let mut seen = seen("AAA-BBB");
    let frame = |earliest_ns, mac| Frame {
        received_ns: 12 * MS,
        earliest_ns,
        mac,
        carried: Carried::Udp(7),
    };
    let frames = vec![frame(6 * MS, A), frame(8 * MS, A), frame(6 * MS, B)];
    seen.records.get_mut(&vip()).unwrap().frames = frames;
    let found = seen.duplicates(vip(), Returns::Granted(&grants("A...B..")));
    let [found] = found.as_slice() else { panic!("not exactly one: {found:?}") };
    assert_eq!(found.kind, DuplicateKind::Ungranted(Carried::Udp(7)));
    assert_eq!((found.mac, found.holder, found.sent_ns), (A, B, 8 * MS));
}

#[test]
fn a_clean_takeover_has_two_reply_runs_and_no_duplicate() {
    let seen = seen("AAAA---BBB");
    let reigns = seen.reply_runs(vip());
    assert_eq!(reigns.iter().map(|r| (r.mac, r.replies)).collect::<Vec<_>>(), [(A, 4), (B, 3)]);
    assert_eq!(seen.duplicates(vip(), Returns::AtMost(0)), []);
}

#[test]
fn a_probe_answered_by_two_hosts_is_a_duplicate() {
    assert_eq!(kinds("AAA2BBB", Returns::AtMost(0)), [DuplicateKind::TwoAnswerers]);
    // Here the holder's reply comes first each time, and the former holder's second.
    assert_eq!(kinds("BBAAA222", Returns::AtMost(0)), [DuplicateKind::TwoAnswerers; 3]);
}

#[test]
fn alternating_replies_are_duplicates_even_if_a_return_is_allowed() {
    assert!(kinds("AABABABB", Returns::AtMost(0)).len() >= 2);
    assert!(!kinds("AABABABB", Returns::AtMost(1)).is_empty());
    assert_eq!(granted("AABABABB", "A.B.....").len(), 2);
}

#[test]
fn a_single_reply_after_the_takeover_is_a_duplicate() {
    assert_eq!(kinds("AAA-BB-ABB", Returns::AtMost(0)), [DuplicateKind::AfterTakeover]);
    assert_eq!(granted("AAA-BB-ABB", "A...B....."), [DuplicateKind::AfterTakeover]);
}

#[test]
fn two_replies_from_one_mac_are_a_duplicate() {
    assert_eq!(kinds("AA=AA", Returns::AtMost(0)), [DuplicateKind::Twice]);
}

#[test]
fn an_allowed_return_is_not_a_duplicate() {
    assert_eq!(kinds("AAA-BBB-AAA", Returns::AtMost(1)), []);
    assert_eq!(kinds("AAA-BBB-AAA", Returns::AtMost(0)).len(), 3);
    assert_eq!(granted("AA--BB--AA--BB--AA", "A..B...A...B...A.."), []);
}

#[test]
fn an_outage_runs_from_the_last_answer_to_the_next() {
    let seen = seen("AAAA---BBB");
    let outage = seen.outage(vip(), 7 * MS).unwrap();
    assert_eq!((outage.from_ns, outage.until_ns), (6 * MS + MS / 10, Some(14 * MS + MS / 10)));
    assert_eq!((outage.before, outage.after), (Some(A), Some(B)));
    assert_eq!(outage.length_ns, 8 * MS);
    assert!(outage.probe_gap_ns <= 2 * MS);
}

#[test]
fn an_outage_before_the_fault_is_ignored() {
    let seen = seen("A-----AAA--BB");
    assert_eq!(seen.outage(vip(), 16 * MS).unwrap().length_ns, 6 * MS);
}

#[test]
fn an_outage_that_never_ended_lasts_to_the_end() {
    let outage = seen("AAA-------").outage(vip(), 5 * MS).unwrap();
    assert_eq!((outage.until_ns, outage.length_ns), (None, 16 * MS - MS / 10));
}

#[test]
fn an_address_without_replies_is_down_for_the_whole_observation() {
    let seen = seen("----------");
    assert_eq!(seen.outage(vip(), 0), None);
    assert_eq!(seen.worst_outage(0).unwrap().length_ns, 20 * MS);
}

#[test]
fn an_outage_reports_the_gap_between_probes() {
    let mut seen = seen("AAAA---BBB");
    let record = seen.records.get_mut(&vip()).unwrap();
    record.sent_ns.retain(|at| !(8 * MS..14 * MS).contains(at));
    assert_eq!(seen.outage(vip(), 7 * MS).unwrap().probe_gap_ns, 8 * MS - MS / 10);
}

#[test]
fn an_announcement_while_another_director_replies_is_stray() {
    let mut seen = seen("AAAA---BBB");
    let claims = &mut seen.records.get_mut(&vip()).unwrap().claims;
    claims.push(Announcement { received_ns: 13 * MS, mac: B });
    claims.push(Announcement { received_ns: 17 * MS, mac: A });
    let stray = seen.stray_claims(vip());
    assert_eq!(stray, [Announcement { received_ns: 17 * MS, mac: A }]);
}
