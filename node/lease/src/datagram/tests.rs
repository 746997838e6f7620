//! Tests that only a whole, authentic datagram opens.

use std::time::Duration;

use leasehold_model::BootNanos;
use leasehold_raft::lease::{Clearance, RenewalId};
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

    #[test]
    fn random_bytes_never_open_and_never_panic_the_parser(kind in 0..4_u8, body: Vec<u8>) {
        let secret = Secret::draw();
        let from = if kind == PROMISE { VOTER } else { HOLDER };
        let mut bytes = [&[VERSION, kind][..], &from.0.to_be_bytes(), &body].concat();
        prop_assert_eq!(open(&bytes, &secret), None);
        // With a valid tag, the bytes reach the parser.
        bytes.extend(&key(&secret).sign(&bytes)[..TAG_BYTES]);
        prop_assert!(open(&bytes, &secret).is_none_or(|datagram| datagram.from == from));
    }
}
