//! Fuzzes the VRRP decoder: nothing panics, every drop reason is reached, and the corpus is
//! replayed.

mod fuzzing;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use fuzzing::{mutate, outcomes, seeds};
use leasehold_dataplane_core::vrrp::Reason;
use leasehold_random::Random;

fn every_outcome() -> BTreeSet<Option<Reason>> {
    Reason::ALL.into_iter().map(Some).chain([None]).collect()
}

#[test]
#[ignore = "slow"]
fn fuzzed_packets_reach_every_drop_reason() {
    let mut random = Random::new(4);
    let seeds = seeds();
    let mut met = BTreeSet::new();
    for round in 0..250_000 {
        let mut input = if round % 10 == 0 {
            (0..random.below(120)).map(|_| random.word() as u8).collect()
        } else {
            seeds[random.below(seeds.len())].clone()
        };
        mutate(&mut random, &mut input);
        met.extend(outcomes(&input));
    }
    assert_eq!(met, every_outcome());
}

/// Each corpus file is named after one of the outcomes that the fuzzer saw for that file.
#[test]
fn the_corpus_has_the_outcomes_of_its_names() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/corpus/vrrp");
    let mut met = BTreeSet::new();
    for entry in fs::read_dir(&directory).expect("a corpus") {
        let path = entry.expect("a file").path();
        let name = path.file_stem().and_then(|name| name.to_str()).expect("a name");
        let input = fs::read(&path).expect("its bytes");
        let outcomes = outcomes(&input);
        let names: BTreeSet<_> =
            outcomes.iter().map(|outcome| outcome.map_or("accepted", Reason::name)).collect();
        let wanted = name.rsplit_once('-').map_or(name, |(reason, _)| reason);
        assert!(names.contains(wanted), "{name}: {names:?}");
        met.extend(outcomes);
    }
    assert_eq!(met, every_outcome());
}
