//! The decisions of a [migration](leasehold_raft_core::state::Migration) from keepalived: which checks
//! run beside it, whether the rehearsal passes, and what each director does next in the switch.

mod checks;
mod differences;
mod rehearsal;
mod report;
mod switch;
#[cfg(test)]
mod tests;

pub use checks::{CheckedConfig, unallowed_scripts};
pub use rehearsal::{Inspection, Inspections, judge};
pub(crate) use report::add_unserved;
pub use report::{Phase, RehearsedGroup, Report, condition};
pub use switch::{Keepalived, Step, is_disabling, next_step};
