//! Generates `docs/reference/keepalived.md` from the keyword table.

use std::fmt::Write;

use crate::keepalived::keywords::{self, Block, Status};

const HEAD: &str = "\
# keepalived's keywords

<!-- Made from node/config/src/keepalived/keywords; a test compares. Do not edit. -->

This page lists every keyword of keepalived.conf, and what Leasehold does with it.

- [Migrating from keepalived](../guides/migrating.md) has the steps of a migration, and the way back.
- [Import and export](importing.md) says how files are merged, and how includes and scripts work.
";

/// The documentation of every keyword.
#[must_use]
pub fn to_markdown() -> String {
    let mut out = HEAD.to_owned();
    let all: Vec<_> = keywords::all().collect();
    let count = |status| all.iter().filter(|keyword| keyword.status == status).count();
    let names: std::collections::BTreeSet<&str> = all.iter().map(|keyword| keyword.name).collect();
    let served = count(Status::Supported);
    let later = count(Status::NotYet);
    let never = count(Status::NotApplicable);
    let _ = write!(
        out,
        "\n## Keywords\n\nThe tables list {} keywords, some in several blocks: {served} entries \
         are supported, {later} are not supported yet, and {never} are not applicable.\n",
        names.len(),
    );
    let mut last: Option<Block> = None;
    for keyword in all {
        if last != Some(keyword.block) {
            let _ = write!(out, "\n## {}\n\n", keyword.block);
            out.push_str("| keyword | status | what happens |\n| --- | --- | --- |\n");
            last = Some(keyword.block);
        }
        let _ = writeln!(out, "| `{}` | {} | {} |", keyword.name, keyword.status, keyword.note);
    }
    out
}
