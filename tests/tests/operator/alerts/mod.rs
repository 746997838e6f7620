//! Alerts of the verdict, with the examples of the manual and real servers.

mod channels;
mod routine_work;

use std::fs;
use std::time::Duration;

use anyhow::Result;
use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{Host, Process, Program, find_binary};
use leasehold_tests::{Folder, INSTANCE, examples, root};

const SERVER: &str = "192.168.1.77";
const PROXY: &str = "http://leasehold:hunter2@192.168.1.77:3128";
const NAMES: &str = "mail.example.org hooks.slack.com ntfy.sh monitor.example.org";
const FILE: &str = "/etc/leasehold/cluster.toml";
const WITHIN: Duration = Duration::from_secs(60);

/// Two directors and a witness. The client's host has all servers of the manual's examples.
struct AlertingCluster {
    servers: Process,
    cluster: Cluster,
    folder: Folder,
}

impl AlertingCluster {
    fn start() -> Result<Self> {
        let env = &[
            ("SSL_CERT_FILE", "/etc/trusted.pem"),
            ("https_proxy", PROXY),
            ("http_proxy", PROXY),
            ("no_proxy", "ntfy.sh"),
        ];
        let cluster = Cluster::start(&Plan {
            directors: 2,
            witness: true,
            cluster_file: true,
            env,
            ..Plan::new(find_binary()?)
        })?;
        let folder = Folder::readable();
        let [certificate, key] =
            ["certificate", "key"].map(|name| folder.join(name).display().to_string());
        let request = format!(
            "req -x509 -newkey ed25519 -nodes -subj /CN=servers -out {certificate} -keyout {key} \
             -addext subjectAltName=DNS:{}",
            NAMES.replace(' ', ",DNS:")
        );
        cluster.client.run("openssl", &Vec::from_iter(request.split(' ')))?;
        cluster.client.add_address("eth0", &format!("{SERVER}/24"))?;
        for host in cluster.nodes().iter().map(|node| &node.host) {
            host.ip("link add tracked type veth peer name peer")?;
            host.ip("link set peer up")?;
            host.ip("link set tracked up")?;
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

    /// ds1 gets the VIP.
    fn apply(&self, alerts: &str) -> Result<()> {
        let vip = instance(INSTANCE, 88, &["192.168.1.100".parse()?]);
        let tracking = "director.ds1.priority = 150\ntrack_interface = { tracked = {} }\n";
        self.cluster.apply("toml", &format!("{alerts}\n{vip}{tracking}"))?;
        self.cluster.settled_on(INSTANCE, 0)?;
        self.cluster.eventually_prints(0, &["health"], "survives 1 more failure")?;
        Ok(())
    }

    /// Takes the tracked interface of the standby down, or brings it up.
    fn set_broken(&self, is_broken: bool) -> Result<()> {
        let state = if is_broken { "down" } else { "up" };
        self.cluster.nodes()[1].host.ip(&format!("link set tracked {state}"))?;
        Ok(())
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
    let pages = ["guides/alerts.md", "reference/notifications.md"];
    let mut all = pages.into_iter().flat_map(|page| leasehold_tests::examples(page, "toml"));
    all.find(|text| text.contains(setting)).expect(setting)
}

#[test]
fn a_lost_member_a_lost_quorum_and_the_end_are_each_mailed_once() -> Result<()> {
    let mut site = AlertingCluster::start()?;
    site.apply(&example("smtp_server"))?;
    let (holder, survivor, witness) = (0, 1, 2);
    site.cluster.daemon(witness)?.freeze_tree()?;
    let mail = site.wait_for("Leasehold DEGRADED")?;
    assert!(mail.contains("unreachable") && mail.contains("What to do: start its"), "{mail}");

    // The resolver goes down with the VIP.
    put(&site.cluster.nodes()[survivor].host, "/etc/hosts", "")?;
    site.cluster.daemon(holder)?.freeze_tree()?;
    let mail = site.wait_for("Leasehold DOWN")?;
    let own_view = format!("only the view of {}", site.cluster.nodes()[survivor].name);
    assert!(mail.contains(&own_view) && mail.contains("hosts are really off"), "{mail}");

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
    site.set_broken(true)?;
    site.cluster.wait_longer_for("the notice", WITHIN, || {
        site.cluster.cli(0, &["status"]).ok().filter(|text| text.contains("mail keeps failing"))
    })?;
    site.set_broken(false)?;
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
fn a_failover_is_mailed_as_the_manual_shows() -> Result<()> {
    let mut site = AlertingCluster::start()?;
    site.apply(&(example("cluster_name") + &example("smtp_server")))?;
    site.cluster.switch_off(0)?;
    // Times, lengths and the sender differ between runs.
    let words = |text: &str| {
        let text = text.replace(INSTANCE, "web").replace(|c: char| c.is_ascii_digit(), "");
        let words = text.split_whitespace().skip_while(|word| *word != "Leasehold");
        let kept = words.filter(|word| !["|", ".", "s):", "ms):", "ds", "witness"].contains(word));
        Vec::from_iter(kept).join(" ")
    };
    assert_eq!(
        words(&site.wait_for("Leasehold DEGRADED")?),
        words(&examples("guides/alerts.md", "text")[0])
    );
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
