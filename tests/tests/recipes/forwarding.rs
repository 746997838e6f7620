//! Directors that forward packets: LVS, and a gateway.

use leasehold_lab::Result;
use leasehold_lab::vm::with_module;
use leasehold_tests::booted::BootedHost;
use leasehold_tests::eventually;
use leasehold_tests::recipes::{Recipe, RecipeHosts};

#[test]
fn lvs_by_nat() -> Result<()> {
    let mut recipe = RecipeHosts::boot("lvs-nat")?;
    recipe.start_nat_servers()?;
    recipe.set_up();
    recipe.observe()?;
    recipe.wait_for_service(None, "web1");
    let holder = recipe.wait_for_service(None, "web2");
    recipe.servers[0].run("systemctl stop nginx");
    let replies = || [(); 4].map(|()| recipe.request(2));
    eventually("only the other server", replies, |all| all.iter().all(Option::is_some));
    recipe.host(holder).power_off()?;
    recipe.wait_for_service(Some(holder), "web2");
    recipe.assert_one_answerer(0)?;
    recipe.host(holder).boot()?;
    recipe.assert_survives_late_network("web1")
}

#[test]
fn lvs_by_direct_routing_with_ipvs() -> Result<()> {
    with_module("ip_vs", || {
        let recipe = Recipe::start("lvs-dr", "web")?;
        let servers = recipe.web_servers()?;
        recipe.wait_for_service(None, "1")?;
        let holder = recipe.wait_for_service(None, "web2")?;
        servers[0].process().kill_tree()?;
        recipe.cluster.wait_for("only the other server", |_| {
            (0..4).all(|_| recipe.request().is_ok()).then_some(())
        })?;
        recipe.power_off(holder)?;
        recipe.wait_for_service(Some(holder), "web2")?;
        recipe.assert_one_answerer()
    })
}

/// Waits until the client's only connection receives more.
#[track_caller]
fn assert_download_goes_on(recipe: &RecipeHosts) {
    let received = || {
        let socket = recipe.site.run("ss -Htin state established dst 203.0.113.10");
        let count = socket.split_whitespace().find_map(|word| word.strip_prefix("bytes_received:"));
        count.map(|count| count.parse::<u64>().expect("a number"))
    };
    let before = eventually("the download's connection", received, Option::is_some);
    eventually("the download to go on", received, |now| *now > before);
}

#[test]
fn a_download_through_the_gateway_survives_the_loss_of_each_director_in_turn() -> Result<()> {
    let mut recipe = RecipeHosts::boot("gateway")?;
    recipe.start_gateway()?;
    let rules = recipe.host(0).run("nft list table ip gateway");
    assert_eq!(recipe.host(0).run("systemctl reload nftables; nft list table ip gateway"), rules);
    recipe.set_up();
    recipe.observe()?;
    let download = recipe.site.spawn(&recipe.page.request())?;
    assert_download_goes_on(&recipe);

    let lose_holder = |lose: &dyn Fn(&BootedHost) -> Result<()>| -> Result<()> {
        recipe.wait_for_verdict("OK: .* survives 1 more");
        let holder = recipe.wait_for_holder(None);
        recipe.host(1 - holder).wait_for("conntrack -L -d 203.0.113.10 | grep ESTABLISHED");
        lose(recipe.host(holder))?;
        recipe.wait_for_holder(Some(holder));
        assert_download_goes_on(&recipe);
        Ok(())
    };
    // Each loss proves that the director which returned before it has learnt the connection.
    lose_holder(&BootedHost::reboot)?;
    lose_holder(&BootedHost::reboot)?;
    lose_holder(&|host| recipe.reboot_with_late_network(&[host]))?;
    lose_holder(&|host| {
        // conntrackd now starts with an address, and asks for the connections in vain.
        host.append("/etc/systemd/network/eth0.network", "ConfigureWithoutCarrier=yes\n");
        recipe.reboot_with_late_network(&[host])
    })?;
    lose_holder(&BootedHost::power_off)?;
    assert_eq!(download.ended(), None);
    recipe.assert_one_answerer(4)
}
