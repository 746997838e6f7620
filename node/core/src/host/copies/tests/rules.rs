//! One rule in each test.

use leasehold_dataplane_core::connection::SPARE_PORTS;
use leasehold_dataplane_core::service::{Ending, Quiescent};
use leasehold_model::{CopyState, Severity};

use super::*;

fn with_connections(count: u32) -> Site {
    let mut site = Site::new();
    (0..count).for_each(|nth| site.event(connection(nth)));
    site.run(100);
    site
}

impl Site {
    fn take_out_server(&mut self, ending: Ending) {
        let service = Arc::make_mut(&mut self.scope.table).values_mut().next().unwrap();
        service
            .quiescent
            .insert(connection(0).real, Quiescent { usual_weight: 1, is_removable: true, ending });
        self.apply(self.holder());
    }

    fn copy_of(&self, nth: usize) -> CopyState {
        let report = self.directors[self.holder()].copies.report(self.now).unwrap();
        report.state_of(NODES[nth], self.state.members[&NODES[nth]].incarnation)
    }
}

#[test]
fn the_next_holder_writes_what_it_can_keep_and_tells_the_other_clients() {
    let mut site = with_connections(2);
    let masqueraded = Record { source: ([192, 0, 2, 1], 7).into(), ..connection(2) };
    site.event(masqueraded);
    site.event(connection(1).with_state(RecordState::Closed));
    site.run(20);
    assert!(site.directors[1].kernel.is_empty());
    site.grant(1);
    site.run(100);
    assert_eq!(Vec::from_iter(site.directors[1].kernel.values()), [&connection(0)]);
    assert_eq!(site.directors[1].told, [client(&masqueraded)].into());
    assert_eq!(site.directors[0].kernel.len(), 2, "packets may still come here");
    site.run(2000);
    assert!(site.directors[0].kernel.is_empty());
}

#[test]
fn new_clients_are_admitted_only_once_the_spare_ports_are_written() {
    let mut site = with_connections(3000);
    site.grant(1);
    let later = site.now;
    let next = &mut site.directors[1];
    let spare = next.records().iter().filter(|it| SPARE_PORTS.contains(&it.source.port())).count();
    while !next.copies.take_hold(later).is_some_and(|hold| hold.targets[0].admits_clients) {
        next.work(later);
    }
    next.work(later);
    assert!(spare > 0 && next.kernel.len() == spare, "the rest waits for the VIP");
    assert!(
        next.copies.poll_timeout(later) > Some(later) && next.copies.take_calls(later).is_empty()
    );
    next.copies.handle_ready(later);
    next.work(later);
    assert!(next.kernel.len() > spare);
    site.run(200);
    assert_eq!(site.directors[1].kernel.len(), 3000);
    assert_eq!(site.directors[1].copies.take_hold(site.now).unwrap().targets, []);
}

#[test]
fn a_running_request_is_written_before_the_older_connections() {
    let mut site = Site::new();
    let [old, new] = [1000, 2000].map(connection);
    site.event(old);
    site.run(6000);
    site.event(new);
    site.run(20);
    site.grant(1);
    let writes = (0..9).flat_map(|_| site.directors[1].copies.take_writes(site.now).records);
    assert_eq!(Vec::from_iter(writes), [new, old]);
}

#[test]
fn a_further_group_waits_for_a_hold_of_its_own() {
    let mut site = with_connections(3000);
    site.grant(1);
    let copies = &mut site.directors[1].copies;
    let drops_more = |copies: &mut Copies| copies.take_hold(site.now).map(|hold| hold.drops_more);
    assert!(!copies.holds_all());
    assert_eq!([drops_more(copies), drops_more(copies)], [Some(true), None]);
    while !copies.take_writes(site.now).records.is_empty() {}
    assert_eq!((drops_more(copies), copies.holds_all()), (Some(false), true));

    let further = GroupId(2);
    copies.open.insert(further, Epoch(1));
    copies.take_over(further, Epoch(1), true, site.now);
    assert!(!copies.holds_all());
    assert_eq!((drops_more(copies), copies.holds_all()), (Some(true), true));
}

