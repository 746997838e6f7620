//! Tries the VIPs' TCP ports, before the switch and after it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures::future::join_all;
use leasehold_dataplane::connections;
use leasehold_model::{Config, Protocol};
use leasehold_node_core::changes::migration::{
    Keepalived, Masking, Observation, Verifier, ports_to_try,
};
use leasehold_node_core::placement::timers::SYSTEMCTL_WITHIN;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{MigrationThread, mask};

/// The pause between two rounds, and the wait for a port's answer.
const INTERVAL: Duration = Duration::from_secs(1);

/// Some real servers of a virtual server may have no way to reply to a director. So after one failed
/// connection, a port counts as closed only if this many more fail.
const FURTHER_TRIES: usize = 8;

pub(super) async fn open_ports(
    config: &Config,
    director: &str,
    keepalived: &Keepalived,
) -> BTreeSet<SocketAddr> {
    let listeners = connections::listeners().inspect_err(|error| {
        tracing::warn!(%error, "can't list the listening sockets, so the cutover does not check their ports");
    });
    let tcp = listeners.into_iter().flatten().filter(|(protocol, _)| *protocol == Protocol::Tcp);
    let listeners = Vec::from_iter(tcp.map(|(_, socket)| socket));
    answering(&ports_to_try(config, director, keepalived, &listeners), &connects).await
}

async fn connects(port: SocketAddr) -> bool {
    matches!(timeout(INTERVAL, TcpStream::connect(port)).await, Ok(Ok(_)))
}

async fn answering<F: Future<Output = bool>>(
    ports: &BTreeSet<SocketAddr>,
    connects: &impl Fn(SocketAddr) -> F,
) -> BTreeSet<SocketAddr> {
    let tries =
        ports.iter().copied().map(|port| async move { connects(port).await.then_some(port) });
    join_all(tries).await.into_iter().flatten().collect()
}

async fn closed<F: Future<Output = bool>>(
    ports: &BTreeSet<SocketAddr>,
    connects: &impl Fn(SocketAddr) -> F,
) -> BTreeSet<SocketAddr> {
    let doubtful = ports - &answering(ports, connects).await;
    let answers = join_all((0..FURTHER_TRIES).map(|_| answering(&doubtful, connects))).await;
    &doubtful - &answers.into_iter().flatten().collect()
}

impl MigrationThread {
    /// Masks keepalived, and returns when all directors have verified the switch.
    pub(super) async fn verify(&mut self) {
        let node = self.inputs.raft.node();
        let masks = self.inputs.state.borrow().verification_of(node).is_some_and(|own| own.masks);
        let cluster = self.inputs.state.borrow().cluster.clone();
        let stop = self.stop.take();
        let progress = watch::Sender::new(Masking::Running);
        let mask = async {
            if let Some(stop) = stop {
                // Whatever its result is, it must not come after the mask.
                drop(stop.await);
            }
            if masks { mask::mask(&cluster).await } else { Ok(()) }
        };
        let mask = async {
            progress.send_replace(match timeout(SYSTEMCTL_WITHIN, mask).await {
                Ok(Ok(())) => Masking::Done,
                Ok(Err(error)) => Masking::Failed(format!("{error:#}")),
                Err(_) => Masking::Failed("systemctl did not end in time".to_owned()),
            });
        };
        tokio::join!(mask, self.run_rounds(progress.subscribe()));
    }

    async fn run_rounds(&self, masking: watch::Receiver<Masking>) {
        let node = self.inputs.raft.node();
        let began = Instant::now();
        let mut verifier = Verifier::default();
        let mut states = self.inputs.state.clone();
        loop {
            let state = states.borrow_and_update().clone();
            if !state.is_verifying_switch() {
                return;
            }
            let ports =
                state.verification_of(node).map(|own| own.ports.clone()).unwrap_or_default();
            // Read first, so that the last round begins after the whole unit has stopped.
            let masking = masking.borrow().clone();
            let closed_ports = closed(&ports, &connects).await;
            let report = self.inputs.report.borrow().clone();
            let held = state.held_by(node);
            // A holder's conditions as a standby for other instances say nothing about its ports.
            let own = report.conditions.iter().filter(|(instance, _)| {
                held.is_empty()
                    || instance.is_none_or(|name| held.iter().any(|own| own.name == name))
            });
            let conditions = own.map(|(_, condition)| condition.clone()).collect();
            let seen = Observation { closed_ports, conditions, masking };
            if let Some(change) = verifier.next_change(&state, node, &seen, began.elapsed()) {
                self.propose(change).await;
            }
            sleep(INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_port_is_closed_only_after_nine_failed_connections() {
        let ports = BTreeSet::from([SocketAddr::from(([192, 0, 2, 1], 80))]);
        for answering_try in 1..=10 {
            let tries = Cell::new(0);
            let connects = |_| {
                tries.set(tries.get() + 1);
                std::future::ready(tries.get() == answering_try)
            };
            let found = closed(&ports, &connects).await;
            assert_eq!(found == ports, answering_try == 10, "try {answering_try} answers");
            assert_eq!(tries.get(), if answering_try == 1 { 1 } else { 9 });
        }
    }
}
