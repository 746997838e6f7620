//! Tests of how one director detects other clusters on a link.

use leasehold_model::{ForeignMaster, Instance, Scope, Vip, Vmac};

use super::*;

const OWN: Mac = Mac([2, 0, 0, 0, 0, 1]);
const OTHER: Mac = Mac([2, 0, 0, 0, 0, 2]);
const PROXY: Mac = Mac([2, 0, 0, 0, 0, 3]);
const VIRTUAL: Mac = Mac([0, 0, 0x5e, 0, 1, 51]);

fn address(number: u8) -> IpAddr {
    [192, 0, 2, number].into()
}

fn instance(numbers: impl IntoIterator<Item = u8>) -> Instance {
    let vip = |number| Vip {
        address: address(number),
        prefix: 24,
        dev: None,
        label: None,
        broadcast: None,
        scope: Scope::Global,
    };
    let virtual_ipaddress = numbers.into_iter().map(vip).collect();
    Instance { virtual_ipaddress, ..Instance::new(51, "eth0") }
}

/// A director, and the behaviour of the other machines on its link.
#[derive(Default)]
struct DirectorOnLink {
    detector: ConflictDetector,
    hello_senders: BTreeMap<Mac, bool>,
    /// The MAC address that replies for each VIP, by the VIP's last octet.
    responders: BTreeMap<u8, Mac>,
    is_held: bool,
    probes: Vec<LinkedVip>,
}

impl DirectorOnLink {
    fn beside_another_cluster(instance: Instance) -> Self {
        let mut site =
            Self { hello_senders: [(OWN, true), (OTHER, false)].into(), ..Self::default() };
        site.configure(instance);
        site
    }

    fn configure(&mut self, instance: Instance) {
        let config = Config { instances: [("web".into(), instance)].into(), ..Config::default() };
        let revision = Revision(self.detector.revision.0 + 1);
        self.detector.handle_config(&Arc::new(config), revision, "ds1");
    }

    fn run(&mut self, rounds: u32) {
        for _ in 0..rounds {
            let answers =
                self.responders.iter().map(|(number, mac)| (address(*number), [*mac].into()));
            let answers = answers.filter(|(vip, _)| self.probes.contains(&("eth0".into(), *vip)));
            let received = LinkTraffic {
                hello_senders: self.hello_senders.clone(),
                replies: answers.collect(),
            };
            let received = [("eth0".to_owned(), received)].into();
            self.probes = self.detector.handle_round(&received, &self.probes, |_| self.is_held);
        }
    }

    fn allows(&self, number: u8) -> bool {
        self.detector.clearance().allows("eth0", address(number))
    }

    fn report(&self) -> OtherClusters {
        self.detector.report().expect("a report")
    }
}

#[test]
fn a_probe_that_was_not_sent_clears_nothing() {
    let mut site = DirectorOnLink::beside_another_cluster(instance([1]));
    for _ in 0..LATER_PROBES {
        site.probes.clear();
        site.run(1);
    }
    assert!(!site.allows(1));
    site.run(FIRST_PROBES);
    assert!(site.allows(1));
}

#[test]
fn without_another_cluster_nothing_is_probed_and_no_new_vip_waits() {
    let mut site =
        DirectorOnLink { hello_senders: [(OWN, true)].into(), ..DirectorOnLink::default() };
    site.run(LISTENING_ROUNDS);
    assert!(!site.allows(1), "it has not listened for long enough");
    site.run(1);
    site.configure(instance([1]));
    assert!(site.allows(1));
    site.run(1);
    assert_eq!((site.probes, site.detector.report()), (vec![], None));
}

#[test]
fn a_vip_of_another_cluster_stays_blocked_during_its_failovers_until_it_is_released() {
    let mut site = DirectorOnLink::beside_another_cluster(instance([1]));
    site.responders.insert(1, OTHER);
    site.run(1);
    assert_eq!(site.report().checked, Revision(0));
    site.run(1);
    assert_eq!(site.report().checked, Revision(1));
    assert!(site.report().blocked["web"].contains("192.0.2.1 on eth0, from 02:00:00:00:00:02"));
    site.responders.clear();
    site.run(LATER_PROBES - 1);
    assert!(!site.allows(1));
    site.run(1);
    assert!(site.allows(1) && site.report().blocked.is_empty());
}

#[test]
fn a_cluster_that_is_gone_blocks_nothing_and_gets_the_vip_if_it_returns() {
    let mut site = DirectorOnLink::beside_another_cluster(instance([1]));
    site.responders.insert(1, OTHER);
    site.run(5);
    let other = (std::mem::take(&mut site.hello_senders), std::mem::take(&mut site.responders));
    site.run(HELLO_ROUNDS);
    assert!(site.allows(1));

    site.is_held = true;
    site.run(5);
    (site.hello_senders, site.responders) = other;
    site.run(2);
    assert!(site.detector.clearance().is_in_use("eth0", address(1)) && !site.allows(1));
}

#[test]
fn a_proxy_blocks_nothing_even_with_a_virtual_mac_address() {
    for proxy in [PROXY, VIRTUAL] {
        let mut site = DirectorOnLink::beside_another_cluster(instance([1]));
        site.responders.insert(1, proxy);
        site.run(FIRST_PROBES + 1);
        assert!(site.allows(1));
    }
}

#[test]
fn a_free_vip_is_checked_until_it_is_held_and_never_after() {
    for is_held in [false, true] {
        let mut site =
            DirectorOnLink { is_held, ..DirectorOnLink::beside_another_cluster(instance([1])) };
        site.run(FIRST_PROBES + 1);
        site.responders.insert(1, OTHER);
        site.run(2);
        assert_eq!(site.allows(1), is_held);
    }
}

#[test]
fn only_the_new_vip_of_a_served_instance_is_blocked() {
    let mut site =
        DirectorOnLink { is_held: true, ..DirectorOnLink::beside_another_cluster(instance([1])) };
    site.responders = [(1, OWN), (2, OTHER)].into();
    site.run(2);
    site.configure(instance([1, 2]));
    assert_eq!((site.allows(1), site.allows(2)), (true, false));
    site.run(FIRST_PROBES + 1);
    assert_eq!((site.allows(1), site.allows(2)), (true, false));
    assert!(site.report().blocked.is_empty() && site.report().partly_blocked.contains_key("web"));
}

#[test]
fn a_virtual_mac_address_is_this_clusters_only_while_it_holds_the_instance() {
    for is_held in [false, true] {
        let instance = Instance { use_vmac: Some(Vmac::default()), ..instance([1]) };
        let mut site =
            DirectorOnLink { is_held, ..DirectorOnLink::beside_another_cluster(instance) };
        site.responders.insert(1, VIRTUAL);
        site.run(FIRST_PROBES + 1);
        assert_eq!(site.allows(1), is_held);
    }
}

#[test]
fn an_instance_that_yields_is_not_checked() {
    let mut instance = instance([1]);
    instance.adverts.foreign_master = ForeignMaster::Yield;
    assert!(DirectorOnLink::beside_another_cluster(instance).allows(1));
}

#[test]
fn many_vips_are_probed_in_turn() {
    let mut site = DirectorOnLink::beside_another_cluster(instance(0..=255));
    site.responders.insert(255, OTHER);
    site.run(1);
    assert_eq!(site.probes.len(), PROBES_PER_ROUND);
    site.run(2 * FIRST_PROBES);
    assert!((0..255).all(|number| site.allows(number)) && !site.allows(255));
}
