//! The act in which a third member replaces the arbiter of a pair, and is removed again.

use serde_json::json;

use super::{Checked, SECOND, Simulation};
use crate::daemon::OperatorRequest;
use crate::host::Host;
use crate::shape::Shape;
use crate::world::Kernel;

const THIRD: usize = 2;

impl Simulation {
    pub(super) fn add_and_remove_third_member(&mut self) -> Checked {
        let (pair, has_witness) = (self.settings.shape, self.random.one_in(2));
        self.site.ledger().namesakes.clear();
        self.site.world.lock().kernels.push(Kernel::new(THIRD));
        self.hosts.push(Host::new(THIRD, self.site.clone()));
        self.list(Shape { directors: 3 - usize::from(has_witness), has_witness, ..pair });
        self.power_on(THIRD);
        self.inject_for(0, 5)?;
        self.heal_and_judge(None)?;
        self.site.world.lock().note(THIRD, "third_member", &json!(null));
        self.serve_with_a_majority()?;
        self.heal_and_judge(None)?;

        let is_removed = |this: &Self| {
            if this.now.is_multiple_of(SECOND) {
                this.hosts[0].submit(OperatorRequest::Remove(THIRD));
            }
            this.hosts[0].applied.members.len() == pair.hosts()
        };
        if !self.wait_until(self.heal_limit(), is_removed)? {
            return self.fail("the third member can't be removed".to_owned());
        }
        self.list(pair);
        self.remove_spares()?;
        // A restore must not bring back a member that has no machine.
        self.members.backups.clear();
        Ok(())
    }

    /// Changes the cluster file of every host.
    fn list(&mut self, shape: Shape) {
        (self.settings.shape, self.bounds.hosts) = (shape, shape.hosts());
        for site in self.hosts.iter_mut().map(|host| &mut host.site).chain([&mut self.site]) {
            (site.shape, site.listed) = (shape, 0..shape.hosts());
        }
    }
}
