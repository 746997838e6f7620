//! The tables of docs/configuration.md, derived from the shapes of the settings.

use std::collections::BTreeSet;

use super::codec::{Key, Shape, Table};

/// A Markdown table for each dotted path, such as `global.alerts`; `.` is the root.
///
/// A nested table that is not in `paths` is listed where it first occurs, so that every setting has
/// a row.
///
/// # Panics
/// If a path does not lead to a table.
#[must_use]
pub fn manual_tables(paths: &[&str]) -> Vec<String> {
    let find = |path: &&str| {
        let found = super::shape().find(path).and_then(|shape| Some((shape, shape.table()?)));
        found.unwrap_or_else(|| panic!("{path} is not a table of the document"))
    };
    let mut shown = paths.iter().map(find).map(|(_, table)| table.names()).collect();
    let head = "| setting | value | default | meaning |\n| --- | --- | --- | --- |\n";
    let markdown = |(shape, table)| head.to_owned() + &rows("", shape, table, &mut shown);
    paths.iter().map(find).map(markdown).collect()
}

/// `shown` holds the key names of each table whose rows were already written.
fn rows(prefix: &str, shape: &Shape, table: &Table, shown: &mut BTreeSet<Vec<&str>>) -> String {
    let mut out = String::new();
    for key in &table.keys {
        let name = format!("{prefix}{}", key.name);
        if let Shape::List(item) = shape
            && let Shape::Variants { each, .. } = &**item
        {
            out += &variant_rows(&name, key, each);
        } else {
            out += &format!("| `{name}` | {} |\n", cells(key));
        }
        if let Some(inner) = key.shape.table().filter(|inner| shown.insert(inner.names())) {
            let separator = if matches!(key.shape, Shape::Named(_)) { ".NAME." } else { "." };
            out += &rows(&format!("{name}{separator}"), &key.shape, inner, shown);
        }
    }
    out
}

/// Writes the rows of one key. Variants that describe the key identically share a row.
fn variant_rows(name: &str, key: &Key, variants: &[(&str, Table)]) -> String {
    let mut groups: Vec<(String, Vec<&str>)> = Vec::new();
    for (word, table) in variants {
        let Some(cells) = table.key(key.name).map(cells) else { continue };
        match groups.iter_mut().find(|(known, _)| *known == cells) {
            Some((_, words)) => words.push(word),
            None => groups.push((cells, vec![word])),
        }
    }
    let row = |(cells, words): (String, Vec<&str>)| match words.len() == variants.len() {
        true => format!("| `{name}` | {cells} |\n"),
        false => format!("| `{name}` ({}) | {cells} |\n", words.join(", ")),
    };
    groups.into_iter().map(row).collect()
}

fn cells(key: &Key) -> String {
    let default = match &key.default {
        Some(toml) if toml.starts_with('"') => &format!("`{toml}`"),
        Some(toml) => toml,
        None if key.is_required() => "required",
        None => key.usage.default_means.unwrap_or("none"),
    };
    format!("{} | {default} | {}", values(&key.shape), key.help)
}

fn values(shape: &Shape) -> String {
    match shape {
        Shape::Boolean => "boolean".to_owned(),
        Shape::Integer(range) => format!("expected {} to {}", range.start(), range.end()),
        Shape::Text(what) => (*what).to_owned(),
        Shape::Word => "word".to_owned(),
        Shape::Choice(words) => format!("`\"{}\"`", words.join("\"`, `\"")),
        Shape::List(item) => format!("list: {}", values(item)),
        Shape::Named(item) => format!("by name: {}", values(item)),
        Shape::Either(short, long) => format!("{}, or {}", values(short), values(long)),
        Shape::Table(table) if table.keys.len() <= 3 => {
            format!("`{{ {} }}`", table.names().join(", "))
        }
        Shape::Table(_) | Shape::Variants { .. } => "table".to_owned(),
    }
}
