//! Repeatedly kills the daemon and its guard while the daemon changes a thousand IPVS services.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::site::LATER;
use leasehold_lab::{LabError, Result, nanos, now_ns, until};
use leasehold_random::Random;

use std::path::PathBuf;

const SERVICES: u16 = 1000;
const VIP: &str = "192.168.1.100";
const FOREIGN: &str = "-A -t 192.168.1.200:80 -s sh";

/// The longest delay between requesting the change and the kill.
const WITHIN: Duration = Duration::from_millis(2000);

/// The results of one round.
#[derive(Clone, Copy, Debug)]
pub struct Round {
    /// The time from requesting the change until the kill.
    pub killed_after: Duration,
    /// How many IPVS table lines, at the restart, were in neither the old nor the new
    /// configuration.
    pub left: usize,
    /// The time from starting the next daemon until the IPVS table is correct.
    pub converged_after: Duration,
}

/// Runs the rounds. After each round, IPVS must have exactly the configured services and the
/// service that was added with `ipvsadm`.
pub fn run(binary: PathBuf, rounds: usize, report: impl Fn(usize, Round)) -> Result<()> {
    let plan = Plan { directors: 1, ..Plan::as_shipped(binary) };
    let mut cluster = Cluster::start(&plan)?;
    let host = cluster.nodes()[0].host.clone();
    host.feed("ipvsadm", &["-R"], FOREIGN)?;
    let mut random = Random::new(now_ns() | 1);
    cluster.apply("toml", &config(0))?;
    wait(&cluster, 0)?;
    for round in 1..=rounds {
        let killed_after = random.between(Duration::ZERO, WITHIN);
        let text = config(round);
        let begun = now_ns();
        std::thread::scope(|scope| {
            let change = scope.spawn(|| cluster.apply("toml", &text));
            let due = begun + nanos(killed_after);
            until("the scheduled time of the kill", WITHIN * 2, || {
                (now_ns() >= due).then_some(())
            })?;
            cluster.daemon(0)?.kill_tree()?;
            // The result of the change does not matter, because it is applied again below.
            let _ = change.join();
            Ok::<(), LabError>(())
        })?;
        let both: BTreeSet<String> = lines(round - 1).union(&lines(round)).cloned().collect();
        let left = saved(&cluster)?.difference(&both).count();
        cluster.mark_down(0);
        let started = now_ns();
        cluster.run(0)?;
        cluster.apply("toml", &text)?;
        wait(&cluster, round)?;
        let converged_after = Duration::from_nanos(now_ns() - started);
        report(round, Round { killed_after, left, converged_after });
    }
    Ok(())
}

/// The ports and weights of a round. Each round replaces half of the ports and every weight.
fn services(round: usize) -> impl Iterator<Item = (u16, usize)> {
    let shift = if round.is_multiple_of(2) { 0 } else { SERVICES / 2 };
    (0..SERVICES).map(move |nth| (1000 + shift + nth, 1 + round % 7))
}

fn config(round: usize) -> String {
    let vip = VIP.parse().expect("an address");
    let mut text = instance("VI_1", 51, &[vip]);
    for (port, weight) in services(round) {
        text.push_str(&format!(
            "[[virtual_server]]\naddress = \"{VIP}:{port}\"\nlb_algo = \"rr\"\nlb_kind = \"DR\"\n\
             real_server = [{{ address = \"192.168.1.7:{port}\", weight = {weight} }}]\n"
        ));
    }
    text
}

fn lines(round: usize) -> BTreeSet<String> {
    let service = |(port, weight)| {
        [
            format!("-A -t {VIP}:{port} -s rr"),
            format!("-a -t {VIP}:{port} -r 192.168.1.7:{port} -g -w {weight}"),
        ]
    };
    services(round).flat_map(service).chain([FOREIGN.to_owned()]).collect()
}

fn saved(cluster: &Cluster) -> Result<BTreeSet<String>> {
    let text = cluster.nodes()[0].host.run("ipvsadm", &["-Sn"])?;
    Ok(text.lines().map(|line| line.trim().to_owned()).collect())
}

fn wait(cluster: &Cluster, round: usize) -> Result<()> {
    let wanted = lines(round);
    let mut differs = 0;
    until("the IPVS table to match the configuration", LATER, || {
        differs = saved(cluster).ok()?.symmetric_difference(&wanted).count();
        (differs == 0).then_some(())
    })
    .map_err(|error| LabError::Argument(format!("{error}: lines that differ: {differs}")))
}
