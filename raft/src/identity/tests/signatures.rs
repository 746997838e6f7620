//! What a witness can do with the signed entries that it stores.

use leasehold_proto::peer::CopyLogResponse;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use super::*;
use crate::network::log_copy::replay_copy;
use crate::network::{Signatures, wire};
use crate::state::{self, Command};
use crate::{CommittedLeaderId, Entry, LogId, Proposal, Vote};

fn entry(term: u64, index: u64, proposal: &Proposal) -> Entry {
    let log_id = LogId::new(CommittedLeaderId { term }, index);
    Entry { log_id, payload: EntryPayload::Normal(proposal.clone()) }
}

#[test]
fn a_signed_entry_can_be_neither_changed_nor_moved() {
    let temp = tempfile::tempdir().unwrap();
    let [own, foreign] = ["own", "foreign"].map(|name| {
        let state = tokio::sync::watch::Sender::default().subscribe();
        Signatures::new(found_in(&temp.path().join(name)).directory.identity(), state)
    });
    let plain =
        Proposal::new(state::Entry { at_unix_ms: 0, command: Command::DynamicQuorum(true) });
    let signed = own.sign_entry(&entry(2, 7, &plain)).unwrap();
    let accepted = |entry, committed| {
        let mut request = AppendEntriesRequest {
            vote: Vote::new(3, 9),
            prev_log_id: None,
            entries: vec![entry],
            leader_commit: None,
        };
        own.check_append(&mut request, committed).ok().map(|()| request.entries.len())
    };
    assert_eq!(accepted(entry(2, 7, &signed), None), Some(1));
    let signed_twice = own.sign_entry(&entry(2, 7, &signed)).unwrap();
    assert_eq!(accepted(entry(2, 7, &signed_twice), None), Some(1));

    let changed = serde_json::from_str(&signed.json().replace("true", "false")).unwrap();
    let of_another_ca = foreign.sign_entry(&entry(2, 7, &plain)).unwrap();
    for (term, index, proposal) in
        [(2, 8, &signed), (3, 7, &signed), (2, 7, &plain), (2, 7, &changed), (2, 7, &of_another_ca)]
    {
        assert_eq!(accepted(entry(term, index, proposal), None), None, "{}", proposal.json());
    }
    let blank = Entry { payload: EntryPayload::Blank, ..entry(3, 7, &plain) };
    assert_eq!(accepted(blank, Some(entry(2, 7, &plain).log_id)), Some(0), "7 is committed");
}

#[test]
fn recover_takes_a_log_from_a_witness_only_if_it_is_signed() {
    let temp = tempfile::tempdir().unwrap();
    let identity = found_in(&temp.path().join("own")).directory.identity();
    let own = Signatures::new(identity.clone(), tokio::sync::watch::Sender::default().subscribe());
    let plain =
        Proposal::new(state::Entry { at_unix_ms: 0, command: Command::DynamicQuorum(true) });
    let replayed = |proposal: &Proposal, verifier| {
        let first = Entry { payload: EntryPayload::Blank, ..entry(1, 0, proposal) };
        let entries = wire::encode(&[first, entry(1, 1, proposal)].as_slice());
        let state = replay_copy(&CopyLogResponse { snapshot: Vec::new(), entries }, verifier);
        state.map(|state| state.dynamic_quorum).map_err(|refusal| refusal.code())
    };
    let signed = own.sign_entry(&entry(1, 1, &plain)).unwrap();
    assert_eq!(replayed(&signed, Some(&identity)), Ok(true));
    assert_eq!(replayed(&plain, Some(&identity)), Err(tonic::Code::PermissionDenied));
    assert_eq!(replayed(&plain, None), Ok(true), "a director needs no signature");
}
