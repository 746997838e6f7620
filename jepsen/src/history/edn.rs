//! Writes a history in the format that Jepsen's tools read: one EDN map per line.
//!
//! Two things differ from the JSON lines, following Jepsen's conventions. Time counts from the
//! first operation. Every nemesis operation has the type `:info`, both its invocation and its
//! completion.

use std::fmt::Write as _;

use super::{F, Fault, Kind, Op, Outcome, Process, Version};

/// Formats a history as one EDN map per line.
#[must_use]
pub fn to_edn(history: &[Op]) -> String {
    let began_ns = history.first().map_or(0, |op| op.time_ns);
    let mut out = String::new();
    for op in history {
        line(&mut out, op, began_ns).expect("writing to a string can't fail");
    }
    out
}

fn line(out: &mut String, op: &Op, began_ns: u64) -> std::fmt::Result {
    let process = match op.process {
        Process::Client(number) => number.to_string(),
        Process::Nemesis => ":nemesis".to_owned(),
    };
    let kind = match op.process {
        Process::Client(_) => op.kind,
        Process::Nemesis => Kind::Info,
    };
    write!(
        out,
        "{{:index {} :time {} :process {process} :type :{} :f :{} :value {}",
        op.index,
        op.time_ns.saturating_sub(began_ns),
        kind.name(),
        op.f.name(),
        value(&op.f),
    )?;
    for (key, extra) in extras(&op.f) {
        write!(out, " :{key} {extra}")?;
    }
    if let Some(error) = &op.error {
        write!(out, " :error {}", text(error))?;
    }
    out.push_str("}\n");
    Ok(())
}

fn value(f: &F) -> String {
    match f {
        F::Read(read) => read.found.map_or_else(|| "nil".to_owned(), version),
        F::Write(write) => write.value.to_string(),
        F::Cas(cas) => format!("[{} {}]", cas.if_revision, cas.value),
        F::Provisional(change) => format!("[{} {}]", change.earlier.value, change.value),
        F::Get(get) => text(&get.vip.to_string()),
        F::Command(command) => list(&command.words),
        F::Start(fault) | F::Stop(fault) => self::fault(fault),
        F::Voters(voters) => list(&voters.voters),
    }
}

/// Extra map keys for the fields that do not fit into Jepsen's `:value`.
fn extras(f: &F) -> Vec<(&'static str, String)> {
    match f {
        F::Read(read) => read.local.iter().map(|node| ("local", text(node))).collect(),
        F::Write(write) => {
            write.revision.iter().map(|number| ("revision", number.to_string())).collect()
        }
        F::Cas(cas) => cas.revision.iter().map(|number| ("revision", number.to_string())).collect(),
        F::Provisional(change) => {
            change.successor.iter().map(|next| ("successor", version(*next))).collect()
        }
        F::Get(get) => get.by.iter().map(|by| ("by", text(by))).collect(),
        F::Command(command) => command.node.iter().map(|node| ("node", text(node))).collect(),
        F::Start(_) | F::Stop(_) | F::Voters(_) => Vec::new(),
    }
}

fn version(version: Version) -> String {
    format!("[{} {}]", version.revision, version.value)
}

fn fault(fault: &Fault) -> String {
    let mut out =
        format!("{{:id {} :kind {} :nodes {}", fault.id, text(&fault.kind), list(&fault.nodes));
    match &fault.outcome {
        None => {}
        Some(Outcome::Installed) => out.push_str(" :outcome :installed"),
        Some(Outcome::Skipped { reason }) => {
            out.push_str(" :outcome :skipped :reason ");
            out.push_str(&text(reason));
        }
        Some(Outcome::Indeterminate { reason }) => {
            out.push_str(" :outcome :indeterminate :reason ");
            out.push_str(&text(reason));
        }
    }
    if !fault.detail.is_empty() {
        out.push_str(" :detail ");
        out.push_str(&text(&fault.detail));
    }
    out.push('}');
    out
}

fn list(words: &[String]) -> String {
    let words: Vec<String> = words.iter().map(|word| text(word)).collect();
    format!("[{}]", words.join(" "))
}

/// Quotes text as an EDN string (github.com/edn-format/edn, "Strings"), escaping or replacing
/// control characters.
fn text(plain: &str) -> String {
    let mut out = String::from("\"");
    for character in plain.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            control if control.is_control() => out.push('\u{fffd}'),
            plain => out.push(plain),
        }
    }
    out.push('"');
    out
}
