//! Waits for the VIPs without touching the cluster, and records the result for the judge `way-out`.

use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::peers::web::ask;
use leasehold_lab::{nanos, now_ns};

use super::World;
use crate::check::RETURNS_WITHIN;
use crate::history::WayOut;

/// How long a VIP may take to reply to the observer.
const REPLIES_WITHIN: Duration = Duration::from_millis(500);

/// The VIPs have returned once every try has succeeded for this long.
const STEADY_FOR: Duration = Duration::from_secs(1);

const TRY_EVERY: Duration = Duration::from_millis(100);

impl WayOut {
    /// A wait with the usual bound.
    #[must_use]
    pub fn after(what: impl Into<String>) -> WayOut {
        WayOut { after: what.into(), within_ns: nanos(RETURNS_WITHIN), ..WayOut::default() }
    }
}

impl World {
    /// Waits until members answer for each instance's VIP, and a client gets a page from each of
    /// `web_vips`. Meanwhile daemons that have exited are started again, as systemd would do. Returns
    /// false if the bound has passed.
    pub fn wait_for_way_out(&mut self, mut way_out: WayOut, web_vips: &[IpAddr]) -> bool {
        way_out.from_ns = now_ns();
        loop {
            // A daemon that can't be started shows as an outage, or when the cluster settles.
            let _ = self.restart_all_down();
            let (tried_ns, down) = (now_ns(), self.unserved(web_vips));
            if down.is_empty() {
                if tried_ns - *way_out.served_ns.get_or_insert(tried_ns) >= nanos(STEADY_FOR) {
                    break;
                }
            } else {
                (way_out.served_ns, way_out.down) = (None, down);
                if tried_ns - way_out.from_ns > way_out.within_ns {
                    break;
                }
            }
            std::thread::sleep(TRY_EVERY);
        }
        let is_served = way_out.served_ns.is_some();
        self.ways_out.push(way_out);
        is_served
    }

    fn unserved(&self, web_vips: &[IpAddr]) -> Vec<IpAddr> {
        let is_answered = |vip: &IpAddr| {
            let reply = self.observer.as_ref().map(|all| all.wait_for(*vip, None, REPLIES_WITHIN));
            reply.and_then(Result::ok).is_some_and(|reply| {
                self.cluster.nodes().iter().any(|node| node.port.mac == reply.mac)
            })
        };
        let silent =
            self.subjects.iter().map(|subject| subject.vip).filter(|vip| !is_answered(vip));
        let refused = web_vips.iter().filter(|vip| ask(&self.cluster.client, **vip).is_none());
        silent.chain(refused.copied()).collect()
    }
}
