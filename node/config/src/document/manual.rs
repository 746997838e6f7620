//! The reference of the settings, derived from their shapes: the tables of
//! docs/reference/configuration.md, and the rows of the manual page.

use std::collections::BTreeSet;

use super::codec::{Key, Shape, Table};

/// One setting in the reference. The texts have Markdown's backquotes.
#[derive(Debug)]
pub struct SettingRow {
    pub name: String,
    pub values: String,
    pub default: String,
    pub meaning: String,
}

/// A Markdown table for each dotted path; see [`setting_rows`].
#[must_use]
pub fn manual_tables(paths: &[&str]) -> Vec<String> {
    let head = "| setting | value | default | meaning |\n| --- | --- | --- | --- |\n";
    let line = |SettingRow { name, values, default, meaning }| {
        format!("| {name} | {values} | {default} | {meaning} |\n")
    };
    let table = |rows: Vec<_>| head.to_owned() + &rows.into_iter().map(line).collect::<String>();
    setting_rows(paths).into_iter().map(table).collect()
}

/// The rows for each dotted path, such as `global.alerts`; `.` is the root.
///
/// A nested table that is not in `paths` is listed where it first occurs, so that every setting has
/// a row.
///
/// # Panics
/// If a path does not lead to a table.
#[must_use]
pub fn setting_rows(paths: &[&str]) -> Vec<Vec<SettingRow>> {
    let find = |path: &&str| {
        let found = super::shape().find(path).and_then(|shape| Some((shape, shape.table()?)));
        found.unwrap_or_else(|| panic!("{path} is not a table of the document"))
    };
    let mut shown = paths.iter().map(find).map(|(_, table)| table.names()).collect();
    paths.iter().map(find).map(|(shape, table)| rows("", shape, table, &mut shown)).collect()
}

/// `shown` holds the key names of each table whose rows were already written.
fn rows(
    prefix: &str,
    shape: &Shape,
    table: &Table,
    shown: &mut BTreeSet<Vec<&str>>,
) -> Vec<SettingRow> {
    let mut all = Vec::new();
    for key in &table.keys {
        let name = format!("{prefix}{}", key.name);
        let item =
            if let Shape::List(item) | Shape::Either(_, item) = shape { &**item } else { shape };
        if let Shape::Variants { each, .. } = item {
            all.extend(variant_rows(&name, key, each));
        } else {
            all.push(row(format!("`{name}`"), cells(key)));
        }
        if let Some(inner) = key.shape.table().filter(|inner| shown.insert(inner.names())) {
            let separator = if matches!(key.shape, Shape::Named(_)) { ".NAME." } else { "." };
            all.extend(rows(&format!("{name}{separator}"), &key.shape, inner, shown));
        }
    }
    all
}

/// The rows of one key. Variants that describe the key identically share a row.
fn variant_rows(name: &str, key: &Key, variants: &[(&str, Table)]) -> Vec<SettingRow> {
    let mut groups: Vec<(Cells, Vec<&str>)> = Vec::new();
    for (word, table) in variants {
        let Some(cells) = table.key(key.name).map(cells) else { continue };
        match groups.iter_mut().find(|(known, _)| *known == cells) {
            Some((_, words)) => words.push(word),
            None => groups.push((cells, vec![word])),
        }
    }
    let row = |(cells, words): (Cells, Vec<&str>)| match words.len() == variants.len() {
        true => row(format!("`{name}`"), cells),
        false => row(format!("`{name}` ({})", words.join(", ")), cells),
    };
    groups.into_iter().map(row).collect()
}

/// A row's values, default and meaning.
type Cells = [String; 3];

fn row(name: String, [values, default, meaning]: Cells) -> SettingRow {
    SettingRow { name, values, default, meaning }
}

fn cells(key: &Key) -> Cells {
    let default = match &key.default {
        Some(toml) if toml.starts_with('"') => &format!("`{toml}`"),
        Some(toml) => toml,
        None if key.is_required() => "required",
        None => key.usage.default_means.unwrap_or("none"),
    };
    [values(&key.shape), default.to_owned(), key.help.to_owned()]
}

fn values(shape: &Shape) -> String {
    match shape {
        Shape::Boolean => "boolean".to_owned(),
        Shape::Integer(range) => format!("{} to {}", range.start(), range.end()),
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
