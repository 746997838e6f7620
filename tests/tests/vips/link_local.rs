//! Each link has its own router address `fe80::1`, and each link can have a different holder.

use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::{Result, find_binary};

const ROUTER: &str = "fe80::1";

fn instance(name: &str, vrid: u8, interface: &str, at: &str) -> String {
    format!(
        "[instance.{name}]\nvirtual_router_id = {vrid}\ninterface = \"{interface}\"\n\
         virtual_ipaddress = [\"{ROUTER}/64\"]\ndirector.{at}.priority = 150\n"
    )
}

#[test]
fn each_link_has_its_own_holder_of_one_address() -> Result<()> {
    let cluster = Cluster::start(&Plan::new(find_binary()?))?;
    for node in cluster.nodes() {
        // Give each director a link that it shares with no other director.
        node.host.ip("link add lan9 type veth peer name far9")?;
        node.host.ip("link set lan9 up")?;
        node.host.ip("link set far9 up")?;
    }
    let here = instance("here", 1, "eth0", "ds1");
    cluster.apply("toml", &(here.clone() + &instance("there", 2, "lan9", "ds2")))?;
    let at = |name, index| {
        cluster.wait_for(name, |this| (this.holder(name) == Some(index)).then_some(()))
    };
    at("here", 0)?;
    at("there", 1)?;
    // ds2 holds the address on lan9, and must still reach the same address on eth0 as a client.
    let ping = |index: usize| {
        let host = &cluster.nodes()[index].host;
        host.run("ping", &["-6", "-c", "1", "-W", "1", &format!("{ROUTER}%eth0")])
    };
    cluster.wait_for("an answer on eth0", |_| ping(1).ok())?;
    cluster.apply("toml", &here)?;
    ping(2)?;
    cluster.wait_for("it to leave lan9 alone", |this| {
        let bound = |index: usize, link: &str| {
            let addresses = this.nodes()[index].host.ip(&format!("-6 addr show dev {link}"));
            addresses.is_ok_and(|text| text.contains(&format!("{ROUTER}/64")))
        };
        (bound(0, "eth0") && !bound(1, "lan9")).then_some(())
    })?;
    ping(1).map(drop)
}
