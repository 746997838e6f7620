//! No lease is lost while other processes keep all processors busy.

use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Program, Result, Returns, find_binary};
use leasehold_tests::Folder;

const BUSY_FOR: Duration = Duration::from_secs(8);

#[test]
fn busy_processors_cost_no_lease() -> Result<()> {
    let cluster = Cluster::start(&Plan::new(find_binary()?))?;
    let vip = "192.168.1.100".parse().expect("an address");
    // The daemon forks to start a script, and the whole daemon pauses during the fork.
    let scripts: String = (0..4)
        .map(|nth| format!("[script.s{nth}]\ninterval_ms = 100\nscript = '/bin/sleep 0.01'\n"))
        .collect();
    let tracked = "track_script = { s0 = 1, s1 = 1, s2 = 1, s3 = 1 }\npreempt = false\n";
    cluster.apply("toml", &format!("{}{tracked}{scripts}", instance("VI_1", 88, &[vip])))?;
    cluster.settled("VI_1")?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, None, SOON)?;
    let epoch = |cluster: &Cluster| cluster.instance("VI_1").map(|status| status["epoch"].clone());
    let before = epoch(&cluster);

    let processors = std::thread::available_parallelism().map_or(2, usize::from);
    let burner = Program::new("busy", "/bin/sh").args(["-c", "while :; do :; done"]);
    let burners: Result<Vec<_>> =
        (0..3 * processors).map(|_| burner.start(&cluster.client)).collect();
    let begun = Instant::now();
    while begun.elapsed() < BUSY_FOR {
        assert_eq!(epoch(&cluster), before, "{:?}", cluster.instance("VI_1"));
        // Sleeps between polls, so that the polling itself adds little load.
        std::thread::sleep(Duration::from_millis(200));
    }
    drop(burners?);
    assert_eq!(observer.stop()?.duplicates(vip, Returns::AtMost(0)), []);
    Ok(())
}

#[test]
fn scripts_run_at_a_lower_priority_than_the_daemon() -> Result<()> {
    let (cluster, folder) = (Cluster::start(&Plan::new(find_binary()?))?, Folder::writable());
    let file = folder.join("nice");
    let script = format!(
        "track_script = {{ tells = 1 }}\n[script.tells]\n\
         script = '/bin/sh -c \"sleep 0.2; nice >> {}\"'\n",
        file.display()
    );
    cluster.apply("toml", &(instance("VI_1", 88, &[[192, 168, 1, 100].into()]) + &script))?;
    let logged = || std::fs::read_to_string(&file).unwrap_or_default();
    cluster.wait_for("a script at nice -5", |_| {
        logged().lines().any(|line| line == "-5").then_some(())
    })
}

/// The name and real-time priority of each real-time thread of the process.
fn real_time(pid: &str) -> Vec<(String, u32)> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let priority = |task: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(task.path().join("stat")).ok()?;
        let (name, fields) = stat.split_once(" (")?.1.rsplit_once(") ")?;
        // Field 40 of proc_pid_stat(5).
        Some((name.to_owned(), fields.split(' ').nth(37)?.parse().ok()?))
    };
    tasks.filter_map(priority).filter(|(_, priority)| *priority > 0).collect()
}

#[test]
fn urgent_threads_run_in_real_time_if_asked_and_allowed() -> Result<()> {
    let run = vec!["--real-time"];
    let cluster = Cluster::start(&Plan { directors: 1, run, ..Plan::new(find_binary()?) })?;
    let pid = cluster.daemon(0)?.pid().to_string();
    let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).expect(file);
    let guard = read(&format!("task/{pid}/children"));
    if cluster.client.run("chrt", &["--rr", "1", "true"]).is_err() {
        assert_eq!(real_time(&pid), []);
        return Ok(());
    }
    cluster.wait_for("real-time priorities", |_| {
        let mut all = real_time(&pid);
        all.extend(real_time(guard.trim()));
        all.sort_by_key(|(_, priority)| *priority);
        all.dedup();
        let program = read("comm");
        let wanted = [("tokio-rt-worker", 1), ("lease", 2), (program.trim(), 3)];
        (all == wanted.map(|(name, priority)| (name.to_owned(), priority))).then_some(())
    })
}
