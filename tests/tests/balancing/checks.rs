//! Health checks that use no port: a program's exit status, a number in a file, and ping. The test
//! reads each real server's state and weight from `status`.

use std::fs;

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{Result, find_binary};
use leasehold_tests::Folder;

fn write_number(folder: &Folder, name: &str, number: i32) {
    // The rename is atomic, so a reader sees either the old number or the new one.
    let (fresh, path) = (folder.join("fresh"), folder.join(name));
    fs::write(&fresh, format!("{number}\n")).expect("a file can be written");
    fs::rename(&fresh, &path).expect("and moved");
}

/// Waits until the real server has this state and weight.
fn wait_for(cluster: &Cluster, address: &str, state: &str, weight: u64) -> Result<()> {
    let what = format!("{address} to be {state} with weight {weight}");
    cluster.wait_for(&what, |cluster| {
        let status = cluster.status(0)?;
        let all = status["virtual_servers"][0]["real_servers"].as_array()?.clone();
        let server = all.iter().find(|entry| entry["address"] == address)?;
        (server["state"] == state && server["weight"] == weight).then_some(())
    })
}

#[test]
fn script_file_and_ping_checks_set_state_and_weight() -> Result<()> {
    let folder = Folder::readable();
    write_number(&folder, "status", 0);
    write_number(&folder, "load", 3);
    let cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    cluster.nodes()[0].host.sysctl("net.ipv4.ip_forward", "1")?;
    let vip = "192.168.1.100".parse().expect("an address");
    let path = folder.display();
    let echo = cluster.client.ip("-4 -o addr show dev eth0")?;
    let echo = echo.split_whitespace().find_map(|word| word.split_once('/')).expect("an address").0;
    let text = format!(
        "{}[file.load]\nfile = \"{path}/load\"\n[[virtual_server]]\naddress = \"{vip}:80\"\n\
         lb_algo = \"wrr\"\nreal_server = [\n\
         {{ address = \"192.168.1.8:80\", weight = 5, check = [{{ type = \"misc\", delay_loop_ms = 100, \
         dynamic = true, script = '/bin/sh -c \"exit $(cat {path}/status)\"' }}] }},\n\
         {{ address = \"192.168.1.9:80\", weight = 5, check = [{{ type = \"file\", \
         track_file = \"load\", weight = 2 }}] }},\n\
         {{ address = \"{echo}:80\", check = [{{ type = \"ping\", delay_loop_ms = 100, retry = 0, \
         connect_timeout_ms = 500 }}] }},\n]\n",
        instance("VI_1", 51, &[vip])
    );
    cluster.apply("toml", &text)?;
    wait_for(&cluster, "192.168.1.8:80", "up", 5)?;
    wait_for(&cluster, "192.168.1.9:80", "up", 11)?;
    let pinged = format!("{echo}:80");
    wait_for(&cluster, &pinged, "up", 1)?;

    write_number(&folder, "status", 12);
    wait_for(&cluster, "192.168.1.8:80", "up", 10)?;
    write_number(&folder, "status", 1);
    wait_for(&cluster, "192.168.1.8:80", "down", 0)?;
    write_number(&folder, "load", -3);
    wait_for(&cluster, "192.168.1.9:80", "up", 0)?;
    cluster.client.ip("link set eth0 down")?;
    wait_for(&cluster, &pinged, "down", 0)?;

    // An operator's weight overrides the weight from a check, but does not bring up a server that
    // is down.
    cluster.cli(0, &["rs", "weight", &format!("{vip}:80"), "192.168.1.8:80", "7"])?;
    cluster.cli(0, &["rs", "weight", &format!("{vip}:80"), "192.168.1.9:80", "7"])?;
    wait_for(&cluster, "192.168.1.9:80", "up", 7)?;
    write_number(&folder, "status", 0);
    wait_for(&cluster, "192.168.1.8:80", "up", 7)?;
    cluster.client.ip("link set eth0 up")?;
    wait_for(&cluster, &pinged, "up", 1)
}
