//! Reads every view of the cluster's health, and asserts that they agree with each other and with a
//! client.

use std::fs;

use leasehold_lab::cluster::Cluster;
use leasehold_lab::site::NatSite;
use leasehold_lab::{Result, Scratch, find_binary};
use leasehold_tests::http::{get, metric};
use leasehold_tests::root;
use serde_json::{Value, json};

const VERDICTS: [&str; 3] = ["ok", "degraded", "down"];

/// Runs a command on a member, and returns its output followed by its exit status.
pub(super) fn run(cluster: &Cluster, member: usize, command: &str) -> Result<String> {
    let (node, binary) = (&cluster.nodes()[member], find_binary()?);
    let line =
        format!("{} --data-dir {} {command}; echo $?", binary.display(), node.data_dir.display());
    node.host.run("sh", &["-c", &line])
}

fn has_code(health: &Value, code: &str) -> bool {
    let mut conditions = health["conditions"].as_array().into_iter().flatten();
    code.is_empty() || conditions.any(|condition| condition["code"] == code)
}

/// Waits until every running member gives this verdict, with a condition of this code.
pub(super) fn wait_for(cluster: &Cluster, verdict: &str, code: &str) -> Result<()> {
    let agrees = |member| {
        let health = cluster.status(member).map(|status| status["health"].clone());
        health.is_some_and(|health| health["verdict"] == verdict && has_code(&health, code))
    };
    let result = cluster.wait_for("the verdict", |_| running(cluster).all(agrees).then_some(()));
    if let Err(error) = result {
        panic!(
            "not {verdict} with {code:?}:\n{}{error}",
            run(cluster, cluster.any_up()?, "health")?
        );
    }
    Ok(())
}

fn running(cluster: &Cluster) -> impl Iterator<Item = usize> {
    (0..cluster.nodes().len()).filter(|member| cluster.is_up(*member))
}

/// Asserts that all views come to show this verdict and code, and that a client is served unless
/// the verdict is `down`.
pub(super) fn assert_shown(cluster: &Cluster, verdict: &str, code: &str) -> Result<()> {
    assert_in_all_views(cluster, verdict, code)?;
    cluster.wait_for("the client", |_| (is_served(cluster) == (verdict != "down")).then_some(()))
}

pub(super) fn is_served(cluster: &Cluster) -> bool {
    let url = format!("http://{}/", NatSite::VIP);
    cluster.client.run("curl", &["-s", "--max-time", "1", &url]).is_ok()
}

pub(super) fn assert_in_all_views(cluster: &Cluster, verdict: &str, code: &str) -> Result<()> {
    wait_for(cluster, verdict, code)?;
    let number = VERDICTS.iter().position(|known| *known == verdict).expect("a verdict");
    let (word, last) =
        (format!("{}: ", verdict.to_uppercase()), running(cluster).last().expect("a member"));
    let shows = |text: &str| text.starts_with(&word) && text.contains(&format!("[{code}]"));
    let wait_until = |view: &str, is_right: &dyn Fn() -> Option<bool>| {
        cluster.wait_for(view, |_| is_right()?.then_some(()))
    };
    for member in running(cluster) {
        let host = &cluster.nodes()[member].host;
        wait_until("status", &|| Some(shows(&cluster.cli(member, &["status", "--all"]).ok()?)))?;
        wait_until("health", &|| {
            let text = run(cluster, member, "health").ok()?;
            Some(shows(&text) && text.ends_with(&format!("\n{number}\n")))
        })?;
        wait_until("the page's data", &|| {
            let status: Value = serde_json::from_str(&get(host, "/status.json")?.1).ok()?;
            Some(status["health"]["verdict"] == verdict && has_code(&status["health"], code))
        })?;
        let by_code = format!("leasehold_condition{{code=\"{code}\"}}");
        wait_until("the metrics", &|| {
            let is_right =
                |series| Some(metric(host, series)? == f64::from(u8::try_from(number).ok()?));
            Some(is_right("leasehold_health")? && is_right(&by_code)?)
        })?;
    }
    let doctor = run(cluster, last, "doctor")?;
    let line = doctor.lines().find(|line| line.contains(&word));
    assert!(line.is_some_and(|line| line.starts_with("ok") == (number == 0)), "{doctor}");
    assert_alerts(cluster, number)
}

/// Replays the members' metrics for 20 minutes against the alert rules and the dashboard.
fn assert_alerts(cluster: &Cluster, verdict: usize) -> Result<()> {
    let mut series = Vec::new();
    for node in running(cluster).map(|member| &cluster.nodes()[member]) {
        let (_, text) = get(&node.host, "/metrics").expect("metrics");
        let samples = text.lines().filter(|line| {
            line.starts_with("leasehold_") && !line.contains("_bucket") && !line.contains("_count")
        });
        for (name, value) in samples.filter_map(|line| line.rsplit_once(' ')) {
            let (name, labels) = name.split_once('{').unwrap_or((name, "}"));
            let name = format!("{name}{{job=\"leasehold\",instance=\"{}\",{labels}", node.name);
            series.push(json!({"series": name, "values": format!("{value}+0x21")}));
        }
    }
    let dashboard = fs::read_to_string(root().join("docs/monitoring/dashboard.json"));
    let dashboard: Value = serde_json::from_str(&dashboard.expect("a file")).expect("JSON");
    let panel = dashboard["panels"][0]["targets"][0]["expr"].as_str().expect("a query");
    let firing =
        |severity| format!("count(ALERTS{{alertstate=\"firing\",severity=\"{severity}\"}})");
    let alerted =
        format!("({} * 0 + 2) or ({} * 0 + 1) or vector(0)", firing("critical"), firing("warning"));
    let expect = |query: String| json!({"expr": query, "eval_time": "20m", "exp_samples": [{"labels": "{}", "value": verdict}]});
    let queries = [expect(alerted), expect(panel.replace("$job", "leasehold"))];
    let test = json!({
        "rule_files": [root().join("docs/monitoring/alerts.yml")],
        "tests": [{"interval": "1m", "input_series": series, "promql_expr_test": queries}],
    });
    let scratch = Scratch::new()?;
    let file = scratch.join("test.yml");
    fs::write(&file, test.to_string()).expect("a file");
    cluster.client.run("promtool", &["test", "rules", &file.display().to_string()]).map(drop)
}
