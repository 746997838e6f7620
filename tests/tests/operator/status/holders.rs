//! Every member shows the holder's view of the real servers, and the page shows their traffic.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::peers::web::{Web, ask, get};
use leasehold_lab::vm::with_module;
use leasehold_lab::{Host, Result, Signal, find_binary};
use leasehold_tests::{Browser, INSTANCE};
use serde_json::Value;

pub(super) const VIP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 168, 1, 100));

pub(super) const POOL: &str = r#"
[[virtual_server]]
address = "192.168.1.100:80"
lb_algo = "wrr"
source_nat = true
check = "tcp"
real_server = [{ address = "192.168.1.11:80", weight = 2 }, "192.168.1.12:80", "192.168.1.13:80"]
"#;

/// The most requests a second that [`send_requests`] makes.
const PEAK_RATE: f64 = 120.0;

/// Starts three web servers, and has ds1 serve `servers`.
pub(super) fn site(plan: &Plan, servers: &str) -> Result<(Cluster, Vec<(Web, Host)>)> {
    let cluster = Cluster::start(plan)?;
    for node in cluster.nodes() {
        node.host.sysctl("net.ipv4.ip_forward", "1")?;
    }
    let mut webs = Vec::new();
    for last in 11..=13 {
        let host = Host::new(&format!("web{last}"))?;
        cluster.lan.attach(&host, "eth0", last)?;
        webs.push((Web::start(&host)?, host));
    }
    let priorities = "director.ds1.priority = 150\ndirector.ds2.priority = 120\n";
    cluster.apply("toml", &(instance(INSTANCE, 51, &[VIP]) + priorities + servers))?;
    cluster.settled_on(INSTANCE, 0)?;
    Ok((cluster, webs))
}

fn real_servers(cluster: &Cluster, member: usize, server: usize) -> Value {
    cluster.status(member).unwrap_or_default()["virtual_servers"][server]["real_servers"].take()
}

#[test]
fn a_standby_and_a_witness_show_the_holders_view_or_say_that_they_lack_it() -> Result<()> {
    let plan = Plan { directors: 2, witness: true, ..Plan::new(find_binary()?) };
    let (cluster, _webs) = site(&plan, &format!("{POOL}[global]\ndataplane = 'nftables'\n"))?;
    cluster.nodes()[0].host.ip("route add blackhole 192.168.1.13/32")?;
    let status = cluster.eventually_prints(1, &["status"], "down for ds1, up for ds2")?;
    assert!(status.contains("as seen by ds1\n"), "{status}");
    let own = real_servers(&cluster, 1, 0);
    assert_eq!([&own[2]["state"], &own[2]["on_holder"]["state"]], ["up", "down"]);

    let connections = |member| -> Option<u64> {
        let all = real_servers(&cluster, member, 0);
        (0..3).map(|nth| all[nth]["counters"][0]["connections"].as_u64()).sum()
    };
    // The status shows a failed check at once. Until the kernel follows, a SYN can count twice.
    cluster.wait_for("the dead server to leave the holder's rules", |this| {
        let rules = this.nodes()[0].host.run("nft", &["list table inet leasehold"]).ok()?;
        (!rules.contains("dnat ip to 192.168.1.13")).then_some(())
    })?;
    assert_eq!((0..9).filter_map(|_| ask(&cluster.client, VIP)).count(), 9);
    for member in 0..3 {
        cluster.eventually("the connections", || connections(member), |sum| *sum == Some(9))?;
        let listed = cluster.cli(member, &["rs", "list"])?;
        let states = listed.lines().filter(|line| line.contains("->"));
        let states = Vec::from_iter(states.filter_map(|line| line.split_whitespace().nth(4)));
        assert_eq!(states, ["up", "up", "down"], "{listed}");
    }

    let cut = "table ip cut { chain out { type filter hook output priority 0; \
               ip daddr 192.168.1.1 tcp dport 7400 drop; }; }";
    cluster.nodes()[2].host.feed("nft", &["-f", "-"], cut)?;
    let lack = "as seen by this member; no answer from the holder ds1";
    cluster.eventually_prints(2, &["rs", "list"], lack)?;
    assert_eq!(connections(2), None);
    Ok(())
}

