//! The control API as seen by a client in another language, and the API's documentation.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{LabError, Result, find_binary};
use leasehold_tests::{root, serving};
use serde_json::{Value, json};

/// The timeout in seconds for one run of the client. The client normally exits sooner.
const TIMEOUT_SECS: &str = "120";

/// Debian's interpreter, which can import Debian's Python packages.
const PYTHON: &str = "/usr/bin/python3";

fn proto() -> String {
    fs::read_to_string(root().join("proto/proto/control.proto")).expect("the API")
}

/// A Python client with stubs from the .proto.
struct Client {
    work: PathBuf,
}

impl Client {
    fn new(cluster: &Cluster) -> Client {
        let work = cluster.nodes()[0].data_dir.parent().expect("a parent").join("python");
        fs::create_dir_all(&work).expect("a directory");
        let data = root().join("tests/data/api");
        let status = Command::new("timeout")
            .args([
                TIMEOUT_SECS,
                "protoc",
                "--plugin=protoc-gen-grpc_python=/usr/bin/grpc_python_plugin",
            ])
            .args(["-I", &root().join("proto/proto").display().to_string()])
            .args(["-I", &data.display().to_string()])
            .arg(format!("--python_out={}", work.display()))
            .arg(format!("--grpc_python_out={}", work.display()))
            .args(["control.proto", "peer.proto", "reflection.proto"])
            .status();
        assert!(status.is_ok_and(|status| status.success()), "see .ci/setup/packages");
        Client { work }
    }

    /// Writes a member's keys to a file for the client, and returns its path.
    fn keys_of(&self, cluster: &Cluster, member: usize) -> String {
        let dir = &cluster.nodes()[member].data_dir;
        let part = |name: &str| fs::read_to_string(dir.join(name)).expect("a file of the node");
        let file = self.work.join("member.pem");
        fs::write(&file, ["node.pem", "node-key.pem", "ca.pem"].map(part).concat())
            .expect("a file");
        file.display().to_string()
    }

    /// Runs the client on a director's machine.
    fn run(&self, cluster: &Cluster, director: usize, args: &[&str]) -> Result<String> {
        let program = root().join("tests/data/api/client.py").display().to_string();
        let work = self.work.display().to_string();
        let mut all = vec![TIMEOUT_SECS, PYTHON, program.as_str(), work.as_str()];
        all.extend_from_slice(args);
        let output = cluster.nodes()[director].host.run("timeout", &all)?;
        if output.trim_end().ends_with("done") {
            Ok(output)
        } else {
            Err(LabError::Argument(output))
        }
    }
}

#[test]
fn a_python_client_can_use_the_api() -> Result<()> {
    let mut cluster = Cluster::start(&Plan::new(find_binary()?))?;
    let client = Client::new(&cluster);
    let leader = cluster.wait_for("a leader", Cluster::leader)?;
    let follower = (leader + 1) % 3;
    let socket = |director: usize| {
        cluster.nodes()[director].data_dir.join("control.sock").display().to_string()
    };
    let own = socket(follower);
    println!("{}", client.run(&cluster, follower, &["socket", &own])?);

    // The API also works over the network, but only for callers with a certificate.
    let bundle = cluster.cli(0, &["member", "certificate", "python"])?;
    let file = client.work.join("client.pem").display().to_string();
    fs::write(&file, bundle).expect("a file");
    let status = cluster.status(0).expect("a status");
    let id = status["cluster"]["id"].as_str().expect("an id");
    let node = &status["nodes"][0]["id"];
    let address = status["nodes"][0]["address"].as_str().expect("an address").to_owned();
    let name = format!("node-{node}.{id}.leasehold");
    client.run(&cluster, 1, &["tls", &address, &name, &file])?;
    client.run(&cluster, 1, &["stranger", &address, &name, &file])?;

    // A member whose peers are all down reports that it has no leader.
    for director in (0..3).filter(|index| *index != follower) {
        cluster.daemon(director)?.kill_tree()?;
    }
    client.run(&cluster, follower, &["health", &own, "NOT_SERVING"])?;
    let alone = cluster.status(follower).expect("a status")["cluster"].clone();
    // Any member may have been the last leader, depending on elections and on which member held the
    // instance.
    let was = alone["last_leader"].as_str().expect("the last one that led");
    assert_eq!(alone["leader"], Value::Null, "{alone}");
    assert!(alone["leader_heard_ms_ago"].as_u64() > Some(0), "{alone}");
    let shown = cluster.cli(follower, &["status"])?;
    let none = format!("leader none: no quorum, or an election in progress (last {was}, ");
    assert!(shown.contains(&none), "{shown}");
    for director in (0..3).filter(|index| *index != follower) {
        cluster.mark_down(director);
        cluster.run(director)?;
    }
    client.run(&cluster, follower, &["health", &own, "SERVING"])?;
    Ok(())
}

