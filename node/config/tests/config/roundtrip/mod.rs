//! Round trips: a document is written as TOML, or as every node's keepalived.conf, and read again.

#![expect(clippy::unwrap_used, reason = "helpers of a test panic as the test would")]

mod check;
mod draw;
mod expressible;
mod lvs;
mod valid;
mod vrrp;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use draw::Draw;
use leasehold_model::Config;
use leasehold_node_config::keepalived::{self, NoIncludes, Source, to_keepalived};
use leasehold_node_config::{Diagnostic, document};
use proptest::prelude::*;

/// The limit on random choices, far more than the largest document needs.
const CHOICES: usize = 1500;

fn any_config(choices: Vec<u32>) -> Config {
    let mut from_the_end = Draw::new(choices.iter().rev().copied().collect());
    lvs::with_pool_checks(&mut from_the_end, valid::config(&mut Draw::new(choices)))
}

proptest! {
    #[test]
    #[ignore = "slow"]
    fn a_document_is_written_as_toml_and_read_back(
        choices in prop::collection::vec(0..30_000u32, 0..CHOICES),
    ) {
        let config = any_config(choices);
        is_valid(&config);
        let text = document::to_toml(&config);
        let (again, reported) = document::parse_toml("export.toml", &text);
        prop_assert_eq!(again.as_ref(), Some(&config), "{}\n{:?}", text, reported);
        prop_assert_eq!(document::to_toml(&again.unwrap()), text);
    }

    #[test]
    #[ignore = "slow"]
    fn a_document_round_trips_through_keepalived(
        choices in prop::collection::vec(0..30_000u32, 0..CHOICES),
    ) {
        assert_round_trip(&any_config(choices));
    }

    /// Making the per-director settings explicit does not change the settings that a director gets.
    #[test]
    fn spelling_out_keeps_the_meaning(
        choices in prop::collection::vec(0..30_000u32, 0..CHOICES),
    ) {
        let config = valid::config(&mut Draw::new(choices));
        let nodes = nodes(&config);
        let spelled = expressible::spelled_out(&config, &nodes);
        for (name, original) in &config.instances {
            let explicit = &spelled.instances[name];
            for node in &nodes {
                prop_assert_eq!(original.interface_at(node), explicit.interface_at(node));
                prop_assert_eq!(original.priority_of(node), explicit.priority_of(node));
                prop_assert_eq!(original.version(&config.global), explicit.version(&config.global));
                let (mut own, mut same) = (original.notify_at(node), explicit.notify_at(node));
                // An unset value means false.
                own.notify_priority_changes.get_or_insert(false);
                same.notify_priority_changes.get_or_insert(false);
                prop_assert_eq!(own, same);
                for (vip, twin) in original.vips().zip(explicit.vips()) {
                    prop_assert_eq!(
                        original.interface_of(vip, node),
                        explicit.interface_of(twin, node)
                    );
                    prop_assert_eq!(original.label_of(vip, node), explicit.label_of(twin, node));
                }
            }
        }
    }
}

/// Round-trips the expected configuration of every conformance case, both imported and TOML.
#[test]
fn every_case_round_trips_through_keepalived() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data");
    let mut count = 0;
    for kind in ["keepalived", "toml"] {
        let mut cases: Vec<PathBuf> =
            fs::read_dir(data.join(kind)).unwrap().map(|entry| entry.unwrap().path()).collect();
        cases.sort();
        for file in cases.iter().map(|case| case.join("expected.toml")).filter(|file| file.exists())
        {
            let text = fs::read_to_string(&file).unwrap();
            let (config, _) = document::parse_toml(&file.display().to_string(), &text);
            assert_round_trip(&config.unwrap());
            count += 1;
        }
    }
    assert!(count > 20, "{count} cases");
}

#[test]
fn an_owner_without_preemption_round_trips_beside_equal_directors() {
    let text = r#"
        [instance.owned]
        virtual_router_id = 1
        interface = "eth0"
        virtual_ipaddress = ["10.0.0.1/24"]
        preempt = false
        director = { ds1 = { priority = 255 }, ds2 = {}, ds3 = {} }

        [instance.other]
        virtual_router_id = 2
        interface = "eth0"
        virtual_ipaddress = ["10.0.0.2/24"]
    "#;
    assert_round_trip(&document::parse_toml("owner.toml", text).0.unwrap());
}

