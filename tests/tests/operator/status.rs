//! `status` and the page show versions, priorities, pins and pauses, and each fault once.

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Program, Result, Scratch, find_binary};
use leasehold_tests::http::{HTTP, wait_for_metric};
use leasehold_tests::{INSTANCE, root};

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

    let profile = Scratch::new()?;
    let browser = Program::new("browser", "/usr/bin/python3")
        .arg(root().join("tests/data/page/browser.py"))
        .arg(&*profile)
        .arg(format!("http://{HTTP}/"))
        .start(&cluster.nodes()[0].host)?;
    let page = browser.wait_for_line("ds1 170 (configured 150), ds2 100, ds3 50", SOON * 4)?;
    for text in ["fits;", "eth9", "pinned to ds2", "paused seen from", &format!("{version} fault")]
    {
        assert_eq!(page.matches(text).count(), 1, "{text}: {page}");
    }
    browser.kill_tree()
}

#[test]
fn unreachable_members_and_their_addresses_are_in_the_same_order() -> Result<()> {
    let mut cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    for name in ["west", "east"] {
        cluster.admit(name, "director", "relaxed")?;
    }
    let line = "east, west: unreachable at 192.168.1.3:7400, 192.168.1.2:7400";
    cluster.eventually_prints(0, &["status"], line).map(drop)
}
