//! The ranks of crates and of modules, and the crates that must be pure.

use std::process::Command;

use toml::Table;

use crate::{collect, first_word, members, read, report, root};

/// A crate may only use crates of a lower rank. If `only` is set, it lists the allowed crates.
struct Layer {
    name: &'static str,
    rank: i8,
    only: Option<&'static [&'static str]>,
}

const fn layer(rank: i8, name: &'static str) -> Layer {
    Layer { name, rank, only: None }
}

const LAYERS: &[Layer] = &[
    layer(-1, "leasehold-random"),
    layer(0, "leasehold-model"),
    layer(0, "leasehold-proto-generator"),
    layer(0, "leasehold-fence"),
    layer(0, "leasehold-ipvs"),
    layer(0, "leasehold-lab"),
    layer(1, "leasehold-proto"),
    layer(1, "leasehold-raft-core"),
    layer(1, "leasehold-dataplane-core"),
    layer(1, "leasehold-node-config"),
    layer(2, "leasehold-node-core"),
    layer(2, "leasehold-raft"),
    layer(2, "leasehold-dataplane"),
    layer(2, "leasehold-model-checker"),
    layer(3, "leasehold-node-lease"),
    layer(4, "leasehold-daemon"),
    layer(4, "leasehold-sim"),
    layer(5, "leasehold"),
    // The models and the simulation use the core crates. Tests of a real cluster run the binary.
    Layer {
        name: "leasehold-jepsen",
        rank: 5,
        only: Some(&[
            "leasehold-lab",
            "leasehold-model",
            "leasehold-model-checker",
            "leasehold-proto",
            "leasehold-raft-core",
            "leasehold-dataplane-core",
            "leasehold-node-config",
            "leasehold-raft",
            "leasehold-random",
            "leasehold-sim",
        ]),
    },
    Layer { name: "leasehold-tests", rank: 5, only: Some(&["leasehold-lab"]) },
];

/// The crates whose modules are ranked, each with the modules whose own modules are ranked too.
const RANKED: [(&str, &[&str]); 2] = [
    ("node/daemon/src", &["api", "director"]),
    ("dataplane/src", &["balancer", "connections", "health", "host", "link", "netlink", "sockets"]),
];

/// Crates that do no I/O: they get all their input as arguments.
const PURE: [&str; 5] = [
    "leasehold-model",
    "leasehold-node-config",
    "leasehold-raft-core",
    "leasehold-dataplane-core",
    "leasehold-node-core",
];

/// Crates that a pure crate may not depend on, even indirectly.
const IMPURE: [&str; 16] = [
    "tokio",
    "mio",
    "async-std",
    "socket2",
    "rtnetlink",
    "nix",
    "tonic",
    "hyper",
    "rustls",
    "sled",
    "redb",
    "rand",
    "getrandom",
    "openraft",
    "aya",
    "reqwest",
];

#[test]
fn crates_use_lower_layers_only() {
    let members = members();
    let mut faults = Vec::new();
    for (folder, manifest) in &members {
        faults.extend(layer_faults(folder, manifest));
    }
    report(&faults);
}

#[test]
fn modules_use_lower_ranks_only() {
    let mut faults = Vec::new();
    for (source, modules) in RANKED {
        for module in [""].iter().chain(modules) {
            let folder = format!("{source}/{module}");
            let main = if module.is_empty() { "lib.rs" } else { "mod.rs" };
            let list = read(&folder, main);
            let absolute = root().join(&folder);
            let mut files = Vec::new();
            collect(&absolute, &mut files);
            for file in files {
                let path = file.strip_prefix(&absolute).expect("found below it").display();
                let path = path.to_string();
                // Treat the folder as if it were the crate's root.
                let text = read(&folder, &path).replace(&format!("crate::{module}::"), "crate::");
                let found = module_faults(&list, &path, &text);
                faults.extend(found.iter().map(|fault| format!("{folder}: {fault} in {main}")));
            }
        }
    }
    report(&faults);
}

#[test]
fn cores_are_pure() {
    let mut faults = Vec::new();
    for (folder, manifest) in members() {
        let name = name_of(&manifest);
        if PURE.contains(&name.as_str()) {
            faults.extend(impure(&dependencies_of(&name)).map(|used| {
                format!(
                    "{folder}: {name} must do no I/O, but depends on {used}; pass the data in as \
                     an argument"
                )
            }));
        }
        if PURE.contains(&name.as_str())
            && read(&folder, "clippy.toml") != read("raft/core", "clippy.toml")
        {
            faults.push(format!(
                "{folder}/clippy.toml: differs from raft/core/clippy.toml; make it a symlink to \
                 that file"
            ));
        }
    }
    report(&faults);
}

