//! Injects faults under load, one after the other, and checks that each has taken effect.

use std::ops::Range;
use std::time::Duration;

use leasehold_lab::cluster::SOON;
use leasehold_lab::load::{Counts, Pace, Tally, Work, syn_flood};
use leasehold_lab::{LabError, Result, now_ns, until};

use super::Options;
use super::site::{INSTANCE, Site};
use crate::bench::wait_out;
use crate::workload::pool::failed;

pub(super) const HEAD: &str = "| balancer | fault | requests | failed | of these, in the handshake | \
    slow | broken open connections | healthy servers taken out |\n\
    | --- | --- | --- | --- | --- | --- | --- | --- |";

const SESSIONS: u64 = 100;
const SESSIONS_OPEN_WITHIN: Duration = Duration::from_millis(300);
const WATCHED_AFTER: Duration = Duration::from_secs(2);
const SYNS_A_SECOND: u64 = 8000;
const FLOOD_LASTS: Duration = Duration::from_secs(10);

/// Like Debian's /etc/nftables.conf.
const FIREWALL: &str = "flush ruleset\n\
    table inet filter {\nchain input {\ntype filter hook input priority filter;\n}\n}\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Flood,
    /// To the director with this index.
    Move(usize),
    Reload,
    DeadServer,
}

pub(super) struct Injected {
    fault: Fault,
    span_ns: Range<u64>,
    broken: u64,
    taken_out: usize,
}

impl Injected {
    /// No fault may cost a healthy server, no move an open connection, and a reload must cost nothing.
    /// A dead server may cost only the requests that it had accepted.
    pub(super) fn is_good(&self, tally: &Tally) -> bool {
        let Counts { failed, unconnected, .. } = tally.during(self.span_ns.clone());
        self.taken_out == 0
            && match self.fault {
                Fault::Flood => true,
                Fault::Move(_) => self.broken == 0,
                Fault::Reload => self.broken == 0 && failed == 0,
                Fault::DeadServer => unconnected == 0,
            }
    }

    pub(super) fn row(&self, balancer: &str, tally: &Tally) -> String {
        let Self { fault, span_ns, broken, taken_out } = self;
        let Counts { requests, failed, unconnected, slow } = tally.during(span_ns.clone());
        let fault = match fault {
            Fault::Flood => "a SYN flood",
            Fault::Move(0) => "the move back",
            Fault::Move(_) => "a move",
            Fault::Reload => "a reload of the firewall",
            Fault::DeadServer => "a server dies",
        };
        format!(
            "| {balancer} | {fault} | {requests} | {failed} | {unconnected} | {slow} | \
             {broken} of {SESSIONS} | {taken_out} |"
        )
    }
}

/// Leaves the site with one real server.
pub(super) fn inject_all(site: &mut Site, options: &Options) -> Result<Vec<Injected>> {
    let mut all =
        vec![Fault::Flood, Fault::Move(1), Fault::Move(0), Fault::Reload, Fault::DeadServer];
    all.retain(|fault| site.cluster().is_some() || !matches!(fault, Fault::Move(_)));
    let observe = |fault| {
        let sessions = site.clients(site.service, Work::Session, Pace::AtOnce(SESSIONS))?;
        wait_out(SESSIONS_OPEN_WITHIN)?;
        let before = site.taken_out()?;
        let begun_ns = now_ns();
        let rightly_out = inject(fault, site, options)?;
        wait_out(WATCHED_AFTER)?;
        let broken = sessions.finish()?.total().failed;
        let taken_out = (site.taken_out()? - before).saturating_sub(rightly_out);
        Ok(Injected { fault, span_ns: begun_ns..now_ns(), broken, taken_out })
    };
    all.into_iter().map(observe).collect()
}

/// Returns how many reports of a real server that is down the fault justifies.
fn inject(fault: Fault, site: &mut Site, options: &Options) -> Result<usize> {
    let require = |holds: bool, what: String| {
        holds.then_some(0).ok_or(LabError::Argument(format!("{fault:?} was not injected: {what}")))
    };
    match fault {
        Fault::Flood => {
            let rate = options.scaled(SYNS_A_SECOND);
            let (sent, replies) = syn_flood(site.client(), site.service, rate, FLOOD_LASTS)?;
            let is_whole = sent * 10 >= rate * FLOOD_LASTS.as_secs() * 9;
            require(is_whole && replies > 0, format!("{sent} SYNs got {replies} replies"))
        }
        Fault::Move(to) => {
            let cluster = site.cluster().expect("only Leasehold moves");
            let node = &cluster.nodes()[to];
            let vip = format!(" {}/", site.service.ip());
            let has_vip = || node.host.ip("-brief address").is_ok_and(|all| all.contains(&vip));
            require(!has_vip(), format!("{} has the VIP already", node.name))?;
            cluster.cli(to, &["move", INSTANCE, "--to", &node.name])?;
            cluster.wait_for("the VIP to move", |_| has_vip().then_some(0))
        }
        Fault::Reload => {
            const FILE: &str = "/run/nftables.conf";
            let host = site.process()?.host();
            std::fs::write(host.file(FILE), FIREWALL).map_err(failed(FILE))?;
            host.run("nft", &["add table inet earlier"])?;
            host.run("nft", &["-f", FILE])?;
            let tables = host.run("nft", &["list tables"])?;
            require(tables.contains("inet filter") && !tables.contains("inet earlier"), tables)
        }
        Fault::DeadServer => {
            let checkers = site.cluster().map_or(1, |cluster| cluster.nodes().len());
            let expected = site.taken_out()? + checkers;
            site.real_servers.pop();
            let is_noticed = || site.taken_out().is_ok_and(|count| count >= expected);
            until("the dead server to be noticed", SOON, || is_noticed().then_some(checkers))
        }
    }
}
