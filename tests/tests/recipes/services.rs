//! Services that run on every director.

use std::time::Duration;

use leasehold_lab::Result;
use leasehold_tests::recipes::RecipeHosts;

/// Runs `fault` on the holder, and expects the reply from the other director. Returns the former holder.
fn fail_over(recipe: &RecipeHosts, fault: &str, reply: &str) -> usize {
    recipe.wait_for_verdict("OK");
    let holder = recipe.wait_for_service(None, reply);
    recipe.host(holder).run(fault);
    recipe.wait_for_service(Some(holder), reply);
    recipe.wait_for_verdict("DEGRADED");
    holder
}

#[test]
fn the_vip_leaves_a_frozen_or_dead_haproxy() -> Result<()> {
    let mut recipe = RecipeHosts::boot("haproxy")?;
    recipe.start_haproxy();
    recipe.set_up();
    recipe.wait_for_service(Some(1), "web1");
    recipe.observe()?;
    // Sleeps as long as the page says, since no view shows that the cluster has learnt the script.
    std::thread::sleep(Duration::from_secs(11));
    let fail_and_repair = |fault, repair| {
        assert_eq!(fail_over(&recipe, fault, "web1"), 0);
        recipe.host(0).run(repair);
        recipe.wait_for_service(Some(1), "web1");
    };
    fail_and_repair("systemctl kill -s STOP haproxy", "systemctl kill -s CONT haproxy");
    recipe.host(1).wait_for("journalctl | grep 'web is now MASTER'");

    let blocks = recipe.page.blocks("toml");
    let (start, _) = blocks[0].split_once("[script.haproxy]").expect("the script");
    recipe.edit(&(start.replace("track_script", "track_endpoint") + &blocks[1]));
    fail_and_repair("systemctl kill -s STOP haproxy", "systemctl kill -s CONT haproxy");
    fail_and_repair("systemctl stop haproxy", "systemctl start haproxy");
    recipe.assert_one_answerer(5)?;
    recipe.assert_survives_late_network("web1")
}

#[test]
fn the_vip_leaves_a_dead_dnsmasq() -> Result<()> {
    let mut recipe = RecipeHosts::boot("dns")?;
    recipe.start_dnsmasq();
    recipe.set_up();
    let blocks = recipe.page.blocks("toml");
    recipe.edit(&blocks[0].replace("track_endpoint", &format!("{}track_endpoint", blocks[1])));
    recipe.observe()?;
    fail_over(&recipe, "systemctl stop dnsmasq", "127.0.0.1");
    recipe.assert_one_answerer(0)?;
    recipe.assert_survives_late_network("127.0.0.1")
}

#[test]
fn a_keepalived_pair_is_replaced() -> Result<()> {
    let recipe = RecipeHosts::boot("keepalived-pair")?;
    recipe.start_haproxy();
    recipe.start_keepalived(2, &recipe.page.blocks("conf")[0]);
    recipe.wait_for_service(Some(1), "web1");
    recipe.replace_keepalived();
    assert_eq!(fail_over(&recipe, "systemctl stop haproxy", "web1"), 0);
    recipe.assert_survives_late_network("web1")?;
    for director in recipe.pair() {
        director.run("! pgrep keepalived");
    }
    Ok(())
}
