//! Runs the manual's steps to serve a VIP by hand, and to go back.

use std::net::IpAddr;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Result, Returns, find_binary};
use leasehold_tests::INSTANCE;
use leasehold_tests::recipes::Page;

fn run(cluster: &Cluster, member: usize, commands: &str) -> Result<String> {
    let (node, binary) = (&cluster.nodes()[member], find_binary()?);
    let (binary, data_dir) = (binary.display(), node.data_dir.display());
    let prelude = format!("leasehold() {{ {binary} --data-dir {data_dir} \"$@\"; }}");
    node.host.run("sh", &["-ec", &format!("{prelude}\n{commands}")])
}

fn serve_by_hand_and_go_back(has_binary: bool) -> Result<()> {
    let steps = Page::read("guides/recovery.md").section("Serving a VIP by hand");
    let [stop, close, delete_fence, bind, unbind, start]: [String; 6] =
        steps.blocks("sh").try_into().expect("six steps");
    // The lab has no systemd, so it stops and starts the daemons itself.
    assert_eq!(
        stop + &start,
        "systemctl disable --now leasehold\nsystemctl enable --now leasehold\n"
    );
    let vip = IpAddr::from([192, 168, 1, 100]);
    let mut cluster = Cluster::start(&Plan { own_pins: true, ..Plan::new(find_binary()?) })?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip]))?;
    let chosen = cluster.settled(INSTANCE)?;
    let fences = run(&cluster, chosen, "ls /sys/fs/bpf/leasehold")?;
    assert_eq!(fences.lines().count(), 1, "the host must see only its own fence");
    let backup = cluster.cli(chosen, &["export", "--cluster"])?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;

    let others = [(chosen + 1) % 3, (chosen + 2) % 3];
    if has_binary {
        others.into_iter().chain([chosen]).try_for_each(|member| cluster.stop(member))?;
        assert!(run(&cluster, chosen, &close)?.contains("192.168.1.100"));
    } else {
        for member in others.into_iter().chain([chosen]) {
            cluster.daemon(member)?.kill_tree()?;
            cluster.mark_down(member);
        }
        run(&cluster, chosen, &delete_fence)?;
    }
    assert_eq!(cluster.cli(chosen, &["export", "--cluster", "--local"])?, backup);
    assert!(cluster.cli(chosen, &["export"]).is_err(), "only --local may be out of date");
    run(&cluster, chosen, &bind)?;
    observer.wait_for(vip, Some(cluster.nodes()[chosen].port.mac), SOON)?;
    run(&cluster, others[0], &close)?;
    assert!(run(&cluster, others[0], &bind).is_err(), "a second host has bound the VIP");

    run(&cluster, chosen, &unbind)?;
    (0..3).try_for_each(|member| cluster.run(member))?;
    cluster.cli(chosen, &["wait"])?;
    observer.wait_for(vip, None, SOON)?;
    assert_eq!(observer.stop()?.duplicates(vip, Returns::AtMost(usize::MAX)), []);
    Ok(())
}

#[test]
fn the_steps_work_after_a_stop() -> Result<()> {
    serve_by_hand_and_go_back(true)
}

#[test]
fn the_steps_work_after_a_crash_without_the_binary() -> Result<()> {
    serve_by_hand_and_go_back(false)
}
