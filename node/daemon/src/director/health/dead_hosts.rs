//! Pings the hosts of real servers as [`Hosts`] decides, and publishes those that are dead.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::IpAddr;

use futures::future::join_all;
use leasehold_dataplane::Sources;
use leasehold_dataplane::checker::{Health, Hosts, PING_ROUND};
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::health::ping_host;
use tokio::sync::watch;

/// Each ping needs a socket, and a raw socket sees the replies to all the others.
const PINGS_MAX: usize = 512;

/// `sockets` is the number that the checks may have open.
pub(super) async fn run(
    hosts: watch::Sender<Hosts>,
    health: watch::Sender<Health>,
    sources: Sources,
    sockets: usize,
) -> Infallible {
    let mut changes = hosts.subscribe();
    let mut dead = BTreeSet::new();
    loop {
        // This function has a sender, so the channel cannot close.
        drop(changes.wait_for(Hosts::needs_round).await);
        let mut due = Vec::new();
        hosts.send_modify(|hosts| due = hosts.begin_round(sockets.min(PINGS_MAX)));
        let pings = join_all(due.into_iter().map(|address| ping_host(address, &sources)));
        let (pings, ()) = tokio::join!(pings, tokio::time::sleep(PING_ROUND));
        let pings = Vec::from_iter(pings.into_iter().flatten());
        let before = std::mem::take(&mut dead);
        hosts.send_modify(|hosts| dead = hosts.end_round(&pings, boot_now()));
        log_changes(&before, &dead);
        health.send_if_modified(|health| health.handle_dead_hosts(dead.clone()));
    }
}

fn log_changes(before: &BTreeSet<IpAddr>, dead: &BTreeSet<IpAddr>) {
    for host in dead.difference(before) {
        tracing::warn!("real server {host} is dead: it answers neither checks nor pings");
    }
    for host in before.difference(dead) {
        tracing::info!("real server {host} is no longer taken for dead");
    }
}
