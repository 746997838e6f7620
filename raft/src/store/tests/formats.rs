//! A store of the first release opens. It moves to format 3 when an entry of that format is written.
//!
//! `tests/data/format-1.tar.gz` is the `raft` directory of a single-node cluster that ran 0.1.0.
//! Documents with 40, 41 and 42 virtual servers were applied, with a snapshot before the last one.

use leasehold_model::Config;
use leasehold_raft_core::state::{CHANGES, Command, FIRST, Note, State};

use super::*;

fn servers(state: &State) -> Vec<usize> {
    state.revisions().map(|revision| revision.config.virtual_servers.len()).collect()
}

#[test]
fn a_store_of_the_first_release_opens_whole_and_keeps_its_format_until_a_change_needs_more() {
    in_a_directory(async |dir| {
        let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-1.tar.gz");
        let tar = std::process::Command::new("tar").args(["-xzf", archive, "-C"]).arg(dir).status();
        assert!(tar.unwrap().success());
        let format = || std::fs::read(dir.join("raft/snapshot")).unwrap()[0];

        let mut opened = open(dir).unwrap();
        let first = opened.state.borrow().clone();
        assert_eq!(servers(&first), [40, 41]);
        let mut entries = read_all(&mut opened).await;
        entries.retain(|entry| entry.log_id.index > first.applied);
        snapshot(&mut opened, entries).await;
        let old = opened.state.borrow().clone();
        assert_eq!((servers(&old), format()), (vec![40, 41, 42], FIRST));

        let mut next = Config::clone(&old.config);
        next.virtual_servers.remove(&old.config.virtual_servers[0].key());
        let command = Command::Revise(old.parts(&next, Note::default(), 1000).remove(0));
        let payload = EntryPayload::Normal(Proposal::new(state::Entry { at_unix_ms: 1, command }));
        let entry = Entry { log_id: id(9, old.applied + 1), payload };
        append(&mut opened, [entry.clone()]).await;
        snapshot(&mut opened, [entry]).await;
        let new = opened.state.borrow().clone();
        assert_eq!((servers(&new), format()), (vec![40, 41, 42, 41], CHANGES));
        assert_eq!(*reopen(opened, dir).state.borrow(), new);
    });
}
