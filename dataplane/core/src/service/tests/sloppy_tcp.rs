//! The time after a takeover in which IPVS takes connections up in the middle.

use leasehold_model::{Epoch, GroupId};

use super::*;
use crate::service::SloppyTcpWindow;

fn services(lb_algo: Scheduler, protocol: Protocol) -> Table {
    let server = VirtualServer { lb_algo, protocol, ..server("10.0.0.1:80", &["10.0.1.1:80"]) };
    table(&config(vec![server]), &[1])
}

#[test]
fn each_takeover_opens_the_window_for_a_minute() {
    let table = services(Scheduler::Mh, Protocol::Tcp);
    let mut window = SloppyTcpWindow::default();
    for (second, epoch, ends_at) in [
        (0, None, None),
        (10, Some(1), Some(70)),
        (69, Some(1), Some(70)),
        (70, Some(1), None),
        (80, Some(1), None),
        (90, Some(2), Some(150)),
        (91, None, None),
        (92, Some(2), Some(152)),
    ] {
        window.handle_table(&table, |_: GroupId| epoch.map(Epoch), seconds(second));
        assert_eq!(window.ends_at(), ends_at.map(seconds), "at {second} s");
    }
}

#[test]
fn only_tcp_with_mh_needs_the_window() {
    for table in [services(Scheduler::Rr, Protocol::Tcp), services(Scheduler::Mh, Protocol::Udp)] {
        let mut window = SloppyTcpWindow::default();
        assert!(!window.handle_table(&table, |_| Some(Epoch(1)), seconds(0)));
        assert_eq!(window.ends_at(), None);
    }
}
