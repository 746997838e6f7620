//! Real servers that are added to a running service before they are ready.

use leasehold_lab::cluster::Cluster;
use leasehold_lab::site::{LATER, NatSite, ask, ask_often};
use leasehold_lab::{Result, until};

/// A configuration with these real servers. Each has a TCP check with default settings, like most
/// real configurations.
fn config(real: &[&str]) -> String {
    let entry = |at: &&str| format!("{{ address = \"{at}\", check = [{{ type = \"tcp\" }}] }}");
    let real: Vec<String> = real.iter().map(entry).collect();
    let config = NatSite::config("rr", [1, 1, 1], "sorry_server = \"10.9.0.3:80\"");
    let before = config.split("real_server = [").next().unwrap_or_default();
    format!("{before}real_server = [{}]\n", real.join(", "))
}

fn state(cluster: &Cluster, director: usize, address: &str) -> Option<String> {
    let status = cluster.status(director)?;
    let all = status["virtual_servers"][0]["real_servers"].as_array()?.clone();
    let server = all.iter().find(|entry| entry["address"] == address)?;
    server["state"].as_str().map(str::to_owned)
}

#[test]
fn a_new_real_server_gets_no_traffic_until_its_check_passes() -> Result<()> {
    let mut site = NatSite::start()?;
    let client = site.cluster.client.clone();
    site.real[0].stop();
    site.cluster.apply("toml", &config(&["10.9.0.1:80"]))?;
    let answered = |name: &str| {
        until(&format!("{name} to answer"), LATER, || {
            ask(&client, NatSite::VIP).filter(|answer| answer == name).map(drop)
        })
    };
    answered("rs3")?;

    // Add two servers. The first refuses connections. The second never replies, so its check takes
    // long to fail.
    let (refuses, unresponsive) = ("10.9.0.1:81", "10.9.0.77:80");
    site.cluster.apply("toml", &config(&["10.9.0.1:80", refuses, unresponsive]))?;
    let answers = ask_often(&client, NatSite::VIP, 40)?;
    assert!(answers.iter().all(|answer| answer == "rs3"), "{answers:?}");
    let holder = site.cluster.wait_for_holder(NatSite::INSTANCE)?;
    site.cluster.wait_for("the one that refuses to be down", |cluster| {
        (state(cluster, holder, refuses)? == "down").then_some(())
    })?;

    site.cluster.apply("toml", &config(&["10.9.0.1:80", refuses, unresponsive, "10.9.0.2:80"]))?;
    answered("rs2")?;
    let answers = ask_often(&client, NatSite::VIP, 20)?;
    assert!(answers.iter().all(|answer| answer == "rs2"), "{answers:?}");

    // Start a real server that was added earlier. It must come up in well under a minute.
    site.real[0].start_again()?;
    site.cluster.wait_for("the one that was started to be up", |cluster| {
        (state(cluster, holder, "10.9.0.1:80")? == "up").then_some(())
    })
}
