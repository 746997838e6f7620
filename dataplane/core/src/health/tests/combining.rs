//! How weights and verdicts of several checks add up.

use super::*;

#[test]
fn weights_of_several_checks_add_up_as_differences() {
    let weigh =
        |effects: &[Effect], configured| Adjustment::of(effects.iter().copied()).apply(configured);
    assert_eq!(weigh(&[], 5), 5);
    assert_eq!(weigh(&[Effect::None, Effect::Set(20)], 5), 20, "as it asks");
    assert_eq!(weigh(&[Effect::Set(20), Effect::Set(10)], 5), 25, "15 and 5 more than 5");
    assert_eq!(weigh(&[Effect::Set(1), Effect::Set(2)], 5), 0, "4 and 3 less than 5");
    assert_eq!(weigh(&[Effect::Add(3), Effect::Add(-1)], 5), 7);
    assert_eq!(weigh(&[Effect::Set(20), Effect::Add(-6)], 5), 14);
    assert_eq!(weigh(&[Effect::Add(-6)], 5), 0);
    assert_eq!(weigh(&[Effect::Add(i32::MAX), Effect::Add(i32::MAX)], 5), u16::MAX);
}

#[test]
fn verdicts_of_one_real_servers_checks_are_combined() {
    let state = |verdict, alpha| CheckState { verdict, alpha, ..CheckState::default() };
    let (up, down) = (Some(Verdict::Up), Some(Verdict::Down));
    let of = |all: &[CheckState]| Finding::of(all.iter().copied()).verdict;
    assert_eq!(of(&[state(up, false), state(down, false), state(None, false)]), down);
    assert_eq!(of(&[state(up, false), state(None, false)]), up);
    assert_eq!(of(&[state(up, true), state(None, true)]), None, "one has proven nothing yet");
    assert_eq!(of(&[state(up, true), state(None, false)]), up, "nor has it to");
    assert_eq!(of(&[state(up, false), state(None, true)]), None, "alpha is each check's own");
    assert_eq!(of(&[state(up, true), state(up, true)]), up);
    assert_eq!(of(&[state(None, true), state(down, true)]), down);
    assert_eq!(of(&[]), None);
    let effect = Effect::Add(2);
    let check = CheckState { verdict: up, effect, ..CheckState::default() };
    assert_eq!(Finding::of([check, check]).adjustment, Adjustment::of([effect, effect]));
}
