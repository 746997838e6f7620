//! The decisions of a [migration](leasehold_raft_core::state::Migration) from keepalived: which checks
//! run beside it, whether the rehearsal passes, and what each director does next in the switch.

mod checks;
mod differences;
mod failovers;
mod objection;
mod rehearsal;
mod report;
mod scripts;
mod stopping;
mod switch;
#[cfg(test)]
mod tests;
mod verification;

pub use checks::{CheckedConfig, unallowed_scripts};
pub use objection::{Objection, ObjectionKind};
pub use rehearsal::{Inspection, Inspections, judge};
pub(crate) use report::FAILED_SWITCH;
pub(crate) use report::add_unserved;
pub use report::{Phase, RehearsedGroup, Report, SWITCH_FAILED, WAY_BACK, condition};
pub use scripts::{ScriptEffects, command_lines, runs_scripts};
pub use stopping::{KeepalivedUnit, Process, started_by_keepalived};
pub use switch::{Keepalived, Step, is_disabling, next_step};
pub use verification::{
    Masking, Observation, VERIFICATION_MAX, Verifier, keeps_mask, ports_to_try,
};
