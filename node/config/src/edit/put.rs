//! Applies one assignment of the command line to the tree.

use std::collections::BTreeMap;
use std::net::IpAddr;

use leasehold_model::{Instance, Route, Rule};

use super::schema::{Kind, Plain, Short, Table};
use super::tree::{Node, Value};
use super::value;
use crate::{Diagnostic, document};

/// What an argument does to a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    /// `KEY=VALUE`
    Set,
    /// `KEY=`
    Unset,
    /// `KEY+=VALUE`
    Add,
    /// `KEY-=VALUE`
    Remove,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) path: Vec<String>,
    pub(super) op: Op,
    pub(super) value: String,
    /// The index of the argument that the assignment came from.
    pub(super) argument_index: usize,
}

/// # Errors
/// If the assignment can't be applied at `path`.
pub(super) fn put(
    node: &mut Node,
    table: &'static Table,
    path: &[String],
    assignment: &Assignment,
) -> Result<(), String> {
    let map = table_of(node, table, assignment)?;
    let (name, rest) = path.split_first().ok_or("the name of a setting is missing")?;
    let key =
        table.key(name).ok_or_else(|| format!("{name} is not a setting of {}", table.noun))?;
    enter(map, name, &key.kind, rest, assignment)
}

fn enter(
    map: &mut BTreeMap<String, Node>,
    name: &str,
    kind: &'static Kind,
    rest: &[String],
    assignment: &Assignment,
) -> Result<(), String> {
    if rest.is_empty() {
        return finish(map, name, kind, assignment);
    }
    if assignment.op == Op::Unset && !map.contains_key(name) {
        return Ok(());
    }
    if let Kind::Table(Table { short: Short::Forward, .. }) = kind
        && let Some(kind) = direct(map.get(name))
        && rest.first().is_none_or(|key| key != "tunnel")
    {
        return match assignment.op {
            Op::Unset => Ok(()),
            Op::Set | Op::Add | Op::Remove => {
                Err(format!("{kind} does not use a tunnel; set {name}.tunnel=... first"))
            }
        };
    }
    let child = map.entry(name.to_owned()).or_insert_with(|| {
        let empty = match kind {
            Kind::Tables(_) | Kind::List(_) => Node::new(Value::List(Vec::new())),
            Kind::Table(Table { short: Short::Forward, .. }) => tunnel(),
            Kind::Plain(_) | Kind::Table(_) | Kind::Map(_) => Node::empty(),
        };
        empty.marked(assignment.argument_index)
    });
    match kind {
        Kind::Table(table) => put(child, table, rest, assignment)?,
        Kind::Tables(table) => {
            let (item, rest) = item(child, name, table, rest, assignment)?;
            put(item, table, rest, assignment)?;
        }
        Kind::Map(inner) => {
            let (own, rest) = rest.split_first().ok_or("the name of an entry is missing")?;
            let map = child.table_mut().ok_or_else(|| format!("{name} is not a table"))?;
            enter(map, own, inner, rest, assignment)?;
        }
        Kind::Plain(_) | Kind::List(_) => return Err(format!("{name} has no nested settings")),
    }
    if assignment.op == Op::Unset {
        prune(map, name, kind);
    }
    Ok(())
}

/// The forwarding method, unless it is a tunnel.
fn direct(forward: Option<&Node>) -> Option<String> {
    forward.map_or(Some("NAT"), Node::as_text).filter(|kind| *kind != "TUN").map(str::to_owned)
}

/// Removes a table that is empty after a key was unset. Keeps an empty table that has a meaning,
/// such as `tls = {}`.
fn prune(map: &mut BTreeMap<String, Node>, name: &str, kind: &Kind) {
    let Some(child) = map.get_mut(name) else { return };
    match kind {
        Kind::Table(Table { short: Short::Forward, .. }) => {
            if let Value::Table(table) = &mut child.value {
                table.entry("tunnel".to_owned()).or_insert_with(|| Node::text("ipip"));
            }
        }
        Kind::Table(Table {
            short: Short::Boolean | Short::Weight | Short::ValueOrEmpty(_),
            ..
        }) => {}
        Kind::Table(_) | Kind::Tables(_) | Kind::Map(_) | Kind::List(_) | Kind::Plain(_) => {
            if is_empty(child) {
                map.remove(name);
            }
        }
    }
}

