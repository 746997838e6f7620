//! The recipes behind a firewall. `.ci/system/guest` runs those for LVS with IPVS too.

use leasehold_lab::{Host, Result, site, until, vm};
use leasehold_tests::example;
use leasehold_tests::recipes::Recipe;
use leasehold_tests::recipes::firewall::{Firewall, Kind, serves_behind};

#[test]
fn haproxy_behind_firewalld() -> Result<()> {
    serves_behind("haproxy", Kind::Firewalld)
}

#[test]
fn haproxy_behind_ufw() -> Result<()> {
    serves_behind("haproxy", Kind::Ufw)
}

#[test]
fn haproxy_behind_an_nftables_chain_that_drops() -> Result<()> {
    let mut recipe = Recipe::unconfigured("haproxy", "web", site::profile())?;
    let follow = |recipe: &Recipe, port| {
        let block = example("guides/firewalls.md", "sh", port);
        let mut lines = block.lines().filter(|line| line.starts_with("nft"));
        lines.try_for_each(|line| recipe.host(0).run("sh", &["-ec", line]).map(drop))
    };
    let chain = "table inet filter { chain input { type filter hook input priority 0; \
                 policy drop; iif lo accept; }; }";
    recipe.host(0).run("nft", &[chain])?;
    follow(&recipe, "dport 7400")?;
    until("the members to reconnect", site::LATER, || recipe.cluster.cli(0, &["wait"]).ok())?;

    let _proxies = recipe.haproxy()?;
    recipe.configure(&recipe.file_preferring_first().replace("client_check = 80", ""))?;
    recipe.wait_for_holder(Some(1))?;
    assert!(recipe.request().is_err());
    follow(&recipe, "dport 80 ")?;
    assert_eq!(recipe.wait_for_service(None, "w1")?, 0);
    recipe.assert_one_answerer()
}

#[test]
fn nat_behind_firewalld() -> Result<()> {
    serves_behind("lvs-nat", Kind::Firewalld)
}

#[test]
fn nat_behind_ufw() -> Result<()> {
    serves_behind("lvs-nat", Kind::Ufw)
}

#[test]
fn both_firewalls_accept_the_lines_of_the_other_recipes() -> Result<()> {
    for kind in [Kind::Firewalld, Kind::Ufw] {
        let firewall = Firewall::start(kind, &Host::new("director")?)?;
        for page in ["dns", "kubernetes", "load-balancer", "lvs-dr", "patroni"] {
            firewall.follow(&format!("recipes/{page}.md"))?;
        }
    }
    Ok(())
}

fn unchecked_file(recipe: &Recipe) -> String {
    recipe.file_preferring_first().replace("client_check = 80", "")
        + "[global]\ndataplane = \"nftables\"\n"
}

/// What a command prints on the first director, whatever its exit status.
fn output(recipe: &Recipe, command: &str) -> Result<String> {
    let options = format!("--data-dir {}", recipe.cluster.nodes()[0].data_dir.display());
    recipe.run(recipe.host(0), &options, &format!("leasehold {command} 2>&1 || true"))
}

#[test]
fn nat_without_replies_is_a_warning_whose_remedy_works() -> Result<()> {
    let (mut recipe, firewall) = Recipe::behind("lvs-nat", Kind::Ufw)?;
    // The VIP would move to a director without that firewall.
    let _of_standby = Firewall::start(Kind::Ufw, recipe.host(1))?;
    until("the members to reconnect", site::LATER, || recipe.cluster.cli(0, &["wait"]).ok())?;
    let _servers = recipe.web_servers()?;
    // Strict filtering, as on RHEL, is no fault on the real servers' network.
    recipe.host(0).sysctl("net.ipv4.conf.all.rp_filter", "1")?;
    recipe.host(0).ip("route replace default via 192.168.1.183")?;
    recipe.configure(&unchecked_file(&recipe))?;
    recipe.wait_for_holder(Some(1))?;
    let health = recipe.cluster.wait_for("the warning", |_| {
        recipe.request().err()?;
        output(&recipe, "health").ok().filter(|text| text.contains("[nat_unanswered]"))
    })?;
    assert!(health.starts_with("DEGRADED") && !health.contains("rp_filter"), "{health}");
    assert_eq!(recipe.cluster.holder("web"), Some(0));

    let warning = health.lines().find(|line| line.contains("[nat_unanswered]"));
    firewall.run(warning.and_then(|line| line.split('`').nth(1)).expect(&health))?;
    recipe.wait_for_service(Some(1), "web1")?;
    recipe.cluster.wait_for("the end of the warning", |_| {
        output(&recipe, "health").ok().filter(|text| !text.contains("[nat_unanswered]"))
    })?;
    recipe.assert_one_answerer()
}