/// The expected results come from the table in docs/reference/api.md, so that table must list every call.
#[test]
fn each_role_is_refused_exactly_what_the_documentation_says() -> Result<()> {
    let (cluster, _) = serving()?;
    let client = Client::new(&cluster);
    let follower = (cluster.wait_for("a leader", Cluster::leader)? + 1) % 3;
    let status = cluster.status(follower).expect("a status");
    let (id, node) = (status["cluster"]["id"].as_str().expect("an id"), &status["nodes"][follower]);
    let name = format!("node-{}.{id}.leasehold", node["id"]);
    let address = node["address"].as_str().expect("an address");
    let docs =
        fs::read_to_string(root().join("docs/reference/api.md")).expect("docs/reference/api.md");
    let mut allowed = String::new();
    for role in ["view", "operate", "administer"] {
        allowed +=
            docs.lines().find(|line| line.starts_with(&format!("| `{role}` |"))).expect(role);
        let file = client.work.join(format!("{role}.pem")).display().to_string();
        let bundle = cluster.cli(0, &["member", "certificate", "ops", "--role", role])?;
        fs::write(&file, bundle).expect("a file");
        let output = client.run(&cluster, 0, &["calls", address, &name, &file])?;
        println!("{role}: {}", output.replace('\n', ", "));
        let verdicts: Vec<_> = output.lines().filter_map(|line| line.split_once(' ')).collect();
        assert_eq!(verdicts.len(), proto().matches("  rpc ").count(), "{output}");
        for (call, verdict) in verdicts {
            let is_listed = allowed.contains(&format!("`{call}`"));
            assert_eq!(verdict == "allowed", is_listed, "{call} is {verdict} for {role}");
        }
    }
    // A forwarded call carries the client's name and role, not the rights of the forwarding member.
    let r#move = |role: &str| {
        let file = client.work.join(format!("{role}.pem")).display().to_string();
        cluster
            .cli(0, &["--connect", address, "--certificate", &file, "move", "VI_1", "--to", "ds2"])
    };
    let refusal = r#move("view").unwrap_err().to_string();
    assert!(refusal.contains("client ops has the role view, and Move needs operate"), "{refusal}");
    r#move("operate")?;
    cluster.wait_for("its event", |this| {
        this.cli(0, &["events"])
            .ok()
            .filter(|all| all.contains("client ops asked to move VI_1 to ds2"))
    })?;
    Ok(())
}

#[test]
fn the_keys_of_a_witness_allow_exactly_what_the_documentation_says() -> Result<()> {
    let cluster =
        Cluster::start(&Plan { directors: 2, witness: true, ..Plan::new(find_binary()?) })?;
    let (client, leader) = (Client::new(&cluster), cluster.wait_for("a leader", Cluster::leader)?);
    let status = cluster.status(0).expect("a status");
    let [own, server] = [2, leader].map(|member| status["nodes"][member]["id"].to_string());
    let name =
        format!("node-{server}.{}.leasehold", status["cluster"]["id"].as_str().expect("an id"));
    let (address, keys) = (cluster.peer_address(leader)?, client.keys_of(&cluster, 2));
    let output = client.run(&cluster, 2, &["witness", &address, &name, &keys, &own, &server])?;
    let page =
        fs::read_to_string(root().join("docs/contributors/SPECIFICATION.md")).expect("the page");
    let table = format!("| --- | --- |\n{}\n", output.trim_end().trim_end_matches("done"));
    assert!(page.contains(&table), "{table}");
    Ok(())
}

