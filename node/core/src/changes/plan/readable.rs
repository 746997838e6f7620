//! Keeps a default from blocking changes and exports during an upgrade.

use leasehold_model::{Config, PoolCheck, VirtualServer};
use leasehold_node_config::document;
use leasehold_raft_core::state::{LAST_SERVER_GRACE, State};

const GRACE_LEFT_OUT: &str = "warning: a member runs an earlier version, so the checks do not get \
    last_server_grace_ms = 5000, which is also the default; apply that again after the upgrade";

/// `config` without the default `last_server_grace_ms` while a member can't read that setting, and a
/// warning, since the value may have been written. Any other value stays, so that the change is
/// refused. `None` if nothing is left out.
#[must_use]
pub fn without_unreadable_defaults(config: &Config, state: &State) -> Option<(Config, String)> {
    if state.common_format() >= LAST_SERVER_GRACE {
        return None;
    }
    let has_default = |server: &&VirtualServer| {
        let grace_ms = server.check.as_ref().and_then(|check| check.last_server_grace_ms);
        grace_ms == Some(PoolCheck::USUAL_GRACE_MS)
    };
    let mut readable = None;
    for mut server in config.virtual_servers.iter().filter(has_default).cloned() {
        server.check.iter_mut().for_each(|check| check.last_server_grace_ms = None);
        readable.get_or_insert_with(|| config.clone()).virtual_servers.put(server);
    }
    Some((readable?, GRACE_LEFT_OUT.to_owned()))
}

/// The export of `config`. While a member can't read `last_server_grace_ms`, it lacks that key, and
/// [`without_unreadable_defaults`] undoes what that means.
#[must_use]
pub fn readable_toml(config: &Config, state: &State) -> String {
    let mut readable = config.clone();
    if state.common_format() < LAST_SERVER_GRACE {
        for server in &config.virtual_servers {
            let Some(check) = &server.check else { continue };
            let last_server_grace_ms = document::unwritten_grace(check, server.end_connections);
            let check = Some(PoolCheck { last_server_grace_ms, ..*check.clone() }.into());
            readable.virtual_servers.put(VirtualServer { check, ..server.clone() });
        }
    }
    document::to_toml(&readable)
}

#[cfg(test)]
mod tests {
    use leasehold_raft_core::state::{Command, FORMAT};

    use super::super::tests::{WEB, read};
    use super::*;
    use crate::fixtures::directors;

    #[test]
    fn an_export_during_an_upgrade_has_no_new_key_and_changes_nothing() {
        let stored = read(&format!("{WEB}check = {{ type = 'http', last_server_grace_ms = 0 }}"));
        for (format, has_key) in [(12, false), (FORMAT, true)] {
            let state = State { members: directors(2, format), ..State::default() };
            let export = readable_toml(&stored, &state);
            assert_eq!(export.contains("last_server_grace_ms"), has_key);
            let (readable, _) = without_unreadable_defaults(&read(&export), &state).unzip();
            assert_eq!(readable.unwrap_or_else(|| read(&export)), stored);
        }
    }

    #[test]
    fn during_an_upgrade_the_usual_grace_is_left_out_with_a_warning_and_no_other() {
        let format_of = |check: &str, members| {
            let state = State { members: directors(2, members), ..State::default() };
            let written = read(&format!("{WEB}check = {check}"));
            let (readable, warning) = without_unreadable_defaults(&written, &state).unzip();
            let config = readable.unwrap_or(written);
            let command = Command::Apply { config: config.into(), if_revision: None, note: None };
            (command.format(), warning.is_some())
        };
        assert_eq!(format_of("'http'", 12), (12, true));
        assert_eq!(format_of("'tcp'", 12), (12, false));
        assert_eq!(format_of("'http'", FORMAT), (13, false));
        assert_eq!(format_of("{ type = 'http', last_server_grace_ms = 5000 }", 12), (12, true));
        assert_eq!(format_of("{ type = 'http', last_server_grace_ms = 9000 }", 12), (13, false));
    }
}
