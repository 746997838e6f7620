//! The VIPs that a director has found keepalived serving, and that no director has held since.
//!
//! The record outlasts that director's daemon, and makes all the others probe the VIPs too.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_model::{ForeignMaster, Instance, Zoned};

use super::apply::zoned_vips;
use super::recover::LOST;
use super::{Outcome, State};

impl State {
    /// Whether a grant of `instance` must wait until a director finds that keepalived has let go.
    #[must_use]
    pub fn is_left_to_keepalived(&self, instance: &Instance) -> bool {
        !self.left_vips.is_empty()
            && !instance.shared
            && instance.adverts.foreign_master != ForeignMaster::Yield
            && instance.vips().any(|vip| self.left_vips.contains(&instance.zoned(vip)))
    }

    pub(super) fn add_left_vips(&mut self, vips: &[Zoned]) -> Outcome {
        Arc::make_mut(&mut self.left_vips).extend(vips);
        Outcome::Done
    }

    /// Forgets the VIPs that have a holder, or have left the configuration.
    pub(super) fn prune_left_vips(&mut self) {
        if self.left_vips.is_empty() {
            return;
        }
        let free =
            self.instances().filter(|(.., lease)| lease.holder.is_none_or(|node| node == LOST));
        let vips = free.flat_map(|(_, _, instance, _)| zoned_vips(instance));
        let kept: BTreeSet<_> = vips.filter(|vip| self.left_vips.contains(vip)).collect();
        if kept.len() < self.left_vips.len() {
            self.left_vips = Arc::new(kept);
        }
    }
}
