//! Reads the command lines of scripts, and the user that runs them. Commands use C escapes.

use leasehold_model::Script;

use super::Lower;
use super::value::shell_join;
use crate::keepalived::report::Pos;
use crate::keepalived::syntax::{Statement, Word};

const QUOTES: &str = "put quotes around a command and its arguments";

/// A user and an optional group.
type RunAs = (String, Option<String>);

impl Lower<'_> {
    /// Reads `COMMAND [USER [GROUP]]`. Warns about a line like `notify /bin/up now`, because
    /// keepalived treats `now` as a user name, not as an argument.
    pub(super) fn notify_script(&mut self, line: &Statement) -> Option<Script> {
        self.no_block(line);
        let first = self.first_argument(line, "give the path of a program")?;
        let (command, who) = match &line.arguments[1..] {
            [_, _, _, ..] if !has_arguments_inside(first) => (self.command(line)?, None),
            [] => (self.runnable_command(first.unescaped(), first.at), None),
            [user, rest @ ..] => {
                if !has_arguments_inside(first) || rest.len() > 1 {
                    let message = format!(
                        "{} is treated as the user that runs {}, not as an argument",
                        user.text, first.text
                    );
                    self.report.warn(user.at, message, QUOTES);
                }
                let who = (user.text.clone(), rest.first().map(|group| group.text.clone()));
                (self.runnable_command(first.unescaped(), first.at), Some(who))
            }
        };
        // The reader of a FIFO has no time limit.
        if !line.name().ends_with("fifo_script") && !is_plain_tool(&command) {
            self.first_notify_script.get_or_insert(line.keyword.at);
        }
        Some(self.script(command, who, line.keyword.at))
    }

    /// Reads the `script` of a `vrrp_script`. A user and group may follow the quoted command.
    /// keepalived ignores them, but Leasehold applies them, because the script would otherwise run
    /// as root.
    pub(super) fn tracked_command(&mut self, line: &Statement) -> (String, Option<RunAs>) {
        if let [first, user, rest @ ..] = line.arguments.as_slice()
            && has_arguments_inside(first)
            && user.text.starts_with(|c: char| c.is_alphabetic() || c == '_')
        {
            self.no_block(line);
            let message = format!(
                "Leasehold runs the script as user {}; keepalived would ignore a user name after \
                 the command",
                user.text
            );
            let hint = "put the user in a `user` line, and arguments inside the quotes";
            self.report.warn(user.at, message, hint);
            let who = (user.text.clone(), rest.first().map(|group| group.text.clone()));
            return (self.runnable_command(first.unescaped(), first.at), Some(who));
        }
        (self.command(line).unwrap_or_default(), None)
    }

    /// Reads a line that has only a command. keepalived uses only the first word, which may be
    /// quoted.
    pub(super) fn command(&mut self, line: &Statement) -> Option<String> {
        self.no_block(line);
        let first = self.first_argument(line, "give the path of a program")?;
        let mut command = first.unescaped();
        match line.arguments.get(1) {
            None => {}
            Some(extra) if has_arguments_inside(first) => {
                let message = "the text after the quoted command is ignored, as in keepalived";
                self.report.warn(extra.at, message, QUOTES);
            }
            Some(extra) => {
                let message = format!(
                    "Leasehold passes these arguments to {command}; keepalived passes arguments \
                     only if they are inside the quotes with the command"
                );
                self.report.warn(extra.at, message, QUOTES);
                command =
                    shell_join(&line.arguments.iter().map(Word::unescaped).collect::<Vec<_>>());
            }
        }
        Some(self.runnable_command(command, first.at))
    }

    /// Rewrites two forms of command that only keepalived accepts: `</dev/tcp/...` and a relative
    /// path.
    fn runnable_command(&mut self, command: String, at: Pos) -> String {
        let program = command.split_whitespace().next().unwrap_or_default();
        let is_relative = program.contains('/')
            && program.starts_with(|c: char| c == '.' || c.is_ascii_alphanumeric());
        if program.starts_with("</") {
            // keepalived passes this command to sh, but `</dev/tcp/HOST/PORT` works only in bash.
            self.report.warn(at, "a command that begins with </ is run by /bin/bash", "");
            shell_join(&["/bin/bash".to_owned(), "-c".to_owned(), command])
        } else if is_relative {
            let message =
                format!("{program} is a relative path, which is resolved from the root directory");
            self.report.warn(at, message, "use an absolute path");
            format!("/{}", command.trim_start().trim_start_matches("./"))
        } else {
            command
        }
    }

    /// Makes a script that runs as `who`. Records the position of the first script without a user.
    pub(super) fn script(&mut self, command: String, who: Option<RunAs>, at: Pos) -> Script {
        if !is_plain_tool(&command) {
            self.first_script.get_or_insert(at);
        }
        if who.is_none() {
            self.without_user.get_or_insert(at);
        }
        let (user, group) = who.unzip();
        Script { command, user, group: group.flatten() }
    }
}

/// Whether the command only runs a standard program that ends at once and needs no environment.
fn is_plain_tool(command: &str) -> bool {
    const TOOLS: [&str; 10] =
        ["false", "ip", "killall", "logger", "pgrep", "pidof", "pkill", "test", "touch", "true"];
    let folders = ["/bin/", "/sbin/", "/usr/bin/", "/usr/sbin/"];
    let command = folders.iter().find_map(|folder| command.strip_prefix(folder)).unwrap_or(command);
    let is_known = command.split(' ').next().is_some_and(|program| TOOLS.contains(&program))
        || command.starts_with("systemctl is-active ")
        || command.starts_with("leasehold bfd ");
    is_known && !command.contains(['$', '`', ';', '&', '|'])
}

/// Whether the word is a command together with its arguments.
fn has_arguments_inside(word: &Word) -> bool {
    word.quoted || word.unescaped().contains(' ')
}
