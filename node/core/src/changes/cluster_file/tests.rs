//! A host's file and the cluster, changed in every order.

use leasehold_node_config::cluster_file::QuorumSetting;
use leasehold_node_config::document;
use leasehold_raft_core::state::{Command, Entry, Note, REVISIONS_KEPT};

use super::Comparison::{
    Diverged, Edited, Matches, NeverMatched, NewDefaults, Outdated, Repeats, RolledBack,
};
use super::*;

fn config(version: usize) -> Config {
    let text = format!(
        "[instance.web]\nvirtual_router_id = {version}\ninterface = \"eth0\"\n\
         virtual_ipaddress = [\"192.0.2.1/24\"]\n"
    );
    document::parse_toml("cluster.toml", &text).0.unwrap()
}

fn file(version: usize) -> Contents {
    Contents { config: Some(Arc::new(config(version))), ..Contents::default() }
}

fn with_quorum(version: usize, quorum: QuorumSetting) -> Contents {
    Contents { settings: Settings { timing: None, quorum: Some(quorum) }, ..file(version) }
}

struct Host {
    state: State,
    running: Settings,
    last_match: Option<LastMatch>,
}

impl Host {
    fn after(versions: impl IntoIterator<Item = usize>) -> Self {
        let running = Settings::OF_NEW_CLUSTER;
        let mut host = Self { state: State::default(), running, last_match: None };
        versions.into_iter().for_each(|version| host.apply(version));
        host
    }

    fn apply(&mut self, version: usize) {
        self.apply_config(config(version));
    }

    fn apply_config(&mut self, config: Config) {
        let command = Command::apply_whole(config, None, Note::default());
        self.state.apply(self.state.applied + 1, &Entry { at_unix_ms: 0, command });
    }

    fn compare(&mut self, file: &Contents) -> Comparison {
        let record = self.last_match.get_or_insert_with(|| LastMatch::assume(file, &self.state));
        record.compare(file, &self.state, self.running)
    }
}

#[test]
fn an_edit_counts_only_while_the_cluster_is_unchanged() {
    let mut host = Host::after([1]);
    assert_eq!([1, 2].map(|version| host.compare(&file(version))), [Matches, Edited]);
    host.apply(3);
    let found = [1, 2, 3, 2].map(|version| host.compare(&file(version)));
    assert_eq!(found, [Outdated, Diverged, Matches, Edited]);
}

#[test]
fn a_late_reload_does_not_repeat_an_edit_that_was_rolled_back() {
    let mut host = Host::after([1]);
    host.compare(&file(1));
    host.apply(2);
    host.apply(1);
    assert_eq!(host.compare(&file(1)), Matches);
    assert_eq!([2, 3].map(|version| host.compare(&file(version))), [Repeats, Edited]);
    host.compare(&file(2));
    assert_eq!(host.last_match.unwrap().base(), Some(&file(2)));
}

/// The file of `version`, with an edit of another setting.
fn with_priority(version: usize) -> Contents {
    let mut config = config(version);
    config.instances.values_mut().for_each(|instance| instance.priority = Some(7));
    Contents { config: Some(Arc::new(config)), ..Contents::default() }
}

#[test]
fn a_file_that_is_corrected_after_a_rollback_is_an_edit() {
    let mut host = Host::after([1, 2]);
    host.compare(&file(2));
    host.apply(1);
    let files = [file(2), with_priority(2), file(3), with_priority(2), file(2)];
    let found = files.map(|file| host.compare(&file));
    assert_eq!(found, [Outdated, RolledBack, Edited, Repeats, Repeats]);
}

#[test]
fn a_correction_of_one_setting_does_not_bring_the_others_back() {
    let mut host = Host::after([1]);
    host.apply_config(Config::clone(&with_priority(2).config.unwrap()));
    host.compare(&with_priority(2));
    host.apply(1);
    let found = [with_priority(3), file(2), file(3)].map(|file| host.compare(&file));
    assert_eq!(found, [RolledBack, RolledBack, Edited]);
}

#[test]
fn a_file_that_missed_the_rolled_back_change_does_not_bring_it_back_with_another_edit() {
    let mut host = Host::after([1]);
    host.compare(&file(1));
    [2, 1].into_iter().for_each(|version| host.apply(version));
    assert_eq!([2, 1].map(|version| host.compare(&with_priority(version))), [Repeats, Edited]);
}

