//! A data directory of every release opens, with all its content. A store of the first release gets
//! a current format with its next snapshot.
//!
//! `tests/data/make.sh` made the archives that are named after a release, with that release's binary.
//! `tests/data/format-1.tar.gz` is the `raft` directory of a single-node cluster that ran 0.1.0.
//! Documents with 40, 41 and 42 virtual servers were applied, with a snapshot before the last one.

use leasehold_model::Config;
use leasehold_raft_core::state::{Command, FIRST, Note, OLDEST_PEER, State};

use super::*;
use crate::identity::Directory;
use crate::store::inspect;

/// Each archive, the format that its members announced, its revisions, and the epochs of its leases.
const RELEASES: [(&str, u8, [u64; 3], [u64; 2]); 8] = [
    ("0.1.0", 1, [16, 20, 22], [18, 17]),
    ("0.1.0-ca77a2e", 5, [16, 19, 21], [17, 17]),
    ("0.2.0", 8, [18, 21, 2123], [19, 19]),
    ("0.3.0", 9, [19, 22, 24], [20, 20]),
    ("0.4.0", 10, [20, 23, 25], [21, 21]),
    ("0.5.0", 11, [20, 23, 25], [21, 21]),
    ("0.6.0", 12, [20, 22, 25], [21, 21]),
    ("0.7.0", 13, [21, 24, 26], [22, 22]),
];

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data");

fn unpack(name: &str, dir: &Path) {
    let archive = format!("{DATA}/{name}.tar.gz");
    let mut tar = std::process::Command::new("tar");
    assert!(tar.args(["-xzf", &archive, "-C"]).arg(dir).status().unwrap().success(), "{name}");
}

/// Opens a data directory as the daemon does, and returns the state at the end of its log. That state
/// must survive a snapshot by this version.
async fn open_release(name: &str, dir: &Path) -> State {
    unpack(name, dir);
    let directory = Directory::open(dir).unwrap();
    let state = inspect(&directory.store()).await.unwrap().state;
    assert_eq!(directory.settings().name, "ds1");
    assert_eq!(state.members[&directory.identity().node()].name, "ds1");
    assert_eq!(state.cluster, directory.identity().cluster());

    let mut opened = open_existing(&directory.store()).unwrap();
    let applied = opened.state.borrow().applied;
    let mut entries = read_all(&mut opened).await;
    entries.retain(|entry| applied == 0 || entry.log_id.index > applied);
    snapshot(&mut opened, entries).await;
    assert_eq!(**reopen(opened, &directory.store()).state.borrow(), state, "{name}");
    state
}

/// Each revision, with the priority that it gave to ds1.
fn revisions(state: &State) -> Vec<(u64, u8)> {
    let all = state.revisions();
    all.map(|view| (view.revision.0, view.config.instances["VI_1"].priority_of("ds1"))).collect()
}

fn leases(state: &State) -> [(&str, u64); 2] {
    ["VI_1", "VI_2"].map(|instance| {
        let lease = state.leases.get(&state.groups[instance]).unwrap();
        (state.members[&lease.holder.unwrap()].name.as_str(), lease.epoch.0)
    })
}

#[test]
fn a_data_directory_of_every_release_opens_with_its_members_revisions_and_leases() {
    for (name, format, [first, second, third], [epoch_1, epoch_2]) in RELEASES {
        in_a_directory(async |dir| {
            let state = open_release(name, dir).await;
            let members = state.members.values();
            let members: Vec<_> =
                members.map(|member| (&*member.name, member.drained, member.format)).collect();
            let wanted = [("ds1", false, format), ("ds2", false, format), ("ds3", true, format)];
            assert_eq!(members, wanted, "{name}");
            assert_eq!(state.voters, [state.members.keys().copied().collect()], "{name}");
            assert_eq!(revisions(&state), [(first, 150), (second, 160), (third, 170)], "{name}");
            assert_eq!(leases(&state), [("ds1", epoch_1), ("ds2", epoch_2)], "{name}");
        });
    }
}

