//! A VIP that follows PostgreSQL's primary through a switchover and a failover, and a VIP for readers.

use std::time::Duration;

use leasehold_lab::Result;
use leasehold_tests::recipes::{Patroni, Recipe};

/// Sends requests until `director` serves as the primary and the other server is as `is_done` wants.
/// No request may reach a replica.
fn follow(recipe: &Recipe, director: usize, is_done: impl Fn() -> bool) -> Result<()> {
    recipe.cluster.wait_longer_for("the primary", Patroni::SLOW, || {
        let holder = recipe.cluster.holder("primary");
        assert_eq!(recipe.request().ok()?.trim(), "f", "a request reached a replica");
        (holder == Some(director) && is_done()).then_some(())
    })
}

fn wait_for_readers(recipe: &Recipe, director: usize, in_recovery: &str) -> Result<()> {
    let query = recipe.blocks("sh").pop().expect("a command").replace(".100", ".101");
    recipe.cluster.wait_longer_for("the readers' VIP", Patroni::SLOW, || {
        recipe.cluster.holder("readers").filter(|holder| *holder == director)?;
        let reply = recipe.cluster.client.run("timeout", &["5", "sh", "-c", &query]).ok()?;
        (reply.trim() == in_recovery).then_some(())
    })
}

#[test]
fn the_vip_follows_the_primary() -> Result<()> {
    let recipe = Recipe::start("patroni", "primary")?;
    // In that second, a replica has the leader lock and answers 200 to /primary.
    let patroni = Patroni::start(&recipe, Duration::from_secs(1))?;
    follow(&recipe, 0, || true)?;
    recipe.wait_for_verdict("OK")?;
    recipe.cluster.apply("toml", &recipe.blocks("toml").concat())?;
    wait_for_readers(&recipe, 1, "t")?;
    recipe.wait_for_verdict("OK")?;
    recipe
        .cluster
        .wait_for("leave to stop the replica", |this| this.cli(1, &["ok-to-stop"]).ok())?;

    let _switchover = Patroni::switch_over(&recipe)?;
    follow(&recipe, 1, || Patroni::has_role(&recipe, 0, "replica"))?;
    wait_for_readers(&recipe, 0, "t")?;

    patroni.servers[1].kill_tree()?;
    follow(&recipe, 0, || true)?;
    wait_for_readers(&recipe, 0, "f")?;
    recipe.wait_for_verdict("DEGRADED")?;
    recipe.assert_one_answerer()
}
