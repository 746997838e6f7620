//! With `long_vip_lifetime`, a VIP is never renewed, and still leaves with its lease.

use leasehold_lab::Result;
use leasehold_lab::cluster::{Cluster, Fault, measure_fault};
use leasehold_tests::example;
use serde_json::Value;

use crate::own_connections::{CONFIG, VIPS, serving};

/// The valid and the preferred lifetime of each bound VIP.
fn lifetimes(cluster: &Cluster, director: usize) -> Vec<u64> {
    let text = cluster.nodes()[director].host.ip("-json address show eth0").expect("addresses");
    let links: Value = serde_json::from_str(&text).expect("JSON");
    let all = links[0]["addr_info"].as_array().into_iter().flatten();
    let vips = all.filter(|address| VIPS.iter().any(|vip| address["local"] == *vip));
    let both = vips.flat_map(|vip| [&vip["valid_life_time"], &vip["preferred_life_time"]]);
    both.filter_map(Value::as_u64).collect()
}

fn wait_for_all(cluster: &Cluster, what: &str, is_right: impl Fn(u64) -> bool) -> Result<u64> {
    let holder = cluster.settled("web")?;
    let are_right = |all: &Vec<u64>| all.len() == 4 && all.iter().all(|seconds| is_right(*seconds));
    Ok(cluster.eventually(what, || lifetimes(cluster, holder), are_right)?[0])
}

#[test]
fn it_follows_the_setting_and_the_fence_covers_a_killed_holder() -> Result<()> {
    let mut cluster = serving(3)?;
    wait_for_all(&cluster, "short lifetimes", |seconds| seconds < 60)?;
    cluster
        .apply("toml", &(example("reference/network.md", "toml", "long_vip_lifetime") + CONFIG))?;
    let first = wait_for_all(&cluster, "long lifetimes", |seconds| seconds > 86_400)?;
    wait_for_all(&cluster, "no renewal", |seconds| (86_400..first - 3).contains(&seconds))?;

    for fault in [Fault::KillAll, Fault::Move] {
        let holder = cluster.settled("web")?;
        let seen = measure_fault(&mut cluster, fault, "web", VIPS[0].parse().expect("an address"))?;
        assert_eq!(seen.duplicates, 0);
        cluster.eventually("the VIPs to leave", || lifetimes(&cluster, holder), Vec::is_empty)?;
    }
    wait_for_all(&cluster, "long lifetimes", |seconds| seconds > 86_400)?;
    cluster.apply("toml", CONFIG)?;
    wait_for_all(&cluster, "short lifetimes", |seconds| seconds < 60).map(drop)
}
