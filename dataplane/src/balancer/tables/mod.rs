//! Our nftables tables: writes them with `nft`, and repairs them after other programs' changes.
//! The modules are listed by rank, as explained in `lib.rs`.

mod hold_table;
mod side_tables;

mod whole_table;

mod own_table;
mod owned_copy;

mod program;
mod rules;

pub use hold_table::HoldTable;
pub(crate) use own_table::{OwnTable, delete};
pub use program::NftError;
pub(crate) use program::{list_chains, nft};
pub(crate) use rules::Rule;
pub use side_tables::{SideRules, SideTables};
pub use whole_table::WholeTable;

/// The table of the nftables balancer.
pub(crate) const BALANCER: &str = "leasehold";
/// The table of the [`PacketRules`](leasehold_dataplane_core::service::PacketRules).
pub const RULES: &str = "leasehold-rules";

/// Deletes our tables, also those that another process has written, or that were loaded from a saved
/// ruleset.
pub(crate) fn delete_all() {
    delete(&[&side_tables::NAMES[..], &[BALANCER, RULES, hold_table::NAME]].concat());
}
