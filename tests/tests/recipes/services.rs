//! Services that run on every director.

use leasehold_lab::peers::nginx::Nginx;
use leasehold_lab::{Process, Program, Result};

use crate::recipe::Recipe;

fn start_on(recipe: &Recipe, directors: usize, program: &Program) -> Result<Vec<Process>> {
    recipe.cluster.nodes()[..directors].iter().map(|node| program.start(&node.host)).collect()
}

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
    let _web = Nginx::start(&recipe.cluster.nodes()[2].host)?;
    let file = recipe.write("haproxy.cfg", &recipe.blocks("text")[0]);
    let proxies = start_on(
        &recipe,
        2,
        &Program::new("haproxy", "haproxy").args(["-n", "100", "-f"]).arg(file),
    )?;
    fail_over(&recipe, &proxies, Process::freeze_tree, "w1")?;
    proxies.iter().for_each(Process::thaw_tree);
    fail_over(&recipe, &proxies, Process::kill_tree, "w1")?;
    recipe.assert_one_answerer()
}

#[test]
fn the_vip_leaves_a_dead_dnsmasq() -> Result<()> {
    let recipe = Recipe::start("dns", "dns")?;
    let file = recipe.write("dnsmasq.conf", &recipe.blocks("text")[0]);
    let program =
        Program::new("dnsmasq", "dnsmasq").args(["--no-daemon", "--no-resolv", "-C"]).arg(file);
    fail_over(&recipe, &start_on(&recipe, 2, &program)?, Process::kill_tree, "127.0.0.1")?;
    recipe.assert_one_answerer()
}

/// OpenSSL's test server stands in for the API server.
#[test]
fn the_vip_leaves_a_dead_api_server_and_a_check_can_present_a_certificate() -> Result<()> {
    let recipe = Recipe::start("kubernetes", "api")?;
    let folder = recipe.folder.display().to_string();
    let [certificate, key] = ["crt", "key"].map(|ending| format!("{folder}/api-client.{ending}"));
    recipe.cluster.client.run(
        "openssl",
        &["req", "-x509", "-nodes", "-subj", "/CN=lab", "-out", &certificate, "-keyout", &key],
    )?;
    let server = Program::new("api", "openssl").args([
        "s_server",
        "-www",
        "-accept",
        "6443",
        "-cert",
        &certificate,
        "-key",
        &key,
    ]);
    fail_over(&recipe, &start_on(&recipe, 3, &server)?, Process::kill_tree, "s_server")?;

    recipe.wait_for_verdict("DOWN")?;
    let strict = start_on(&recipe, 3, &server.args(["-Verify", "1"]))?;
    strict[0].wait_for_line("did not return a certificate", leasehold_lab::cluster::SOON)?;
    recipe
        .cluster
        .apply("toml", &recipe.blocks("toml").concat().replace("/etc/leasehold", &folder))?;
    recipe.wait_for_verdict("OK")?;
    recipe.assert_one_answerer()
}
