//! Measures the recipes that the arguments name, beside keepalived.
//! See docs/contributors/BENCHMARKS.md.
#![expect(clippy::print_stdout, reason = "the table is this program's output")]

mod client;

use std::io;
use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_lab::peers::keepalived::Keepalived;
use leasehold_lab::peers::nginx::Nginx;
use leasehold_lab::peers::web;
use leasehold_lab::{Process, until};
use leasehold_tests::recipes::{Patroni, Recipe, VIP};
use leasehold_tests::{examples, root};

/// Each page, and its instance.
const RECIPES: [(&str, &str); 8] = [
    ("haproxy", "web"),
    ("kubernetes", "api"),
    ("patroni", "primary"),
    ("dns", "dns"),
    ("gateway", "gateway"),
    ("keepalived-pair", "web"),
    ("lvs-nat", "web"),
    ("lvs-dr", "web"),
];

const TIMEOUT: Duration = Duration::from_millis(950);

#[derive(Clone, Copy, PartialEq)]
enum System {
    Leasehold,
    Keepalived,
}

#[derive(Clone, Copy)]
enum Fault {
    ServiceStops,
    PowerLoss,
}

/// What serves the requests.
enum Service {
    OnDirectors { processes: Vec<Process>, _behind: Option<Nginx> },
    WebServers(Vec<Nginx>),
    Database { _running: Patroni },
}

fn main() -> Result<()> {
    leasehold_lab::sweep();
    println!(
        "| recipe | system | lines | the service stops | power loss |\n| --- | --- | --- | --- | --- |"
    );
    for name in std::env::args().skip(1) {
        let page = RECIPES
            .into_iter()
            .find(|(page, _)| *page == name)
            .with_context(|| format!("docs/recipes has no page {name}"))?;
        for (system, label) in
            [(System::Leasehold, "Leasehold"), (System::Keepalived, "keepalived")]
        {
            let lines = file(&name, system)?
                .1
                .lines()
                .filter(|line| !line.is_empty() && !line.starts_with('#'))
                .count();
            let (stop, power) = (
                measure(page, system, Fault::ServiceStops)?,
                measure(page, system, Fault::PowerLoss)?,
            );
            println!("| {name} | {label} | {lines} | {stop} | {power} |");
        }
    }
    Ok(())
}

/// The format and the text of the configuration.
fn file(name: &str, system: System) -> Result<(&'static str, String)> {
    let page = format!("recipes/{name}.md");
    Ok(match (examples(&page, "conf").pop(), system) {
        (Some(imported), _) => ("conf", imported),
        (None, System::Leasehold) => ("toml", examples(&page, "toml").remove(0)),
        (None, System::Keepalived) => (
            "conf",
            std::fs::read_to_string(root().join(format!("tests/data/recipes/{name}.conf")))?,
        ),
    })
}

fn measure((name, instance): (&str, &'static str), system: System, fault: Fault) -> Result<String> {
    let recipe = Recipe::unconfigured(name, instance, "default")?;
    let service = start_service(&recipe, name)?;
    let (format, text) = file(name, system)?;
    let _keepalived = if system == System::Keepalived {
        let start =
            if text.contains("virtual_server") { Keepalived::balance } else { Keepalived::start };
        vec![
            start(recipe.host(0), &text)?,
            start(recipe.host(1), &text.replace("priority 101", "priority 100"))?,
        ]
    } else {
        recipe.cluster.apply(format, &text)?;
        Vec::new()
    };
    let request = || match name {
        "kubernetes" | "patroni" | "dns" => recipe.request_within(1).ok(),
        "gateway" => recipe.cluster.client.enter(|| get([203, 0, 113, 10].into())).ok()?.ok(),
        _ => recipe.cluster.client.enter(|| get(VIP)).ok()?.ok(),
    };
    until("the service", Patroni::SLOW, || (0..4).all(|_| request().is_some()).then_some(()))?;
    let holder = match system {
        System::Leasehold => recipe.wait_for_holder(None)?,
        System::Keepalived => until("the master", Patroni::SLOW, || {
            recipe.host(0).ip("address").ok()?.contains(&VIP.to_string()).then_some(0)
        })?,
    };
    let outcomes = client::run(request, || {
        match (fault, &service) {
            (Fault::PowerLoss, _) => recipe.power_off(holder)?,
            (_, Service::OnDirectors { processes, .. }) => processes[holder].kill_tree()?,
            (_, Service::WebServers(servers)) => servers[0].process().kill_tree()?,
            (_, Service::Database { .. }) => {
                Patroni::switch_over(&recipe)?.wait(Patroni::SLOW).map(drop)?
            }
        }
        Ok(())
    })?;
    let mut summary = client::summary(&outcomes);
    if let Service::Database { .. } = service {
        let replies = outcomes.iter().filter_map(|(_, reply)| reply.as_deref());
        summary +=
            &format!(", {} on a replica", replies.filter(|reply| reply.trim() != "f").count());
    }
    Ok(summary)
}

fn start_service(recipe: &Recipe, name: &str) -> Result<Service> {
    let with_web_server = |(processes, web)| (processes, Some(web));
    let (processes, _behind) = match name {
        "patroni" => {
            return Ok(Service::Database { _running: Patroni::start(recipe, Duration::ZERO)? });
        }
        "lvs-nat" | "lvs-dr" => return Ok(Service::WebServers(recipe.web_servers()?)),
        "kubernetes" => (recipe.concurrent_api_servers()?, None),
        "dns" => (recipe.dnsmasq()?, None),
        "gateway" => with_web_server(recipe.gateway()?),
        _ => with_web_server(recipe.haproxy()?),
    };
    Ok(Service::OnDirectors { processes, _behind })
}

/// An HTTP request without a process, which would take too long in the virtual machine.
fn get(server: std::net::IpAddr) -> io::Result<String> {
    match web::get(server, TIMEOUT)? {
        (200, body) => Ok(body),
        (status, _) => Err(io::Error::other(format!("HTTP status {status}"))),
    }
}
