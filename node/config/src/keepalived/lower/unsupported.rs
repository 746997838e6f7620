//! Warns of keywords that have no effect: unknown, unsupported, or in the wrong block.

use std::collections::BTreeMap;

use super::Lower;
use super::check::{CHECKERS, CONNECTION, is_ignored_in};
use crate::document::checks::Kind;
use crate::keepalived::keywords::{self, Block, Status};
use crate::keepalived::report::Pos;
use crate::keepalived::syntax::Statement;

impl Lower<'_> {
    /// Reports a top-level block inside another block. This finds a missing `}` even if a stray `}`
    /// further down balances the braces.
    fn is_misplaced(&mut self, block: Block, statement: &Statement) -> bool {
        let name = statement.name();
        let misplaced = statement.block.is_some()
            && keywords::find(block, name).is_none()
            && keywords::find(Block::Root, name).is_some();
        if misplaced {
            let message = format!("`{name}` is not allowed inside {block}");
            self.report.error(statement.keyword.at, message, "check for a missing `}` above it");
        }
        misplaced
    }

    /// Warns of the keywords that are unknown or unsupported in `block`.
    pub(super) fn warn_unsupported<'s>(
        &mut self,
        block: Block,
        statements: impl IntoIterator<Item = &'s Statement>,
    ) {
        let mut groups: BTreeMap<&str, Vec<Pos>> = BTreeMap::new();
        for statement in statements {
            if self.is_misplaced(block, statement) {
                continue;
            }
            groups.entry(&statement.keyword.text).or_default().push(statement.keyword.at);
        }
        for (name, places) in groups {
            if self.report.diagnostics.is_full_of_warnings() {
                // The report is full: one more warning marks it as truncated.
                return self.report.warn(
                    places[0],
                    "more keywords are ignored, but are not listed",
                    "",
                );
            }
            let (message, hint) = match keywords::find(block, name) {
                Some(known) if known.status == Status::Supported => continue,
                Some(known) => (known.warning(), None),
                None => {
                    (format!("unknown keyword `{name}` is ignored"), keywords::suggest(block, name))
                }
            };
            for at in places {
                self.report.warn(at, &message, hint.as_deref().unwrap_or_default());
            }
        }
    }

    /// Warns of keywords without effect in health checks. `reals` has the lines of all real servers
    /// in the file.
    pub(super) fn warn_unsupported_in_checks<'s>(&mut self, reals: &[&'s Statement]) {
        let mut common: Vec<&'s Statement> = Vec::new();
        let mut pages: Vec<&'s Statement> = Vec::new();
        for (name, kind) in CHECKERS {
            let checks = reals.iter().filter(|line| line.name() == name);
            let lines: Vec<&'s Statement> =
                checks.flat_map(|check| check.block.iter().flatten()).collect();
            let is_own = |line: &&Statement| {
                own_block(kind)
                    .is_some_and(|block| keywords::find(block, &line.keyword.text).is_some())
            };
            let (own, rest): (Vec<_>, Vec<_>) = lines.into_iter().partition(is_own);
            let (idle, rest): (Vec<_>, Vec<_>) = rest.into_iter().partition(|line| {
                line.name() == "nb_get_retry" || is_ignored_in(kind, line.name())
            });
            self.warn_ignored(name, &idle);
            common.extend(rest);
            let nested = own.iter().flat_map(|line| line.block.iter().flatten());
            match kind {
                Kind::Http => pages.extend(nested),
                Kind::Smtp => self.warn_unsupported_in_smtp_hosts(nested, &mut common),
                Kind::Tcp | Kind::Dns | Kind::Udp | Kind::Ping | Kind::Misc | Kind::File => {}
            }
            if let Some(block) = own_block(kind) {
                self.warn_unsupported(block, own);
            }
        }
        self.warn_unsupported(Block::Checker, common);
        self.warn_unsupported(Block::Url, pages);
    }

    fn warn_unsupported_in_smtp_hosts<'s>(
        &mut self,
        nested: impl Iterator<Item = &'s Statement>,
        common: &mut Vec<&'s Statement>,
    ) {
        let (idle, rest): (Vec<_>, Vec<_>) = nested.partition(|line| {
            let name = line.name();
            let known = keywords::find(Block::Checker, name).is_some();
            known && (!CONNECTION.contains(&name) || name == "connect_timeout")
        });
        self.warn_ignored("host", &idle);
        common.extend(rest);
    }

    /// Warns of keywords that are valid elsewhere but have no effect in `block`.
    fn warn_ignored(&mut self, block: &str, lines: &[&Statement]) {
        for line in lines {
            let name = line.name();
            let (why, hint) = match (block, name) {
                (_, "nb_get_retry") => {
                    let value = line.arguments.first().map_or("1", |word| word.text.as_str());
                    (
                        ", as in keepalived 2: it belongs in HTTP_GET",
                        format!("write retry {value} instead"),
                    )
                }
                ("host", _) => {
                    (": it applies to the whole check", "move it to SMTP_CHECK".to_owned())
                }
                ("PING_CHECK", _) => (": ICMP has no ports", "remove it".to_owned()),
                (_, _) => (", as in keepalived", "remove it".to_owned()),
            };
            let message = format!("`{name}` has no effect in {block}{why}");
            self.report.warn(line.keyword.at, message, &hint);
        }
    }
}

/// The section of the keyword table that is specific to this kind of check.
fn own_block(kind: Kind) -> Option<Block> {
    match kind {
        Kind::Tcp | Kind::Ping => None,
        Kind::Http => Some(Block::Http),
        Kind::Smtp => Some(Block::Smtp),
        Kind::Dns => Some(Block::Dns),
        Kind::Udp => Some(Block::Udp),
        Kind::Misc => Some(Block::Misc),
        Kind::File => Some(Block::FileCheck),
    }
}
