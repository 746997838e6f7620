//! The source ports of closed connections stay out of use over a failover.

use super::*;

fn time_wait(record: Record) -> Record {
    record.with_state(RecordState::TimeWait)
}

impl Site {
    fn open_and_close(&mut self, record: Record) {
        self.event(record);
        self.event(time_wait(record));
    }

    fn written_by(&self, nth: usize) -> Vec<Record> {
        self.directors[nth].time_waits.iter().map(|(record, _)| *record).collect()
    }
}

#[test]
fn the_next_holder_keeps_a_port_for_the_rest_of_its_time() {
    let mut site = Site::new();
    let mut expected = Vec::new();
    for (nth, ms) in [(0, 30_000), (1, 20_000), (2, 20_000)] {
        site.open_and_close(connection(nth));
        expected.push((time_wait(connection(nth)), site.now.after(Duration::from_secs(65))));
        site.run(ms);
    }
    site.grant(1);
    site.run(200);
    assert_eq!(site.directors[1].time_waits, [expected[2], expected[1]]);
    assert_eq!(site.directors[1].copies.poll_timeout(site.now), None);
}

#[test]
fn only_a_port_of_a_vip_is_kept_and_not_after_a_reset() {
    let mut site = Site::new();
    site.open_and_close(Record { source: ([192, 0, 2, 1], 7).into(), ..connection(0) });
    site.open_and_close(Record { source: connection(1).client, ..connection(1) });
    site.event(connection(2));
    site.event(connection(2).with_state(RecordState::Closed));
    site.open_and_close(connection(3));
    site.run(20);
    site.grant(1);
    assert_eq!(site.directors[1].copies.take_time_waits(site.now), None, "open ones come first");
    site.run(200);
    assert_eq!(site.written_by(1), [time_wait(connection(3))]);
}

#[test]
fn a_holder_that_returns_writes_them_after_its_erasures() {
    let mut site = Site::new();
    site.event(connection(0));
    site.run(20);
    site.grant(1);
    site.run(200);
    site.event(time_wait(connection(0)));
    site.run(20);
    site.grant(0);
    site.run(1500);
    assert_eq!(site.written_by(0), []);
    site.run(500);
    assert_eq!(site.written_by(0), [time_wait(connection(0))]);
}

#[test]
fn a_standby_that_has_just_started_gets_each_once_even_from_a_second_holder() {
    let mut site = Site::new();
    let all = Vec::from_iter((0..30_000).map(connection));
    // A small batch shares its slice with the next, and the large one needs several calls.
    for batch in [&all[..3], &all[3..100], &all[100..29_000]] {
        batch.iter().for_each(|record| site.open_and_close(*record));
        site.run(100);
    }
    site.grant(1);
    site.run(1500);
    all[29_000..].iter().for_each(|record| site.open_and_close(*record));
    site.restart(2);
    (0..NODES.len()).for_each(|nth| site.apply(nth));
    site.run(100);
    site.grant(2);
    site.run(1500);
    let all = Vec::from_iter(all.into_iter().rev().map(time_wait));
    assert!(site.written_by(1) == all[1000..] && site.written_by(2) == all);
}

#[test]
fn a_pause_follows_each_slice_of_them() {
    let mut site = Site::new();
    (0..10_000).for_each(|nth| site.open_and_close(connection(nth)));
    site.run(100);
    site.grant(1);
    site.run(200);
    let copies = &mut site.directors[1].copies;
    let first = site.now.after(Duration::from_millis(10));
    let second = first.after(Duration::from_millis(10));
    assert!(copies.take_time_waits(first).is_some());
    assert_eq!(copies.take_time_waits(first), None);
    assert_eq!(copies.poll_timeout(first), Some(second));
    assert!(copies.take_time_waits(second).is_some());
}
