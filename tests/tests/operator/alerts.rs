//! Alerts of the verdict, with the examples of the manual and real servers.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{Host, Process, Program, find_binary};
use leasehold_tests::{Folder, INSTANCE, examples, next, root};

const SERVER: &str = "192.168.1.77";
const NAMES: &str = "mail.example.org hooks.slack.com ntfy.sh monitor.example.org";
const WITHIN: Duration = Duration::from_secs(60);

/// Two directors and a witness. The client's host has all servers of the manual's examples.
struct AlertingCluster {
    servers: Process,
    cluster: Cluster,
    folder: Folder,
}

impl AlertingCluster {
    fn start() -> Result<Self> {
        let env = &[("SSL_CERT_FILE", "/etc/trusted.pem")];
        let cluster = Cluster::start(&Plan {
            directors: 2,
            witness: true,
            env,
            ..Plan::new(find_binary()?)
        })?;
        let folder = Folder::readable();
        let [certificate, key] =
            ["certificate", "key"].map(|name| folder.join(name).display().to_string());
        let request = format!(
            "req -x509 -newkey ed25519 -nodes -subj /CN=servers -out {certificate} -keyout {key} \
             -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{}",
            NAMES.replace(' ', ",DNS:")
        );
        cluster.client.run("openssl", &Vec::from_iter(request.split(' ')))?;
        cluster.client.add_address("eth0", &format!("{SERVER}/24"))?;
        for host in cluster.nodes().iter().map(|node| &node.host) {
            put(host, "/etc/trusted.pem", &fs::read_to_string(&certificate)?)?;
            put(host, "/etc/hosts", &format!("{SERVER} {NAMES}"))?;
            put(host, "/etc/leasehold/smtp-password", "hunter2\r")?;
            put(host, "/etc/leasehold/slack-url", "https://hooks.slack.com/services/hunter2")?;
        }
        let program = Program::new("servers", "/usr/bin/python3")
            .arg(root().join("tests/data/alert_servers.py"));
        let servers = program.args([certificate, key]).start(&cluster.client)?;
        servers.wait_for_line("listening", WITHIN)?;
        Ok(Self { servers, cluster, folder })
    }

    fn apply(&self, alerts: &str) -> Result<usize> {
        let vip = instance(INSTANCE, 88, &["192.168.1.100".parse()?]);
        self.cluster.apply("toml", &format!("{alerts}\n{vip}"))?;
        Ok(self.cluster.settled(INSTANCE)?)
    }

    fn wait_for(&self, text: &str) -> Result<String> {
        Ok(self.servers.wait_for_line(text, WITHIN)?)
    }

    /// The verdicts of the mails so far.
    fn mailed(&self) -> Vec<String> {
        let verdict =
            |line: &String| Some(line.split_once("] Leasehold ")?.1.split_once(':')?.0.to_owned());
        self.servers.output().iter().filter_map(verdict).collect()
    }

    /// Waits until a local server of the client's host gives a reply that `is_wanted`.
    fn wait_for_page(&self, place: &str, is_wanted: impl Fn(&str) -> bool) -> Result<()> {
        let url = format!("http://127.0.0.1:{place}");
        let page = || self.cluster.client.run("curl", &["-sf", "--noproxy", "*", &url]).ok();
        self.cluster.wait_longer_for(place, WITHIN, || page().filter(|page| is_wanted(page)))?;
        Ok(())
    }

    /// The output of `alert test`, and its exit status.
    fn test(&self) -> String {
        let data_dir = self.cluster.nodes()[0].data_dir.display();
        let command = format!(
            "{} --data-dir {data_dir} alert test; echo exit $?",
            find_binary().expect("built").display()
        );
        self.cluster.nodes()[0].host.run("sh", &["-c", &command]).expect("a shell")
    }
}

fn put(host: &Host, path: &str, line: &str) -> Result<()> {
    host.feed("sh", &["-c", "mkdir -p ${0%/*} && cat >$0", path], &format!("{line}\n"))?;
    Ok(())
}

fn example(setting: &str) -> String {
    examples("alerts.md", "toml").into_iter().find(|text| text.contains(setting)).expect(setting)
}

