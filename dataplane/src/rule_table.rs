//! Keeps the [`PacketRules`] in an nftables table of their own.

use leasehold_dataplane_core::service::PacketRules;

use crate::netfilter::ruleset_generation;
use crate::nftables::{NftError, list, nft};
use crate::{Owned, ServiceRecord};

const TABLE: &str = "leasehold-rules";

#[derive(Debug, Default)]
pub struct RuleTable {
    /// The chains last applied, and the output of `nft list` right after that.
    applied: Option<(String, String)>,
    /// The generation of the ruleset in which the table was last found as applied.
    verified: Option<u32>,
}

impl RuleTable {
    /// Creates, repairs or removes the table. `nft` is not run if there never were rules.
    ///
    /// # Errors
    /// If `nft` fails.
    pub fn reconcile(
        &mut self,
        rules: &PacketRules,
        record: &mut ServiceRecord,
    ) -> Result<(), NftError> {
        let chains = rules.chains();
        let delete = format!("add table inet {TABLE}\ndelete table inet {TABLE}\n");
        if chains.is_empty() {
            if record.has(Owned::RuleTable) {
                nft(&["-f", "-"], &delete)?;
                record.note_or_warn(Owned::RuleTable, false);
            }
            return Ok(());
        }
        let generation = ruleset_generation().ok();
        if let Some((applied, listed)) = &self.applied
            && *applied == chains
            && ((generation.is_some() && generation == self.verified) || *listed == list(TABLE)?)
        {
            self.verified = generation;
            return Ok(());
        }
        record.note_or_warn(Owned::RuleTable, true);
        nft(&["-f", "-"], &format!("{delete}table inet {TABLE} {{\n{chains}}}\n"))?;
        self.applied = Some((chains, list(TABLE)?));
        Ok(())
    }

    /// Removes the table. A failure is only logged, because the rules are harmless without services.
    pub fn clear(record: &mut ServiceRecord) {
        if let Err(error) = Self::default().reconcile(&PacketRules::default(), record) {
            tracing::warn!(%error, "cannot remove an nftables table; run `nft delete table inet {TABLE}`");
        }
    }
}
