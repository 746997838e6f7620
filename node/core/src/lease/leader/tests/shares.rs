//! Tests of which directors serve a shared instance.

use leasehold_model::{Down, Protocol, RealName, Revision, Service};
use leasehold_node_config::document::parse_toml;

use super::*;

const ALL: [NodeId; 3] = [DS1, DS2, DS3];

/// A site in which instance V0 is shared. On the directors in `routed`, V0's interface has no
/// neighbours.
fn sharing(routed: &[NodeId]) -> LeaderWithDirectors {
    let mut site = LeaderWithDirectors::with_witnesses();
    for node in routed {
        site.director(*node).report.without_neighbours.insert("eth0".to_owned());
    }
    let text = "[instance.V0]\nvirtual_router_id = 1\ninterface = \"eth0\"\nshared = true\n\
                virtual_ipaddress = [\"10.0.0.1\"]\n";
    let config = Arc::new(parse_toml("site.toml", text).0.unwrap());
    site.commit(Command::Apply { config, if_revision: None, note: None });
    site
}

impl LeaderWithDirectors {
    /// Runs until placement is stable, and returns the directors with an open lease. Asserts
    /// that the log names the same holders and gets no further entries.
    fn servers(&mut self) -> Vec<NodeId> {
        self.run(2 * TTL);
        let applied = self.state.applied;
        self.run(TTL);
        assert_eq!(self.state.applied, applied);
        let open = self.daemons.iter().filter(|(_, director)| !director.open.is_empty());
        let servers: Vec<NodeId> = open.map(|(node, _)| *node).collect();
        assert_eq!(
            Vec::from_iter(self.state.leases.values().filter_map(|lease| lease.holder)),
            servers
        );
        servers
    }

    fn explanation(&self) -> String {
        let group = self.state.group_named("V0").unwrap();
        self.leader.explain(&[group], self.now, 0).unwrap()[0].to_string()
    }

    fn drain(&mut self, node: NodeId, drained: bool) {
        self.commit(Command::Drain { node, drained });
    }

    fn finds_down(&mut self, node: NodeId, vip: Option<&str>) {
        let name = |vip: &str| RealName {
            service: Service::Address(vip.parse().unwrap()),
            protocol: Protocol::Tcp,
            address: "10.9.0.1:80".parse().unwrap(),
        };
        let named =
            Arc::new(vip.map(|vip| (name(vip), node.to_string().into())).into_iter().collect());
        self.director(node).report.down = Some(Down { named, ..Down::default() });
    }
}

#[test]
fn every_director_serves_unless_its_interface_has_neighbours() {
    let mut site = sharing(&[DS1, DS3]);
    assert_eq!(site.servers(), [DS1, DS3]);
    let explanation = site.explanation();
    assert!(explanation.starts_with("V0 is shared by ds1, ds3\n"), "{explanation}");
    assert!(
        explanation.contains("ds2  director, not eligible: eth0 has neighbours"),
        "{explanation}"
    );
}

#[test]
fn a_director_that_fails_leaves_and_the_others_keep_their_leases() {
    let mut site = sharing(&ALL);
    assert_eq!(site.servers(), ALL);
    let kept = site.director(DS3).open.clone();
    site.kill(DS1);
    let unreachable = site.daemons.remove(&DS2).unwrap();
    assert_eq!(site.servers(), [DS3]);
    site.daemons.insert(DS2, unreachable);
    site.drain(DS1, true);
    assert_eq!(site.servers(), [DS2, DS3]);
    assert_eq!(site.director(DS3).open, kept);
}

#[test]
fn a_drained_director_leaves_unless_it_is_the_last() {
    let mut site = sharing(&[DS1, DS2]);
    site.run(TTL);
    site.drain(DS1, true);
    assert_eq!(site.servers(), [DS2]);
    site.drain(DS2, true);
    assert_eq!(site.servers(), [DS2]);
    assert!(
        site.explanation().contains("it stays with ds2 until another"),
        "{}",
        site.explanation()
    );
    site.drain(DS1, false);
    assert_eq!(site.servers(), [DS1]);
}

#[test]
fn impaired_directors_serve_only_if_all_are() {
    let mut site = sharing(&ALL);
    site.run(TTL);
    site.impair(DS1);
    site.impair(DS2);
    assert_eq!(site.servers(), [DS3]);
    site.impair(DS3);
    assert_eq!(site.servers(), ALL);
}

#[test]
fn an_impaired_director_stays_until_a_healthy_director_has_checked_the_same_services() {
    let mut site = sharing(&[DS1, DS2]);
    site.director(DS2).report.services_checked = Some(Revision(0));
    site.run(TTL);
    site.impair(DS1);
    site.run(TTL);
    assert!(!site.director(DS1).open.is_empty());
    site.director(DS2).report.services_checked = Some(site.state.revision);
    site.run(TTL);
    assert!(site.director(DS1).open.is_empty());
}

#[test]
fn a_director_joins_when_it_agrees_on_the_real_servers_or_has_waited() {
    for agrees in [true, false] {
        let mut site = sharing(&ALL);
        site.drain(DS1, true);
        site.finds_down(DS1, None);
        site.finds_down(DS2, Some("10.0.0.1:80"));
        site.finds_down(DS3, Some("10.0.0.1:80"));
        site.run(TTL);
        site.drain(DS1, false);
        assert_eq!(site.servers(), [DS2, DS3]);
        assert!(
            site.explanation().contains("ds1 starts serving it when its health checks match"),
            "{}",
            site.explanation()
        );
        if agrees {
            site.finds_down(DS1, Some("10.0.0.1:80"));
        } else {
            site.run(26 * TTL);
        }
        assert_eq!(site.servers(), ALL);
        site.finds_down(DS2, None);
        assert_eq!(site.servers(), ALL, "a difference takes nobody out");
    }
}

#[test]
fn the_real_servers_of_other_instances_do_not_delay_a_join() {
    let mut site = sharing(&ALL);
    site.drain(DS1, true);
    site.finds_down(DS1, Some("10.0.0.2:80"));
    site.finds_down(DS2, None);
    site.finds_down(DS3, None);
    site.run(TTL);
    site.drain(DS1, false);
    assert_eq!(site.servers(), ALL);
}

#[test]
fn a_drained_director_does_not_leave_for_one_that_lags() {
    let mut site = sharing(&[DS1]);
    assert_eq!(site.servers(), [DS1]);
    site.director(DS2).delay = Duration::from_secs(3600);
    site.drain(DS1, true);
    site.run(TTL + 3);
    site.director(DS2).report.without_neighbours.insert("eth0".to_owned());
    site.run(TTL);
    assert!(!site.director(DS1).open.is_empty(), "{}", site.explanation());
}
