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

fn line(command: &str, listed: &Listed, name: &str) -> String {
    let words: Vec<String> =
        listed.arguments.iter().map(|word| format!("'{}'", word.replace('\'', "'\\''"))).collect();
    format!("{command} {name} {}", words.join(" "))
}

/// Removes a virtual server and recreates it from its listing. Returns the number of commands used.
fn recreate_server(whole: &Config, nth: usize, listed: &Listed) -> usize {
    let mut now = whole.clone();
    now.virtual_servers.remove(&now.virtual_servers[nth].key());
    let add = line("vs add", listed, &listed.name);
    let bare = edited(&now, &add);
    now = bare.config;
    for real in &listed.real_servers {
        now = edited(&now, &line(&format!("rs add {}", listed.name), real, &real.name)).config;
    }
    assert_eq!(now, *whole, "{}", listed.to_text());
    let text = listed.to_text();
    let (noun, verb, words) = read(&format!("vs add {}", text.lines().next().unwrap()));
    assert_eq!(Edit::of(noun, verb, &words), {
        let (noun, verb, words) = read(&add);
        Edit::of(noun, verb, &words)
    });
    1 + listed.real_servers.len()
}

/// Every document can be expressed as command arguments, and the listing can be pasted into a
/// shell.
#[test]
fn listed_arguments_recreate_the_configuration() {
    let mut count = 0;
    for whole in documents() {
        for (nth, server) in list(&whole, Noun::VirtualServer).iter().enumerate() {
            count += recreate_server(&whole, nth, server);
        }
        for (name, instance) in whole.instances.keys().zip(list(&whole, Noun::Instance)) {
            let mut without = whole.clone();
            without.instances.remove(name);
            let now = edited(&without, &line("instance add", &instance, &instance.name)).config;
            assert_eq!(now, whole, "{}", instance.to_text());
            count += 1;
        }
        let global = &list(&whole, Noun::Global)[0];
        if !global.arguments.is_empty() {
            let without = Config { global: leasehold_model::Global::default(), ..whole.clone() };
            assert_eq!(edited(&without, &line("global set", global, "")).config, whole);
            count += 1;
        }
    }
    assert!(count > 100, "{count}");
}
