//! A VIP that follows PostgreSQL's primary through a switchover and a failover, and a VIP for readers.

use std::time::Duration;

use leasehold_lab::site::LATER;
use leasehold_lab::{Result, until};
use leasehold_tests::recipes::RecipeHosts;

/// Sends requests until `director` serves as the primary and the other server is as `is_done` wants.
/// No request may reach a replica.
fn follow(recipe: &RecipeHosts, director: usize, is_done: impl Fn() -> bool) -> Result<()> {
    until("the primary", LATER, || {
        let holders = recipe.holders();
        assert_eq!(recipe.request(2)?.trim(), "f", "a request reached a replica");
        (holders == [director] && is_done()).then_some(())
    })
}

fn wait_for_readers(recipe: &RecipeHosts, director: usize, in_recovery: &str) {
    recipe.host(director).wait_for("ip address | grep -F ' 192.168.1.101/'");
    let query = recipe.page.request().replace(".100", ".101");
    recipe.site.desk.wait_for(&format!("timeout 5 {query} | grep -x {in_recovery}"));
}

#[test]
fn the_vip_follows_the_primary() -> Result<()> {
    let mut recipe = RecipeHosts::boot("patroni")?;
    // In that second, a replica has the leader lock and answers 200 to /primary.
    recipe.start_patroni(Duration::from_secs(1));
    recipe.set_up();
    follow(&recipe, 0, || true)?;
    recipe.observe()?;
    recipe.wait_for_verdict("OK");
    recipe.edit(&recipe.page.blocks("toml").concat());
    wait_for_readers(&recipe, 1, "t");
    recipe.wait_for_verdict("OK");
    recipe.host(1).wait_for("leasehold ok-to-stop");

    let _switchover = recipe.begin_switchover()?;
    follow(&recipe, 1, || recipe.has_patroni_role(0, "replica"))?;
    wait_for_readers(&recipe, 0, "t");

    recipe.host(1).run("systemctl kill -s KILL patroni; systemctl stop patroni");
    follow(&recipe, 0, || true)?;
    wait_for_readers(&recipe, 0, "f");
    recipe.wait_for_verdict("DEGRADED");
    recipe.assert_one_answerer(1)?;
    recipe.assert_survives_late_network("f")
}
