//! Tests that acknowledged writes survive kill -9, and a power cut at any instant.
//!
//! The test binary runs itself as the writing process. For power cuts, the writer runs under a shim
//! that records its file operations. The possible disk contents at any instant are built from that
//! trace, by dropping, reordering and tearing the writes that were not synced.

#![expect(clippy::unwrap_used, reason = "a test that can't go on has failed")]
#![expect(clippy::print_stdout, reason = "the writer speaks to its killer on stdout")]

mod promises;
mod trace;
mod writer;

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use leasehold_raft::store::take_damage_behind_panic;
use leasehold_random::Random;
use promises::DurableWrites;
use tempfile::TempDir;
use trace::Event;

const KILLS: u64 = 40;

/// Runs this binary again, as a child that does [`write_as_child`] on `dir`.
fn writer(dir: &Path, steps: usize, seed: u64) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "acknowledged_writes_survive_kill_9", "--nocapture", "--test-threads=1"])
        .arg("--ignored")
        .env("CRASH_WRITER", format!("{steps} {seed}"))
        .env("CRASH_STORE", dir)
        .stdout(Stdio::piped());
    command
}

/// The body of the child process. `orders` holds the number of steps and a seed.
fn write_as_child(orders: &str) {
    let dir = PathBuf::from(std::env::var_os("CRASH_STORE").unwrap());
    let (steps, seed) = orders.split_once(' ').unwrap();
    let (steps, random) = (steps.parse().unwrap(), Random::new(seed.parse().unwrap()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(writer::write(&dir, steps, random));
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

/// Kills the writer after it has printed a random number of lines. Returns all its output.
fn kill_later(mut child: Child, random: &mut Random) -> String {
    let mut output = String::new();
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    for _ in 0..10 + random.below(300) {
        stdout.read_line(&mut output).unwrap();
    }
    child.kill().unwrap();
    child.wait().unwrap();
    stdout.read_to_string(&mut output).unwrap();
    output
}

#[test]
#[ignore = "slow"]
fn acknowledged_writes_survive_kill_9() {
    if let Ok(orders) = std::env::var("CRASH_WRITER") {
        return write_as_child(&orders);
    }
    let dir = TempDir::new().unwrap();
    let mut promises = DurableWrites::default();
    for seed in 0..KILLS {
        let child = writer(dir.path(), usize::MAX, seed).spawn().unwrap();
        promises.parse_output(&kill_later(child, &mut Random::new(seed)));
        block_on(promises.check(dir.path())).unwrap_or_else(|lost| panic!("kill {seed}: {lost}"));
    }
    assert!(promises.terms.len() > 100, "{} entries prove little", promises.terms.len());
}

/// Runs a writer to completion under the shim. Returns its store directory and the recorded events.
fn record(steps: usize, seed: u64) -> (PathBuf, Vec<Event>) {
    let tools = TempDir::new().unwrap();
    let shim = tools.path().join("shim.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/crash/shim.c");
    let mut cc = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()));
    let made = cc.args(["-shared", "-fPIC", "-O1", source, "-lpthread", "-o"]).arg(&shim).status();
    assert!(made.expect("this test needs a C compiler: install gcc").success());
    let store = tools.path().join("store");
    std::fs::create_dir(&store).unwrap();
    let store = store.canonicalize().unwrap();
    let trace = tools.path().join("trace");
    let status = writer(&store, steps, seed)
        .env("LD_PRELOAD", &shim)
        .env("CRASH_DIR", &store)
        .env("CRASH_TRACE", &trace)
        .stdout(Stdio::null())
        .status();
    assert!(status.unwrap().success());
    (store, trace::read(&trace))
}

fn durable_writes(events: &[Event]) -> DurableWrites {
    let output = |event: &Event| match event {
        Event::Say { text } => Some(text.clone()),
        Event::Write { .. }
        | Event::Truncate { .. }
        | Event::SyncBegin { .. }
        | Event::SyncEnd { .. }
        | Event::Create { .. }
        | Event::Mkdir { .. }
        | Event::Rename { .. }
        | Event::Unlink { .. } => None,
    };
    let mut promises = DurableWrites::default();
    promises.parse_output(&events.iter().filter_map(output).collect::<String>());
    promises
}

/// The number of power cuts to simulate. Set `POWER_CUTS=9000` for a long run.
fn power_cuts() -> u64 {
    std::env::var("POWER_CUTS").map_or(300, |number| number.parse().unwrap())
}

#[test]
#[ignore = "slow"]
fn acknowledged_writes_survive_power_cuts() {
    for trace_seed in 0..3 {
        let (root, events) = record(60, trace_seed);
        for seed in 0..power_cuts() / 3 {
            let mut random = Random::new(seed);
            let until = random.below(events.len() + 1);
            let disk = TempDir::new().unwrap();
            trace::power_cut(&events[..until], &root, disk.path(), &mut random);
            block_on(durable_writes(&events[..until]).check(disk.path())).unwrap_or_else(|lost| {
                let total = events.len();
                panic!("trace {trace_seed}, seed {seed}, event {until}/{total}: {lost}");
            });
        }
    }
}

/// Tests the checker: if a disk confirms syncs without doing them, the checker must find lost
/// writes.
#[test]
fn a_disk_that_ignores_syncs_is_detected() {
    let (root, mut events) = record(40, 0);
    let begun = events
        .iter()
        .position(|event| matches!(event, Event::Say { text } if text.contains("ack")));
    let honest = events.split_off(begun.unwrap());
    events.extend(honest.into_iter().filter(|event| !matches!(event, Event::SyncEnd { .. })));
    let broken = (0..20).filter(|seed| {
        let mut random = Random::new(*seed);
        let until = events.len() / 2 + random.below(events.len() / 2);
        let disk = TempDir::new().unwrap();
        trace::power_cut(&events[..until], &root, disk.path(), &mut random);
        let check = || block_on(durable_writes(&events[..until]).check(disk.path())).is_err();
        // The storage engine panics on some of these disks. The daemon reports such a panic as
        // damage.
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(check)).unwrap_or_else(|_| {
            take_damage_behind_panic("see above").expect("a panic outside the storage engine");
            true
        })
    });
    let broken = broken.count();
    println!("lies cost promises in {broken} of 20 power cuts");
    assert!(broken >= 5, "lies went unnoticed in {} of 20 power cuts", 20 - broken);
}
