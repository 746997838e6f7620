//! Overrides outrank checks, which outrank the configuration.

use super::*;

#[test]
fn a_drained_server_keeps_its_entry_at_weight_0() {
    let mut world = World::new(four());
    world.set_override(0, Some(Override::Drain));
    assert_eq!(world.state(0), RealServerState::Drained);
    assert_eq!(world.table(), [(1, 0), (2, 1), (3, 1), (4, 1)]);
    world.weigh(0, &[Effect::Set(50)]);
    assert_eq!(world.table()[0], (1, 0), "whatever its checks ask for");
    world.down(0);
    assert_eq!(world.table(), [(2, 1), (3, 1), (4, 1)], "dead is dead");
    world.up(0);
    world.set_override(0, None);
    assert_eq!(world.table(), [(1, 1), (2, 1), (3, 1), (4, 1)]);
}

#[test]
fn a_disabled_server_counts_as_failed() {
    let mut config = four();
    config.virtual_servers[0].real_servers[1].inhibit_on_failure = true;
    let mut world = World::new(config);
    world.set_override(0, Some(Override::Disable));
    world.set_override(1, Some(Override::Disable));
    assert_eq!(world.table(), [(2, 0), (3, 1), (4, 1)]);
    world.up(0);
    assert_eq!(world.state(0), RealServerState::Disabled, "whatever its checks say");
}

#[test]
fn a_weight_override_replaces_all_other_weights() {
    let mut world = World::new(four());
    world.weigh(0, &[Effect::Set(50), Effect::Add(3)]);
    world.set_override(0, Some(Override::Weight(7)));
    assert_eq!(world.effective(0), Effective { state: RealServerState::Up, weight: 7 });
    world.down(0);
    assert_eq!(world.table(), [(2, 1), (3, 1), (4, 1)], "it raises nobody");
}

#[test]
fn a_quorum_counts_weights_after_overrides() {
    for (overridden, quorum) in [
        (Override::Drain, false),
        (Override::Disable, false),
        (Override::Weight(0), false),
        (Override::Weight(1), true),
    ] {
        let mut config = four();
        config.virtual_servers[0].quorum = 4;
        let mut world = World::new(config);
        world.set_override(0, Some(overridden));
        assert_eq!(world.quorum(), quorum, "{overridden}");
        world.set_override(0, None);
        assert!(world.quorum());
    }
    let mut config = four();
    config.virtual_servers[0].quorum = 4;
    let mut world = World::new(config);
    world.set_override(0, Some(Override::Weight(3)));
    world.down(1);
    world.down(2);
    assert!(world.quorum(), "3 and 1");
}

/// Draining the only real server must not cut its connections.
#[test]
fn a_drained_server_stays_beside_the_sorry_server() {
    let mut config = four();
    config.virtual_servers[0].real_servers.truncate(1);
    config.virtual_servers[0].sorry_server = sorry(false);
    let mut world = World::new(config);
    world.set_override(0, Some(Override::Drain));
    assert_eq!(world.table(), [(1, 0), (9, 1)]);
    world.down(0);
    assert_eq!(world.table(), [(9, 1)]);
}

/// The same address behind another virtual server is another real server.
#[test]
fn an_override_applies_to_one_virtual_server() {
    let mut config = four();
    config.virtual_servers.insert(server("10.0.0.1:443", &["10.1.0.1:80"]));
    let mut world = World::new(config);
    world.set_override(0, Some(Override::Disable));
    let other = &world.config.virtual_servers[1];
    let effective = world.health.effective(other, &other.real_servers[0], &world.overrides);
    assert_eq!(effective.state, RealServerState::Up);
    assert_eq!(world.overrides.keys().collect::<Vec<_>>(), [&name("10.1.0.1:80")]);
}

/// The kernel's table follows an override even before the quorum is recounted.
#[test]
fn an_override_affects_the_table_before_the_quorum_is_recounted() {
    let mut world = World::new(four());
    world.overrides.insert(name("10.1.0.2:80"), Override::Disable);
    assert_eq!(world.table(), [(1, 1), (3, 1), (4, 1)]);
    world.down(0);
    world.health.handle_overrides(&world.config, &world.overrides);
    let fresh = {
        let mut fresh = World::new(four());
        fresh.overrides = world.overrides.clone();
        fresh.health.handle_overrides(&fresh.config, &fresh.overrides);
        fresh.down(0);
        fresh.health
    };
    assert_eq!(world.health, fresh, "whichever came first");
}

#[test]
fn a_change_of_only_the_quorum_counts_as_a_change() {
    let mut config = four();
    config.virtual_servers[0].quorum = 4;
    let mut world = World::new(config);
    world.overrides.insert(name("10.1.0.1:80"), Override::Drain);
    assert!(world.quorum(), "not counted yet");
    assert!(world.up(0), "it stood drained before, too");
    assert!(!world.quorum());
    assert!(!world.up(0));
}

#[test]
fn every_state_is_up_or_down_and_has_a_unique_name() {
    let up: Vec<_> = RealServerState::ALL.into_iter().filter(|state| state.is_up()).collect();
    assert_eq!(up, [RealServerState::Up, RealServerState::Drained]);
    let names: BTreeSet<_> = RealServerState::ALL.into_iter().map(RealServerState::name).collect();
    assert_eq!(names.len(), RealServerState::ALL.len());
}
