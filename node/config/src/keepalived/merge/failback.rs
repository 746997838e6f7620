//! Gives `notify_backup` the time before a failback that it had under keepalived.
//!
//! A repaired keepalived stays in BACKUP until its master-down timer expires, and scripts use that
//! time to copy the master's data. The delay counts from when a director becomes eligible, so a
//! standby that has been waiting takes over from a failed holder at once.

use leasehold_model::{Config, Instance, Notify, OWNER, VrrpVersion};

pub(super) fn delay_for_scripts(config: &mut Config) {
    let runs_at_backup = |own: &Notify| own.notify_backup.is_some() || own.notify.is_some();
    for (name, instance) in &mut config.instances {
        let groups = config.sync_groups.values().filter(|group| group.members.contains(name));
        let of_groups = groups.flat_map(|group| {
            group.directors.values().map(|own| &own.notify).chain([&group.notify])
        });
        let own = instance.directors.values().map(|own| &own.notify).chain([&instance.notify]);
        if instance.preempt && own.chain(of_groups).any(runs_at_backup) {
            let wait = master_down_ms(instance, instance.version(&config.global));
            instance.preempt_delay_ms = instance.preempt_delay_ms.max(wait);
        }
    }
}

/// The wait of the director with the highest priority: three adverts and the skew time (RFC 9568, 6.1).
fn master_down_ms(instance: &Instance, version: VrrpVersion) -> u32 {
    let priorities = instance.directors.keys().map(|director| instance.priority_of(director));
    let priority = priorities.max().unwrap_or_else(|| instance.priority_of(""));
    if priority == OWNER {
        return 0;
    }
    let skew_unit = if version == VrrpVersion::V3 { instance.advert_int_ms } else { 1000 };
    let skew = skew_unit.saturating_mul(256 - u32::from(priority)) / 256;
    instance.advert_int_ms.saturating_mul(3).saturating_add(skew)
}

#[cfg(test)]
mod tests {
    use crate::keepalived::{NoIncludes, Source, to_config};

    fn delay(lines: &str, blocks: &str) -> u32 {
        let text = &format!(
            "vrrp_instance web {{\ninterface eth0\nvirtual_router_id 1\n{lines}\n\
             virtual_ipaddress {{\n10.0.0.1\n}}\n}}\n{blocks}"
        );
        let (config, _) = to_config(&[Source { node: Some("ds1"), file: "a", text }], &NoIncludes);
        config.unwrap().instances["web"].preempt_delay_ms
    }

    #[test]
    fn only_a_script_for_backup_delays_the_failback() {
        for (lines, expected) in [
            ("priority 150\nnotify_master /bin/a", 0),
            ("priority 150\nstate MASTER\nnotify_backup /bin/a", 3414),
            ("priority 128\nversion 3\nadvert_int 2\nnotify /bin/a", 7000),
            ("priority 150\npreempt_delay 60\nnotify /bin/a", 60_000),
            ("priority 150\nnopreempt\nnotify /bin/a", 0),
            ("priority 255\nnotify /bin/a", 0),
        ] {
            assert_eq!(delay(lines, ""), expected, "{lines}");
        }
        let group = "vrrp_sync_group all {\ngroup {\nweb\n}\nnotify_backup /bin/a\n}\n";
        assert_eq!(delay("priority 128", group), 3500);
    }
}