/// Simulates an upgrade to stricter validation: a member proposes a document that this version
/// would refuse.
#[test]
fn rollback_to_a_document_that_became_invalid_is_refused() -> Result<()> {
    let cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    cluster.wait_for("a leader", Cluster::leader)?;
    let client = Client::new(&cluster);
    let vip = "192.168.1.100".parse().expect("an address");
    let document = instance("VI_1", 51, &[vip]);
    cluster.apply("toml", &document)?;
    let mut lax: Value = serde_json::from_str(&cluster.cli(0, &["instance", "list", "--json"])?)
        .expect("the instances as JSON");
    lax["VI_1"]["preempt_delay_ms"] = json!(2_000_000);
    let command = json!({"apply": {"config": {"global": {}, "instance": lax}}}).to_string();
    let file = client.keys_of(&cluster, 0);
    let status = cluster.status(0).expect("a status");
    let (id, node) = (status["cluster"]["id"].as_str().expect("an id"), &status["nodes"][0]);
    let name = format!("node-{}.{id}.leasehold", node["id"]);
    let address = node["address"].as_str().expect("an address");
    client.run(&cluster, 0, &["member", address, &name, &file, &command])?;

    let history = || cluster.cli(0, &["history", "--json"]);
    let listed: Value = serde_json::from_str(&history()?).expect("the history");
    let bad = listed["revisions"][0]["revision"].as_u64().expect("a revision").to_string();
    cluster.apply("toml", &document)?;
    let before = (history()?, cluster.cli(0, &["export"])?);
    let expected = format!(
        "cannot roll back to revision {bad}: instance.VI_1.preempt_delay_ms: \
         preempt_delay_ms 2000000 is out of range; expected 0 to 1000000; export it with \
         `leasehold export --revision {bad}`, then fix and apply it"
    );
    for args in [&["rollback", &bad] as &[&str], &["rollback", &bad, "--dry-run"]] {
        let why = cluster.cli(0, args).expect_err("it is refused").to_string();
        assert!(why.contains(&expected), "{why}");
    }
    assert_eq!((history()?, cluster.cli(0, &["export"])?), before, "nothing was changed");
    let printed = cluster.cli(0, &["export", "--revision", &bad])?;
    assert!(printed.contains("preempt_delay_ms = 2000000"), "{printed}");
    Ok(())
}

/// The .proto file is the reference of the API.
#[test]
fn the_documentation_has_every_call_and_field() {
    assert_eq!(undocumented(&proto()), Vec::<&str>::new(), "control.proto needs a comment on each");
}

/// The calls, fields and enum values that have no comment on the line above.
fn undocumented(proto: &str) -> Vec<&str> {
    let needs_comment = |line: &str| {
        let is_item = line.starts_with(' ') && line.ends_with(';');
        is_item && !line.contains("//") && !line.contains("_UNSPECIFIED")
    };
    (proto.lines().zip(proto.lines().skip(1)))
        .filter(|(above, line)| needs_comment(line) && !above.trim().starts_with("//"))
        .map(|(_, line)| line.trim())
        .collect()
}

#[test]
fn an_undocumented_call_or_field_is_detected() {
    let proto = "service A {\n  // b\n  rpc B(C) returns (C);\n}\nmessage C {\n  // e\n  \
                 optional uint64 e = 1;\n  enum F {\n    // g\n    G = 0;\n  }\n}\n";
    assert_eq!(undocumented(proto), Vec::<&str>::new());
    assert_eq!(undocumented(&proto.replace("// b", "")), ["rpc B(C) returns (C);"]);
    assert_eq!(undocumented(&proto.replace("// e", "")), ["optional uint64 e = 1;"]);
    assert_eq!(undocumented(&proto.replace("// g", "")), ["G = 0;"]);
}
