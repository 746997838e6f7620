//! Health check lateness, computed from the arrival times of the probes.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use leasehold_lab::Syn;

use super::jitter::percentile;

/// Statistics of the probes to many real servers in one span of time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Lateness {
    pub(super) probes: usize,
    /// The median lateness. Lateness is the gap between consecutive probes of one real server,
    /// minus the interval. An early probe counts as 0.
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) max_ms: f64,
    /// Probes that were due and did not come. A gap of nearly two intervals is one missed probe.
    pub(super) missed: u64,
    /// Retransmitted SYNs: the probe's first packet got no reply.
    pub(super) retransmitted: usize,
    /// Real servers that were never probed.
    pub(super) never_probed: usize,
}

/// The span in which probes were counted, and the configured check interval.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) from_ns: u64,
    pub(super) until_ns: u64,
    pub(super) interval_ns: u64,
}

impl Lateness {
    /// Computes the statistics of the probes to `servers` real servers.
    pub(super) fn of(probes: &[Syn], servers: usize, span: Span) -> Lateness {
        let Span { from_ns, until_ns, interval_ns } = span;
        let mut asked: BTreeMap<SocketAddrV4, Vec<(u64, u16)>> = BTreeMap::new();
        for probe in probes.iter().filter(|syn| (from_ns..until_ns).contains(&syn.received_ns)) {
            asked.entry(probe.to).or_default().push((probe.received_ns, probe.from_port));
        }
        let mut lateness =
            Lateness { never_probed: servers.saturating_sub(asked.len()), ..Lateness::default() };
        let mut late = Vec::new();
        for times in asked.values_mut() {
            times.sort_unstable();
            let all = times.len();
            // Consecutive SYNs from the same source port are retransmissions.
            times.dedup_by_key(|arrival| arrival.1);
            lateness.retransmitted += all - times.len();
            lateness.probes += times.len();
            for pair in times.windows(2) {
                let gap = pair[1].0 - pair[0].0;
                late.push(gap.saturating_sub(interval_ns));
                lateness.missed += ((gap + interval_ns / 2) / interval_ns).saturating_sub(1);
            }
        }
        late.sort_unstable();
        let at = |share: f64| percentile(&late, share) as f64 / 1e6;
        (lateness.p50_ms, lateness.p99_ms, lateness.max_ms) = (at(0.5), at(0.99), at(1.0));
        lateness
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const SPAN: Span = Span { from_ns: 0, until_ns: 5000 * MS, interval_ns: 1000 * MS };

    fn probes_to(server: u8, at_ms: &[u64]) -> Vec<Syn> {
        let to = SocketAddrV4::new([10, 0, 0, server].into(), 80);
        let probe_at = |(nth, at): (usize, &u64)| Syn {
            to,
            from_port: 1024 + nth as u16,
            received_ns: at * MS,
        };
        at_ms.iter().enumerate().map(probe_at).collect()
    }

    #[test]
    fn lateness_is_the_excess_over_the_interval_per_server() {
        let all = [probes_to(1, &[0, 1005, 1990]), probes_to(2, &[500, 1500, 2530])].concat();
        let found = Lateness::of(&all, 2, SPAN);
        assert_eq!((found.p50_ms, found.max_ms), (0.0, 30.0));
        assert_eq!((found.probes, found.missed, found.never_probed), (6, 0, 0));
    }

    #[test]
    fn missed_probes_and_unprobed_servers_are_counted_within_the_span() {
        let all = [probes_to(1, &[100, 3120]), probes_to(2, &[10, 1010, 6000])].concat();
        let found = Lateness::of(&all, 3, SPAN);
        assert_eq!((found.missed, found.never_probed, found.probes), (2, 1, 4));
    }

    #[test]
    fn a_retransmitted_syn_is_not_a_new_probe() {
        let mut all = probes_to(1, &[0, 1000]);
        all.push(Syn { received_ns: 1100 * MS, ..all[1] });
        let found = Lateness::of(&all, 1, SPAN);
        assert_eq!((found.probes, found.retransmitted, found.max_ms), (2, 1, 0.0));
    }
}