/// Keeps `tests/data/generated` current. These documents are for tests against the real keepalived.
#[test]
fn the_generated_documents_are_current() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/generated");
    for seed in 1..=36u64 {
        let config =
            valid::config(&mut Draw::seeded(seed, 80 + usize::try_from(seed).unwrap() * 12));
        is_valid(&config);
        let (text, path) = (document::to_toml(&config), folder.join(format!("{seed:02}.toml")));
        if std::env::var_os("LEASEHOLD_REWRITE").is_some() {
            fs::create_dir_all(&folder).unwrap();
            fs::write(&path, &text).unwrap();
        }
        let expected = fs::read_to_string(&path).unwrap_or_default();
        assert!(
            expected == text,
            "{} is out of date: LEASEHOLD_REWRITE=1 cargo test -p leasehold-node-config",
            path.display()
        );
    }
}

fn is_valid(config: &Config) {
    let errors: Vec<String> = document::validate(config)
        .iter()
        .filter(|diagnostic| Diagnostic::is_error(diagnostic))
        .map(ToString::to_string)
        .collect();
    assert_eq!(errors, Vec::<String>::new(), "{}", document::to_toml(config));
}

/// The directors that the document names, or just `ds1` if it names none.
fn nodes(config: &Config) -> Vec<String> {
    let of_instances = config.instances.values().flat_map(|instance| instance.directors.keys());
    let all = of_instances.chain(config.global.router_id.keys());
    // Skip names with a space: `router_id` accepts such a key, but no director can have that name.
    let named: BTreeSet<&String> = all.filter(|name| !name.contains(' ')).collect();
    match named.is_empty() {
        true => vec!["ds1".to_owned()],
        false => named.into_iter().cloned().collect(),
    }
}

/// Exports every director's keepalived.conf and imports the files again. The result must equal the
/// original, except for the settings that the export reported as omitted.
fn assert_round_trip(config: &Config) {
    is_valid(config);
    let nodes = nodes(config);
    let mut expected = expressible::spelled_out(config, &nodes);
    let (mut texts, mut left_out) = (Vec::new(), BTreeSet::new());
    for node in &nodes {
        let written = to_keepalived(config, node).unwrap();
        left_out.extend(written.left_out.into_iter().map(|setting| setting.path));
        texts.push((node, written.text));
    }
    let sources: Vec<Source<'_>> = texts
        .iter()
        .map(|(node, text)| Source { node: Some(node.as_str()), file: node.as_str(), text })
        .collect();
    let (read, reported) = keepalived::to_config(&sources, &NoIncludes);
    let shown = || {
        let reported: Vec<String> = reported.iter().map(ToString::to_string).collect();
        format!("{}\n{:#?}\n{}", document::to_toml(config), texts, reported.join("\n"))
    };
    let mut read = read.unwrap_or_else(|| panic!("{}", shown()));
    if left_out.remove(["global", "alerts", "script_user"].map(String::from).as_slice()) {
        // The export writes `nobody` as the default user, so that scripts do not run as root.
        expected.global.alerts.script_user.get_or_insert("nobody".to_owned());
    }
    // The import sets `rebalance` where an instance could move between equals. The export can make
    // that possible: it gives all spares priority 1, and lets an instance with an owner preempt.
    let has_spares = left_out.iter().any(|path| path.ends_with(&["priority".to_owned()]));
    for unit in config.units() {
        let paths = |key: &'static str| {
            let names = unit.members.iter().map(|(name, _)| *name);
            names.map(move |name| Vec::from(["instance", name, key].map(String::from)))
        };
        if has_spares || paths("preempt").any(|path| left_out.contains(&path)) {
            left_out.extend(paths("rebalance"));
        }
        // The import gives a script for BACKUP keepalived's three adverts before a failback.
        for ((name, instance), path) in unit.members.iter().zip(paths("preempt_delay_ms")) {
            let of_group = nodes.iter().filter_map(|node| Some(unit.sync_group?.notify_at(node)));
            let mut all = nodes.iter().map(|node| instance.notify_at(node)).chain(of_group);
            if all.any(|own| own.notify_backup.or(own.notify).is_some())
                && read.instances[*name].preempt_delay_ms > instance.preempt_delay_ms
            {
                left_out.insert(path);
            }
        }
    }
    for path in &left_out {
        expressible::forget(&mut expected, path);
        expressible::forget(&mut read, path);
    }
    assert!(expected == read, "{}\n{}", differences(&expected, &read), shown());
}

/// The TOML lines that are in only one of the two configurations.
fn differences(expected: &Config, read: &Config) -> String {
    let (expected, read) = (document::to_toml(expected), document::to_toml(read));
    let only = |these: &str, those: &str, sign: &str| {
        let those: BTreeSet<&str> = those.lines().collect();
        let lines = these.lines().filter(|line| !those.contains(line));
        lines.map(|line| format!("{sign} {line}\n")).collect::<String>()
    };
    format!("{}{}", only(&expected, &read, "-"), only(&read, &expected, "+"))
}
