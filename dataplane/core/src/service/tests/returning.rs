//! When `expire_quiescent_template` is switched on, restored or left alone.

use super::*;
use crate::service::{Returning, Stickiness, returning};

#[test]
fn the_setting_is_changed_for_services_of_ours_alone() {
    let plain = table(&config(vec![server("10.0.0.1:80", &["10.1.0.1:80"])]), &[1]);
    let mut sticky = plain.clone();
    let persistence = Some(Stickiness { timeout_s: 360, prefix: 32, engine: None });
    sticky.values_mut().for_each(|service| service.settings.persistence.clone_from(&persistence));
    let cases = [
        // None of our services is persistent.
        (&plain, false, false, false, Returning::Leave),
        (&plain, true, false, false, Returning::Leave),
        // One of our services is persistent.
        (&sticky, false, false, false, Returning::SwitchOn),
        (&sticky, false, true, true, Returning::Leave),
        (&sticky, false, true, false, Returning::Leave),
        // We switched the sysctl on, and another program switched it off.
        (&sticky, false, false, true, Returning::Leave),
        // Another program has persistent services too.
        (&sticky, true, false, false, Returning::Shared),
        (&sticky, true, true, false, Returning::Leave),
        (&sticky, true, true, true, Returning::Restore),
        // Our persistent services are gone.
        (&plain, false, true, true, Returning::Restore),
        (&plain, true, true, true, Returning::Restore),
    ];
    for (table, others, is_on, ours, wanted) in cases {
        let persistent = table == &sticky;
        let case = (persistent, others, is_on, ours);
        assert_eq!(returning(table, others, is_on, ours), wanted, "{case:?}");
    }
}
