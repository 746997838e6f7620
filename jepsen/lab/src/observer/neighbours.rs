//! ARP and neighbour discovery probes. They rotate through sender addresses, so that a reply can
//! be matched to its probe.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::Settings;
use super::frame::{ClaimFrame, arp_request, solicitation};
use super::observation::{Announcement, Reply};
use super::prober::{Event, Medium};
use super::wire::Wire;
use crate::{Result, now_ns};

#[derive(Debug)]
pub(super) struct Neighbours {
    wire: Wire,
    senders: Vec<Ipv4Addr>,
    /// The number of probes of each address.
    probe_counts: BTreeMap<IpAddr, usize>,
    /// The time of the last probe, by probed address and sender address.
    sent_ns: BTreeMap<(IpAddr, IpAddr), u64>,
}

impl Neighbours {
    pub(super) fn open(settings: &Settings) -> Result<Neighbours> {
        let wire = Wire::open(&settings.interface, &settings.vips)?;
        let (askers, asked, sent_ns) = (settings.senders.clone(), BTreeMap::new(), BTreeMap::new());
        Ok(Neighbours { wire, senders: askers, probe_counts: asked, sent_ns })
    }
}

impl Medium for Neighbours {
    fn probe(&mut self, vip: IpAddr) -> Result<Option<u64>> {
        let asked = self.probe_counts.entry(vip).or_default();
        let turn = *asked % self.senders.len();
        *asked += 1;
        let (sender, frame) = match vip {
            IpAddr::V4(vip) => {
                let sender = self.senders[turn];
                (IpAddr::V4(sender), arp_request(self.wire.mac(), sender, vip))
            }
            IpAddr::V6(vip) => {
                // No host has these link-local addresses: real ones are random or derived from a
                // MAC.
                let sender = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0xa5c, turn as u16);
                (IpAddr::V6(sender), solicitation(self.wire.mac(), sender, vip))
            }
        };
        let sent_ns = now_ns();
        let sent = self.wire.send(vip, &frame)?;
        Ok(sent.then(|| {
            self.sent_ns.insert((vip, sender), sent_ns);
            sent_ns
        }))
    }

    fn listen(&mut self, events: &mut Vec<(IpAddr, Event)>) -> Result<()> {
        for (ClaimFrame { address, mac, requester: asker }, received_ns) in self.wire.drain()? {
            let probe = asker.and_then(|sender| self.sent_ns.get(&(address, sender)));
            let event = match probe {
                Some(sent_ns) => Event::Replied(Reply { sent_ns: *sent_ns, received_ns, mac }),
                None => Event::Claimed(Announcement { received_ns, mac }),
            };
            events.push((address, event));
        }
        Ok(())
    }

    fn frames_lost(&self) -> u64 {
        self.wire.frames_lost()
    }
}
