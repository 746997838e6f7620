//! Which real servers are up, whether they make a quorum, and the resulting kernel table.

use super::*;

#[test]
fn a_quorum_is_lost_below_and_gained_above() {
    let mut config = four();
    config.virtual_servers[0].quorum = 2;
    config.virtual_servers[0].hysteresis = 1;
    let mut world = World::new(config);
    let mut has = |index, verdict: Verdict| {
        world.find(index, verdict);
        world.quorum()
    };
    assert!(has(0, Verdict::Down), "3 up");
    assert!(has(1, Verdict::Down), "2 up");
    assert!(has(2, Verdict::Down), "1 up: lost only below 2 - 1");
    assert!(!has(3, Verdict::Down), "none up");
    assert!(!has(3, Verdict::Up), "1 up");
    assert!(!has(2, Verdict::Up), "2 up: gained only at 2 + 1");
    assert!(has(1, Verdict::Up), "3 up");
}

#[test]
fn a_quorum_is_capped_at_the_sum_of_the_weights() {
    let mut config = four();
    config.virtual_servers[0].quorum = 100;
    let mut world = World::new(config);
    assert!(world.quorum());
    world.down(0);
    assert!(!world.quorum());
}

#[test]
fn a_hysteresis_is_capped_so_that_the_quorum_can_change() {
    let mut config = four();
    config.virtual_servers[0].quorum = 3;
    config.virtual_servers[0].hysteresis = 100;
    let mut world = World::new(config);
    assert!(world.quorum(), "3 + 2 is more than there is: all is enough");
    for index in 0..3 {
        world.down(index);
        assert!(world.quorum(), "lost below 3 - 2");
    }
    world.down(3);
    assert!(!world.quorum());
    for index in 0..3 {
        world.up(index);
        assert!(!world.quorum());
    }
    world.up(3);
    assert!(world.quorum());
}

#[test]
fn zero_weights_never_meet_a_quorum() {
    let mut config = four();
    config.virtual_servers[0].real_servers.iter_mut().for_each(|real| real.weight = 0);
    assert!(!World::new(config).quorum());
}

/// Within the hysteresis band, the quorum keeps its state. Its initial state there is "met".
#[test]
fn a_quorum_keeps_its_state_within_the_hysteresis_band() {
    let mut config = four();
    let server = &mut config.virtual_servers[0];
    (server.quorum, server.hysteresis) = (2, 1);
    for real in &mut server.real_servers[..2] {
        real.alpha = true;
        real.checks.push(tcp());
    }
    let mut world = World::new(config);
    assert!(world.quorum(), "2 up, and it is lost below 1");
    let config = world.config.clone();
    world.health.handle_config(&config, &Findings::new(), &world.overrides, seconds(1));
    assert!(world.quorum(), "2 up, and it had it");
}

#[test]
fn an_unknown_virtual_server_has_its_quorum() {
    let config = four();
    assert!(Health::default().has_quorum(&config.virtual_servers[0]));
}

#[test]
fn alpha_is_down_until_a_check_has_passed() {
    let mut config = four();
    config.virtual_servers[0].alpha = true;
    config.virtual_servers[0].real_servers[0].checks.push(tcp());
    let mut world = World::new(config);
    assert_eq!(world.state(0), RealServerState::Unproven);
    assert_eq!(world.state(1), RealServerState::Up, "never checked");
    assert!(world.up(0));
    assert!(!world.up(0), "nothing new");
    assert_eq!(world.state(0), RealServerState::Up);
}

#[test]
fn alpha_of_one_check_is_enough() {
    let mut config = four();
    let real = &mut config.virtual_servers[0].real_servers[0];
    real.checks = vec![tcp(), Check { alpha: true, ..tcp() }];
    let mut world = World::new(config);
    assert_eq!(world.state(0), RealServerState::Unproven);
    let server = &world.config.virtual_servers[0];
    let real = &server.real_servers[0];
    assert!(!is_alpha(server, real, &real.checks[0]));
    assert!(is_alpha(server, real, &real.checks[1]));
    world.up(0);
    assert_eq!(world.state(0), RealServerState::Up);
}

