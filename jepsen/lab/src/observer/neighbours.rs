//! ARP and neighbour discovery probes. They rotate through sender addresses, so that a reply can
//! be matched to its probe.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::Settings;
use super::asking::{Event, Medium};
use super::frame::{Saying, arp_request, solicitation};
use super::observation::{Answer, Claim};
use super::wire::Wire;
use crate::{Result, now_ns};

#[derive(Debug)]
pub(super) struct Neighbours {
    wire: Wire,
    askers: Vec<Ipv4Addr>,
    /// The number of probes of each address.
    asked: BTreeMap<IpAddr, usize>,
    /// The time of the last probe, by probed address and sender address.
    sent_ns: BTreeMap<(IpAddr, IpAddr), u64>,
}

impl Neighbours {
    pub(super) fn open(settings: &Settings) -> Result<Neighbours> {
        let wire = Wire::open(&settings.interface, &settings.vips)?;
        let (askers, asked, sent_ns) = (settings.askers.clone(), BTreeMap::new(), BTreeMap::new());
        Ok(Neighbours { wire, askers, asked, sent_ns })
    }
}

impl Medium for Neighbours {
    fn ask(&mut self, vip: IpAddr) -> Result<Option<u64>> {
        let asked = self.asked.entry(vip).or_default();
        let turn = *asked % self.askers.len();
        *asked += 1;
        let (sender, frame) = match vip {
            IpAddr::V4(vip) => {
                let sender = self.askers[turn];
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
        for (Saying { address, mac, asker }, received_ns) in self.wire.drain()? {
            let probe = asker.and_then(|sender| self.sent_ns.get(&(address, sender)));
            let event = match probe {
                Some(sent_ns) => Event::Answered(Answer { sent_ns: *sent_ns, received_ns, mac }),
                None => Event::Claimed(Claim { received_ns, mac }),
            };
            events.push((address, event));
        }
        Ok(())
    }

    fn frames_lost(&self) -> u64 {
        self.wire.frames_lost()
    }
}
