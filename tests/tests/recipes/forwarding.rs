//! Directors that forward packets: LVS, and a gateway.

use leasehold_lab::Result;
use leasehold_lab::vm::with_module;
use leasehold_tests::recipes::Recipe;

fn survives_a_web_server_and_the_holder(page: &str) -> Result<()> {
    let recipe = Recipe::start(page, "web")?;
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
}

#[test]
fn lvs_by_nat() -> Result<()> {
    survives_a_web_server_and_the_holder("lvs-nat")
}

#[test]
fn lvs_by_direct_routing_with_ipvs() -> Result<()> {
    with_module("ip_vs", || survives_a_web_server_and_the_holder("lvs-dr"))
}

#[test]
fn a_download_through_the_gateway_survives_a_power_loss() -> Result<()> {
    let recipe = Recipe::start("gateway", "gateway")?;
    let _programs = recipe.gateway()?;
    let holder = recipe.wait_for_holder(None)?;
    std::thread::scope(|scope| {
        let download = scope.spawn(|| recipe.request_within(60));
        recipe.cluster.wait_for("the connection on the standby", |_| {
            let listed = recipe.host(1 - holder).run("conntrack", &["-L", "-d", "203.0.113.10"]);
            listed.ok().filter(|text| text.contains("ESTABLISHED"))
        })?;
        recipe.power_off(holder)?;
        assert!(!download.is_finished());
        download.join().expect("a thread")
    })?;
    recipe.assert_one_answerer()
}
