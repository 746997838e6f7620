//! Feeds a parser with mutations of valid messages.
//!
//! `FUZZ_SEED` sets the seed. `FUZZ_SECONDS` replaces the fixed number of inputs by a time.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use crate::Random;

const INPUTS: u64 = 5000;

/// A run proves little unless the parser accepts this share of the inputs, and refuses as many.
const LEAST_PERCENT: u64 = 5;

/// So many accepted inputs, of at most so many bytes, are kept and mutated further.
const KEPT: usize = 256;
const KEPT_BYTES: usize = 512;

/// Bytes that often mark a limit, a length or a separator.
const TELLING: &[u8] = b"\0\x01\x02\x04\x06\x08\x10\x7f\x80\xfe\xff\r\n -:09f";

/// Calls `check` with mutations of the `valid` messages. It asserts the parser's properties, and returns
/// whether the parser has accepted the input. Most inputs first pass through `repair`, which corrects
/// lengths, checksums and signatures, so that the code behind them is reached.
///
/// # Panics
/// If `check` panics or refuses a valid message, or if too few inputs are accepted or refused.
#[expect(clippy::print_stdout, reason = "it runs in tests, and reports to their reader")]
pub fn run(valid: &[Vec<u8>], repair: impl Fn(&mut [u8]), check: impl Fn(&[u8]) -> bool) {
    for message in valid {
        let mut repaired = message.clone();
        repair(&mut repaired);
        assert!(check(message) && check(&repaired), "refused: b\"{}\"", message.escape_ascii());
    }
    let seed = setting("FUZZ_SEED").unwrap_or(1);
    let until =
        setting("FUZZ_SECONDS").map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let mut random = Random::new(seed);
    let mut kept: Vec<_> = valid.iter().cycle().take(KEPT).cloned().collect();
    let mut inputs = 0;
    let mut accepted = 0;
    while inputs < INPUTS || until.is_some_and(|until| Instant::now() < until) {
        let parents = if random.one_in(2) { valid } else { &kept };
        let parent = &parents[random.below(parents.len())];
        let mut input = parent.clone();
        for _ in 0..=random.below(3) {
            let other = &valid[random.below(valid.len())];
            mutate(&mut random, &mut input, other);
        }
        if !random.one_in(4) {
            repair(&mut input);
        }
        if input == *parent {
            continue;
        }
        inputs += 1;
        let Ok(is_accepted) = catch_unwind(AssertUnwindSafe(|| check(&input))) else {
            panic!("seed {seed}, input {inputs}: b\"{}\"", input.escape_ascii());
        };
        accepted += u64::from(is_accepted);
        if is_accepted && input.len() <= KEPT_BYTES {
            kept[random.below(KEPT)] = input;
        }
    }
    let thread = std::thread::current();
    let test = thread.name().unwrap_or_default();
    let report = format!("{test}: seed {seed}, {inputs} inputs, {accepted} accepted");
    assert!(accepted.min(inputs - accepted) * 100 >= inputs * LEAST_PERCENT, "{report}");
    println!("{report}");
}

/// Changes `input` in one place. Some changes take their bytes from the message `other`.
pub fn mutate(random: &mut Random, input: &mut Vec<u8>, other: &[u8]) {
    let at = random.below(input.len());
    let end = input.len().min(at + 1 + random.below(16));
    let first = at..end.min(at + 1);
    match random.below(12) {
        0..=2 => input[first].iter_mut().for_each(|byte| *byte ^= 1 << random.below(8)),
        3 | 4 => input[first].fill(random.pick(TELLING)),
        5 => input[first].fill(random.word() as u8),
        6 => input[at..end].fill(random.pick(&[0, 0xff, b'9'])),
        7 => input.truncate(at),
        8 => drop(input.drain(at..end)),
        9 => input.extend((0..=random.below(32)).map(|_| random.word() as u8)),
        10 => {
            let copies = input[at..end].repeat(1 << random.below(8));
            input.splice(at..at, copies);
        }
        _ => {
            let piece = other.iter().skip(random.below(other.len())).take(1 + random.below(32));
            input.splice(at..at, piece.copied());
        }
    }
}

/// The number in the environment variable `name`, if that is set.
///
/// # Panics
/// If the value is not a number.
#[must_use]
pub fn setting(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name} is {value:?}, but must be a number")))
}
