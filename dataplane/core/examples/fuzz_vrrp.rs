//! Feeds mutated packets to the VRRP codec for a given time, and saves each packet that produces a
//! new set of outcomes.
//!
//! `cargo run -p leasehold-dataplane-core --example fuzz_vrrp -- SECONDS SEED [DIRECTORY]`

#![allow(clippy::print_stdout, reason = "the fuzzer prints its report")]
#![allow(clippy::disallowed_methods, reason = "it runs for a given time, unlike the core")]
#![allow(clippy::disallowed_types, reason = "the clock only limits the run time")]

#[path = "../tests/vrrp/fuzzing.rs"]
mod fuzzing;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs};

use fuzzing::{mutate, outcomes, seeds};
use leasehold_dataplane_core::vrrp::Reason;
use leasehold_random::Random;

/// The number of packets between two clock reads.
const BATCH: u64 = 1000;

fn name(outcome: Option<Reason>) -> &'static str {
    outcome.map_or("accepted", Reason::name)
}

fn main() {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let number = |at: usize, default| arguments.get(at).map_or(Ok(default), |word| word.parse());
    let (Ok(seconds), Ok(seed)) = (number(0, 10), number(1, 1)) else {
        println!("usage: fuzz_vrrp SECONDS SEED [DIRECTORY]");
        return;
    };
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/corpus/vrrp");
    let directory = PathBuf::from(arguments.get(2).map_or(corpus, String::as_str));

    let mut pool = kept(&directory);
    let mut known: BTreeSet<_> = pool.iter().map(|input| outcomes(input)).collect();
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    let begun = pool.len();
    for input in seeds() {
        if known.insert(outcomes(&input)) {
            keep(&directory, &outcomes(&input), &input, seed, pool.len());
            pool.push(input);
        }
    }
    let (mut random, mut packets) = (Random::new(seed), 0_u64);
    let until = Instant::now() + Duration::from_secs(seconds);
    while Instant::now() < until {
        for _ in 0..BATCH {
            let mut input = pool[random.below(pool.len())].clone();
            mutate(&mut random, &mut input);
            let outcomes = outcomes(&input);
            for outcome in &outcomes {
                *counts.entry(name(*outcome)).or_default() += 1;
            }
            if known.insert(outcomes.clone()) {
                keep(&directory, &outcomes, &input, seed, pool.len());
                pool.push(input);
            }
        }
        packets += BATCH;
    }
    println!("{packets} packets in {seconds} s, seed {seed}: no panic");
    println!("{} of {} corpus inputs are new", pool.len() - begun, pool.len());
    for (name, count) in counts {
        println!("{count:12} {name}");
    }
}

fn kept(directory: &Path) -> Vec<Vec<u8>> {
    let mut paths: Vec<_> =
        fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    // Directory order is arbitrary: sort, so that a seed reproduces a run.
    paths.sort();
    paths.iter().filter_map(|path| fs::read(path).ok()).collect()
}

/// Saves `input` to a file. The file is named after the outcome that passed the most checks.
fn keep(
    directory: &Path,
    outcomes: &BTreeSet<Option<Reason>>,
    input: &[u8],
    seed: u64,
    nth: usize,
) {
    let furthest = if outcomes.contains(&None) { None } else { outcomes.last().copied().flatten() };
    let path = directory.join(format!("{}-{seed}_{nth}.bin", name(furthest)));
    if let Err(error) = fs::create_dir_all(directory).and_then(|()| fs::write(&path, input)) {
        println!("cannot save {}: {error}", path.display());
    }
}
