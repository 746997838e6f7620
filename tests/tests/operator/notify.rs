//! Notifications when an instance changes state.

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Result, find_binary};
use leasehold_tests::{Folder, next};

#[test]
fn every_change_is_notified_with_its_epoch_and_a_hung_script_delays_no_lease() -> Result<()> {
    let folder = Folder::writable();
    let (pipe, lines) = folder.private_pipe("pipe");
    let (sink, scripts) = folder.pipe("sink");
    let cluster = Cluster::start(&Plan { directors: 2, ..Plan::new(find_binary()?) })?;
    let program = folder.program(
        "notify",
        &format!(
            "#!/bin/sh\necho \"$LEASEHOLD_NODE $* $LEASEHOLD_EPOCH $LEASEHOLD_VIPS\" > {}\n",
            sink.display()
        ),
    );
    let vips = ["192.168.1.100", "192.168.1.101"].map(|vip| vip.parse().expect("an address"));
    let text = format!(
        "[global.alerts]\nnotify_fifo = \"{}\"\n{}notify = \"{}\"\n{}notify = \"/usr/bin/tail -f /dev/null\"\n",
        pipe.display(),
        instance("VI_1", 88, &vips[..1]),
        program.display(),
        instance("VI_2", 89, &vips[1..]),
    );
    cluster.apply("toml", &text)?;
    // Every script of VI_2 hangs. That must not affect the scripts of VI_1 or any lease.
    let holder = cluster.settled("VI_1")?;
    cluster.settled("VI_2")?;
    let name = &cluster.nodes()[holder].name;
    let mut epochs = Vec::new();
    for to in [1 - holder, holder] {
        let to = cluster.nodes()[to].name.clone();
        cluster.cli(holder, &["move", "VI_1", "--to", &to])?;
        let word = format!("{to} INSTANCE VI_1 MASTER 100 ");
        let line = std::iter::repeat_with(|| next(&scripts)).find(|line| line.starts_with(&word));
        let rest = line.expect("an endless line of lines");
        let (epoch, vips) = rest[word.len()..].split_once(' ').expect("an epoch and VIPs");
        assert_eq!(vips, "192.168.1.100");
        epochs.push(epoch.parse::<u64>().expect("a number"));
    }
    assert!(epochs.is_sorted_by(|earlier, later| earlier < later), "{epochs:?}");
    let status = cluster.status(holder).expect("the daemon answers");
    let held = status["instances"]
        .as_array()
        .expect("a list")
        .iter()
        .find(|entry| entry["name"] == "VI_1");
    let held = held.expect("VI_1 is there");
    assert_eq!(
        (held["holder"].as_str(), held["epoch"].as_u64()),
        (Some(name.as_str()), epochs.pop())
    );
    // The FIFO, which both directors share in this test, got the same transitions.
    let mut masters = 0;
    while masters < 3 {
        let line = next(&lines);
        masters += u32::from(line == "INSTANCE \"VI_1\" MASTER 100");
        let words: Vec<_> = line.split(' ').collect();
        assert_eq!((words.len(), words[0], words[3]), (4, "INSTANCE", "100"), "{line}");
    }
    Ok(())
}

#[test]
fn a_stop_is_notified_after_the_lease_is_released() -> Result<()> {
    let folder = Folder::writable();
    let (sink, scripts) = folder.pipe("sink");
    let mut cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    // The script reports the state, and whether the VIP is still bound.
    let text = format!(
        "#!/bin/sh\necho \"$3 $(ip addr show | grep -c 192.168.1.100)\" > {}\n",
        sink.display()
    );
    let program = folder.program("notify", &text);
    let vip = "192.168.1.100".parse().expect("an address");
    cluster.apply(
        "toml",
        &format!("{}notify = \"{}\"\n", instance("VI_1", 88, &[vip]), program.display()),
    )?;
    for word in ["BACKUP", "MASTER"] {
        assert!(next(&scripts).starts_with(word));
    }
    cluster.daemon(0)?.kill(leasehold_lab::Signal::SIGTERM)?;
    assert_eq!(next(&scripts), "STOP 0");
    cluster.daemon(0)?.wait(SOON)?;
    cluster.mark_down(0);
    Ok(())
}

#[test]
fn neither_a_slow_first_check_nor_a_rename_is_a_fault() -> Result<()> {
    let folder = Folder::writable();
    let (pipe, lines) = folder.private_pipe("pipe");
    let cluster =
        Cluster::start(&Plan { directors: 1, profile: "wan", ..Plan::new(find_binary()?) })?;
    for (name, states) in [("old", &["BACKUP", "MASTER"][..]), ("new", &["MASTER"])] {
        let text = format!(
            "[global.alerts]\nnotify_fifo = '{}'\n{}track_script.slow = 0\n\
             [script.slow]\nscript = '/bin/sleep 0.2'\ntimeout_ms = 9000\n\
             [sync_group.{name}_group]\nmembers = ['{name}']\n",
            pipe.display(),
            instance(name, 88, &[[192, 168, 1, 100].into()]),
        );
        cluster.apply("toml", &text)?;
        for state in states {
            assert_eq!(next(&lines), format!("INSTANCE \"{name}\" {state} 100"));
            assert_eq!(next(&lines), format!("GROUP \"{name}_group\" {state} 0"));
        }
    }
    Ok(())
}

#[test]
fn a_failed_script_is_an_event_and_a_notice_until_it_succeeds() -> Result<()> {
    let cluster = Cluster::start(&Plan::new(find_binary()?))?;
    let web = instance("web", 88, &[[192, 168, 1, 100].into()]);
    let settings = "director.ds1.priority = 200\nnotify_master = '/usr/bin/test -e /run/ready'\n";
    let repair = |index: usize| cluster.nodes()[index].host.run("touch", &["/run/ready"]);
    repair(1)?;
    repair(2)?;
    cluster.apply("toml", &(web + settings))?;
    cluster.settled_on("web", 0)?;
    let failure = "ds1: notify_master for INSTANCE \"web\" MASTER 200 exited with 1";
    cluster.eventually_prints(1, &["events", "--instance", "web"], failure)?;
    let status = cluster.eventually_prints(1, &["status"], failure)?;
    assert!(status.contains("OK: 1 of 1"), "{status}");

    repair(0)?;
    for to in ["ds2", "ds1"] {
        cluster.cli(0, &["move", "web", "--to", to])?;
    }
    cluster.wait_for("the notice to end", |this| {
        let status = this.status(1)?;
        (!status["health"]["conditions"]
            .as_array()?
            .iter()
            .any(|found| found["code"] == "notify_failed"))
        .then_some(())
    })
}
