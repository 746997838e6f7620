//! Turns the VALUE of `KEY=VALUE` into TOML.
//!
//! An invalid value is passed on unchanged: the document's reader has the better error message.

use std::collections::BTreeMap;

use super::alias;
use super::schema::{Kind, Plain, Short, Table};
use super::tree::{self, Node, Value};
use crate::words::switch;

/// # Errors
/// If the text fits no form of `kind`.
pub(super) fn of(kind: &Kind, text: &str) -> Result<Node, String> {
    match kind {
        Kind::Plain(kind) => of_plain(*kind, text),
        Kind::List(item) => list(text, |text| of(item, text)),
        Kind::Tables(table) => list(text, |text| parse_table(table, text)),
        Kind::Table(table) => parse_table(table, text),
        Kind::Map(inner) => map(inner, text),
    }
}

fn of_plain(kind: Plain, text: &str) -> Result<Node, String> {
    Ok(match kind {
        Plain::Boolean => boolean(text),
        Plain::Number => number(text),
        Plain::Text | Plain::Line => plain(text),
        Plain::Upper => Node::text(&text.to_uppercase()),
        Plain::Lower => Node::text(&text.to_lowercase()),
        Plain::BooleanOrText if switch(text).is_some() => boolean(text),
        Plain::BooleanOrText => plain(text),
        Plain::WordOrAddresses if text.contains(['.', ':', '[']) => list(text, |it| Ok(plain(it)))?,
        Plain::WordOrAddresses => boolean(&text.to_lowercase()),
    })
}

fn boolean(text: &str) -> Node {
    switch(text).map_or_else(|| Node::text(text), |is_on| Node::new(Value::Boolean(is_on)))
}

fn number(text: &str) -> Node {
    match text.parse() {
        Ok(number) => Node::new(Value::Number(number)),
        Err(_) => Node::text(text),
    }
}

/// Reads `""` as the empty string, because a bare `KEY=` unsets the setting.
fn plain(text: &str) -> Node {
    Node::text(if text == "\"\"" { "" } else { text })
}

/// Parses a TOML list, or else items separated by commas.
fn list(text: &str, item: impl Fn(&str) -> Result<Node, String>) -> Result<Node, String> {
    if text.starts_with('[')
        && let Ok(node) = tree::value(text)
    {
        return Ok(node);
    }
    if text.starts_with('{') {
        return tree::value(&format!("[{text}]")).map_err(|why| not_toml(&why));
    }
    let items: Result<Vec<Node>, String> = text.split(',').map(|part| item(part.trim())).collect();
    Ok(Node::new(Value::List(items?)))
}

fn not_toml(why: &str) -> String {
    format!("invalid TOML: {why}")
}

fn parse_table(table: &Table, text: &str) -> Result<Node, String> {
    if text.starts_with('{') {
        return tree::value(text).map_err(|why| not_toml(&why));
    }
    match table.short {
        Short::Never => {
            let first = table.keys.first().map_or("", |key| key.name);
            Err(format!(
                "{} has several settings; set each separately, as in NAME.{first}=VALUE, or give \
                 a TOML table in braces",
                table.noun
            ))
        }
        Short::Value("type") => Ok(Node::text(&check_type(text))),
        Short::Value(_) | Short::ValueOrEmpty(_) => Ok(plain(text)),
        Short::Boolean => Ok(boolean(text)),
        Short::Forward => Ok(Node::text(&text.to_uppercase())),
        Short::Identity("type") => Ok(check(text)),
        Short::Identity(name) => Ok(Node::of(name, plain(text).value)),
        Short::Vip => vip(text),
        Short::Weight => weight(text),
    }
}

/// Makes a check from its type, such as `tcp` or keepalived's `TCP_CHECK`.
fn check(text: &str) -> Node {
    if text.eq_ignore_ascii_case("ssl_get") {
        let mut node = Node::of("type", Value::Text("http".to_owned()));
        put(&mut node, "tls", Value::Boolean(true));
        return node;
    }
    Node::of("type", Value::Text(check_type(text)))
}

fn check_type(text: &str) -> String {
    let word = text.to_lowercase();
    let known = alias::CHECKS.iter().find(|(theirs, _)| *theirs == word);
    known.map_or(word, |(_, ours)| (*ours).to_owned())
}

fn put(node: &mut Node, name: &str, value: Value) {
    if let Value::Table(table) = &mut node.value {
        table.insert(name.to_owned(), Node::new(value));
    }
}

fn vip(text: &str) -> Result<Node, String> {
    let mut node = Node::empty();
    for (key, mut value) in crate::document::vip::settings(text)? {
        if key == "address"
            && let Some((address, prefix)) = value.split_once('/')
        {
            put(&mut node, "prefix", number(prefix).value);
            value = address;
        }
        put(&mut node, key, Value::Text(value.to_owned()));
    }
    Ok(node)
}

/// Parses `-20`, or keepalived's `weight -20 reverse`.
fn weight(text: &str) -> Result<Node, String> {
    if let Value::Number(weight) = number(text).value {
        return Ok(Node::of("weight", Value::Number(weight)));
    }
    let mut node = Node::empty();
    let mut words = text.split_whitespace();
    while let Some(word) = words.next() {
        match word {
            "weight" => {
                let value = words.next().ok_or("`weight` needs a number")?;
                put(&mut node, "weight", number(value).value);
            }
            "reverse" => put(&mut node, "reverse", Value::Boolean(true)),
            "noreverse" => put(&mut node, "reverse", Value::Boolean(false)),
            other => {
                return Err(format!(
                    "`{other}` is not a valid weight option; write for example weight -20 reverse"
                ));
            }
        }
    }
    Ok(node)
}

/// Parses `eth1,eth2 weight -20` for tracking, and `ds1=VALUE,ds2=VALUE` for other named values.
fn map(inner: &Kind, text: &str) -> Result<Node, String> {
    if text.starts_with('{') {
        return tree::value(text).map_err(|why| not_toml(&why));
    }
    let tracked = matches!(inner, Kind::Table(Table { short: Short::Weight, .. }));
    let mut all = BTreeMap::new();
    for entry in text.split(',').map(str::trim) {
        let apart = if tracked {
            Some(entry.split_once(' ').unwrap_or((entry, "")))
        } else {
            entry.split_once('=')
        };
        let (name, value) = apart.ok_or("expected NAME=VALUE pairs, separated by commas")?;
        all.insert(name.to_owned(), of(inner, value)?);
    }
    Ok(Node::new(Value::Table(all)))
}
