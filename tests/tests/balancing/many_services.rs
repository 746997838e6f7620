//! With nftables, the work for a move or a drain does not grow with the number of real servers.

use leasehold_lab::cluster::Plan;
use leasehold_lab::site::{LATER, NatSite, ask, plan};
use leasehold_lab::{Result, until};
use leasehold_tests::{Folder, wrap_nft};

const SERVICES: u16 = 3000;

#[test]
fn thousands_of_services_are_served_moved_and_drained_without_loading_them_again() -> Result<()> {
    let folder = Folder::readable();
    let scripts = folder.join("scripts");
    let logs =
        format!("[ $1 != -f ] || {{ tee -a {} | /usr/sbin/nft -f -; exit; }}", scripts.display());
    let binary = wrap_nft(&folder, &logs)?;
    let site = NatSite::of(&Plan { binary, directors: 2, ..plan(NatSite::SUBNET, "eth0")? })?;
    let service = |nth: u16| {
        let real = Vec::from_iter((1..=10).map(|host| format!("10.9.0.{host}:{}", 1000 + nth)));
        format!(
            "[[virtual_server]]\naddress = \"{}:{}\"\nreal_server = {real:?}\n",
            NatSite::VIP,
            1000 + nth
        )
    };
    let config =
        NatSite::config("rr", [1, 1, 1], "") + &String::from_iter((0..SERVICES).map(service));
    site.cluster.apply("toml", &format!("[global]\ndataplane = \"nftables\"\n{config}"))?;
    let answer = || until("a reply", LATER, || ask(&site.cluster.client, NatSite::VIP));
    answer()?;
    let standby = 1 - site.cluster.settled(NatSite::INSTANCE)?;
    let list = |chain| {
        let command = format!("list chain inet leasehold {chain}");
        site.cluster.nodes()[standby].host.run("nft", &[&command]).ok()
    };
    until("the standby's chains", LATER, || list("s-t_192.168.1.100_3999"))?;
    assert!(!list("services").expect("a chain").contains("goto"), "no packet reaches them");
    for node in site.cluster.nodes() {
        until("the copy that outlasts a reload of the firewall", LATER, || {
            let chains = node.host.run("nft", &["list chains"]).expect("nft");
            (chains.matches("chain balancer-is-missing").count() == 2).then_some(())
        })?;
    }

    let translations =
        || std::fs::read_to_string(&scripts).expect("a log").matches("counter dnat").count();
    let loaded = translations();
    assert!(loaded >= 2 * 10 * usize::from(SERVICES));
    site.cluster.cli(0, &["move", NatSite::INSTANCE, "--to", &format!("ds{}", standby + 1)])?;
    site.cluster.settled_on(NatSite::INSTANCE, standby)?;
    answer()?;
    assert_eq!(translations(), loaded);
    site.cluster.cli(0, &["rs", "drain", "192.168.1.100:3999", "10.9.0.1"])?;
    until("both directors' drains", LATER, || (translations() >= loaded + 18).then_some(()))?;
    assert_eq!(translations(), loaded + 18);
    Ok(())
}
