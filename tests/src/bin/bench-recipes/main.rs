//! Measures the recipes that the arguments name, beside keepalived.
//! See docs/contributors/BENCHMARKS.md.
#![expect(clippy::print_stdout, reason = "the table is this program's output")]

mod client;
mod kubernetes;

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Result, bail};
use leasehold_lab::peers::keepalived::Keepalived;
use leasehold_lab::peers::web;
use leasehold_lab::site::LATER;
use leasehold_lab::{Host, until};
use leasehold_tests::booted::BootedHost;
use leasehold_tests::recipes::{Page, Recipe, RecipeHosts, VIP};
use leasehold_tests::root;

const TIMEOUT: Duration = Duration::from_millis(950);

#[derive(Clone, Copy, PartialEq)]
enum System {
    Leasehold,
    Keepalived,
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    ServiceStops,
    PowerLoss,
}

fn main() -> Result<()> {
    leasehold_lab::sweep();
    let names = Vec::from_iter(std::env::args().skip(1));
    if names == ["kubernetes"] {
        return kubernetes::print_table();
    }
    println!(
        "| recipe | system | lines | the service stops | power loss |\n| --- | --- | --- | --- | --- |"
    );
    for name in names {
        let measure = match name.as_str() {
            "haproxy" | "keepalived-pair" | "patroni" | "dns" | "gateway" => measure_booted,
            "lvs-nat" | "lvs-dr" => measure_lvs,
            "kubernetes" => bail!("kubernetes has a table of its own; name it alone"),
            _ => bail!("the recipe {name} has no benchmark"),
        };
        for (system, label) in
            [(System::Leasehold, "Leasehold"), (System::Keepalived, "keepalived")]
        {
            let text = file(&name, system)?;
            let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            let stop = measure(&name, system, Fault::ServiceStops)?;
            let power = measure(&name, system, Fault::PowerLoss)?;
            println!("| {name} | {label} | {} | {stop} | {power} |", lines.count());
        }
    }
    Ok(())
}

/// One host's configuration.
fn file(name: &str, system: System) -> Result<String> {
    let page = Page::recipe(name);
    Ok(match (page.blocks("conf").pop(), system) {
        (Some(imported), _) => imported,
        (None, System::Leasehold) => page.blocks("toml").remove(0),
        (None, System::Keepalived) => {
            std::fs::read_to_string(root().join(format!("tests/data/recipes/{name}.conf")))?
        }
    })
}

fn measure_booted(name: &str, system: System, fault: Fault) -> Result<String> {
    let mut recipe = RecipeHosts::boot(name)?;
    match name {
        "patroni" => recipe.start_patroni(Duration::ZERO),
        "dns" => recipe.start_dnsmasq(),
        "gateway" => recipe.start_gateway()?,
        _ => recipe.start_haproxy(),
    }
    if system == System::Keepalived || name == "keepalived-pair" {
        recipe.start_keepalived(2, &file(name, System::Keepalived)?);
        recipe.wait_for_holder(Some(1));
    }
    match (system, name) {
        (System::Keepalived, _) => {}
        (System::Leasehold, "keepalived-pair") => recipe.replace_keepalived(),
        (System::Leasehold, _) => drop(recipe.set_up()),
    }
    let request = || match name {
        "patroni" | "dns" => recipe.request(1),
        "gateway" => get(recipe.site.desk.network(), [203, 0, 113, 10].into()),
        _ => get(recipe.site.desk.network(), VIP),
    };
    wait_for_replies(request)?;
    let holder = recipe.host(recipe.wait_for_holder(None));
    let kill =
        |unit| holder.try_run(&format!("systemctl kill -s KILL {unit}; systemctl stop {unit}"));
    let outcomes = client::run(request, || {
        match (fault, name) {
            (Fault::PowerLoss, _) => holder.power_off()?,
            (_, "patroni") => drop(recipe.begin_switchover()?.wait(LATER)?),
            (_, "dns") => drop(kill("dnsmasq")?),
            (_, "gateway") => drop(kill("conntrackd")?),
            _ => drop(kill("haproxy")?),
        }
        Ok(())
    })?;
    recipe.site.all().chain(&recipe.servers).for_each(BootedHost::discard_journal);
    let mut summary = client::summary(&outcomes);
    if name == "patroni" {
        let replies = outcomes.iter().filter_map(|(_, reply)| reply.as_deref());
        summary +=
            &format!(", {} on a replica", replies.filter(|reply| reply.trim() != "f").count());
    }
    Ok(summary)
}

/// These recipes are measured with IPVS, in the virtual machine.
fn measure_lvs(name: &str, system: System, fault: Fault) -> Result<String> {
    let recipe = Recipe::unconfigured(name, "web", "default")?;
    let servers = recipe.web_servers()?;
    let text = file(name, system)?;
    let mut keepalived = Vec::new();
    match system {
        System::Leasehold => drop(recipe.cluster.apply("toml", &text)?),
        System::Keepalived => {
            let backup = text.replace("priority 101", "priority 100");
            keepalived.push(Keepalived::balance(recipe.host(0), &text)?);
            keepalived.push(Keepalived::balance(recipe.host(1), &backup)?);
        }
    }
    let request = || get(&recipe.cluster.client, VIP);
    wait_for_replies(request)?;
    let holder = match system {
        System::Leasehold => recipe.wait_for_holder(None)?,
        System::Keepalived => until("the master", LATER, || {
            recipe.host(0).ip("address").ok()?.contains(&VIP.to_string()).then_some(0)
        })?,
    };
    let outcomes = client::run(request, || match fault {
        Fault::PowerLoss => Ok(recipe.power_off(holder)?),
        Fault::ServiceStops => Ok(servers[0].process().kill_tree()?),
    })?;
    Ok(client::summary(&outcomes))
}

fn wait_for_replies(request: impl Fn() -> Option<String>) -> Result<()> {
    Ok(until("the service", LATER, || (0..4).all(|_| request().is_some()).then_some(()))?)
}

/// An HTTP request without a process, which would take too long in the virtual machine.
fn get(client: &Host, server: IpAddr) -> Option<String> {
    let (status, body) = client.enter(|| web::get(server, TIMEOUT)).ok()?.ok()?;
    (status == 200).then_some(body)
}
