//! Splits the files' tracking and notify settings into what they share, and what is a director's own.

use leasehold_model::{Notify, Tracking};

/// Takes out and returns the items that every director tracks. A director keeps such an item only if
/// its weight differs from the first director's.
pub(super) fn tracking(all: &mut [Tracking]) -> Tracking {
    let mut common = all.first().cloned().unwrap_or_default();
    for own in all.iter_mut() {
        for (common, own) in common.kinds_mut().into_iter().zip(own.kinds_mut()) {
            common.retain(|name, _| own.contains_key(name));
        }
    }
    for own in all {
        for (common, own) in common.kinds_mut().into_iter().zip(own.kinds_mut()) {
            own.retain(|name, weight| common.get(name) != Some(weight));
        }
    }
    common
}

/// Takes out and returns the settings that are equal for all directors.
pub(super) fn notify(all: &mut [Notify]) -> Notify {
    let mut common = Notify {
        notify_priority_changes: take_if_equal(all, |notify| &mut notify.notify_priority_changes),
        smtp_alert: take_if_equal(all, |notify| &mut notify.smtp_alert),
        ..Notify::default()
    };
    for (slot, script) in common.scripts_mut().into_iter().enumerate() {
        *script = take_if_equal(all, |notify| notify.scripts_mut()[slot]);
    }
    common
}

/// If `field` is equal in all entries, clears it in each and returns its value.
fn take_if_equal<T: Clone + PartialEq>(
    all: &mut [Notify],
    field: impl Fn(&mut Notify) -> &mut Option<T>,
) -> Option<T> {
    let (first, others) = all.split_first_mut()?;
    let value = field(first).clone();
    if others.iter_mut().any(|other| *field(other) != value) {
        return None;
    }
    for notify in all {
        *field(notify) = None;
    }
    value
}
