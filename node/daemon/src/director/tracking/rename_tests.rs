//! What tracking knows about an instance follows it to a new name.

use leasehold_node_config::document::parse_toml;

use super::*;

/// Applies one instance, which may track a file, and returns whether it then has a fault. The
/// file is never read, because the test does not yield to the task that would read it.
fn has_fault(tracker: &mut Tracker, name: &str, group: u32, tracks_file: bool) -> bool {
    let text = format!(
        "[instance.{name}]\nvirtual_router_id = 1\ninterface = \"eth0\"\n\
         virtual_ipaddress = [\"192.0.2.{group}/24\"]"
    );
    let mut config = parse_toml("test", &text).0.unwrap();
    if tracks_file {
        let (file, weight) = ("/nonexistent".to_owned(), leasehold_model::Weight::default());
        let file = TrackFile { file, weight, init: None, overwrite: false };
        config.files.insert("ready".to_owned(), file);
        let tracking = &mut config.instances.get_mut(name).unwrap().tracking;
        tracking.files.insert("ready".to_owned(), weight);
    }
    let groups = Arc::new([(name.to_owned(), GroupId(group))].into());
    let state = State { config: Arc::new(config), groups, ..State::default() };
    tracker.reconcile(&state, &mpsc::channel(1).0);
    tracker.report(&ReportSender::default());
    tracker.verdicts[name].fault.is_some()
}

#[tokio::test]
async fn a_renamed_instance_does_not_wait_for_a_first_result_as_a_new_one_does() {
    for (group, waits) in [(1, false), (2, true)] {
        let mut tracker = Tracker { name: "ds1".to_owned(), ..Tracker::default() };
        tracker.facts.interfaces_up.insert("eth0".to_owned());
        assert!(!has_fault(&mut tracker, "old", 1, false));
        assert_eq!(has_fault(&mut tracker, "new", group, true), waits, "{group}");
    }
}
