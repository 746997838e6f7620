//! Services that run on every director.

use leasehold_lab::{Process, Result, site};
use leasehold_tests::recipes::{Recipe, SYSLOG};
use leasehold_tests::systemctl;

/// Fails the holder's service, and expects the reply from another director.
fn fail_over(
    recipe: &Recipe,
    services: &[Process],
    fail: fn(&Process) -> Result<()>,
    reply: &str,
) -> Result<()> {
    recipe.wait_for_verdict("OK")?;
    let holder = recipe.wait_for_service(None, reply)?;
    fail(&services[holder])?;
    recipe.wait_for_service(Some(holder), reply)?;
    recipe.wait_for_verdict("DEGRADED").map(drop)
}

#[test]
fn the_vip_leaves_a_frozen_or_dead_haproxy() -> Result<()> {
    let recipe = Recipe::start("haproxy", "web")?;
    let (proxies, _web) = recipe.haproxy()?;
    recipe.wait_for_verdict("OK")?;
    recipe.wait_for_service(Some(1), "w1")?;
    proxies[0].freeze_tree()?;
    recipe.wait_for_service(Some(0), "w1")?;
    recipe.cluster.wait_for("the notify script", |_| {
        recipe.host(1).run("grep", &["web is now MASTER", SYSLOG]).ok()
    })?;
    proxies.iter().for_each(Process::thaw_tree);
    recipe.wait_for_service(Some(1), "w1")?;

    let blocks = recipe.blocks("toml");
    let (start, _) = blocks[0].split_once("[script.haproxy]").expect("the script");
    recipe
        .cluster
        .apply("toml", &(start.replace("track_script", "track_endpoint") + &blocks[1]))?;
    recipe.wait_for_verdict("OK")?;
    recipe.wait_for_service(Some(1), "w1")?;
    fail_over(&recipe, &proxies, Process::freeze_tree, "w1")?;
    proxies.iter().for_each(Process::thaw_tree);
    recipe.wait_for_service(Some(1), "w1")?;
    fail_over(&recipe, &proxies, Process::kill_tree, "w1")?;
    recipe.assert_one_answerer()
}

#[test]
fn the_vip_leaves_a_dead_dnsmasq() -> Result<()> {
    let recipe = Recipe::start("dns", "dns")?;
    let blocks = recipe.blocks("toml");
    let checked = blocks[0].replace("track_endpoint", &format!("{}track_endpoint", blocks[1]));
    recipe.cluster.apply("toml", &checked)?;
    fail_over(&recipe, &recipe.dnsmasq()?, Process::kill_tree, "127.0.0.1")?;
    recipe.assert_one_answerer()
}

#[test]
fn the_vip_leaves_a_dead_api_server_and_a_check_can_present_a_certificate() -> Result<()> {
    let recipe = Recipe::start("kubernetes", "api")?;
    let folder = recipe.folder.display().to_string();
    let server = recipe.api_server()?;
    fail_over(&recipe, &recipe.start_on(3, &server)?, Process::kill_tree, "s_server")?;

    recipe.wait_for_verdict("DOWN")?;
    let strict = recipe.start_on(3, &server.args(["-Verify", "1"]))?;
    strict[0].wait_for_line("did not return a certificate", leasehold_lab::cluster::SOON)?;
    recipe
        .cluster
        .apply("toml", &recipe.blocks("toml").concat().replace("/etc/leasehold", &folder))?;
    recipe.wait_for_verdict("OK")?;
    recipe.assert_one_answerer()
}

#[test]
fn a_keepalived_pair_is_replaced() -> Result<()> {
    let recipe = Recipe::unconfigured("keepalived-pair", "web", site::profile())?;
    let (proxies, _web) = recipe.haproxy()?;
    let (file, commands) = (&recipe.blocks("conf")[0], recipe.blocks("sh"));
    for (director, priority) in ["priority 101", "priority 100"].into_iter().enumerate() {
        let (host, file) = (recipe.host(director), file.replace("priority 101", priority));
        recipe.write(&format!("{}.conf", host.label()), &file);
        host.feed("tee", &[systemctl::KEEPALIVED_CONF], &file)?;
        systemctl::install(host)?;
        systemctl::run(host, "enable --now keepalived")?;
        recipe.cluster.wait_for("a reply from keepalived's VIP", |_| recipe.request().ok())?;
    }

    let options = format!("--data-dir {}", recipe.cluster.nodes()[0].data_dir.display());
    // The cluster runs already, so only the last step of the page's `setup` is left.
    recipe.run(recipe.host(0), &options, "leasehold migrate ds1=ds1.conf ds2=ds2.conf")?;
    recipe.run(recipe.host(0), &options, &commands[1])?;
    recipe.cluster.eventually_prints(0, &["migrate", "status"], "The rehearsal passes")?;
    recipe.run(recipe.host(0), &options, &commands[2])?;
    recipe.wait_for_service(Some(1), "w1")?;
    proxies[0].kill_tree()?;
    recipe.wait_for_service(Some(0), "w1").map(drop)
}
