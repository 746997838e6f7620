//! Clients that come back to a real server that is to take nothing new.
//!
//! With persistence, the kernel sends a client to its previous real server even at weight 0
//! (drained, or failed and inhibited). A sysctl turns that off, but for every service of the
//! network namespace, so Leasehold changes it only if no other program's service is affected.

use super::Table;

/// What there is to do about the setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Returning {
    /// It is as it should be, or nothing depends on it.
    Leave,
    /// Have the kernel choose anew for clients of a real server of weight 0.
    Choose,
    /// Restore the setting, which Leasehold changed for its own services.
    GiveBack,
    /// It would be changed, were there no persistent services of others.
    Shared,
}

/// `others`: somebody else has persistent services here. `is_on`: the setting as it is; `ours`: it
/// is on because of us.
#[must_use]
pub fn returning(table: &Table, others: bool, is_on: bool, ours: bool) -> Returning {
    let needed = table.values().any(|one| one.settings.persistence.is_some());
    if ours {
        // If someone has switched it off since, assume that was deliberate.
        return if needed && !others { Returning::Leave } else { Returning::GiveBack };
    }
    match (needed && !is_on, others) {
        (false, _) => Returning::Leave,
        (true, true) => Returning::Shared,
        (true, false) => Returning::Choose,
    }
}