#[test]
fn a_cluster_that_an_earlier_release_recovered_keeps_its_history_and_its_predecessor() {
    in_a_directory(async |dir| {
        let state = open_release("0.3.0-recovered", dir).await;
        assert_eq!(state.members.len(), 1);
        assert_eq!(revisions(&state), [(19, 150), (22, 160), ((1 << 32) + 26, 170)]);
        assert_eq!(leases(&state), [("ds1", (1 << 32) + 30); 2]);
        // Only the predecessor has the old cluster's id.
        assert!(serde_json::to_string(&state).unwrap().contains("459ad5140e59615d"));
    });
}

/// A checksum of each field of the state, so that a difference names its field.
fn checksums(state: &State) -> String {
    let mut json = serde_json::to_value(state).unwrap();
    json["voters"] = serde_json::to_value(&state.voters).unwrap();
    json.sort_all_objects();
    let fields = json.as_object().unwrap().iter().map(|(field, value)| {
        format!("{field}={:08x}", crc32fast::hash(value.to_string().as_bytes()))
    });
    fields.collect::<Vec<_>>().join(" ")
}

/// The stores in an unpacked archive, each with the name of its member.
fn stores(archive: &str, dir: &Path) -> Vec<(&'static str, std::path::PathBuf)> {
    if archive == "format-1" {
        vec![("ds1", dir.to_owned())]
    } else if archive.ends_with("-cluster") {
        ["ds1", "ds2", "ds3"].map(|member| (member, dir.join(member).join("store"))).into()
    } else {
        vec![("ds1", dir.join("store"))]
    }
}

/// Members of different versions must make the same state of the same log. `LEASEHOLD_REWRITE=1`
/// records a new archive or a new field. A checksum that was recorded must not change.
#[test]
fn every_archive_replays_to_its_recorded_state() {
    let files = std::fs::read_dir(DATA).unwrap().map(|file| file.unwrap().file_name());
    let mut archives: Vec<String> =
        files.filter_map(|file| Some(file.to_str()?.strip_suffix(".tar.gz")?.to_owned())).collect();
    archives.sort();
    let mut replayed = Vec::new();
    for archive in &archives {
        in_a_directory(async |dir| {
            unpack(archive, dir);
            for (member, store) in stores(archive, dir) {
                let state = inspect(&store).await.unwrap().state;
                replayed.push(format!("{archive} {member}: {}", checksums(&state)));
            }
        });
    }
    let file = format!("{DATA}/replayed.txt");
    if std::env::var_os("LEASEHOLD_REWRITE").is_some() {
        std::fs::write(&file, replayed.join("\n") + "\n").unwrap();
    }
    let recorded = std::fs::read_to_string(&file).unwrap();
    for (replayed, recorded) in replayed.iter().zip(recorded.lines()) {
        assert_eq!(replayed, recorded);
    }
    assert_eq!(replayed.len(), recorded.lines().count());
}

fn servers(state: &State) -> Vec<usize> {
    state.revisions().map(|revision| revision.config.virtual_servers.len()).collect()
}

#[test]
fn a_store_of_the_first_release_opens_whole_and_is_then_written_in_a_current_format() {
    in_a_directory(async |dir| {
        unpack("format-1", dir);
        let format = || std::fs::read(dir.join("raft/snapshot")).unwrap()[0];

        let mut opened = open(dir).unwrap();
        let first = opened.state.borrow().clone();
        assert_eq!((servers(&first), format()), (vec![40, 41], FIRST));
        let mut entries = read_all(&mut opened).await;
        entries.retain(|entry| entry.log_id.index > first.applied);
        snapshot(&mut opened, entries).await;
        let old = opened.state.borrow().clone();
        assert_eq!((servers(&old), format()), (vec![40, 41, 42], OLDEST_PEER));

        let mut next = Config::clone(&old.config);
        next.virtual_servers.remove(&old.config.virtual_servers[0].key());
        let command = Command::Revise(old.parts(&next, Note::default(), 1000).remove(0));
        let payload = EntryPayload::Normal(Proposal::new(state::Entry { at_unix_ms: 1, command }));
        let entry = Entry { log_id: id(9, old.applied + 1), payload };
        append(&mut opened, [entry.clone()]).await;
        snapshot(&mut opened, [entry]).await;
        let new = opened.state.borrow().clone();
        assert_eq!((servers(&new), format()), (vec![40, 41, 42, 41], OLDEST_PEER));
        assert_eq!(*reopen(opened, dir).state.borrow(), new);
    });
}