#[test]
fn a_written_entry_that_has_closed_stays_until_the_lease_passes_on() {
    let mut site = with_connections(2);
    site.grant(1);
    site.run(100);
    site.event(connection(1).with_state(RecordState::HalfClosed));
    site.event(connection(2));
    let closed = [0, 1, 2].map(|nth| connection(nth).with_state(RecordState::Closed));
    closed.iter().for_each(|record| site.event(*record));
    let early = site.now.after(Duration::from_millis(1900));
    let due = site.now.after(Duration::from_secs(2));
    assert_eq!(site.directors[1].copies.take_erasures(due), []);
    site.grant(0);
    assert_eq!(site.directors[1].copies.take_erasures(early), []);
    assert_eq!(site.directors[1].copies.take_erasures(due), closed[..2]);
}

#[test]
fn a_fin_that_is_told_of_after_the_end_brings_no_record_back() {
    let mut site = with_connections(1);
    site.event(connection(0).with_state(RecordState::Closed));
    site.event(connection(0).with_state(RecordState::HalfClosed));
    assert_eq!(site.directors[0].records(), []);
}

#[test]
fn a_second_failover_in_the_middle_of_a_snapshot_loses_nothing() {
    let mut site = with_connections(10_000);
    site.grant(1);
    site.run(110);
    assert_eq!(site.copy_of(2), CopyState::Behind);
    site.grant(2);
    site.run(1000);
    assert_eq!(site.directors[2].kernel.len(), 10_000);
}

#[test]
fn a_record_from_before_an_unfinished_snapshot_gives_way_to_a_newer_one_with_its_port() {
    let mut site = with_connections(2);
    let with_its_port = Record { source: connection(0).source, ..connection(2) };
    let mut records = Vec::new();
    with_its_port.encode(&mut records);
    let first_part = Part {
        group: GROUP,
        epoch: Epoch(1),
        snapshot: 99,
        sequence: 0,
        records,
        ends_snapshot: false,
        asks_for_rest: false,
        time_waits: Vec::new(),
    };
    site.directors[1].copies.handle_parts(NODES[0], &[first_part], site.now);
    site.grant(1);
    let written = site.directors[1].copies.take_writes(site.now).records;
    assert_eq!(written, [connection(1), with_its_port]);
}

#[test]
fn after_a_restart_only_a_standby_erases_closed_entries() {
    for (holder, entries) in [(0, 1), (1, 0)] {
        let mut site = Site::new();
        let closed = connection(0).with_state(RecordState::Closed);
        site.restart(0);
        site.directors[0].kernel.insert(closed.id(), closed);
        site.grant(holder);
        site.run(3000);
        assert_eq!(
            (site.directors[0].kernel.len(), site.directors[0].records()),
            (entries, vec![])
        );
    }
}

#[test]
fn a_holder_that_has_rebooted_gets_its_connections_back() {
    let mut site = with_connections(5);
    site.restart(0);
    site.directors[0].kernel.clear();
    site.grant(0);
    site.run(200);
    assert!(site.directors.iter().all(|director| director.records().len() == 5));
    assert_eq!(site.directors[0].kernel.len(), 5);
}

#[test]
fn the_end_of_an_old_entry_does_not_remove_the_record_that_replaces_it() {
    let mut site = with_connections(1);
    site.grant(1);
    site.event(connection(0).with_state(RecordState::Lost));
    site.run(100);
    assert_eq!((site.directors[1].kernel.len(), site.directors[1].told.len()), (1, 0));
    // Later, the entry of an open connection can only have been flushed.
    site.event(connection(0).with_state(RecordState::Lost));
    site.run(100);
    assert_eq!(site.directors[1].told.len(), 1);
    site.run(61_000);
    assert!(site.directors.iter().all(|director| director.records().is_empty()));
}