/// This happens when a passing check is replaced, or when `alpha` is configured later.
#[test]
fn a_server_that_was_up_stays_up_when_its_checks_change() {
    let mut config = four();
    let mut world = World::new(config.clone());
    world.down(1);
    config.virtual_servers[0].alpha = true;
    config.virtual_servers[0].real_servers[..2].iter_mut().for_each(|real| real.checks.push(tcp()));
    world.config = config.clone();
    world.health.handle_config(&config, &Findings::new(), &world.overrides, seconds(1));
    assert_eq!((world.state(0), world.state(1)), (RealServerState::Up, RealServerState::Unproven));
    world.down(0);
    assert_eq!(world.state(0), RealServerState::Failed);
}

#[test]
fn the_first_pass_of_a_server_that_started_up_changes_nothing() {
    let mut world = World::new(four());
    assert!(!world.up(0));
    assert!(world.down(0));
}

#[test]
fn without_its_check_a_real_server_is_up_again() {
    let mut world = World::new(four());
    world.down(0);
    let config = world.config.clone();
    world.health.handle_config(&config, &Findings::new(), &world.overrides, seconds(1));
    assert_eq!(world.state(0), RealServerState::Up);
    assert_eq!(world.table().len(), 4);
}

#[test]
fn servers_missing_from_the_configuration_are_forgotten() {
    let mut world = World::new(four());
    let mut other = four();
    other.virtual_servers[0].real_servers.truncate(1);
    let server = &world.config.virtual_servers[0];
    let findings: Findings = server
        .real_servers
        .iter()
        .map(|real| ((server.key(), real.address), Verdict::Down.into()))
        .collect();
    world.health.handle_config(&other, &findings, &world.overrides, seconds(1));
    assert_eq!(world.health.servers[0].real.len(), 1);
    assert!(!world.down(1), "of one that is gone");
    assert_eq!(world.health.servers[0].real.len(), 1);
    world.health.handle_removed(&[world.server().key()].into());
    assert_eq!(world.health, Health::default());
}

#[test]
fn a_quorum_counts_the_weights_that_checks_ask_for() {
    let mut config = four();
    config.virtual_servers[0].quorum = 4;
    let mut world = World::new(config);
    assert!(world.weigh(0, &[Effect::Set(0)]), "another weight is something new");
    assert!(!world.quorum());
    assert_eq!(world.effective(0), Effective { state: RealServerState::Up, weight: 0 });
    assert!(world.weigh(0, &[Effect::Set(1)]));
    assert!(world.quorum());
    world.weigh(0, &[Effect::Add(2)]);
    world.down(1);
    world.down(2);
    assert!(world.quorum(), "3 and 1");
    assert_eq!(world.table(), [(1, 3), (4, 1)]);
}

#[test]
fn a_failed_server_is_removed_or_gets_weight_0() {
    let mut config = four();
    config.virtual_servers[0].real_servers.truncate(2);
    let mut world = World::new(config.clone());
    world.down(0);
    assert_eq!(world.table(), [(2, 1)]);
    config.virtual_servers[0].real_servers[0].inhibit_on_failure = true;
    let mut world = World::new(config.clone());
    world.down(0);
    assert_eq!(world.table(), [(1, 0), (2, 1)]);
    config.virtual_servers[0].inhibit_on_failure = true;
    let mut world = World::new(config);
    world.down(1);
    assert_eq!(world.table(), [(1, 1), (2, 0)]);
}

