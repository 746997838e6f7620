//! Schedules the announcements of VIPs. A VIP is announced at a takeover, and again in case those
//! announcements were lost. If the operator configured a refresh, the VIP is also announced
//! periodically.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{BootNanos, Garp, Zoned};

/// The default repeats after a takeover. A lost gratuitous ARP would black-hole a VIP until the
/// neighbours' caches expire.
const REPEATS: [Duration; 4] = [
    Duration::from_millis(100),
    Duration::from_millis(500),
    Duration::from_secs(2),
    Duration::from_secs(5),
];

/// RFC 4861, 7.2.6 allows three unsolicited neighbour advertisements, at least a second apart.
const REPEATS_IPV6: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(2)];

/// keepalived's defaults, used when only some of its `garp_*` options are set.
const MASTER_DELAY_S: u32 = 5;
const MASTER_REPEAT: u32 = 5;
const MASTER_REFRESH_REPEAT: u32 = 1;

/// Announcements overdue by more than this are dropped: the sender was stalled, and another
/// director may hold the address by now.
const TOO_LATE: Duration = Duration::from_secs(1);

/// Bursts of announcements, each as a delay and a count.
type Bursts = Vec<(Duration, u32)>;

/// A VIP to announce, with its announcement settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announced {
    pub vip: Zoned,
    pub garp: Garp,
}

/// The schedule of pending announcements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announcements {
    due: BTreeMap<BootNanos, Vec<Zoned>>,
    refresh: BTreeMap<Zoned, Refresh>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Refresh {
    next: BootNanos,
    every: Duration,
    repeat: u32,
}

impl Announcements {
    /// Schedules the repeats for VIPs that this director has just taken over and announced once.
    pub fn handle_taken(&mut self, taken: &[Announced], now: BootNanos) {
        self.schedule(taken, now, takeover);
        for announced in taken {
            let every = Duration::from_secs(announced.garp.master_refresh_s.unwrap_or(0).into());
            if every.is_zero() {
                self.refresh.remove(&announced.vip);
            } else {
                let repeat = announced.garp.master_refresh_repeat.unwrap_or(MASTER_REFRESH_REPEAT);
                let next = now.after(every);
                self.refresh.insert(announced.vip, Refresh { next, every, repeat: repeat.max(1) });
            }
        }
    }

    /// Announces the VIPs again, because neighbours may have cached another MAC address: a link
    /// came back up, or another router advertised.
    pub fn handle_reannounce(&mut self, doubted: &[Announced], now: BootNanos) {
        self.schedule(doubted, now, reannounce);
    }

    /// The VIPs to announce now, with one entry per announcement. VIPs not in `held` are dropped.
    pub fn take_due(&mut self, held: &BTreeSet<Zoned>, now: BootNanos) -> Vec<Zoned> {
        let later = self.due.split_off(&now.after(Duration::from_nanos(1)));
        let due = std::mem::replace(&mut self.due, later);
        let in_time = due.into_iter().filter(|(at, _)| now.since(*at) <= TOO_LATE);
        let once = in_time.flat_map(|(_, vips)| vips);
        let mut send: Vec<Zoned> = once.filter(|vip| held.contains(vip)).collect();
        self.refresh.retain(|vip, _| held.contains(vip));
        for (vip, refresh) in self.refresh.iter_mut().filter(|(_, refresh)| refresh.next <= now) {
            refresh.next = now.after(refresh.every);
            send.extend((0..refresh.repeat).map(|_| *vip));
        }
        send
    }

    /// When the next announcement is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        let refresh = self.refresh.values().map(|refresh| refresh.next).min();
        [self.due.keys().next().copied(), refresh].into_iter().flatten().min()
    }

    fn schedule(
        &mut self,
        taken: &[Announced],
        now: BootNanos,
        plan: fn(&Garp, &[Duration]) -> Bursts,
    ) {
        for announced in taken {
            let usual: &[_] =
                if announced.vip.address.is_ipv4() { &REPEATS } else { &REPEATS_IPV6 };
            for (after, times) in plan(&announced.garp, usual) {
                for _ in 0..times {
                    self.due.entry(now.after(after)).or_default().push(announced.vip);
                }
            }
        }
    }
}

/// The bursts after a takeover. The first announcement is omitted: the takeover itself sends it.
fn takeover(garp: &Garp, usual: &[Duration]) -> Bursts {
    let mut plan = bursts(garp.master_repeat, garp.master_delay_s, usual);
    plan[0].1 = plan[0].1.saturating_sub(1);
    plan
}