#[test]
fn a_port_that_passes_firewalld_is_named_and_can_be_restricted() -> Result<()> {
    let (recipe, firewall) = Recipe::behind("lvs-nat", Kind::Firewalld)?;
    let _servers = recipe.web_servers()?;
    recipe.write("nat.toml", &unchecked_file(&recipe));
    for command in ["apply --dry-run nat.toml", "apply nat.toml", "doctor"] {
        recipe.cluster.wait_for(command, |_| {
            output(&recipe, command).ok().filter(|text| text.contains("open to every client"))
        })?;
    }
    let client = &recipe.cluster.client;
    client.add_address("eth0", "192.168.1.200/24")?;
    client.add_address("eth0", "192.168.1.77/24")?;
    let request =
        |from| client.run("curl", &["-sf", "-m", "1", "--interface", from, "192.168.1.100"]);
    recipe.wait_for_service(Some(1), "web")?;
    recipe.cluster.wait_for("a reply to any client", |_| request("192.168.1.77").ok())?;

    let rules = recipe.write("restrict.nft", &example("guides/security.md", "nft", "restrict"));
    for _ in 0..2 {
        recipe.host(0).run("nft", &["-f", &rules.display().to_string()])?;
    }
    firewall.run("firewall-cmd --reload")?;
    recipe.wait_for_holder(Some(1))?;
    recipe.cluster.wait_for("a reply to an admitted client", |_| request("192.168.1.200").ok())?;
    assert!(request("192.168.1.77").is_err());
    Ok(())
}

#[test]
fn without_ipvs_firewalld_stops_no_holder_but_lets_none_begin() -> Result<()> {
    if vm::has_module("ip_vs") {
        return Ok(());
    }
    let (mut recipe, _of_standby) = Recipe::behind("lvs-nat", Kind::Firewalld)?;
    let _servers = recipe.web_servers()?;
    let file = recipe.file_preferring_first().replace("client_check = 80", "");
    recipe.configure(&file)?;
    let shows = |recipe: &Recipe, code: &str| {
        recipe.cluster.wait_for(code, |_| {
            let text = output(recipe, "health").ok()?;
            text.lines().find(|line| line.contains(code)).map(str::to_owned)
        })
    };
    let problem = shows(&recipe, "[balancing_failed]")?;
    assert!(problem.contains("IPVS") && problem.contains("dataplane = \"nftables\""), "{problem}");
    assert_eq!(recipe.wait_for_service(Some(0), "web")?, 1);
    output(&recipe, "move web --to ds1")?;

    let _of_holder = Firewall::start(Kind::Firewalld, recipe.host(1))?;
    shows(&recipe, "[firewalld_bypassed]")?;
    assert_eq!(recipe.wait_for_service(Some(0), "web")?, 1);
    recipe.cluster.wait_for("the objection", |_| {
        let answer = output(&recipe, "ok-to-stop ds2").ok()?;
        (answer.contains("do not stop ds2") && answer.contains("no IPVS")).then_some(())
    })?;

    recipe.power_off(1)?;
    recipe.wait_for_holder(Some(1))?;
    recipe.cluster.wait_for("the outage", |_| {
        output(&recipe, "health").ok().filter(|text| text.starts_with("DOWN"))
    })?;
    assert!(recipe.request().is_err());
    output(&recipe, "global set dataplane=nftables")?;
    recipe.wait_for_service(Some(1), "web")?;
    Ok(())
}

#[test]
fn without_ipvs_the_iptables_backend_of_firewalld_lets_no_holder_begin() -> Result<()> {
    if vm::has_module("ip_vs") {
        return Ok(());
    }
    let (mut recipe, firewall) = Recipe::behind("lvs-nat", Kind::Firewalld)?;
    let _servers = recipe.web_servers()?;
    firewall.use_iptables_backend()?;
    // A new daemon has never seen the table of the other backend.
    recipe.cluster.stop(0)?;
    recipe.cluster.run(0)?;
    recipe.configure(&recipe.file_preferring_first().replace("client_check = 80", ""))?;
    recipe.cluster.wait_for("the problem", |_| {
        output(&recipe, "health").ok().filter(|text| text.contains("that firewalld has closed"))
    })?;
    assert_eq!(recipe.wait_for_service(Some(0), "web")?, 1);
    Ok(())
}

/// firewalld itself takes the emulator minutes to start, so a table of its name stands in for it.
#[test]
fn direct_routing_is_untracked_behind_firewalld_with_ipvs() -> Result<()> {
    vm::with_module_in(vm::Kernel::Emulated, "ip_vs", || {
        Host::new("loader")?.run("modprobe", &["--all", "nft_ct", "ip_vs_mh"])?;
        let recipe = Recipe::start("lvs-dr", "web")?;
        let _servers = recipe.web_servers()?;
        let table = "table inet firewalld { chain input { type filter hook input priority 10; \
                     tcp dport 80 ct state != untracked drop; }; }";
        for director in 0..2 {
            recipe.host(director).run("nft", &[table])?;
        }
        recipe.wait_for_service(None, "web2").map(drop)
    })
}
