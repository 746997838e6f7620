//! Which directors send IPVS connection sync.

use leasehold_model::SyncDaemon;

use super::*;
use crate::service::{Sync, sync};

fn wanted(instance: Option<&str>, held: &[u32]) -> Sync {
    let mut config = config(Vec::new());
    assert_eq!(sync(&config, &groups(), &open(held)), None);
    config.global.lvs_sync_daemon = Some(SyncDaemon {
        interface_at: [].into(),
        interface: "eth1".to_owned(),
        instance: instance.map(str::to_owned),
        id: 5,
        maxlen: None,
        port: None,
        ttl: None,
        group: None,
    });
    sync(&config, &groups(), &open(held)).expect("it is configured")
}

fn sends(instance: Option<&str>, held: &[u32]) -> bool {
    wanted(instance, held).master
}

#[test]
fn any_lease_makes_a_director_serve_even_if_another_sends() {
    assert!(wanted(Some("left"), &[2]).serves);
    assert!(!wanted(None, &[]).serves);
}

#[test]
fn without_a_named_instance_a_takeover_changes_no_daemon() {
    assert!(sends(None, &[]) && sends(None, &[1]) && sends(None, &[1, 2]));
}

#[test]
fn the_named_instance_decides_alone() {
    assert!(!sends(Some("left"), &[2]));
    assert!(sends(Some("left"), &[1]));
}

#[test]
fn the_master_daemon_outlasts_the_handover_of_the_named_instance() {
    assert!(sends(Some("left"), &[]));
}