#[test]
fn a_flood_of_handshakes_displaces_no_connection_and_ends_by_itself() {
    let mut site = Site::new();
    site.directors[0].copies.records_max = 2;
    let forged = 100..100 + HANDSHAKES_MAX as u32 + 10;
    forged.for_each(|nth| site.event(connection(nth).with_state(RecordState::Opening)));
    (0..2).for_each(|nth| site.event(connection(nth)));
    let store = &site.directors[0].copies.store;
    assert_eq!((store.others(), store.handshakes()), (2, HANDSHAKES_MAX));
    assert_eq!(site.directors[0].copies.problems(|_| false, site.now), []);
    site.run(50_000);
    assert!(site.directors.iter().all(|it| it.records() == [connection(0), connection(1)]));
}

#[test]
fn a_full_store_is_a_problem_and_finds_the_missed_connections_later() {
    let mut site = Site::new();
    site.directors[0].copies.records_max = 2;
    (0..3).for_each(|nth| site.event(connection(nth)));
    assert_eq!(site.directors[0].copies.problems(|_| false, site.now).len(), 1);
    site.event(connection(0).with_state(RecordState::Closed));
    site.run(61_000);
    assert_eq!(site.directors[1].records(), [connection(1), connection(2)]);
    assert_eq!(site.directors[0].copies.problems(|_| false, site.now), []);
}

#[test]
fn a_frozen_standby_is_a_problem_and_holds_nothing_up() {
    let mut site = with_connections(1);
    site.event(connection(1));
    site.run_without(Some(2), 20);
    assert!(!site.directors[0].copies.is_delivered(GROUP, site.now));
    site.run_without(Some(2), 12_000);
    let holder = &site.directors[0].copies;
    assert!(holder.is_delivered(GROUP, site.now));
    assert_eq!([1, 2].map(|nth| site.copy_of(nth)), [CopyState::Current, CopyState::Behind]);
    let severities =
        [false, true].map(|has_failed| holder.problems(|_| has_failed, site.now)[0].severity);
    assert_eq!(severities, [Severity::Warning, Severity::Notice]);
}

#[test]
fn a_standby_that_has_started_again_is_behind_until_its_snapshot() {
    let mut site = with_connections(1);
    site.restart(1);
    assert_eq!(site.copy_of(1), CopyState::Behind, "the holder does not know yet");
    (0..3).for_each(|nth| site.apply(nth));
    assert_eq!(site.copy_of(1), CopyState::Behind);
    site.run(20);
    assert_eq!((site.copy_of(1), site.directors[1].records().len()), (CopyState::Current, 1));
}

#[test]
fn a_standby_of_the_previous_release_is_called_once_and_not_waited_for() {
    let mut site = with_connections(1);
    site.event(connection(1));
    let holder = &mut site.directors[0].copies;
    for (node, _) in holder.take_calls(site.now) {
        holder.handle_outcome(node, Outcome::Unsupported, site.now);
    }
    assert!(holder.is_delivered(GROUP, site.now));
    assert_eq!(holder.take_calls(site.now.after(Duration::from_secs(9))), []);
    assert_eq!(site.copy_of(1), CopyState::Unsupported);
}

#[test]
fn only_the_holder_in_the_log_begins_a_snapshot() {
    let mut site = with_connections(1);
    let part = |epoch| Part {
        group: GROUP,
        epoch: Epoch(epoch),
        snapshot: 99,
        sequence: 0,
        records: Vec::new(),
        ends_snapshot: true,
        asks_for_rest: false,
        time_waits: Vec::new(),
    };
    for (sender, epoch) in [(NODES[2], 1), (NODES[0], 2)] {
        let answer = site.directors[1].copies.handle_parts(sender, &[part(epoch)], site.now);
        assert_eq!((answer.refused, site.directors[1].records().len()), ([GROUP].into(), 1));
    }
}

#[test]
fn lost_events_are_made_up_for_by_a_scan() {
    let mut site = with_connections(2);
    let holder = &mut site.directors[0];
    holder.kernel = [1, 2].map(|nth| (connection(nth).id(), connection(nth))).into();
    holder.copies.handle_lost_events();
    assert!(holder.copies.flows([], site.now).is_none(), "the counts may be wrong");
    site.run(100);
    assert_eq!(site.directors[1].records(), [connection(1), connection(2)]);
}

