//! What `explain` says of a group.

use super::*;

#[test]
fn an_explanation_names_every_member_and_what_comes_next() {
    let mut world = World::of(&[100, 90, 80]);
    world.held_by(2);
    world.groups[0].cause = Cause::Expired;
    world.groups[0].instance.preempt_delay_ms = 30_000;
    world.place();
    world.wait(Duration::from_secs(10));
    world.report(3).interfaces_up.clear();
    world.report(2).priority_delta.insert("web".to_owned(), -20);
    world.place();
    assert_eq!(
        world.explain(),
        "\
web is held by ds2, for 3 min
  why:  the previous holder's lease expired
  ds1  priority 100, eligible for 10 s
  ds2  priority 70 (90-20 by tracking), holds it, eligible for 10 s
  ds3  priority 80, not eligible: interface eth0 is down or missing
  next: ds1 has priority 100 and takes over in 20 s
  next: if ds2 fails, ds1 takes over
"
    );
}

#[test]
fn an_explanation_shows_that_no_director_can_take_over() {
    let mut world = World::of(&[100, 90]);
    world.held_by(1);
    world.silence(1);
    world.drain(2);
    world.place();
    assert_eq!(
        world.explain(),
        "\
web is held by ds1, for 3 min
  why:  the instance was created
  ds1  priority 100, holds it, not eligible: the leader has not heard from it for a whole ttl
  ds2  priority 90, not eligible: drained
  next: the lease expires unless ds1 renews it, and then nobody takes over: no other director \
is eligible
"
    );
}
