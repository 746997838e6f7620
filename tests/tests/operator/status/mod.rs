//! `status` and the page show versions, priorities, pins, pauses and checks, and each fault once.

mod holders;
mod old_data;
mod phone;
mod samples;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Result, find_binary};
use leasehold_tests::http::{get, wait_for_metric};
use leasehold_tests::{Browser, INSTANCE};

#[test]
fn a_pinned_and_paused_instance_has_a_standby_without_its_interface() -> Result<()> {
    let cluster = Cluster::start(&Plan::new(find_binary()?))?;
    let text = instance(INSTANCE, 51, &[[192, 168, 1, 100].into()])
        + "director.ds1 = { priority = 150, track_script = { chk = 20 } }\n\
           director.ds2.priority = 100\ndirector.ds3 = { priority = 50, interface = \"eth9\" }\n\
           [script.chk]\nscript = \"/bin/true\"\ntimeout_ms = 5000\n";
    cluster.apply("toml", &text)?;
    cluster.settled_on(INSTANCE, 0)?;
    cluster.cli(0, &["move", INSTANCE, "--to", "ds2"])?;
    cluster.cli(0, &["pause", "10m"])?;
    let version = env!("CARGO_PKG_VERSION");
    for member in 0..3 {
        let row = "ds2     served, pinned, paused  ds1=150+20 ds2=100 ds3=50";
        let status = cluster.eventually_prints(member, &["status"], row)?;
        let counts = ["on ds3", "eth9", "director.NAME.interface", version];
        assert_eq!(counts.map(|text| status.matches(text).count()), [1, 1, 1, 3], "{status}");
        assert!(status.find("HOLDER") < status.find("leader"), "{status}");
    }
    let explained = cluster.cli(0, &["explain"])?;
    assert_eq!(explained.matches("eth9").count(), 1, "{explained}");
    wait_for_metric(&cluster, 0, "leasehold_paused", 1.0..=1.0)?;

    let browser = Browser::open(&cluster.nodes()[0].host, None)?;
    let page = browser.wait_for_line("ds1 170 (configured 150), ds2 100, ds3 50", SOON * 4)?;
    for text in ["fits;", "eth9", "pinned to ds2", "paused seen from", &format!("{version} fault")]
    {
        assert_eq!(page.matches(text).count(), 1, "{text}: {page}");
    }
    assert!(!page.contains('`'), "{page}");
    browser.wait_for_line("script chk passed since", SOON)?;
    browser.kill_tree()
}

#[test]
fn a_new_member_is_joining_and_a_stopped_member_is_stopped() -> Result<()> {
    let mut cluster = Cluster::start(&Plan::new(find_binary()?))?;
    cluster.admit("west", "director", "relaxed")?;
    let status = cluster.eventually_prints(0, &["status"], "west: joining")?;
    assert!(!status.contains("unreachable"), "{status}");
    cluster.stop(2)?;
    let status = cluster.eventually_prints(0, &["status"], "ds3: stopped")?;
    assert!(!status.contains("firewall admits"), "{status}");
    Ok(())
}

#[test]
fn a_real_server_is_up_only_where_its_check_has_passed() -> Result<()> {
    let cluster =
        Cluster::start(&Plan { directors: 2, witness: true, ..Plan::new(find_binary()?) })?;
    let mut text = instance(INSTANCE, 51, &[[192, 168, 1, 100].into()])
        + "director.ds1.priority = 150\n[[virtual_server]]\naddress = '192.168.1.100:80'\n\
           lb_algo = 'rr'\nha_suspend = true\n";
    for (last, program) in [(7, "true"), (8, "false"), (9, "sleep 600")] {
        text += &format!(
            "[[virtual_server.real_server]]\naddress = '192.168.1.{last}:80'\n\
             check = [{{ type = 'misc', script = '/bin/{program}', delay_loop_ms = 600000 }}]\n"
        );
    }
    for director in &cluster.nodes()[..2] {
        director.host.sysctl("net.ipv4.ip_forward", "1")?;
    }
    cluster.apply("toml", &text)?;
    let unchecked = ("unknown down unknown", 0);
    for (member, (expected, samples)) in
        [("up down unknown", 2), unchecked, unchecked].into_iter().enumerate()
    {
        let states = || {
            let status = cluster.status(member).unwrap_or_default();
            let all = &status["virtual_servers"][0]["real_servers"];
            [0, 1, 2].map(|nth| all[nth]["state"].as_str().unwrap_or_default()).join(" ")
        };
        cluster.eventually(expected, states, |states| states == expected)?;
        let (_, metrics) = get(&cluster.nodes()[member].host, "/metrics").expect("an answer");
        assert_eq!(metrics.matches("leasehold_real_server_up{").count(), samples);
    }
    let listed = cluster.eventually_prints(0, &["rs", "list"], "misc passed since")?;
    for text in ["misc failed since", "exited with 1", "misc pending"] {
        assert!(listed.contains(text), "{listed}");
    }
    Ok(())
}

/// One call explains up to 128 instances.
#[test]
fn explain_has_each_of_many_instances_once() -> Result<()> {
    let cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    let names = Vec::from_iter((101..=240).map(|nth| format!("vi{nth}")));
    let of = |(nth, name): (u8, &String)| instance(name, nth, &[[192, 168, 1, nth].into()]);
    cluster.apply("toml", &(101..).zip(&names).map(of).collect::<String>())?;
    let output = cluster.cli(0, &["explain", "--json"])?;
    let name_in =
        |line| serde_json::from_str::<serde_json::Value>(line).expect(line)["instance"].take();
    assert_eq!(Vec::from_iter(output.lines().map(name_in)), names);
    Ok(())
}
