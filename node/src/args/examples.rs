//! The examples in `--help` and in the manual pages. Each example is a paragraph of `examples.txt`:
//! a caption and a command line.

use std::sync::LazyLock;

use clap::Command;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Example {
    pub(crate) caption: &'static str,
    pub(crate) line: &'static str,
}

static EXAMPLES: LazyLock<Vec<Example>> = LazyLock::new(|| {
    let paragraphs = include_str!("examples.txt").trim_end().split("\n\n");
    let all = paragraphs.filter_map(|paragraph| paragraph.split_once('\n'));
    all.map(|(caption, line)| Example { caption, line }).collect()
});

/// The examples of the command with this path, such as `leasehold member list`.
pub(crate) fn of(path: &str) -> impl Iterator<Item = Example> {
    EXAMPLES.iter().copied().filter(move |example| {
        example.line.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    })
}

/// Appends the examples to the help of every command that has no subcommands.
pub(crate) fn add_to_help(command: Command) -> Command {
    let path = command.get_name().to_owned();
    add(command, &path)
}

fn add(command: Command, path: &str) -> Command {
    if command.has_subcommands() {
        return command.mut_subcommands(|subcommand| {
            let path = format!("{path} {}", subcommand.get_name());
            add(subcommand, &path)
        });
    }
    let mut help = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    help.push_str("Examples:");
    help.extend(of(path).map(|example| format!("\n  {}\n    {}", example.caption, example.line)));
    command.after_help(help)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::args::Arguments;

    fn undocumented(command: &Command, path: &str) -> Vec<String> {
        let without_help = command.get_arguments().filter(|arg| arg.get_help().is_none());
        let mut faults: Vec<_> =
            without_help.map(|arg| format!("{path}: no help for {}", arg.get_id())).collect();
        if of(path).next().is_none() {
            faults.push(format!("{path}: no example in examples.txt"));
        }
        for subcommand in command.get_subcommands().filter(|child| !child.is_hide_set()) {
            faults.extend(undocumented(subcommand, &format!("{path} {}", subcommand.get_name())));
        }
        faults
    }

    #[test]
    fn every_argument_has_help_and_every_command_an_example() {
        assert_eq!(undocumented(&Arguments::command(), "leasehold"), [""; 0]);
    }

    #[test]
    fn every_example_is_a_valid_command() {
        for Example { line, .. } in of("leasehold") {
            let words = line.split(' ').take_while(|word| *word != ">");
            assert!(Arguments::try_parse_from(words).is_ok(), "{line}");
        }
    }
}
