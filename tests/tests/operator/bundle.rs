//! `bundle` gets what it can from every member, and no secret.

use std::fs;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Result, Scratch, find_binary};
use leasehold_tests::INSTANCE;
use serde_json::Value;

const FILE: &str = "/etc/leasehold/cluster.toml";

/// Every planted secret contains `S3`. The script also prints a secret that is in no document.
const SETTINGS: &str = r#"
authentication = { auth_type = "PASS", auth_pass = "S3AGE" }
notify = "/bin/false S3notifyAGE"
track_script = { chk = -1 }
track_endpoint = { api = -1 }
[script.chk]
script = "/bin/sh -c 'echo $KEY $1 S$((1+2))unknown; exit 1' - 'X-Api: S3headerAGE'"
[endpoint.api]
url = "http://127.0.0.1:9/up?S3queryAGE"
[global.alerts]
webhook = ["http://ops:S3basicAGE@127.0.0.1:9/S3hookAGE"]
script_environment = ["KEY=S3environmentAGE"]
"#;

fn config(age: &str) -> String {
    instance(INSTANCE, 51, &[[192, 168, 1, 100].into()]) + &SETTINGS.replace("AGE", age)
}

/// Puts secrets into two revisions, their messages, the log and a file that is not applied.
/// Returns what no bundle may contain.
fn plant_secrets(cluster: &Cluster) -> Result<Vec<String>> {
    let (host, token) = (&cluster.nodes()[1].host, cluster.cli(0, &["token", "create"])?);
    let secret = host.run("cat", &["/etc/leasehold/secret"])?;
    cluster.apply("toml", &config("old"))?;
    let message = format!("S3old and S3hookold leaked, and {} {}", token.trim(), secret.trim());
    cluster.apply_with("toml", &config("new"), &["-m", &message])?;
    cluster.daemon(1)?.wait_for_line("S3environmentnew X-Api: S3headernew S3unknown", SOON)?;
    cluster.eventually_prints(0, &["status"], "S3unknown")?;
    let edited = host.run("cat", &[FILE])? + "# S3comment\n" + &config("file");
    fs::write(host.file(FILE), edited).expect("a file");
    let of_witness = cluster.cli(0, &["secret", "witness"])?;
    let all = ["S3", "PRIVATE KEY", &token[4..36], secret.trim(), of_witness.trim()];
    Ok(all.map(str::to_owned).to_vec())
}

/// Which members' parts have something at `pointer`.
fn with(bundle: &Value, pointer: &str) -> Vec<String> {
    let members = bundle["members"].as_object().expect("members").iter();
    members
        .filter(|(_, part)| part.pointer(pointer).is_some())
        .map(|(name, _)| name.clone())
        .collect()
}

fn assert_has(value: &Value, text: &str) {
    assert!(value.to_string().contains(text), "{text} is not in {value:#}");
}

#[test]
fn each_caller_gets_what_it_may_read_and_can_reach_but_no_secret() -> Result<()> {
    let plan =
        Plan { directors: 2, witness: true, cluster_file: true, ..Plan::new(find_binary()?) };
    let (mut cluster, scratch) = (Cluster::start(&plan)?, Scratch::new()?);
    let secrets = plant_secrets(&cluster)?;
    let bundle = |cluster: &Cluster, member, options: &[&str]| -> Result<Value> {
        let text = cluster.cli(member, &[&["bundle", "--cluster-file", FILE], options].concat())?;
        let leak = text.lines().find(|line| secrets.iter().any(|secret| line.contains(secret)));
        assert_eq!(leak, None);
        Ok(serde_json::from_str(&text).expect("JSON"))
    };
    let (all, log) = (["ds1", "ds2", "w1"], "/host/log/0");

    let whole = bundle(&cluster, 0, &[])?;
    assert_eq!(with(&whole, log), all, "{}", whole["missing"]);
    assert_has(&whole["members"]["ds2"]["host"]["log"], "the script exited with 1");
    assert_has(&whole["members"]["w1"]["history"], "(hidden) leaked");
    assert_has(&whole["documents"]["cluster file of ds2"], "192.168.1.100/24");

    let of_witness = bundle(&cluster, 2, &[])?;
    assert_eq!(with(&of_witness, "/status"), all);
    assert_eq!(with(&of_witness, log), ["w1"]);
    assert_has(&of_witness["missing"], "log of ds1: a witness may not");

    let as_client = |role: &str| {
        let (file, peer) = (scratch.join(role).display().to_string(), cluster.peer_address(1)?);
        let certificate = cluster.cli(0, &["certificate", "create", role, "--role", role])?;
        fs::write(&file, certificate).expect("a file");
        bundle(&cluster, 0, &["--connect", &peer, "--certificate", &file])
    };
    assert_eq!(with(&as_client("administer")?, log), all);
    let refusal = as_client("view").expect_err("a refusal").to_string();
    assert!(refusal.contains("needs administer"), "{refusal}");

    cluster.stop(2)?;
    cluster.stop(0)?;
    cluster.eventually_prints(1, &["status"], "[no_quorum]")?;
    let partial = bundle(&cluster, 0, &[])?;
    assert_eq!([with(&partial, log), with(&partial, "/doctor")], [["ds2"], ["ds1"]]);
    assert_has(&partial["missing"], "daemon of ds1: ");
    assert_has(&partial["missing"], "all of w1: ");
    Ok(())
}