fn layer_faults(folder: &str, manifest: &Table) -> Vec<String> {
    let name = name_of(manifest);
    let Some(layer) = LAYERS.iter().find(|layer| layer.name == name) else {
        return vec![format!(
            "{folder}/Cargo.toml: {name} has no rank; add it to `LAYERS` in tidy/layers.rs"
        )];
    };
    let used = ["dependencies", "dev-dependencies", "build-dependencies"]
        .into_iter()
        .filter_map(|kind| manifest.get(kind)?.as_table())
        .flat_map(|table| table.keys());
    used.filter(|used| used.starts_with("leasehold"))
        .filter_map(|used| {
            let lower = LAYERS.iter().any(|other| other.name == used && other.rank < layer.rank);
            let allowed = layer.only.is_none_or(|only| only.contains(&used.as_str()));
            (!(lower && allowed)).then(|| {
                format!(
                    "{folder}/Cargo.toml: {name} (rank {}) may not depend on {used}; see `LAYERS` \
                     in tidy/layers.rs",
                    layer.rank
                )
            })
        })
        .collect()
}

/// Finds the places where a file uses a module of the same or a higher rank. `main` declares the
/// modules in one paragraph per rank, highest rank first. `path` is relative to the folder of
/// `main`. An item that `main` exports from a module counts as that module.
fn module_faults(main: &str, path: &str, text: &str) -> Vec<String> {
    let depth =
        |name: &str| main.split("\n\n").position(|rank| rank.contains(&format!("mod {name};")));
    let own = first_word(path);
    // The number of `super::` prefixes that lead from this file to the crate's root.
    let levels = path.trim_end_matches("/mod.rs").split('/').count();
    let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    let text = Vec::from_iter(code).join("\n");
    let text = format!("\n{text}")
        .replace(&format!("\nuse {}", "super::".repeat(levels)), "\nuse crate::");
    let used = text.split("crate::").skip(1).flat_map(|rest| match rest.strip_prefix('{') {
        Some(list) => list.split(';').take(1).flat_map(|list| list.split(',')).collect(),
        None => vec![rest],
    });
    used.map(first_word)
        .map(|used| if depth(used).is_some() { used } else { exporter(main, used).unwrap_or(used) })
        .filter(|used| *used != own && depth(used).is_some() && depth(used) <= depth(own))
        .map(|used| {
            format!(
                "{path}: module {own} may not use {used}, whose rank is not lower; see the order \
                 of the `mod` declarations"
            )
        })
        .collect()
}

/// The module from which `main` exports `item`.
fn exporter<'a>(main: &'a str, item: &str) -> Option<&'a str> {
    let mut exports = main.split(';').filter_map(|line| Some(line.split_once("\npub use ")?.1));
    exports
        .find(|path| path.split([':', '{', ',']).any(|it| first_word(it) == item))
        .map(first_word)
}

fn impure(used: &[String]) -> impl Iterator<Item = &String> {
    used.iter().filter(|used| IMPURE.contains(&used.as_str()))
}

fn name_of(manifest: &Table) -> String {
    manifest["package"]["name"].as_str().expect("a package has a name").to_owned()
}

/// All direct and indirect dependencies of a crate.
fn dependencies_of(name: &str) -> Vec<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--edges", "normal", "--prefix", "none", "--format", "{p}", "-p", name])
        .current_dir(root())
        .output()
        .expect("cargo runs the tests, so it can be run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.lines().filter_map(|line| line.split(' ').next().map(str::to_owned)).collect()
}

fn manifest(text: &str) -> Table {
    text.parse().expect("the sample is TOML")
}

#[test]
fn an_upward_or_sideways_dependency_is_found() {
    for (name, used) in [
        ("leasehold-raft", "leasehold-dataplane"),
        ("leasehold-model", "leasehold-proto"),
        ("leasehold-lab", "leasehold-dataplane-core"),
        ("leasehold-tests", "leasehold"),
        ("leasehold-unheard-of", "leasehold-model"),
    ] {
        for kind in ["dependencies", "dev-dependencies", "build-dependencies"] {
            let text = format!("package.name = \"{name}\"\n{kind}.{used}.workspace = true");
            assert_eq!(layer_faults("x", &manifest(&text)).len(), 1, "{name} -> {used}");
        }
    }
    let text = "package.name = \"leasehold-raft\"\ndependencies.leasehold-model.workspace = true";
    assert_eq!(layer_faults("x", &manifest(text)), Vec::<String>::new());
}

#[test]
fn a_module_that_uses_its_own_rank_or_a_higher_one_is_found() {
    let main = "mod cli;\n\nmod api;\nmod guard;\n\nmod log;\npub use cli::{A, B};";
    let faults = |path, text| module_faults(main, path, text).len();
    assert_eq!(faults("api/x.rs", "use crate::log; use crate::api::y;\nuse super::cli;"), 0);
    assert_eq!(faults("api/x.rs", "crate::cli::cause(&error)"), 1);
    assert_eq!(faults("api/x.rs", "use crate::{cli, guard::Settings, log};"), 2);
    assert_eq!(faults("api/mod.rs", "\nuse super::cli;"), 1);
    assert_eq!(faults("api/x.rs", "use crate::{B, C};\n/// See [`crate::A`]."), 1);
}

#[test]
fn an_indirect_impure_dependency_is_found() {
    assert!(impure(&dependencies_of("leasehold-proto")).any(|used| used == "tokio"));
}
