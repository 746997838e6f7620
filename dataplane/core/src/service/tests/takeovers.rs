//! The times after a takeover in which the former holder's connections are taken up.

use leasehold_model::{Epoch, GroupId};

use super::*;
use crate::service::Takeovers;

fn services(lb_algo: Scheduler, protocol: Protocol) -> Table {
    let server = VirtualServer { lb_algo, protocol, ..server("10.0.0.1:80", &["10.0.1.1:80"]) };
    table(&config(vec![server]), &[1])
}

fn taken_at(second: u64) -> Takeovers {
    let mut takeovers = Takeovers::default();
    takeovers.handle_lease(GroupId(1), Some(Epoch(1)), false, seconds(second));
    takeovers
}

#[test]
fn each_takeover_without_a_copy_switches_sloppy_tcp_on_for_a_minute() {
    let table = services(Scheduler::Mh, Protocol::Tcp);
    let mut takeovers = Takeovers::default();
    for (second, epoch, until) in [
        (0, None, None),
        (10, Some(1), Some(70)),
        (69, Some(1), Some(70)),
        (70, Some(1), None),
        (90, Some(2), Some(150)),
        (91, None, None),
        (92, Some(2), Some(152)),
    ] {
        takeovers.handle_lease(GroupId(1), epoch.map(Epoch), false, seconds(second));
        let found = takeovers.sloppy_tcp_until(&table, true, seconds(second));
        assert_eq!(found, until.map(seconds), "at {second} s");
    }
}

#[test]
fn only_tcp_with_mh_needs_sloppy_tcp() {
    for table in [services(Scheduler::Rr, Protocol::Tcp), services(Scheduler::Mh, Protocol::Udp)] {
        assert_eq!(taken_at(0).sloppy_tcp_until(&table, true, seconds(0)), None);
    }
}

#[test]
fn a_copy_spares_the_host_sloppy_tcp_if_the_service_and_the_host_use_it() {
    let mut takeovers = Takeovers::default();
    takeovers.handle_lease(GroupId(1), Some(Epoch(1)), true, seconds(0));
    let mut table = services(Scheduler::Mh, Protocol::Tcp);
    for (is_kept, can_write, is_sloppy) in
        [(true, true, false), (true, false, true), (false, true, true)]
    {
        table.values_mut().for_each(|service| service.keeps_connections = is_kept);
        assert_eq!(takeovers.sloppy_tcp_until(&table, can_write, seconds(0)).is_some(), is_sloppy);
    }
}