#[test]
fn a_value_that_was_taken_back_can_be_forced_unless_the_file_lacks_another_change() {
    let mut host = Host::after([1]);
    host.compare(&file(1));
    let set_and_take_back = |host: &mut Host, version| {
        host.apply_config(Config::clone(&with_priority(version).config.unwrap()));
        host.apply(version);
    };
    set_and_take_back(&mut host, 1);
    assert_eq!(host.compare(&with_priority(1)), Repeats);
    host.apply(2);
    set_and_take_back(&mut host, 2);
    assert_eq!([1, 2].map(|version| host.compare(&with_priority(version))), [Diverged, Repeats]);
    assert_eq!(host.compare(&with_priority(3)), RolledBack);
}

#[test]
fn a_correction_does_not_undo_a_change_that_followed_the_rollback() {
    let mut host = Host::after([1, 2]);
    host.compare(&file(2));
    [1, 4].into_iter().for_each(|version| host.apply(version));
    assert_eq!(host.compare(&file(3)), Diverged);
    host.apply(1);
    assert_eq!(host.compare(&with_priority(2)), RolledBack);
}

#[test]
fn a_file_that_has_the_clusters_change_too_is_an_edit() {
    let mut host = Host::after([1]);
    host.compare(&file(1));
    host.apply(2);
    assert_eq!([1, 2].map(|version| host.compare(&with_priority(version))), [Diverged, Edited]);
}

#[test]
fn an_edit_can_be_undone_in_the_file() {
    let mut host = Host::after([1, 2]);
    assert_eq!([2, 1].map(|version| host.compare(&file(version))), [Matches, Edited]);
}

#[test]
fn a_file_without_a_record_is_judged_by_the_history() {
    assert_eq!(Host::after([1, 2]).compare(&file(1)), Outdated);
    assert_eq!(Host::after([1, 2]).compare(&file(3)), NeverMatched);
    assert_eq!(Host::after(1..REVISIONS_KEPT + 9).compare(&file(1)), Comparison::Unknown);
    let mut was_down = Host::after([]);
    was_down.compare(&file(1));
    (1..3).for_each(|version| was_down.apply(version));
    assert_eq!(was_down.compare(&file(1)), Outdated);
    assert_eq!(Host::after([1]).compare(&with_quorum(1, QuorumSetting::Fixed)), NeverMatched);
}

#[test]
fn a_file_without_a_configuration_neither_gains_nor_loses_a_match() {
    let mut host = Host::after([1]);
    let files = [Contents::default(), file(2), file(1), Contents::default(), file(2)];
    let found = files.map(|file| host.compare(&file));
    assert_eq!(found, [Matches, NeverMatched, Matches, Matches, Edited]);
}

#[test]
fn a_setting_conflicts_only_if_the_file_has_it() {
    let mut host = Host::after([1]);
    host.compare(&file(1));
    assert_eq!(host.compare(&with_quorum(1, QuorumSetting::Fixed)), Edited);
    assert_eq!(host.compare(&with_quorum(1, QuorumSetting::Auto)), Matches);
    host.running.quorum = Some(QuorumSetting::Dynamic);
    assert_eq!(host.compare(&with_quorum(1, QuorumSetting::Auto)), Outdated);
    assert_eq!(host.compare(&with_quorum(2, QuorumSetting::Auto)), Diverged);
    assert_eq!(host.compare(&file(2)), Edited);
}

#[test]
fn a_file_from_before_the_defaults_of_its_checks_is_no_edit() {
    let with = |version, check: &str| {
        let server = format!(
            "[[virtual_server]]\naddress = '192.0.2.1:80'\ncheck = {check}\nreal_server = ['10.0.0.1:80']"
        );
        document::parse_toml("", &(document::to_toml(&config(version)) + &server)).0.unwrap()
    };
    let stored = |version| with(version, "{ type = 'http', status_code = ['200-299'], fall = 1 }");
    let contents = |config| Contents { config: Some(Arc::new(config)), ..Contents::default() };
    let [untouched, edited] = [1, 2].map(|version| contents(with(version, "'http'")));
    for has_matched in [true, false] {
        let mut host = Host::after([]);
        host.apply_config(stored(1));
        if has_matched {
            assert_eq!(host.compare(&contents(stored(1))), Matches);
        }
        assert_eq!([&untouched, &edited].map(|file| host.compare(file)), [NewDefaults, Edited]);
        host.apply_config(stored(3));
        assert_eq!(host.compare(&untouched), Outdated);
        host.last_match = None;
        assert_eq!(host.compare(&untouched), Outdated);

        host.apply_config(with(1, "'http'"));
        assert_eq!(host.compare(&untouched), Matches);
        assert_eq!(host.compare(&contents(stored(1))), Edited, "the former behaviour, written");
    }
}
