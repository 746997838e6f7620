//! Waits for a state that follows a change in its own time.

use std::fmt::Debug;

use leasehold_lab::cluster::SOON;
use leasehold_lab::until_right;

/// Polls `read` until its value `is_right`, and returns that value. A timeout panics with the last value.
#[track_caller]
pub fn eventually<T: Debug>(what: &str, read: impl Fn() -> T, is_right: impl Fn(&T) -> bool) -> T {
    match until_right(what, SOON, read, is_right) {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}