#[test]
fn a_lost_member_a_lost_quorum_and_the_end_are_each_mailed_once() -> Result<()> {
    let mut site = AlertingCluster::start()?;
    let holder = site.apply(&example("smtp_server"))?;
    let (survivor, witness) = (1 - holder, 2);
    site.cluster.daemon(witness)?.freeze_tree()?;
    let mail = site.wait_for("Leasehold DEGRADED")?;
    assert!(mail.contains("unreachable") && mail.contains("What to do: start its"), "{mail}");

    // The resolver goes down with the VIP.
    put(&site.cluster.nodes()[survivor].host, "/etc/hosts", "")?;
    site.cluster.daemon(holder)?.freeze_tree()?;
    let mail = site.wait_for("Leasehold DOWN")?;
    let own_view = format!("only the view of {}", site.cluster.nodes()[survivor].name);
    assert!(mail.contains(&own_view) && mail.contains("leasehold recover"), "{mail}");

    // Only the survivor knows of that mail, also after a restart.
    let record = site.cluster.nodes()[survivor].data_dir.join("alerts.json");
    let is_saved = |text: &String| text.contains("\"down\"") && !text.contains("\"mail\"");
    site.cluster.eventually(
        "the record",
        || fs::read_to_string(&record).unwrap_or_default(),
        is_saved,
    )?;
    site.cluster.stop(survivor)?;
    site.cluster.launch_again(survivor)?;
    for frozen in [holder, witness] {
        site.cluster.daemon(frozen)?.thaw_tree();
    }
    let mail = site.wait_for("Leasehold OK")?;
    assert!(mail.contains("UTC: DOWN: "), "{mail}");
    assert_eq!(site.mailed(), ["DEGRADED", "DOWN", "OK"]);
    Ok(())
}

#[test]
fn an_alert_outlasts_its_leader_and_leaves_by_the_member_that_reaches_the_relay() -> Result<()> {
    let mut site = AlertingCluster::start()?;
    site.apply(&example("smtp_server"))?;
    for node in site.cluster.nodes() {
        node.host.ip(&format!("route add unreachable {SERVER}"))?;
    }
    site.cluster.cli(0, &["drain", "ds2"])?;
    site.cluster.wait_longer_for("the notice", WITHIN, || {
        site.cluster.cli(0, &["status"]).ok().filter(|text| text.contains("mail keeps failing"))
    })?;
    site.cluster.cli(0, &["undrain", "ds2"])?;
    site.cluster.eventually_prints(0, &["health"], "OK: ")?;
    let leader = site.cluster.wait_for("a leader", Cluster::leader)?;
    site.cluster.stop(leader)?;
    site.cluster.run(leader)?;
    assert!(site.mailed().is_empty());
    site.cluster.nodes()[2].host.ip(&format!("route del unreachable {SERVER}"))?;
    site.wait_for("Leasehold OK")?;
    assert_eq!(site.mailed(), ["DEGRADED", "OK"]);
    Ok(())
}

#[test]
fn every_channel_gets_the_test_the_alert_and_its_end() -> Result<()> {
    let site = AlertingCluster::start()?;
    let (cluster, pipes) = (&site.cluster, Folder::writable());
    fs::write(
        site.folder.join("alertmanager.yml"),
        "{route: {receiver: a}, receivers: [{name: a}]}",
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
    for (command, verdict, priority) in
        [("drain", "DEGRADED", "high"), ("undrain", "OK", "default")]
    {
        cluster.cli(0, &[command, "ds2"])?;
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
fn a_notify_script_that_cannot_start_is_a_warning_until_it_is_repaired() -> Result<()> {
    let cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    let folder = Folder::readable();
    let (master, fault) = (folder.program("master", "#!/no/shell\n"), folder.join("fault"));
    let vip = instance(INSTANCE, 88, &["192.168.1.100".parse()?]);
    cluster
        .apply("toml", &format!("{vip}notify_master = {master:?}\nnotify_fault = {fault:?}\n"))?;
    for name in ["master", "fault"] {
        let warning = format!("a notify script cannot start: {}", folder.join(name).display());
        cluster.eventually_prints(0, &["status", "--json"], &warning)?;
        cluster.eventually_prints(0, &["status"], "DEGRADED: 1 of 1")?;
        folder.program(name, "#!/bin/sh\n");
    }
    cluster.eventually_prints(0, &["health"], "OK: ")?;
    Ok(())
}