fn is_empty(node: &Node) -> bool {
    match &node.value {
        Value::Table(table) => table.is_empty(),
        Value::List(items) => items.is_empty(),
        Value::Text(_) | Value::Number(_) | Value::Boolean(_) | Value::Other(_) => false,
    }
}

fn finish(
    map: &mut BTreeMap<String, Node>,
    name: &str,
    kind: &Kind,
    assignment: &Assignment,
) -> Result<(), String> {
    if assignment.op == Op::Unset {
        map.remove(name);
        return Ok(());
    }
    let new = value::of(kind, &assignment.value)?.marked(assignment.argument_index);
    match assignment.op {
        Op::Set | Op::Unset => {
            map.insert(name.to_owned(), new);
            Ok(())
        }
        Op::Add => add(map, name, new),
        Op::Remove => remove(map, name, kind, new),
    }
}

fn add(map: &mut BTreeMap<String, Node>, name: &str, new: Node) -> Result<(), String> {
    match (map.get_mut(name).map(|before| &mut before.value), new.value) {
        (Some(Value::List(items)), Value::List(more)) => items.extend(more),
        (Some(Value::Table(entries)), Value::Table(more)) => entries.extend(more),
        (None, value @ (Value::List(_) | Value::Table(_))) => {
            map.insert(name.to_owned(), Node { value, argument_index: new.argument_index });
        }
        _ => return Err(format!("{name} is not a list; use {name}=VALUE to set it")),
    }
    Ok(())
}

fn remove(
    map: &mut BTreeMap<String, Node>,
    name: &str,
    kind: &Kind,
    gone: Node,
) -> Result<(), String> {
    let nothing = || Node::new(Value::List(Vec::new()));
    let mut before = map.remove(name).unwrap_or_else(nothing);
    match (&mut before.value, gone.value) {
        (Value::List(items), Value::List(gone)) => {
            for unwanted in gone {
                let at = items.iter().position(|item| is_same(name, kind, item, &unwanted));
                let at =
                    at.ok_or_else(|| format!("{} is not in {name}", item_name(kind, &unwanted)))?;
                items.remove(at);
            }
        }
        (Value::Table(entries), Value::Table(gone)) => {
            for key in gone.keys() {
                entries.remove(key).ok_or_else(|| format!("{key} is not in {name}"))?;
            }
        }
        (Value::List(_), Value::Table(gone)) => {
            let first = gone.keys().next().map_or("", String::as_str);
            return Err(format!("{first} is not in {name}"));
        }
        _ => return Err(format!("{name} is not a list; use {name}= to unset it")),
    }
    if !is_empty(&before) || matches!(kind, Kind::Plain(Plain::WordOrAddresses)) {
        map.insert(name.to_owned(), before);
    }
    Ok(())
}

/// The key that identifies a table within a list of tables.
fn identity(kind: &Kind) -> Option<&'static str> {
    match kind {
        Kind::Tables(Table { short: Short::Identity(name), .. }) => Some(name),
        Kind::Tables(Table { short: Short::Vip, .. }) => Some("address"),
        Kind::Plain(_) | Kind::List(_) | Kind::Table(_) | Kind::Tables(_) | Kind::Map(_) => None,
    }
}

fn is_same(name: &str, kind: &Kind, a: &Node, b: &Node) -> bool {
    if matches!(kind, Kind::List(item) if matches!(**item, Kind::Plain(Plain::Line))) {
        return a.value == b.value
            || parse_line(name, a).is_some_and(|a| Some(a) == parse_line(name, b));
    }
    let of = |node: &Node| match identity(kind) {
        Some(name) => node.get(name).and_then(Node::as_text).map(str::to_owned),
        None => node.as_text().map(str::to_owned),
    };
    match (of(a), of(b)) {
        (Some(a), Some(b)) => {
            let address = |text: &str| text.parse::<IpAddr>().ok();
            a == b || address(&a).is_some_and(|a| Some(a) == address(&b))
        }
        (Some(_) | None, _) => a.value == b.value,
    }
}

/// Parses a route or a rule in either form, for comparison. `None` if it is invalid.
fn parse_line(name: &str, line: &Node) -> Option<(Vec<Route>, Vec<Rule>)> {
    let text = format!(
        "[instance.alone]\nvirtual_router_id = 1\ninterface = \"eth0\"\nvirtual_ipaddress = []\n\
         {name} = [{}]\n",
        super::render::inline(line)
    );
    let mut reading = document::read("", &text);
    if reading.diagnostics.iter().any(Diagnostic::is_error) {
        return None;
    }
    let Instance { virtual_routes, virtual_rules, .. } =
        reading.config.instances.remove("alone")?;
    let is_single = virtual_routes.len() + virtual_rules.len() == 1;
    is_single.then_some((virtual_routes, virtual_rules))
}

