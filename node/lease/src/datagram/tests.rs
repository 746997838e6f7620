//! Tests that only a whole, authentic datagram opens.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::BootNanos;
use leasehold_node_core::lease::renewals::Renewals;
use leasehold_raft::lease::{Clearance, Profile, RenewalId, Timing};
use leasehold_raft::state::{Command, Entry, State};
use leasehold_random::fuzz;
use proptest::prelude::*;

use super::*;

const HOLDER: NodeId = NodeId(7);
const VOTER: NodeId = NodeId(9);
const HISTORY: HistoryPosition =
    HistoryPosition { applied: 5, digest: Some(6), incarnation: 1, checkpoint: Some(7) };

fn renewal(values: [u64; 5], suspects: &[u64]) -> Datagram {
    let [incarnation, sent, waited, cleared, applied] = values;
    let renewal = Renewal {
        id: RenewalId { incarnation, sent: BootNanos(sent) },
        clearance: Clearance { waited, cleared },
        applied,
        is_well: true,
        suspects: suspects.iter().copied().map(NodeId).collect(),
        last_heard: suspects.iter().map(|node| (NodeId(*node), Duration::from_secs(9))).collect(),
    };
    Datagram {
        from: HOLDER,
        path_id: 3,
        history: Some(HISTORY),
        message: Message::Renewal(renewal),
    }
}

fn promise([incarnation, sent, waited, cleared, must_know]: [u64; 5]) -> Datagram {
    let renewal = RenewalId { incarnation, sent: BootNanos(sent) };
    let promise = Promise { renewal, must_know, clearance: Clearance { waited, cleared } };
    Datagram { from: VOTER, path_id: 3, history: Some(HISTORY), message: Message::Promise(promise) }
}

/// Opens `bytes` as the voter with `secret` would, or as the holder would.
fn open(bytes: &[u8], secret: &Secret) -> Option<Datagram> {
    let key_from = |node| (node == VOTER).then(|| key(secret));
    Datagram::open(bytes, secret, key_from).map(|(datagram, _)| datagram)
}

fn key(secret: &Secret) -> Key {
    Key::new(&secret.key_of(HOLDER))
}

#[test]
fn every_flipped_bit_and_every_cut_is_refused() {
    let secret = Secret::draw();
    for datagram in [renewal([1, 2, 3, 4, 5], &[6]), promise([1, 2, 3, 4, 5])] {
        let sealed = datagram.seal(&key(&secret));
        assert!(sealed.len() <= 85, "{}", sealed.len());
        for bit in 0..sealed.len() * 8 {
            let mut damaged = sealed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(open(&damaged, &secret), None, "bit {bit}");
            assert_eq!(open(&sealed[..bit / 8], &secret), None);
        }
    }
}

#[test]
fn a_key_is_good_for_one_member_and_one_run_of_one_voter() {
    let (secret, datagram) = (Secret::draw(), renewal([1; 5], &[]));
    assert_eq!(open(&datagram.seal(&key(&secret)), &Secret::draw()), None);
    let in_another_name = Datagram { from: NodeId(8), ..datagram };
    assert_eq!(open(&in_another_name.seal(&key(&secret)), &secret), None);
}

proptest! {
    #[test]
    fn a_datagram_opens_as_it_was_sealed(values: [u64; 5], suspects: [u64; 32]) {
        let secret = Secret::draw();
        for datagram in [renewal(values, &suspects), promise(values)] {
            let sealed = datagram.seal(&key(&secret));
            prop_assert!(sealed.len() <= DATAGRAM_MAX);
            prop_assert_eq!(open(&sealed, &secret), Some(datagram));
        }
    }
}

/// The tag that the owner of the sender's key would give `signed`.
fn tag(signed: &[u8], secret: &Secret) -> Option<[u8; TAG_BYTES]> {
    let from = NodeId(u64::from_be_bytes(*signed.get(2..)?.first_chunk()?));
    let key = if signed[1] == RENEWAL { Key::new(&secret.key_of(from)) } else { key(secret) };
    key.sign(signed).first_chunk().copied()
}

/// The state of a new cluster whose founder needs both senders for a quorum.
fn founded() -> Arc<State> {
    let mut state = State::default();
    let found =
        Command::Found { cluster: "c".to_owned(), name: "ds1".to_owned(), address: String::new() };
    for (index, command) in (1..).zip([found, Command::RenewWithVoters]) {
        state.apply(index, &Entry { at_unix_ms: 0, command });
    }
    state.apply_voters(3, vec![[NodeId(1), VOTER].into(), [NodeId(1), HOLDER].into()]);
    Arc::new(state)
}

/// Hands an opened datagram to the founder, whose arithmetic must cope with any numbers.
fn deliver(Datagram { from, message, .. }: &Datagram, state: &Arc<State>) {
    let now = BootNanos(1_000_000_000);
    let timing = Timing::profile(Profile::Default);
    let mut renewals = Renewals::start((NodeId(1), 0), state, timing, now).unwrap();
    match message {
        Message::Renewal(renewal) => {
            let promise = renewals.handle_renewal(*from, renewal, now);
            assert!(promise.is_none_or(|promise| promise.renewal == renewal.id));
        }
        Message::Promise(promise) => {
            renewals.handle_promise(*from, promise, now);
            assert!(renewals.liveness(now).cleared <= state.applied);
        }
    }
    renewals.poll_renewal(true, now).unwrap();
    assert!(renewals.poll_timeout(now) > now);
    assert!(!renewals.liveness(now).has_quorum);
}

#[test]
fn fuzzed_datagrams_open_only_with_their_tag_and_seal_to_the_same_message() {
    let secret = Secret(Key::new(b"the same in every run"));
    let state = founded();
    let valid = [
        renewal([1, 2, 3, 3, 3], &[]),
        renewal([u64::MAX; 5], &[6, 9, u64::MAX]),
        promise([0, 1_000_000_000, 3, 3, 3]),
        promise([u64::MAX; 5]),
    ];
    let repair = |bytes: &mut [u8]| {
        if let Some((signed, old)) = bytes.split_last_chunk_mut() {
            *old = tag(signed, &secret).unwrap_or(*old);
        }
    };
    let check = |bytes: &[u8]| {
        let key_from = |node| (node == VOTER).then(|| key(&secret));
        let Some((datagram, key)) = Datagram::open(bytes, &secret, key_from) else { return false };
        let (signed, found) = bytes.split_last_chunk().unwrap();
        assert_eq!(tag(signed, &secret), Some(*found));
        // The founder gives each key only to its owner, and never calls itself.
        if datagram.from != NodeId(1) {
            deliver(&datagram, &state);
        }
        let again = datagram.seal(&key);
        // Each suspect gets a time, even if the sender has left it out.
        assert!(again.len() <= bytes.len() * 2);
        assert_eq!(open(&again, &secret), Some(datagram));
        true
    };
    fuzz::run(&valid.map(|datagram| datagram.seal(&key(&secret))), repair, check);
}
