//! Formats a plan for the terminal: `+` added, `-` removed, `~` changed.

use std::fmt;

use super::{Change, Move, Plan, Setting, Subject, What};
use crate::placement::FORECAST_ROUNDS;

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.changes.iter().try_for_each(|change| change.fmt(f))?;
        if self.changes.is_empty() {
            return writeln!(f, "nothing would change");
        }
        if self.moves.is_empty() && !self.more_moves {
            return writeln!(f, "nothing would move, based on the directors' current state");
        }
        writeln!(f, "would move, based on the directors' current state:")?;
        self.moves.iter().try_for_each(|moved| writeln!(f, "  {moved}"))?;
        if self.more_moves {
            writeln!(
                f,
                "  ... and more: the prediction stops after {FORECAST_ROUNDS} placement rounds"
            )?;
        }
        Ok(())
    }
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nobody = |name: &Option<String>| name.clone().unwrap_or_else(|| "nobody".to_owned());
        let Self { subject, name, from, to, why } = self;
        let subject = match subject {
            Subject::Instance => "",
            Subject::Vip => "VIP ",
        };
        write!(f, "{subject}{name}: {} -> {} ({why})", nobody(from), nobody(to))
    }
}

fn sign(what: What) -> char {
    match what {
        What::Added => '+',
        What::Removed => '-',
        What::Changed => '~',
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Change { kind, name, what, settings, real_servers } = self;
        write!(f, "{} {}", sign(*what), kind.replace('_', " "))?;
        if !name.is_empty() {
            write!(f, " {name}")?;
        }
        match what {
            // Show only the VIPs or the number of real servers, not every setting.
            What::Added | What::Removed => {
                let vips =
                    settings.iter().filter(|setting| setting.name.starts_with("virtual_ipaddress"));
                let vips: Vec<_> = vips
                    .filter_map(|vip| vip.after.as_ref().or(vip.before.as_ref()))
                    .cloned()
                    .collect();
                if !vips.is_empty() {
                    write!(f, ": {}", vips.join(", "))?;
                }
                if kind == "virtual_server" {
                    let many = if real_servers.len() == 1 { "" } else { "s" };
                    write!(f, ": {} real server{many}", real_servers.len())?;
                }
                writeln!(f)
            }
            What::Changed => {
                writeln!(f)?;
                settings.iter().try_for_each(|changed| setting(f, "    ", changed))?;
                real_servers.iter().try_for_each(|real| real_server(f, real))
            }
        }
    }
}

fn real_server(f: &mut fmt::Formatter<'_>, change: &Change) -> fmt::Result {
    writeln!(f, "    {} real server {}", sign(change.what), change.name)?;
    match change.what {
        What::Added | What::Removed => Ok(()),
        What::Changed => {
            change.settings.iter().try_for_each(|changed| setting(f, "        ", changed))
        }
    }
}

fn setting(f: &mut fmt::Formatter<'_>, indent: &str, changed: &Setting) -> fmt::Result {
    let Setting { name, before, after } = changed;
    match (before, after) {
        (Some(before), Some(after)) => writeln!(f, "{indent}{name}: {before} -> {after}"),
        (None, Some(after)) => writeln!(f, "{indent}{name}: + {after}"),
        (Some(before), None) => writeln!(f, "{indent}{name}: - {before}"),
        (None, None) => Ok(()),
    }
}
