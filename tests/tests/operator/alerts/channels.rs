//! Each channel against a real server.

use std::fs;

use anyhow::{Context, Result};
use leasehold_lab::Program;
use leasehold_tests::{Folder, next, root};

use super::{AlertingCluster, NAMES, SERVER, WITHIN, example, put};

#[test]
fn every_channel_gets_the_test_the_alert_and_its_end() -> Result<()> {
    let site = AlertingCluster::start()?;
    let (cluster, pipes) = (&site.cluster, Folder::writable());
    // An alert that did not bring its own end would be resolved before the test sees it.
    fs::write(
        site.folder.join("alertmanager.yml"),
        "{global: {resolve_timeout: 1ms}, route: {receiver: a}, receivers: [{name: a}]}",
    )?;
    let _alertmanager = Program::new("alertmanager", "prometheus-alertmanager")
        .args(["--config.file=alertmanager.yml", "--storage.path=.", "--cluster.listen-address="])
        .directory(site.folder.join("."))
        .start(&cluster.client)?;
    site.wait_for_page("9093/-/ready", |_| true)?;
    let ((sink, calls), (fifo, lines)) = (pipes.pipe("calls"), pipes.private_pipe("fifo"));
    let script = site
        .folder
        .program("alert", &format!("#!/bin/sh\necho $LEASEHOLD_STATE >{}\n", sink.display()));
    let settings = ["smtp_user", "slack", "ntfy", "alertmanager", "webhook"].map(example).concat();
    let settings = settings.replace("[global.alerts]", "");
    site.apply(&format!("[global.alerts]{settings}alert_script = {script:?}\nnotify_fifo = {fifo:?}\nfifo_alerts = true"))?;

    let results = site.test();
    assert!(results.contains("exit 0"), "{results}");
    assert_eq!(results.matches(": sent").count(), 7 + 7 + 5, "{results}");
    assert_eq!([next(&calls), next(&calls)], ["TEST"; 2]);
    for (verdict, priority) in [("DEGRADED", "high"), ("OK", "default")] {
        site.set_broken(verdict != "OK")?;
        for start in [
            "] Leasehold",
            "slack *Leasehold",
            &format!("ntfy {priority} Leasehold"),
            "webhook CLUSTER",
        ] {
            site.wait_for(&format!("{start} {verdict}"))?;
        }
        assert_eq!(next(&calls), verdict);
        let mut lines = std::iter::repeat_with(|| next(&lines));
        assert!(
            lines.find(|line| line.ends_with(verdict)).context("a line")?.starts_with("CLUSTER ")
        );
        site.wait_for_page("9093/api/v2/alerts", |active| {
            active.contains("LeaseholdClusterDegraded") == (verdict != "OK")
        })?;
    }
    assert_eq!(site.mailed(), ["TEST", "TEST", "TEST", "DEGRADED", "OK"]);

    let ntfy = root().join("target/ntfy/bin/ntfy");
    assert!(ntfy.exists(), "run `sh .ci/setup/programs ntfy`");
    let _server = Program::new("ntfy", ntfy).arg("serve").start(&cluster.client)?;
    site.wait_for_page("80/v1/health", |_| true)?;
    site.apply("[global.alerts]\nntfy = \"http://ntfy.sh/topic\"")?;
    cluster.cli(0, &["alert", "test"])?;
    site.wait_for_page("80/topic/json?poll=1", |all| {
        all.contains("\"title\":\"Leasehold TEST: alerts from ds2")
    })?;
    Ok(())
}