/// As in keepalived, the sorry server replaces all real servers. Real servers with
/// `inhibit_on_failure` stay in the table at weight 0.
#[test]
fn the_sorry_server_replaces_the_servers_that_are_up() {
    let mut config = four();
    let server = &mut config.virtual_servers[0];
    (server.quorum, server.sorry_server) = (3, sorry(false));
    server.real_servers[2].inhibit_on_failure = true;
    let mut world = World::new(config);
    world.down(0);
    assert_eq!(world.table(), [(2, 1), (3, 1), (4, 1)]);
    world.down(1);
    assert_eq!(world.table(), [(3, 0), (9, 1)]);
    world.up(0);
    assert_eq!(world.table(), [(1, 1), (3, 1), (4, 1)]);
}

#[test]
fn without_a_sorry_server_healthy_servers_serve_without_a_quorum() {
    let mut config = four();
    config.virtual_servers[0].quorum = 3;
    let mut world = World::new(config);
    for index in 0..3 {
        world.down(index);
    }
    assert!(!world.quorum());
    assert_eq!(world.table(), [(4, 1)]);
}

#[test]
fn an_inhibited_sorry_server_waits_at_weight_0() {
    let mut config = four();
    let server = &mut config.virtual_servers[0];
    server.real_servers.truncate(1);
    server.sorry_server = sorry(true);
    let mut world = World::new(config.clone());
    assert_eq!(world.table(), [(1, 1), (9, 0)]);
    world.down(0);
    assert_eq!(world.table(), [(9, 1)]);
    // A sorry server that is also a real server has only one entry.
    config.virtual_servers[0].real_servers.push(RealServer::new(at("10.1.0.9:80")));
    let mut world = World::new(config);
    assert_eq!(world.table(), [(1, 1), (9, 1)]);
    world.down(0);
    world.down(1);
    assert_eq!(world.table(), [(9, 1)]);
}

#[test]
fn a_flapping_server_is_held_down_and_later_released() {
    let mut config = four();
    config.virtual_servers[0].damping = damping(1);
    let mut world = World::new(config);
    for (at, index) in [(1, 0), (5, 0), (6, 1)] {
        world.now = seconds(at);
        world.down(index);
        world.up(index);
    }
    assert_eq!((world.state(0), world.state(1)), (RealServerState::Held, RealServerState::Up));
    assert_eq!(world.table(), [(2, 1), (3, 1), (4, 1)]);
    assert_eq!(world.health.poll_timeout(), Some(seconds(35)));
    let World { config, health, overrides, .. } = &mut world;
    assert_eq!(health.handle_timeout(config, overrides, seconds(34)), BTreeSet::new());
    let name = config.virtual_servers[0].key();
    assert_eq!(health.handle_timeout(config, overrides, seconds(35)), [name].into());
    assert_eq!(world.state(0), RealServerState::Up);
    assert_eq!(world.health.poll_timeout(), None);
    assert!(world.health.holds.is_empty());
}

#[test]
fn a_held_server_does_not_count_for_the_quorum() {
    let mut config = four();
    (config.virtual_servers[0].damping, config.virtual_servers[0].quorum) = (damping(1), 4);
    let mut world = World::new(config);
    for at in [1, 2] {
        world.now = seconds(at);
        world.down(0);
        world.up(0);
    }
    assert!(!world.quorum());
    let World { config, health, overrides, .. } = &mut world;
    health.handle_timeout(config, overrides, seconds(32));
    assert!(world.quorum());
}

#[test]
fn a_hold_survives_a_reload_and_ends_when_damping_is_removed() {
    let mut config = four();
    config.virtual_servers[0].damping = damping(1);
    let mut world = World::new(config.clone());
    for at in [1, 2] {
        world.now = seconds(at);
        world.down(0);
        world.up(0);
    }
    let overrides = Overrides::new();
    world.health.handle_config(&config, &Findings::new(), &overrides, seconds(3));
    assert_eq!(world.state(0), RealServerState::Held);
    assert_eq!(world.health.poll_timeout(), Some(seconds(32)));
    config.virtual_servers[0].damping = None;
    world.health.handle_config(&config, &Findings::new(), &overrides, seconds(4));
    assert_eq!(world.state(0), RealServerState::Up);
    assert_eq!(world.health.poll_timeout(), None);
}
