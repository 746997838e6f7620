//! Reads the parts of a statement (name, value, block) and reports those that are malformed.
//!
//! In these functions, `read` parses a word. If that fails, `wanted` completes the error message:
//! "invalid priority 300: expected `wanted`".

use std::collections::BTreeSet;

use super::Lower;
use crate::keepalived::keywords::{self, Block};
use crate::keepalived::report::At;
use crate::keepalived::syntax::{Statement, Word};

impl Lower<'_> {
    /// Parses the statement's value into `slot`.
    pub(super) fn read_into<T>(
        &mut self,
        statement: &Statement,
        slot: &mut Option<At<T>>,
        wanted: &str,
        read: impl FnOnce(&str) -> Option<T>,
    ) {
        if let Some(value) = self.located(statement, wanted, read) {
            self.set(statement, slot, value);
        }
    }

    /// Stores a value in `slot`, with a warning if it replaces an earlier value.
    pub(super) fn set<T>(&mut self, statement: &Statement, slot: &mut Option<At<T>>, value: At<T>) {
        if slot.replace(value).is_some() {
            self.warn_repeated(statement, statement.name(), "last");
        }
    }

    /// Warns that `what` is repeated. `which` names the line that is used: "first" or "last".
    pub(super) fn warn_repeated(&mut self, statement: &Statement, what: &str, which: &str) {
        let message = format!("{what} is given twice: the {which} is used, as in keepalived");
        self.report.warn(statement.keyword.at, message, "remove one of them");
    }

    /// The argument of a keyword that takes exactly one.
    pub(super) fn argument<'s>(&mut self, statement: &'s Statement) -> Option<&'s Word> {
        let name = &statement.keyword.text;
        if let Some(extra) = statement.arguments.get(1) {
            let message = format!("{:?} after the value of {name} is ignored", extra.text);
            self.report.warn(extra.at, message, "write only one value");
        }
        if name != "vrrp_instance" {
            self.no_block(statement);
        }
        self.first_argument(statement, "")
    }

    /// Returns the first argument, or reports an error with `hint` if there is none.
    pub(super) fn first_argument<'s>(
        &mut self,
        statement: &'s Statement,
        hint: &str,
    ) -> Option<&'s Word> {
        if statement.arguments.is_empty() {
            self.report.error(
                statement.keyword.at,
                format!("{} has no value", statement.keyword.text),
                hint,
            );
        }
        statement.arguments.first()
    }

    /// The `NAME` in `KEYWORD NAME { ... }`.
    pub(super) fn block_name<'s>(&mut self, statement: &'s Statement) -> Option<&'s Word> {
        if let Some(extra) = statement.arguments.get(1) {
            let message = format!("{:?} after the name is ignored", extra.text);
            self.report.warn(extra.at, message, "use a single word");
        }
        let word = statement.arguments.first();
        if word.is_none() {
            let message = format!("{} has no name", statement.keyword.text);
            self.report.error(statement.keyword.at, message, "");
        }
        word
    }

    pub(super) fn no_block(&mut self, statement: &Statement) {
        if statement.block.is_some() {
            let message = format!("{} does not take a {{ }} block", statement.keyword.text);
            self.report.error(statement.keyword.at, message, "remove the braces");
        }
    }

    /// The statement's value with its position.
    pub(super) fn located<T>(
        &mut self,
        statement: &Statement,
        wanted: &str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Option<At<T>> {
        let word = self.argument(statement)?;
        Some(At { value: self.after(&statement.keyword, Some(word), wanted, read)?, at: word.at })
    }

    pub(super) fn value<T>(
        &mut self,
        statement: &Statement,
        wanted: &str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        self.located(statement, wanted, read).map(|found| found.value)
    }

    pub(super) fn text(&mut self, statement: &Statement) -> Option<String> {
        self.argument(statement).map(|word| word.text.clone())
    }

    /// The entry of `choices` that the value names, ignoring case.
    pub(super) fn choice<T: Copy>(
        &mut self,
        statement: &Statement,
        choices: &[(&str, T)],
    ) -> Option<T> {
        let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
        let read = |text: &str| choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
        self.value(statement, &format!("one of {}", names.join(", ")), read)
            .map(|(_, value)| *value)
    }

    /// Parses the word that follows `option` on a line, such as the `5` in `ttl 5`.
    pub(super) fn after<T>(
        &mut self,
        option: &Word,
        value: Option<&Word>,
        wanted: &str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let Some(word) = value else {
            self.report.error(option.at, format!("{} has no value", option.text), "");
            return None;
        };
        let value = read(&word.text);
        if value.is_none() {
            let message = format!("invalid {} {}: expected {wanted}", option.text, word.text);
            self.report.error(word.at, message, "");
        }
        value
    }

    /// A boolean with its position. The keyword alone means `on`.
    pub(super) fn flag(&mut self, statement: &Statement) -> Option<At<bool>> {
        if statement.arguments.is_empty() && statement.block.is_none() {
            return Some(At { value: true, at: statement.keyword.at });
        }
        self.located(statement, "on or off", crate::words::switch)
    }

    /// A boolean for a setting that is inherited when it is `None`.
    pub(super) fn switch(&mut self, statement: &Statement) -> Option<bool> {
        self.flag(statement).map(|flag| flag.value)
    }

    pub(super) fn is_on(&mut self, statement: &Statement) -> bool {
        self.switch(statement) == Some(true)
    }

    /// Reads `user USER [GROUP]`.
    pub(super) fn user(&mut self, statement: &Statement) -> Option<(String, Option<String>)> {
        self.no_block(statement);
        let user = self.first_argument(statement, "give a user and an optional group")?;
        Some((user.text.clone(), statement.arguments.get(1).map(|group| group.text.clone())))
    }

    /// Returns the lines of a block that take effect in keepalived. Drops unknown keywords. Warns
    /// about a repeated keyword, and drops the later lines if keepalived uses the first.
    pub(super) fn effective_lines<'s>(
        &mut self,
        block: Block,
        lines: &'s [Statement],
    ) -> Vec<&'s Statement> {
        let mut seen = BTreeSet::new();
        let counts = |statement: &&'s Statement| {
            let name = statement.name();
            // Inside a health check, keep unknown keywords: each kind of check has its own keyword
            // table.
            if block != Block::Checker && keywords::find(block, name).is_none() {
                return false;
            }
            if !keywords::is_supported(name) || seen.insert(name) {
                return true;
            }
            if keywords::keeps_first(block, name) {
                self.warn_repeated(statement, statement.name(), "first");
                return false;
            }
            let adds_up = statement.block.is_some()
                || ["real_server", "status_code", "regex_options"].contains(&name);
            // Which `state` counts depends on the values, so it has its own warning.
            if !adds_up && name != "state" {
                self.warn_repeated(statement, statement.name(), "last");
            }
            true
        };
        lines.iter().filter(counts).collect()
    }

    /// Whether the value is 0. If so, warns that it is treated as 1, keepalived's default.
    pub(super) fn is_zero_for_one(&mut self, statement: &Statement) -> bool {
        let Some(zero) = statement.arguments.first().filter(|word| word.text == "0") else {
            return false;
        };
        self.report.warn(
            zero.at,
            format!("{} 0 is treated as 1, as in keepalived", statement.name()),
            "write 1",
        );
        true
    }

    /// Whether an argument is an unfilled placeholder such as `<NETMASK>`; warns if so.
    pub(super) fn is_placeholder(&mut self, statement: &Statement) -> bool {
        let blank = |word: &&Word| word.text.starts_with('<') && word.text.ends_with('>');
        let Some(word) = statement.arguments.iter().find(blank) else { return false };
        let message = format!(
            "{} is an unfilled placeholder, so {} is ignored",
            word.text, statement.keyword.text
        );
        self.report.warn(word.at, message, "give a value, or remove the line");
        true
    }

    pub(super) fn block<'s>(&mut self, statement: &'s Statement) -> Option<&'s [Statement]> {
        if statement.block.is_none() {
            let name = &statement.keyword.text;
            self.report.error(
                statement.keyword.at,
                format!("{name} has no {{ }} block"),
                "add the missing `{`",
            );
        }
        statement.block.as_deref()
    }
}