#[test]
fn the_test_names_each_failure_and_no_secret() -> Result<()> {
    let site = AlertingCluster::start()?;
    let (cluster, login) = (&site.cluster, example("smtp_user"));
    let slack = example("slack").replace("[global.alerts]", "");
    site.apply(&format!("{}smtp_tls = \"implicit\"{slack}", login.replace(":587", ":465")))?;
    let ds2 = &cluster.nodes()[1].host;
    put(ds2, "/etc/leasehold/smtp-password", "hunter3")?;
    put(ds2, "/etc/leasehold/slack-url", &format!("https://{SERVER}/services/hunter2"))?;
    let results = [(); 3].map(|()| site.test()).concat();
    for part in [
        "ds1, mail: sent",
        "ds1, slack: sent",
        "(535)",
        "exit 1",
        "ds2, slack: FAILED: invalid peer certificate",
    ] {
        assert!(results.contains(part), "{part}: {results}");
    }
    let status = cluster.eventually_prints(0, &["status"], "slack keeps failing")?;
    cluster.eventually_prints(0, &["health"], "OK: ")?;
    let shown = [results, status, cluster.daemon(1)?.output().concat()].concat();
    assert!(!shown.contains("hunter"), "{shown}");

    // The password is not given to a relay without TLS, or with another name.
    for (relay, why) in [
        ("mail.example.org:25", "STARTTLS is not supported"),
        (&format!("{SERVER}:587"), "certificate"),
    ] {
        site.apply(&login.replace("mail.example.org:587", relay))?;
        let results = site.test();
        assert!(results.contains(why) && !results.contains(": sent"), "{results}");
    }
    Ok(())
}

#[test]
fn mail_has_the_hosts_name_and_reaches_each_recipient_that_the_relay_accepts() -> Result<()> {
    let site = AlertingCluster::start()?;
    for node in site.cluster.nodes() {
        let own = node.host.run("hostname", &[])?;
        put(
            &node.host,
            "/etc/hosts",
            &format!("{SERVER} {NAMES}\n127.0.1.1 lb.example.org {own}"),
        )?;
    }
    site.apply(
        &example("smtp_server")
            .replace("[\"ops", "[\"left@example.org\", \"busy@example.org\", \"ops"),
    )?;
    site.set_broken(true)?;
    site.wait_for("from lb.example.org leasehold@lb.example.org to ops@example.org")?;
    site.wait_for("to busy@example.org")?;
    site.cluster.eventually_prints(0, &["status"], "did not reach left@example.org")?;
    site.set_broken(false)?;
    site.wait_for("Leasehold OK")?;
    assert_eq!(site.mailed(), ["DEGRADED", "DEGRADED", "OK"], "once for ops, and once for busy");
    Ok(())
}

#[test]
fn a_slow_receiver_gets_an_alert_once() -> Result<()> {
    let site = AlertingCluster::start()?;
    site.apply(&example("webhook").replace("/webhook", "/webhook/slow"))?;
    site.set_broken(true)?;
    site.wait_for("webhook CLUSTER DEGRADED")?;
    site.set_broken(false)?;
    site.wait_for("webhook CLUSTER OK")?;
    assert_eq!(site.servers.output().concat().matches("CLUSTER DEGRADED").count(), 1);
    Ok(())
}

#[test]
fn a_receiver_that_is_out_of_reach_gets_alerts_through_the_proxy() -> Result<()> {
    let site = AlertingCluster::start()?;
    let cluster = &site.cluster;
    let settings = site.folder.join("tinyproxy.conf");
    fs::write(&settings, "Port 3128\nBasicAuth leasehold hunter2\nLogLevel Info\n")?;
    put(&cluster.client, "/etc/hosts", &format!("{SERVER} {NAMES}"))?;
    let proxy = Program::new("proxy", "tinyproxy")
        .args(["-d", "-c"])
        .arg(settings)
        .start(&cluster.client)?;
    proxy.wait_for_line("Accepting connections", WITHIN)?;
    let channels =
        ["slack", "ntfy", "webhook"].map(example).concat().replace("[global.alerts]", "");
    site.apply(&format!(
        "[global.alerts]{}",
        channels.replace("https://monitor.example.org", "http://monitor.example.org:8080")
    ))?;
    assert!(site.test().contains("exit 0"));
    assert!(!proxy.output().concat().contains("Request"), "all are reached directly");

    put(&cluster.nodes()[1].host, "/etc/hosts", &format!("192.0.2.1 {NAMES}"))?;
    let results = site.test();
    for part in ["ds2, slack: sent", "ds2, webhook 1: sent", "ds2, ntfy: FAILED"] {
        assert!(results.contains(part), "{part}: {results}");
    }
    let log = proxy.output().concat();
    assert!(log.contains("CONNECT hooks.slack.com:443") && !log.contains("ntfy.sh"), "{log}");
    Ok(())
}
