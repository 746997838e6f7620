//! Decides who runs the scripts, and keeps each director's own tracked commands.

use leasehold_model::Script;

use super::{Files, Merge, SAME};
use crate::keepalived::Includes;
use crate::keepalived::report::Pos;

/// keepalived runs scripts as this user if it exists, and otherwise as root.
const DEFAULT_USER: &str = "keepalived_script";

impl Merge<'_> {
    /// Writes keepalived's default user into the configuration, whose own default is never root.
    pub(super) fn script_user(&mut self, files: &Files<'_>, machine: &dyn Includes) {
        let slot = &mut self.config.global.alerts.script_user;
        let first = files.iter().find_map(|(_, file)| file.script_without_user);
        let Some(at) = first.filter(|_| slot.is_none()) else { return };
        if files.iter().any(|(_, file)| file.script_security) {
            // Naming the user would switch the scripts off on a director that lacks it.
            let message =
                format!("no script_user: scripts run as {DEFAULT_USER}, or else as nobody");
            return self.report.warn(at, message, "keepalived runs none of them without that user");
        }
        let (user, hint) = if machine.has_user(DEFAULT_USER) {
            (DEFAULT_USER, "a director without that user runs none of them")
        } else {
            ("root", "root skips a script that another user can change")
        };
        *slot = Some(user.to_owned());
        let message = format!("no script_user: scripts run as {user}, as in keepalived");
        self.report.warn(at, message, hint);
    }

    /// Refuses the scripts of `key` if two files both have some, and run them as different users.
    pub(super) fn compare_users<'s>(
        &mut self,
        key: &str,
        scripts: [impl IntoIterator<Item = &'s Script>; 2],
        [first, other]: [Pos; 2],
    ) {
        let who = |one: &'s Script| (&one.user, &one.group);
        let [mut mine, mut theirs] =
            scripts.map(|all| all.into_iter().map(who).collect::<Vec<_>>());
        mine.dedup();
        theirs.dedup();
        if !theirs.is_empty() && !mine.is_empty() && mine != theirs {
            let message =
                format!("{key} has another user or group at {}", self.report.place(first));
            self.report.error(other, message, SAME);
        }
    }

    /// Keeps the command of a `vrrp_script` that differs from the first file's.
    pub(super) fn own_commands(&mut self, files: &Files<'_>) {
        for (node, file) in files {
            let Some(node) = node else { continue };
            for own in file.scripts.iter().filter(|own| !own.broken) {
                let command = &own.value.script.command;
                if let Some(merged) = self.config.scripts.get_mut(&own.name)
                    && merged.script.command != *command
                {
                    merged.script_at.insert((*node).to_owned(), command.clone());
                    let at = own.places.find("script").unwrap_or(own.at);
                    self.note(&["script", &own.name, "script_at", node], at);
                }
            }
        }
    }
}
