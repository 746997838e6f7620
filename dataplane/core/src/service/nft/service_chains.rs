//! The chains of one service. They depend on no other service.

use std::fmt;
use std::net::SocketAddr;

use leasehold_model::Family;

use super::choice::{Choice, Share};
use super::persistence::{self, Tags};
use super::{Contents, header};
use crate::service::{Key, Server, Service};

/// A fixed hash seed, so that every director maps a client to the same real server.
const SEED: &str = "0x1ea5e401";
/// With the same seed, all clients of a quiescent server would land on the same neighbour.
const FALLBACK_SEED: &str = "0x1ea5e402";

/// Without a usable server the service's chain is empty, and this machine itself refuses the clients.
pub(super) fn contents(key: Key, service: &Service, tags: Option<&Tags>) -> Contents {
    let mut contents = Contents::default();
    let mut rules = Vec::new();
    if let Some((settings, tags)) = service.settings.persistence.as_ref().zip(tags) {
        let set = persistence::add_set(key, &mut contents);
        for (server, tag) in tags {
            let name = server_chain_name(key, *server);
            let client = persistence::element(key.family(), settings, *tag);
            // A rule of its own, so that a client is served also if the set is full.
            let remember = format!("update @{set} {{ {client} timeout {}s }}", settings.timeout_s);
            contents.add_chain(&name, vec![remember, translation(key, *server)]);
            rules.push(format!("{client} @{set} goto {name}"));
        }
    }
    rules.extend(choice(key, service, &mut contents));
    contents.add_chain(&chain_name(key), rules);
    contents
}

/// Whether two versions of a service surely have the same [`contents`], given the same tags.
pub(super) fn are_same(a: &Service, b: &Service) -> bool {
    let usual_weights = |service: &Service| {
        Vec::from_iter(service.servers.iter().map(|server| usual_weight(service, server)))
    };
    (&a.settings, &a.servers) == (&b.settings, &b.servers)
        && (a.quiescent == b.quiescent || usual_weights(a) == usual_weights(b))
}

/// The rules that pick a real server for a new client.
fn choice(key: Key, service: &Service, contents: &mut Contents) -> Vec<String> {
    let Service { settings, servers, .. } = service;
    let share = |server: &Server, weight: u32| {
        let action = (server.weight > 0).then(|| match settings.persistence {
            Some(_) => format!("goto {}", server_chain_name(key, server.address)),
            None => translation(key, server.address),
        });
        let weight = if settings.scheduler == "rr" { weight.min(1) } else { weight };
        (weight > 0).then_some(Share { weight, action })
    };
    let name = chain_name(key);
    let open = Vec::from_iter(servers.iter().filter_map(|server| share(server, server.weight)));
    if settings.scheduler != "sh" && settings.persistence.is_none() {
        return Choice::InTurn.rules(&name, open, contents);
    }
    // A quiescent server keeps its share of the hash, and only its own clients reach the fallback.
    let source = &persistence::hashed_source(key.family(), settings.persistence.as_ref());
    let all = servers.iter().filter_map(|server| share(server, usual_weight(service, server)));
    let all = Vec::from_iter(all);
    let needs_fallback = all.len() > open.len();
    let mut rules = Choice::ByHash { source, seed: SEED }.rules(&name, all, contents);
    if needs_fallback {
        let fallback = Choice::ByHash { source, seed: FALLBACK_SEED };
        rules.extend(fallback.rules(&format!("{name}.fallback"), open, contents));
    }
    rules
}

fn usual_weight(service: &Service, server: &Server) -> u32 {
    service.quiescent.get(&server.address).map_or(server.weight, |server| server.usual_weight)
}

/// Sends a connection to a real server, and counts it. The comment is for [`counted_server`].
fn translation(key: Key, to: SocketAddr) -> String {
    let protocol = match key {
        Key::Address { protocol, .. } => format!("meta l4proto {} ", protocol.name()),
        Key::Fwmark { .. } => String::new(),
    };
    // Port 0 keeps the port that the client connected to.
    let target = if to.port() == 0 { to.ip().to_string() } else { to.to_string() };
    format!(
        "{protocol}counter dnat {} to {target} comment \"{key} -r {to}\"",
        header(Family::of(to.ip()))
    )
}

/// The service and the real server whose connections are counted by the rule with this comment. A NAT
/// rule sees only a connection's first packet.
#[must_use]
pub fn counted_server(comment: &str) -> Option<(Key, SocketAddr)> {
    let (key, to) = comment.split_once(" -r ")?;
    Some((key.parse().ok()?, to.parse().ok()?))
}

/// A name that `nft` accepts, and that does not depend on the other services.
pub(super) fn chain_name(of: impl fmt::Display) -> String {
    format!("s{of}").replace([' ', ':', '[', ']', '%'], "_")
}

fn server_chain_name(key: Key, server: SocketAddr) -> String {
    chain_name(format_args!("{key}/{server}"))
}
