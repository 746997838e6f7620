//! The HTTP listener as seen by Prometheus, a browser and misbehaving clients.

use std::collections::BTreeSet;
use std::fs;
use std::io::{ErrorKind, Read};
use std::net::{TcpListener, TcpStream};

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::peers::web::Web;
use leasehold_lab::{Host, Result, find_binary};
use leasehold_tests::http::{HTTP, exchange, get, wait_for_metric};
use leasehold_tests::{Browser, INSTANCE, root};

const REAL: &str = r#"{virtual_server="192.168.1.100:80",real_server="192.168.1.9:80"}"#;

/// Starts one director with one real server. The real server is up until its `Web` is dropped.
fn site(run: Vec<&'static str>) -> Result<(Cluster, Web, Host)> {
    let cluster =
        Cluster::start(&Plan { directors: 1, profile: "wan", run, ..Plan::new(find_binary()?) })?;
    cluster.nodes()[0].host.sysctl("net.ipv4.ip_forward", "1")?;
    let real = Host::new("rs1")?;
    cluster.lan.attach(&real, "eth0", 9)?;
    let web = Web::start(&real)?;
    let text = instance(INSTANCE, 51, &["192.168.1.100".parse().expect("an address")])
        + "notify_master = \"/bin/false\"\ntrack_script = { chk = {} }\n\
           [script.chk]\nscript = \"/bin/true\"\ntimeout_ms = 5000\n\
           [[virtual_server]]\naddress = \"192.168.1.100:80\"\nlb_algo = \"rr\"\n\
           [[virtual_server.real_server]]\naddress = \"192.168.1.9:80\"\n\
           check = [{ type = \"tcp\", delay_loop_ms = 100, retry = 0 }]\n";
    cluster.apply("toml", &text)?;
    wait_for_metric(&cluster, 0, r#"leasehold_instance_held{vrrp_instance="VI_1"}"#, 1.0..=1.0)?;
    Ok((cluster, web, real))
}

/// The names of Leasehold's metrics in a text.
fn names(text: &str) -> BTreeSet<&str> {
    let words =
        text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    words.filter(|word| word.starts_with("leasehold_")).collect()
}

#[test]
fn metrics_pass_promtool_track_the_state_and_are_all_documented() -> Result<()> {
    let (cluster, web, _real) = site(vec!["--keepalived-metrics"])?;
    let host = &cluster.nodes()[0].host;
    let router = r#"{iname="VI_1",intf="eth0",vrid="51""#;
    wait_for_metric(
        &cluster,
        0,
        &format!(r#"keepalived_vrrp_state{router},ip_address="192.168.1.100/24"}}"#),
        2.0..=2.0,
    )?;
    wait_for_metric(&cluster, 0, &format!("keepalived_become_master_total{router}}}"), 1.0..=1.0)?;
    wait_for_metric(&cluster, 0, r#"keepalived_script_status{name="chk"}"#, 1.0..=1.0)?;
    wait_for_metric(&cluster, 0, r#"leasehold_notify_failures_total{way="script"}"#, 1.0..=1.0)?;
    wait_for_metric(&cluster, 0, &format!("leasehold_real_server_up{REAL}"), 1.0..=1.0)?;
    wait_for_metric(&cluster, 0, "leasehold_raft_commit_duration_seconds_count", 3.0..)?;

    let (_, text) = get(host, "/metrics").expect("an answer");
    assert_eq!(host.feed("promtool", &["check", "metrics"], &text)?, "");
    let read = |file: &str| fs::read_to_string(root().join("docs").join(file)).expect("a file");
    let manual = read("reference/metrics.md");
    let families = text.lines().filter_map(|line| line.strip_prefix("# TYPE leasehold_"));
    for family in families.filter_map(|line| line.split(' ').next()) {
        assert!(manual.contains(&format!("`{family}`")), "the manual lacks {family}");
    }
    // Only IPVS counts traffic, so those metrics may be missing here. `nat.rs` tests them.
    let used = read("monitoring/alerts.yml") + &read("monitoring/dashboard.json");
    let mut unknown = &names(&used) - &names(&text);
    unknown.retain(|name| {
        !name.starts_with("leasehold_real_server_") || !manual.contains(&name[10..])
    });
    assert_eq!(unknown, BTreeSet::new(), "rules or panels ask for what is not there");

    drop(web);
    wait_for_metric(&cluster, 0, &format!("leasehold_real_server_up{REAL}"), 0.0..=0.0)?;
    let listed = cluster.cli(0, &["rs", "list", "192.168.1.100:80"])?;
    // A probe that connects just as the server closes is reset.
    let has_reason =
        ["Connection refused", "Connection reset"].iter().any(|why| listed.contains(why));
    assert!(listed.contains("down") && has_reason, "{listed}");
    cluster.wait_for("its event", |this| {
        let expected = "real server 192.168.1.9:80 of 192.168.1.100:80 is down as seen from ds1";
        this.cli(0, &["events", "--instance", INSTANCE]).ok().filter(|all| all.contains(expected))
    })?;
    Ok(())
}

#[test]
fn the_alert_rules_pass_their_tests() {
    let mut promtool = std::process::Command::new("promtool");
    let ran =
        promtool.args(["test", "rules"]).arg(root().join("tests/data/alerts.test.yml")).output();
    let ran = ran.expect("see .ci/setup/packages");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
}

#[test]
fn the_listener_is_optional_read_only_and_bounded() -> Result<()> {
    let plan = Plan { directors: 1, run: vec!["--http", "off"], ..Plan::new(find_binary()?) };
    let mut cluster = Cluster::start(&plan)?;
    let host = cluster.nodes()[0].host.clone();
    let taken = host.enter(|| TcpListener::bind(HTTP))?.expect("the port is free");
    cluster.stop(0)?;
    cluster.run_with(0, &[])?;
    cluster.daemon(0)?.wait_for_line("no metrics or status page until", SOON)?;
    drop(taken);
    cluster.wait_for("the port", |_| get(&host, "/readyz").filter(|answer| answer.0 == 200))?;
    assert!(host.enter(|| TcpStream::connect("192.168.1.1:9740"))?.is_err(), "loopback only");

    let code =
        |request: &str| exchange(&host, &format!("{request}\r\n\r\n")).map(|response| response.0);
    assert_eq!(code("POST /metrics HTTP/1.1"), Some(405));
    assert_eq!(code("GET /node.json HTTP/1.0"), Some(404));
    assert_eq!(code("GET / HTTP/1.1"), Some(400));
    assert_eq!(code("GET / HTTP/1.1\r\nHost: localhost\r\nHost: example.com"), Some(400));
    assert_eq!(code("GET /status.json HTTP/1.1\r\nHost: example.com:9740"), Some(421));
    assert_eq!(code("GET /status.json HTTP/1.1\r\nHost: localhost:9740"), Some(200));
    // The listener replies 431, but may close the connection before the client reads the reply.
    let long = code(&format!("GET / HTTP/1.1\r\nPadding: {}", "x".repeat(40_000)));
    assert!(matches!(long, Some(431) | None), "{long:?}");
    assert!(!get(&host, "/metrics").expect("an answer").1.contains("\nkeepalived_"));

    let hanging = host.enter(|| (0..200).map(|_| TcpStream::connect(HTTP)).collect::<Vec<_>>())?;
    assert_eq!(get(&host, "/healthz"), Some((200, "ok\n".to_owned())));
    let is_open = |stream: &std::io::Result<TcpStream>| {
        let mut stream = stream.as_ref().expect("a connection");
        stream.set_nonblocking(true).expect("a socket");
        stream.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    };
    let open = hanging.iter().filter(|stream| is_open(stream)).count();
    assert!(open <= 128, "{open} clients at a time");
    cluster.stop(0)
}

#[test]
fn the_page_follows_the_cluster_in_a_browser_and_shows_markup_as_text() -> Result<()> {
    let (mut cluster, web, _real) = site(Vec::new())?;
    let browser = Browser::open(&cluster.nodes()[0].host, None)?;
    // A browser is slow to start on a busy machine.
    let first = browser.wait_for_line("1 of 1 instances served", SOON * 4)?;
    assert!(first.contains("VI_1 192.168.1.100/24 held by ds1 since "), "{first}");

    let markup = "<img src=x onerror=alert(1)>";
    cluster.cli(0, &["silence", "1h", "-m", markup])?;
    drop(web);
    let shown = browser.wait_for_line("0 of 1 up", SOON)?;
    assert!(shown.contains("refused"), "{shown}");
    let shown = browser.wait_for_line(markup, SOON)?;
    assert!(shown.contains("fits; only text;"), "{shown}");

    cluster.stop(0)?;
    browser.wait_for_line("The daemon does not answer", SOON)?;
    browser.kill_tree()
}
