//! Tests that the arguments printed by `list` rebuild the configuration.

use super::super::{Listed, list};
use super::*;

/// The configurations of all `expected.toml` files in the test data.
fn documents() -> Vec<Config> {
    let data = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data");
    let folders = ["toml", "keepalived"].map(|name| data.join(name).read_dir().unwrap());
    let cases = folders.into_iter().flatten();
    let files = cases.map(|case| case.unwrap().path().join("expected.toml"));
    files.filter_map(|file| Some(config(&std::fs::read_to_string(file).ok()?))).collect()
}

fn line(command: &str, one: &Listed, name: &str) -> String {
    let words: Vec<String> =
        one.words.iter().map(|word| format!("'{}'", word.replace('\'', "'\\''"))).collect();
    format!("{command} {name} {}", words.join(" "))
}

/// Removes a virtual server and recreates it from its listing. Returns the number of commands used.
fn server_again(whole: &Config, nth: usize, one: &Listed) -> usize {
    let mut now = whole.clone();
    now.virtual_servers.remove(&now.virtual_servers[nth].key());
    let add = line("vs add", one, &one.name);
    let bare = edited(&now, &add);
    now = bare.config;
    for real in &one.below {
        now = edited(&now, &line(&format!("rs add {}", one.name), real, &real.name)).config;
    }
    assert_eq!(now, *whole, "{}", one.to_text());
    let text = one.to_text();
    let (noun, verb, words) = read(&format!("vs add {}", text.lines().next().unwrap()));
    assert_eq!(Edit::of(noun, verb, &words), {
        let (noun, verb, words) = read(&add);
        Edit::of(noun, verb, &words)
    });
    1 + one.below.len()
}

/// Every document can be expressed as command arguments, and the listing can be pasted into a
/// shell.
#[test]
fn what_is_listed_makes_it_again() {
    let mut count = 0;
    for whole in documents() {
        for (nth, one) in list(&whole, Noun::VirtualServer).iter().enumerate() {
            count += server_again(&whole, nth, one);
        }
        for one in list(&whole, Noun::Instance) {
            let mut without = whole.clone();
            without.instances.remove(&one.name);
            let now = edited(&without, &line("instance add", &one, &one.name)).config;
            assert_eq!(now, whole, "{}", one.to_text());
            count += 1;
        }
        let global = &list(&whole, Noun::Global)[0];
        if !global.words.is_empty() {
            let without = Config { global: leasehold_model::Global::default(), ..whole.clone() };
            assert_eq!(edited(&without, &line("global set", global, "")).config, whole);
            count += 1;
        }
    }
    assert!(count > 100, "{count}");
}
