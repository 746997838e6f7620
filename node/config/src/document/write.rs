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
        section(&mut out, "", "", document);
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
    pub(super) fn text(self, layout: Layout) -> String {
        let inline = |item: Self| item.text(Layout::Inline);
        match self {
            Self::Scalar(text) => text,
            Self::List(items) if layout == Layout::Lines => {
                let lines = items.into_iter().map(|item| format!("    {},\n", inline(item)));
                format!("[\n{}]", lines.collect::<String>())
            }
            Self::List(items) => {
                format!("[{}]", items.into_iter().map(inline).collect::<Vec<_>>().join(", "))
            }
            Self::Table(_) | Self::Named(_) => {
                let pair = |(key, value, _)| format!("{key} = {}", inline(value));
                let pairs: Vec<String> = self.entries().into_iter().map(pair).collect();
                if pairs.is_empty() {
                    "{}".to_owned()
                } else {
                    format!("{{ {} }}", pairs.join(", "))
                }
            }
        }
    }

    /// The contents of a table, with keys quoted where TOML requires it.
    fn entries(self) -> Vec<(String, Self, Layout)> {
        match self {
            Self::Table(all) => {
                all.into_iter().map(|one| (key(one.key), one.value, one.layout)).collect()
            }
            Self::Named(all) => {
                all.into_iter().map(|(name, value)| (key(&name), value, Layout::Inline)).collect()
            }
            Self::Scalar(_) | Self::List(_) => Vec::new(),
        }
    }
}

/// The header, the table's plain keys, and then the sections inside it.
fn section(out: &mut String, header: &str, path: &str, table: Toml) {
    out.extend(["\n", header, "\n"]);
    let mut inner = Vec::new();
    for (key, value, layout) in table.entries() {
        match layout {
            Layout::Inline | Layout::Lines => out.extend([&key, " = ", &value.text(layout), "\n"]),
            Layout::Section | Layout::Sections => inner.push((key, value, layout)),
        }
    }
    for (key, value, layout) in inner {
        let path = if path.is_empty() { key } else { format!("{path}.{key}") };
        if layout == Layout::Section {
            section(out, &format!("[{path}]"), &path, value);
        } else if let Toml::List(items) = value {
            items.into_iter().for_each(|item| section(out, &format!("[[{path}]]"), &path, item));
        } else {
            for (name, item, _) in value.entries() {
                section(out, &format!("[{path}.{name}]"), &format!("{path}.{name}"), item);
            }
        }
    }
}

pub(crate) fn key(name: &str) -> String {
    let bare = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if !name.is_empty() && name.chars().all(bare) { name.to_owned() } else { string(name) }
}

/// A basic string: every control character escaped.
pub(crate) fn string(text: &str) -> String {
    let mut out = String::from("\"");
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