fn item_name(kind: &Kind, node: &Node) -> String {
    let own = identity(kind).and_then(|name| node.get(name)).unwrap_or(node);
    own.as_text().map_or_else(|| super::render::inline(own), str::to_owned)
}

/// The list item that `path` selects, and the rest of the path.
fn item<'n, 'p>(
    node: &'n mut Node,
    name: &str,
    table: &Table,
    path: &'p [String],
    assignment: &Assignment,
) -> Result<(&'n mut Node, &'p [String]), String> {
    let items = node.items_mut().ok_or_else(|| format!("{name} is not a list"))?;
    let (first, rest) = path.split_first().ok_or("the name of a setting is missing")?;
    let own = if let Short::Identity(own) = table.short { Some(own) } else { None };
    let count = items.len();
    let (at, rest) = if let Ok(at) = first.parse::<usize>() {
        (at, rest)
    } else if table.key(first).is_some() {
        if count == 0 && assignment.op == Op::Set && own == Some(first.as_str()) {
            items.push(Node::empty().marked(assignment.argument_index));
        }
        match (count, own) {
            (0 | 1, _) => (0, path),
            (_, Some(own)) => {
                let known = items.iter().filter_map(|item| item.get(own)?.as_text());
                let known: Vec<String> =
                    known.map(|own| format!("{name}.{own}.{}", path.join("."))).collect();
                return Err(format!(
                    "{name} has {count} entries; choose one with {}",
                    known.join(" or ")
                ));
            }
            (_, None) => {
                return Err(format!(
                    "{name} has {count} entries; choose one by index, as in {name}.0.{}",
                    path.join(".")
                ));
            }
        }
    } else {
        let is = |item: &Node| own.and_then(|own| item.get(own)?.as_text()) == Some(first);
        let all: Vec<usize> =
            items.iter().enumerate().filter(|(_, item)| is(item)).map(|(at, _)| at).collect();
        match all.as_slice() {
            [] => return Err(format!("there is no {first} in {name}")),
            [at] => (*at, rest),
            _ => {
                let each = all.iter().map(|at| format!("{name}.{at}.{}", rest.join(".")));
                let each: Vec<String> = each.collect();
                return Err(format!(
                    "{first} matches {} entries; choose one with {}",
                    all.len(),
                    each.join(" or ")
                ));
            }
        }
    };
    let missing = match (count, own) {
        (0, Some(own)) => {
            format!("there is no {name} yet; add one with {name}.{own}=... or {name}=...")
        }
        (0, None) => format!("there is no {name} yet; add one with {name}=..."),
        (_, _) => {
            format!("{name} has no entry {at}; the last index is {}", count.saturating_sub(1))
        }
    };
    Ok((items.get_mut(at).ok_or(missing)?, rest))
}

/// The node as a table. A short form is expanded first.
fn table_of<'n>(
    node: &'n mut Node,
    table: &Table,
    assignment: &Assignment,
) -> Result<&'n mut BTreeMap<String, Node>, String> {
    if !matches!(node.value, Value::Table(_)) {
        let argument_index = node.argument_index;
        let before = std::mem::replace(&mut node.value, Value::Boolean(true));
        let mut now = match (&table.short, before) {
            (
                Short::Value(own) | Short::ValueOrEmpty(own) | Short::Identity(own),
                before @ Value::Text(_),
            ) => Node::of(own, before),
            (Short::Weight, before @ Value::Number(_)) => Node::of("weight", before),
            (Short::Forward, Value::Text(kind)) if kind != "TUN" && argument_index.is_some() => {
                return Err(format!("{kind} does not use a tunnel; tunnel settings require TUN"));
            }
            (Short::Forward, _) => tunnel(),
            _ => Node::empty(),
        };
        now.mark(argument_index.unwrap_or(assignment.argument_index));
        *node = now;
    }
    node.table_mut().ok_or_else(|| "the setting is not a table".to_owned())
}

/// The long form of `TUN`.
fn tunnel() -> Node {
    Node::of("tunnel", Value::Text("ipip".to_owned()))
}