#[test]
fn bytes_are_counted_where_they_pass_the_holder_with_ipvs() -> Result<()> {
    with_module("ip_vs", || {
        let servers = "[[virtual_server]]\naddress = '192.168.1.100:80'\nlb_algo = 'rr'\n\
                       real_server = ['192.168.1.11:80']\n\
                       [[virtual_server]]\naddress = '192.168.1.100:81'\nlb_algo = 'rr'\n\
                       lb_kind = 'DR'\nreal_server = ['192.168.1.12:81']\n";
        let plan = Plan { directors: 2, profile: "wan", ..Plan::new(find_binary()?) };
        let (cluster, webs) = site(&plan, servers)?;
        // The replies to the client must pass the holder.
        webs[0].1.ip("route add 192.168.1.50/32 via 192.168.1.1")?;
        assert!(ask(&cluster.client, VIP).is_some());
        let counters = |server| real_servers(&cluster, 1, server)[0]["counters"][0].take();
        let has_both =
            |nat: &Value| ["in_bytes", "out_bytes"].iter().all(|way| nat[way].as_u64() > Some(100));
        cluster.eventually("bytes both ways", || counters(0), has_both)?;
        let is_one_way = |direct: &Value| direct["in_bytes"] == 0 && direct["out_bytes"].is_null();
        cluster.eventually("no replies by DR", || counters(1), is_one_way).map(drop)
    })
}

/// Requests pages at a rate that rises and falls, until the result is dropped or for five minutes.
pub(super) fn send_requests(client: Host) -> Arc<()> {
    let wanted = Arc::new(());
    let is_wanted = Arc::downgrade(&wanted);
    let send = move || {
        let begun = Instant::now();
        let mut due = Duration::ZERO;
        while is_wanted.strong_count() > 0 && due < Duration::from_secs(300) {
            drop(get(VIP, Duration::from_millis(200)));
            let rate = PEAK_RATE * (0.8 + 0.2 * (due.as_secs_f64() / 6.0).sin());
            // After a delay, no burst makes up for it.
            due = (due + Duration::from_secs_f64(1.0 / rate)).max(begun.elapsed());
            // Sleeps to keep the rate.
            std::thread::sleep(due.saturating_sub(begun.elapsed()));
        }
    };
    std::thread::spawn(move || client.enter(send));
    wanted
}

/// The number that follows `label` on the page.
pub(super) fn number_after(page: &str, label: &str) -> Option<f64> {
    page.split_once(label)?.1.split([' ', '/']).next()?.parse().ok()
}

/// Waits until the page has a rate of new connections, by the counters of `holder`.
pub(super) fn wait_for_traffic(
    cluster: &Cluster,
    browser: &Browser,
    holder: &str,
) -> Result<String> {
    let label = format!("as seen by {holder} ");
    let has_rate = |page: &String| number_after(page, &label) > Some(PEAK_RATE / 10.0);
    // A browser is slow to start on a busy machine.
    cluster.wait_longer_for(&label, SOON * 4, || browser.output().pop().filter(has_rate))
}

/// With `LEASEHOLD_PICTURES=DIRECTORY`, this takes longer and leaves pictures of both pages there.
/// The README's is `ds3/light.png`.
#[test]
fn the_page_draws_the_traffic_through_a_failover_on_the_holder_and_on_a_standby() -> Result<()> {
    let (mut cluster, _webs) =
        site(&Plan::new(find_binary()?), &format!("preempt = false\n{POOL}"))?;
    let pictures = std::env::var_os("LEASEHOLD_PICTURES").map(PathBuf::from);
    // Sleeps only for the pictures.
    let let_the_graph_grow = || pictures.iter().for_each(|_| std::thread::sleep(SOON * 2));
    let mut browsers = Vec::new();
    for node in &cluster.nodes()[1..] {
        let pictures = pictures.as_ref().map(|directory| directory.join(&node.name));
        browsers.push(Browser::open(&node.host, pictures.as_deref())?);
    }
    let _requests = send_requests(cluster.client.clone());
    for browser in &browsers {
        wait_for_traffic(&cluster, browser, "ds1")?;
    }
    let_the_graph_grow();
    cluster.daemon(0)?.kill(Signal::SIGKILL)?;
    cluster.wait_for("ds2", |this| this.holder(INSTANCE).filter(|holder| *holder == 1))?;
    cluster.run(0)?;
    let_the_graph_grow();
    for browser in &browsers {
        let page = wait_for_traffic(&cluster, browser, "ds2")?;
        assert!(page.starts_with("fits; only text; holder in sight;"), "{page}");
        assert!(page.contains("dashed: new holder") && page.contains("ds1 → ds2"), "{page}");
        let peak = number_after(&page, "peak ").expect("a graph");
        assert!(peak < PEAK_RATE * 1.5, "{page}");
        let has_negative = |page: &String| number_after(page, " -").is_some();
        assert_eq!(browser.output().into_iter().find(has_negative), None);
        if pictures.is_some() {
            browser.kill(Signal::SIGUSR1)?;
            browser.wait(SOON)?;
        }
    }
    if pictures.is_some() {
        return Ok(());
    }
    for width in [320, 360] {
        let page = browsers[0].after(&format!("width {width}"), &format!("; {width} px;"))?;
        assert!(page.starts_with("fits;") && page.contains("dashed: new holder"), "{page}");
    }
    Ok(())
}