#[test]
fn a_dead_servers_clients_are_told_whatever_the_setting() {
    let mut site = with_connections(2);
    Arc::make_mut(&mut site.state.config).global.tickle = Some(false);
    site.take_out_server(Ending::Everything);
    site.run(20);
    assert_eq!((site.directors[0].kernel.len(), site.directors[0].told.len()), (0, 2));
    assert_eq!(site.directors[0].copies.loads().by_server.len(), 0);
}

#[test]
fn a_drain_tickles_only_the_connections_that_may_have_closed_unseen() {
    let mut site = with_connections(1);
    site.grant(1);
    site.event(connection(1));
    site.run(2000);
    assert!(site.directors[1].told.is_empty());
    site.take_out_server(Ending::Nothing);
    site.run(2000);
    assert_eq!(site.directors[1].told, [client(&connection(0))].into());
    assert_eq!(site.directors[1].kernel.len(), 2);
}

#[test]
fn a_returning_holder_erases_its_old_entries_but_not_those_that_it_needs_again() {
    let mut site = with_connections(2);
    site.grant(1);
    site.run(100);
    site.event(connection(0).with_state(RecordState::Closed));
    site.run(100);
    site.grant(0);
    site.run(3000);
    assert_eq!(Vec::from_iter(site.directors[0].kernel.values()), [&connection(1)]);
}

#[test]
fn no_old_entry_leads_to_a_server_that_has_died_meanwhile() {
    for is_restarted in [false, true] {
        let mut site = with_connections(2);
        if is_restarted {
            (0..3).for_each(|nth| site.restart(nth));
        }
        site.commit_grant(0);
        site.take_out_server(Ending::Everything);
        site.run(1000);
        assert_eq!((site.directors[0].kernel.len(), site.directors[0].told.len()), (0, 2));
    }
}

#[test]
fn what_a_standby_returns_leaves_the_other_entries_alone() {
    let mut site = with_connections(1);
    site.grant(1);
    site.run(100);
    let holder = &mut site.directors[1].copies;
    holder.take_rest(GROUP, &[connection(0), connection(1)], site.now);
    let writes = Vec::from_iter((0..9).map(|_| holder.take_writes(site.now)));
    assert!(writes[0].are_late);
    let written = Vec::from_iter(writes.into_iter().flat_map(|it| it.records));
    assert_eq!((written, holder.is_restoring()), (vec![connection(1)], false));
}

#[test]
fn a_holder_that_cannot_learn_gives_no_current_copy_and_scans_once_it_can() {
    let mut site = with_connections(1);
    let mut obstruct = |is_obstructed| {
        site.scope.is_obstructed = is_obstructed;
        site.apply(0);
        site.run(100);
        site.event(connection(1));
        (site.directors[1].copies.current_groups().count(), site.directors[1].records().len())
    };
    assert_eq!([obstruct(true), obstruct(false)], [(0, 1), (1, 2)]);
}

#[test]
fn an_entry_that_makes_no_events_is_found_gone() {
    let mut site = Site::new();
    site.directors[0].kernel.insert(connection(0).id(), connection(0));
    site.directors[0].copies.handle_lost_events();
    site.run(100);
    assert_eq!(site.directors[1].records(), [connection(0)]);
    site.directors[0].kernel.clear();
    site.run(31_000);
    assert_eq!(site.directors[1].records(), []);
}

#[test]
fn a_holders_own_connection_keeps_its_entry_there_and_gets_none_elsewhere() {
    let mut site = Site::new();
    let own = Record { source: connection(0).client, ..connection(0) };
    site.scope.own_addresses.insert(own.client.ip());
    site.apply(0);
    site.event(own);
    site.run(100);
    for holder in [1, 0] {
        site.grant(holder);
        site.run(3000);
        assert_eq!([0, 1].map(|nth| site.directors[nth].kernel.len()), [1, 0]);
    }
}
