//! The tickles thread, for the connections that end on the holder.

use std::collections::BTreeSet;
use std::net::IpAddr;

use leasehold_dataplane::connections;
use leasehold_dataplane::connections::usage::cpu_time;
use leasehold_dataplane::fence::boot_now;
use leasehold_node_core::host::tickles::{
    ByVip, CONNECTIONS_MAX, ConnectionKind, Scans, Tickles, by_vip,
};
use tokio::sync::mpsc;

use super::{Handled, Inputs, Tickler};

/// Runs until the kernel thread ends. That thread sends the `stranded` connections of VIPs that have
/// left, before it resets them.
pub(crate) async fn run(inputs: Inputs, mut stranded: mpsc::Receiver<ByVip>) {
    let mut tickler = Tickler::start(ConnectionKind::Local, inputs);
    let mut scanner = Scanner::default();
    loop {
        tokio::select! {
            biased;
            stranded = stranded.recv() => {
                tickler.update_leases();
                let Some(stranded) = stranded else { break };
                tickler.tickles.handle_stranded(stranded, boot_now());
                tickler.send_changes();
            }
            handled = tickler.handle_next(true) => match handled {
                Handled::Leases => scanner.scans.handle_takeover(),
                Handled::Tick => {
                    scanner.scan_if_due(&mut tickler.tickles);
                    tickler.send_changes();
                }
                Handled::Other => {}
            }
        }
    }
    let open = scanner.list(&tickler.tickles.vips());
    tickler.stop(open).await;
}

#[derive(Default)]
struct Scanner {
    scans: Scans,
    has_warned: bool,
}

impl Scanner {
    fn scan_if_due(&mut self, tickles: &mut Tickles) {
        if !tickles.is_serving() {
            return;
        }
        let counts = connections::counts();
        if !self.scans.is_due(counts, boot_now()) {
            return;
        }
        let begun = cpu_time();
        let found = self.list(&tickles.served_vips());
        let is_empty = found.is_empty();
        tickles.handle_scan(found);
        self.scans.handle_scan(counts, is_empty, cpu_time().saturating_sub(begun), boot_now());
    }

    fn list(&mut self, vips: &BTreeSet<IpAddr>) -> ByVip {
        // With `tickle = false` there are none.
        if vips.is_empty() {
            return ByVip::new();
        }
        let found = connections::with_clients(vips, CONNECTIONS_MAX);
        if let Err(error) = &found
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(
                %error,
                "can't list this host's connections, so waiting clients won't learn of a failover; \
                 use a kernel with CONFIG_INET_DIAG"
            );
        }
        by_vip(found.unwrap_or_default())
    }
}
