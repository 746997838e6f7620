//! Which paths are tried, when, and what is reported.

use leasehold_model::AttachmentStatus;
use leasehold_node_config::document;

use super::*;

const INSTANCE: &str = "[instance.web]\nvirtual_router_id = 51\ninterface = 'eth0'\n\
    virtual_ipaddress = ['192.0.2.1/24', '192.0.2.2/24']\n";
const POOL: &str = "address = '192.0.2.1:80'\nsource_nat = 'vip'\nreal_server = ['10.0.0.8:80']";

fn with(instance: &str, servers: &[&str]) -> Config {
    let servers: String =
        servers.iter().flat_map(|it| ["[[virtual_server]]\n", it, "\n"]).collect();
    let (config, diagnostics) = document::parse_toml("a.toml", &format!("{instance}{servers}"));
    config.unwrap_or_else(|| panic!("{diagnostics:?}"))
}

fn lease(epoch: u64) -> UsableLeases {
    [("web".to_owned(), (GroupId(1), Epoch(epoch)))].into()
}

fn all(servers: &[&str], leases: &UsableLeases) -> BTreeSet<Attempt> {
    let config = with(INSTANCE, servers);
    attempts(&config, &config, leases, |_, real| real.weight > 0)
}

fn paths(attempts: impl IntoIterator<Item = Attempt>) -> Vec<String> {
    attempts.into_iter().map(|it| format!("{} {}", it.path.vip, it.path.server)).collect()
}

fn at(seconds: u64) -> BootNanos {
    BootNanos::default().after(Duration::from_secs(seconds))
}

#[test]
fn each_tcp_server_that_sees_a_vip_is_tried_once_from_it_and_only_under_its_lease() {
    let servers = [
        POOL,
        "address = '192.0.2.1:81'\nsource_nat = ['192.0.2.1', '192.0.2.2']\n\
         sorry_server = '10.0.0.7:0'\nreal_server = ['10.0.0.8:80', '127.0.0.1:80', \
         { address = '10.0.0.5:80', weight = 0 }, { address = '10.0.0.6:80', source_nat = true }]",
        "address = '192.0.2.1:82'\nsource_nat = true\nreal_server = ['10.0.0.9:80']",
        "address = '192.0.2.1:53'\nprotocol = 'udp'\nsource_nat = 'vip'\nreal_server = ['10.0.0.9:53']",
    ];
    assert_eq!(
        paths(all(&servers, &lease(1))),
        [
            "192.0.2.1 10.0.0.7:81",
            "192.0.2.1 10.0.0.8:80",
            "192.0.2.2 10.0.0.7:81",
            "192.0.2.2 10.0.0.8:80"
        ]
    );
    assert_eq!(all(&servers, &UsableLeases::new()), BTreeSet::new());
}

#[test]
fn a_try_comes_from_no_port_that_is_served() {
    let port = |more: &str| {
        let other = format!("{more}\nreal_server = ['10.0.0.9:21']");
        all(&[POOL, &other], &lease(1)).first().map(|attempt| attempt.port)
    };
    assert_eq!(port("address = '192.0.2.1:21'"), Some(None));
    let ranges = "address = '192.0.2.1:21'\nextra_ports = ['40000-49999', '50000-65535']";
    assert_eq!(port(ranges), Some(Some(39_999)));
    assert_eq!(port("address = '192.0.2.1:0'\npersistence_timeout = 5"), None);
}

#[test]
fn a_cloud_address_is_tried_only_once_it_is_attached_under_this_lease() {
    let cloud = format!("{INSTANCE}cloud = {{ provider = 'aws' }}\n");
    let groups = BTreeMap::from([("web".to_owned(), GroupId(1))]).into();
    let state = State { config: with(&cloud, &[]).into(), groups, ..State::default() };
    let usable = |epoch| {
        let status = AttachmentStatus { epoch, is_confirmed: true, ..AttachmentStatus::default() };
        let attachments = [("web".to_owned(), status)].into();
        let report = MemberReport { attachments, ..MemberReport::default() };
        usable_leases(&state, &report, |_| Some(Epoch(7)))
    };
    assert_eq!([usable(Some(Epoch(6))), usable(Some(Epoch(7)))], [UsableLeases::new(), lease(7)]);
}

#[test]
fn a_change_is_judged_only_by_the_paths_that_it_adds_and_cannot_mend() {
    let added = |instance: &str, pool: &str| {
        paths(added_attempts(&with(INSTANCE, &[POOL]), &with(instance, &[pool]), &lease(1)))
    };
    let more = POOL.replace("8:80'", "8:80', '10.0.0.9:80'");
    assert_eq!(added(INSTANCE, &more), ["192.0.2.1 10.0.0.9:80"]);
    assert!(added(&INSTANCE.replace("']", "', '10.0.0.254/24']"), &more).is_empty());
    let unbound = POOL.replace("'vip'", "['192.0.2.3']");
    assert!(added(&INSTANCE.replace("2.2/", "2.3/"), &unbound).is_empty());
}

/// Ends the next try with `reach`, and returns whether there is a problem then.
fn next(tries: &mut SourceTries, reach: Reach) -> bool {
    let due = tries.poll_timeout().expect("another try");
    let before = tries.problems();
    let attempt = tries.poll_attempt(due).expect("it is due");
    assert_eq!(tries.handle_reach(attempt, reach, due), tries.problems() != before);
    tries.problems().contains_key("web")
}

#[test]
fn two_failures_in_a_row_are_a_problem_until_the_server_answers() {
    use Reach::{FromVip, NotAtAll, OnlyFromOwnAddress as Fails, Unknown};
    let mut tries = SourceTries::default();
    tries.handle_wanted(&all(&[POOL], &lease(1)), at(0));
    assert_eq!(tries.poll_attempt(at(1)), None, "the neighbours are still learning");
    let found =
        [Fails, NotAtAll, Fails, Unknown, Fails, Unknown, FromVip].map(|it| next(&mut tries, it));
    assert_eq!(found, [false, false, false, false, true, true, false]);
    tries.handle_wanted(&all(&[POOL], &lease(1)), at(500));
    assert_eq!(tries.poll_timeout(), None);
}

#[test]
fn a_new_lease_or_a_server_that_comes_back_starts_anew() {
    let mut tries = SourceTries::default();
    for wanted in
        [all(&[POOL], &lease(1)), all(&[POOL], &lease(2)), BTreeSet::new(), all(&[POOL], &lease(2))]
    {
        tries.handle_wanted(&wanted, at(0));
        assert_eq!(tries.problems(), BTreeMap::new());
        if !wanted.is_empty() {
            assert_eq!(
                [(); 2].map(|()| next(&mut tries, Reach::OnlyFromOwnAddress)),
                [false, true]
            );
        }
    }
}
