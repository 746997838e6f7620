//! Waits for a state that follows a change in its own time.

use std::fmt::Debug;

use leasehold_lab::cluster::SOON;
use leasehold_lab::until;

/// Polls `read` until its value `is_right`, and returns that value. A timeout panics with the last value.
#[track_caller]
pub fn eventually<T: Debug>(what: &str, read: impl Fn() -> T, is_right: impl Fn(&T) -> bool) -> T {
    let mut last = None;
    let found = until(what, SOON, || {
        last = Some(read());
        last.take_if(|value| is_right(value))
    });
    match found {
        Ok(value) => value,
        Err(error) => panic!("{error}; last read {last:?}"),
    }
}
