//! Groups the commands in `leasehold --help` by task. clap can only print them as a single list.

use clap::Command;
use leasehold_daemon::support::out;

use crate::support::sheet::{Sheet, Tone};

/// The help wraps at this width, or at the terminal's width if that is smaller.
pub(crate) const MAX_WIDTH: usize = 100;

const FIRST_STEPS: &str = "  Watch failovers on this machine, and leave nothing behind:
    leasehold demo
  Serve a VIP from your own hosts:
    leasehold setup HOST... --vip ADDRESS
";

/// Each heading with its commands, in the order of the help.
const GROUPS: [(&str, &[&str]); 8] = [
    (
        "Every day",
        &[
            "status",
            "explain",
            "events",
            "edit",
            "check",
            "diff",
            "reload",
            "rollback",
            "ok-to-stop",
        ],
    ),
    (
        "Maintain",
        &["drain", "undrain", "move", "unpin", "pause", "resume", "silence", "wait", "upgrade"],
    ),
    (
        "Configure",
        &[
            "apply", "confirm", "history", "export", "instance", "vs", "rs", "script", "endpoint",
            "global", "timing",
        ],
    ),
    ("Monitor", &["health", "alert", "ipvs", "bfd"]),
    (
        "Set up",
        &[
            "setup",
            "secret",
            "migrate",
            "import",
            "run",
            "init",
            "token",
            "join",
            "realserver",
            "static-pod",
            "uninstall",
        ],
    ),
    ("Manage members", &["member", "quorum", "certificate", "ca", "leave"]),
    ("Repair", &["doctor", "bundle", "close", "recover", "rejoin", "overrule"]),
    ("Other", &["demo", "completion", "manual", "help"]),
];

/// The description of `help`, a subcommand that clap adds only when it parses the arguments.
const HELP_ABOUT: &str = "Print this message, or the help of a command";

/// Replaces the list of commands in the top-level help with the groups.
pub(crate) fn group_commands(command: Command) -> Command {
    let columns = out::terminal_columns().map_or(MAX_WIDTH, |columns| columns.min(MAX_WIDTH));
    let header = command.get_styles().get_header();
    let names = GROUPS.iter().flat_map(|(_, names)| *names);
    let name_width = names.map(|name| name.len()).max().unwrap_or(0);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    template += &format!("{header}First steps:{header:#}\n{FIRST_STEPS}\n");
    for (heading, names) in GROUPS {
        let mut sheet = Sheet::with_width(columns);
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about);
            let about = about.map_or_else(|| HELP_ABOUT.to_owned(), ToString::to_string);
            sheet.with_margin(&format!("  {name:name_width$}  "), Tone::Plain, &about);
        }
        template += &format!("{header}{heading}:{header:#}\n{}\n", sheet.text);
    }
    template += &format!("{header}Options:{header:#}\n{{options}}");
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Arguments;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let mut command = Arguments::command();
        command.build();
        let visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.to_vec()).collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn the_help_has_usage_groups_and_options() {
        let help = group_commands(Arguments::command()).render_help().to_string();
        for part in [
            "Usage: leasehold",
            ">\n\nFirst steps:",
            "ADDRESS\n\nEvery day:\n  status       Show",
            "--data-dir",
        ] {
            assert!(help.contains(part), "{part:?} is missing from:\n{help}");
        }
        assert!(!help.contains("Commands:"), "{help}");
    }
}
