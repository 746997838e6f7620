//! When a flapping real server is held down.

use super::*;

fn damper(flaps: u32) -> Damper {
    Damper::new(damping(flaps).expect("one"), true)
}

/// Takes the server down at second `at`, and up again half a second later.
fn flap(damper: &mut Damper, at: u64) {
    damper.handle_state(false, seconds(at));
    damper.handle_state(true, millis(at * 1000 + 500));
}

#[test]
fn too_many_falls_start_a_hold_that_expires() {
    let mut damper = damper(2);
    flap(&mut damper, 10);
    flap(&mut damper, 20);
    assert!(!damper.is_held(), "two are borne");
    flap(&mut damper, 30);
    assert!(damper.is_held(), "a third is not");
    assert_eq!(damper.poll_timeout(), Some(seconds(60)), "hold_ms after the last one");
    damper.handle_timeout(millis(59_999));
    assert!(damper.is_held());
    damper.handle_timeout(seconds(60));
    assert!(!damper.is_held());
    assert_eq!(damper.poll_timeout(), None);
}

#[test]
fn falls_out_of_the_window_are_forgotten() {
    let mut damper = damper(2);
    for at in [10, 60, 110, 160, 210] {
        flap(&mut damper, at);
        assert!(!damper.is_held(), "two within a minute at most, at {at}");
    }
    flap(&mut damper, 211);
    assert!(damper.is_held(), "160, 210 and 211");
}

#[test]
fn a_fall_during_a_hold_restarts_the_hold() {
    let mut damper = damper(1);
    flap(&mut damper, 1);
    flap(&mut damper, 2);
    assert_eq!(damper.poll_timeout(), Some(seconds(32)));
    flap(&mut damper, 31);
    assert_eq!(damper.poll_timeout(), Some(seconds(61)));
    // The earlier falls have left the window by second 30, but a fall still restarts the hold.
    let mut short = Damper::new(Damping { window_ms: 5_000, ..damping(1).expect("one") }, true);
    flap(&mut short, 1);
    flap(&mut short, 2);
    flap(&mut short, 30);
    assert_eq!(short.poll_timeout(), Some(seconds(60)));
}

#[test]
fn staying_down_counts_as_one_fall() {
    let mut damper = damper(1);
    for at in 1..50 {
        damper.handle_state(false, seconds(at));
    }
    assert!(!damper.is_held());
    let mut unproven = Damper::new(damping(1).expect("one"), false);
    unproven.handle_state(false, seconds(1));
    unproven.handle_state(true, seconds(2));
    flap(&mut unproven, 3);
    assert!(!unproven.is_held(), "what was never up did not fall");
}

#[test]
fn the_number_of_stored_falls_is_bounded() {
    let mut damper = damper(3);
    for at in 0..10_000 {
        flap(&mut damper, at);
        assert!(damper.falls.len() <= 4);
    }
    let endless = Damping { flaps: u32::MAX, window_ms: u32::MAX, hold_ms: 1 };
    let mut damper = Damper::new(endless, true);
    for at in 0..10_000 {
        flap(&mut damper, at);
    }
    assert!(damper.falls.len() <= 1001, "{}", damper.falls.len());
}

#[test]
fn changed_settings_keep_the_counted_falls() {
    let mut damper = damper(3);
    for at in 1..=3 {
        flap(&mut damper, at);
    }
    damper.handle_damping(damping(1).expect("one"));
    assert!(!damper.is_held(), "what was borne was borne");
    flap(&mut damper, 4);
    assert!(damper.is_held());
}
