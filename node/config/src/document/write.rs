//! Configuration to canonical TOML: the values that codecs write, and their layout as text.

use std::fmt::Write;

use leasehold_model::Config;

use super::settings::DOCUMENT;
pub(crate) use super::settings::compared::*;

/// Canonical TOML. Equal configurations give equal texts, and reading the text gives back the
/// configuration.
#[must_use]
pub fn to_toml(config: &Config) -> String {
    let mut out = String::new();
    if let Some(document) = (DOCUMENT.write)(config) {
        section(&mut out, "", &document);
    }
    out.trim_start().to_owned()
}

pub(crate) enum Toml {
    /// A string, number or boolean, as it stands in the text.
    Scalar(String),
    List(Vec<Toml>),
    Table(Vec<Entry>),
    Named(Vec<(String, Toml)>),
}

pub(crate) struct Entry {
    pub(super) key: &'static str,
    pub(super) value: Toml,
    pub(super) layout: Layout,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Layout {
    /// `key = value` on one line.
    #[default]
    Inline,
    /// A list with a line for each item.
    Lines,
    /// Under the header `[key]`.
    Section,
    /// Each item under a header of its own: `[[key]]` or `[key.NAME]`.
    Sections,
}

impl Toml {
    pub(super) fn string(text: &str) -> Self {
        Self::Scalar(string(text))
    }

    pub(super) fn into_scalar(self) -> Option<String> {
        if let Self::Scalar(text) = self { Some(text) } else { None }
    }

    /// The text to the right of `=`.
    pub(super) fn text(&self, layout: Layout) -> String {
        let mut out = String::new();
        self.write(&mut out, layout);
        out
    }

    fn write(&self, out: &mut String, layout: Layout) {
        match self {
            Self::Scalar(text) => out.push_str(text),
            Self::List(items) if layout == Layout::Lines => {
                out.push_str("[\n");
                for item in items {
                    out.push_str("    ");
                    item.write(out, Layout::Inline);
                    out.push_str(",\n");
                }
                out.push(']');
            }
            Self::List(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { ", " });
                    item.write(out, Layout::Inline);
                }
                out.push(']');
            }
            Self::Table(_) | Self::Named(_) => {
                let mut empty = true;
                self.for_each_entry(|key, value, _| {
                    out.extend([if empty { "{ " } else { ", " }, key, " = "]);
                    value.write(out, Layout::Inline);
                    empty = false;
                });
                out.push_str(if empty { "{}" } else { " }" });
            }
        }
    }

    /// Visits the contents of a table, with keys quoted where TOML requires it.
    fn for_each_entry(&self, mut visit: impl FnMut(&str, &Self, Layout)) {
        match self {
            Self::Table(all) => all.iter().for_each(|one| visit(one.key, &one.value, one.layout)),
            Self::Named(all) => {
                all.iter().for_each(|(name, value)| visit(&key(name), value, Layout::Inline))
            }
            Self::Scalar(_) | Self::List(_) => {}
        }
    }
}

/// A table's plain keys, and then its inner sections. `prefix` is empty or ends in a dot.
fn section(out: &mut String, prefix: &str, table: &Toml) {
    table.for_each_entry(|key, value, layout| {
        if matches!(layout, Layout::Inline | Layout::Lines) {
            out.extend([key, " = "]);
            value.write(out, layout);
            out.push('\n');
        }
    });
    table.for_each_entry(|key, value, layout| match (layout, value) {
        (Layout::Inline | Layout::Lines, _) => {}
        (Layout::Section, _) => {
            out.extend(["\n[", prefix, key, "]\n"]);
            section(out, &format!("{prefix}{key}."), value);
        }
        (Layout::Sections, Toml::List(items)) => {
            let inner = format!("{prefix}{key}.");
            for item in items {
                out.extend(["\n[[", prefix, key, "]]\n"]);
                section(out, &inner, item);
            }
        }
        (Layout::Sections, _) => value.for_each_entry(|name, item, _| {
            out.extend(["\n[", prefix, key, ".", name, "]\n"]);
            section(out, &format!("{prefix}{key}.{name}."), item);
        }),
    });
}

pub(crate) fn key(name: &str) -> String {
    let bare = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if !name.is_empty() && name.chars().all(bare) { name.to_owned() } else { string(name) }
}

/// A basic string: every control character escaped.
pub(crate) fn string(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            c if c.is_control() => {
                write!(out, "\\U{:08X}", u32::from(c)).expect("writing to a String can't fail");
            }
            c => out.push(c),
        }
    }
    out.push('"');
    out
}