fn reannounce(garp: &Garp, usual: &[Duration]) -> Bursts {
    let repeat = garp.lower_prio_repeat.or(garp.master_repeat);
    bursts(repeat, garp.lower_prio_delay_s.or(garp.master_delay_s), usual)
}

/// An immediate burst, followed by the configured delayed burst or by the default repeats.
fn bursts(repeat: Option<u32>, delay_s: Option<u32>, usual: &[Duration]) -> Bursts {
    if repeat.is_none() && delay_s.is_none() {
        let again = usual.iter().map(|after| (*after, 1));
        return std::iter::once((Duration::ZERO, 1)).chain(again).collect();
    }
    let repeat = repeat.unwrap_or(MASTER_REPEAT);
    let mut plan = vec![(Duration::ZERO, repeat)];
    let delay = delay_s.unwrap_or(MASTER_DELAY_S);
    if delay > 0 {
        plan.push((Duration::from_secs(delay.into()), repeat));
    }
    plan
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    const A: Zoned = Zoned { address: IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), zone: 0 };
    const B: Zoned = Zoned { address: IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2)), zone: 0 };

    const SIX: Zoned = Zoned { address: IpAddr::V6(std::net::Ipv6Addr::LOCALHOST), zone: 0 };

    fn announced(vip: Zoned, garp: Garp) -> Announced {
        Announced { vip, garp }
    }

    fn at(ms: u64) -> BootNanos {
        BootNanos::default().after(Duration::from_millis(1_000_000 + ms))
    }

    /// The bursts sent in the first `until` milliseconds, each as its time and its count.
    fn sent(all: &mut Announcements, until: u64) -> Vec<(u64, usize)> {
        let held = [A, B, SIX].into();
        let mut sent = Vec::new();
        while let Some(due) = all.poll_timeout().filter(|due| *due <= at(until)) {
            let count = all.take_due(&held, due).len();
            let ms = due.since(at(0)).as_millis();
            sent.push((u64::try_from(ms).expect("small"), count));
        }
        sent
    }

    #[test]
    fn by_default_an_announcement_is_repeated_four_times() {
        let mut all = Announcements::default();
        all.handle_taken(&[announced(A, Garp::default())], at(0));
        assert_eq!(sent(&mut all, 60_000), [(100, 1), (500, 1), (2000, 1), (5000, 1)]);
    }

    #[test]
    fn garp_options_produce_keepaliveds_bursts() {
        let mut all = Announcements::default();
        let garp = Garp { master_repeat: Some(3), ..Garp::default() };
        all.handle_taken(&[announced(A, garp)], at(0));
        assert_eq!(sent(&mut all, 60_000), [(0, 2), (5000, 3)], "the first is out already");
        let garp = Garp { master_delay_s: Some(0), ..Garp::default() };
        all.handle_taken(&[announced(A, garp)], at(0));
        assert_eq!(sent(&mut all, 60_000), [(0, 4)], "0 is no second burst");
    }

    #[test]
    fn a_refresh_repeats_while_the_vip_is_held() {
        let mut all = Announcements::default();
        let refresh = Some(10);
        let garp =
            Garp { master_refresh_s: refresh, master_refresh_repeat: Some(2), ..no_repeats() };
        all.handle_taken(&[announced(A, garp)], at(0));
        assert_eq!(sent(&mut all, 30_000), [(10_000, 2), (20_000, 2), (30_000, 2)]);
        assert_eq!(all.take_due(&[B].into(), at(40_000)), Vec::<Zoned>::new());
        assert_eq!(all.poll_timeout(), None);
    }

    fn no_repeats() -> Garp {
        Garp { master_delay_s: Some(0), master_repeat: Some(1), ..Garp::default() }
    }

    #[test]
    fn overdue_announcements_are_dropped() {
        let mut all = Announcements::default();
        all.handle_taken(&[announced(A, Garp::default())], at(0));
        assert_eq!(all.take_due(&[A].into(), at(5500)), [A], "the last one alone");
    }

    #[test]
    fn another_routers_advert_triggers_announcements_at_once() {
        let mut all = Announcements::default();
        let garp = Garp { lower_prio_repeat: Some(2), lower_prio_delay_s: Some(0), ..no_repeats() };
        all.handle_reannounce(&[announced(A, garp)], at(0));
        assert_eq!(sent(&mut all, 60_000), [(0, 2)]);
    }

    #[test]
    fn an_ipv6_address_is_announced_three_times() {
        let mut all = Announcements::default();
        all.handle_taken(&[announced(SIX, Garp::default())], at(0));
        assert_eq!(sent(&mut all, 60_000), [(1000, 1), (2000, 1)]);
    }
}
