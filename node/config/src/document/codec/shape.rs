//! Describes a value without its Rust type. The JSON Schema, the manual and the arguments of the
//! editing commands are derived from this description.

use std::ops::RangeInclusive;

use crate::document::write::Layout;

#[derive(Clone, Debug)]
pub(crate) enum Shape {
    Boolean,
    Integer(RangeInclusive<i64>),
    /// A string, with a description of its content such as "an IP address".
    Text(&'static str),
    Choice(Vec<&'static str>),
    /// A lower-case word whose allowed values depend on another setting.
    Word,
    List(Box<Shape>),
    /// A table whose keys are names that the user chooses.
    Named(Box<Shape>),
    Table(Table),
    /// A short and a long form, of different TOML types.
    Either(Box<Shape>, Box<Shape>),
    /// One of several tables, selected by the value of the first key. `merged` has the keys of all
    /// variants.
    Variants {
        merged: Table,
        each: Vec<(&'static str, Table)>,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct Table {
    /// The table's name in messages, such as "a real server".
    pub(crate) noun: &'static str,
    pub(crate) keys: Vec<Key>,
    pub(crate) short: Short,
}

/// One setting of a table.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) shape: Shape,
    /// The default as TOML text, if it is a fixed string, number or boolean.
    pub(crate) default: Option<String>,
    pub(crate) usage: Usage,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) presence: Presence,
    pub(crate) layout: Layout,
    pub(crate) default_means: Option<&'static str>,
    /// keepalived keywords that the editing commands accept for this setting. An alias takes
    /// seconds if the key ends in `_ms` or `_us`. The alias `noKEY` negates `KEY`.
    pub(crate) aliases: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Presence {
    /// Written only if it differs from its default.
    #[default]
    Optional,
    /// Optional in a document, but always written, even if it has the default value.
    AlwaysWritten,
    /// A missing or invalid value is an error. Validation continues with the default in its place.
    Required,
    /// Required, and has no usable default: without this setting the whole table is dropped.
    Essential,
}

/// A short form, which lets an editing command set a whole table in one argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Short {
    Never,
    /// The argument is the value of this one key: `notify=/bin/alert`. The document has the same
    /// short form.
    Value(&'static str),
    /// Like `Value`, but the table is kept when its last key is unset.
    ValueOrEmpty(&'static str),
    /// `true` means a table with all defaults.
    Boolean,
    /// `NAT`, `DR`, or `TUN` for an IPIP tunnel.
    Forward,
    /// The argument is the value of this one key: `check=tcp`. The key also identifies the table in
    /// a list. The document is never written in this form.
    Identity(&'static str),
    /// `10.0.0.1/24@eth0`, or keepalived's `10.0.0.1/24 dev eth0`.
    Vip,
    /// keepalived's `eth1 weight -20 reverse`.
    Weight,
}

impl Shape {
    /// The table in this shape. The table may be nested in a list, a named value or a long form.
    pub(crate) fn table(&self) -> Option<&Table> {
        match self {
            Self::Table(table) | Self::Variants { merged: table, .. } => Some(table),
            Self::List(inner) | Self::Named(inner) | Self::Either(_, inner) => inner.table(),
            Self::Boolean | Self::Integer(_) | Self::Text(_) | Self::Choice(_) | Self::Word => None,
        }
    }

    /// The shape at a dotted path of keys, such as `virtual_server.real_server`.
    pub(crate) fn find(&self, path: &str) -> Option<&Self> {
        let mut names = path.split('.').filter(|name| !name.is_empty());
        names.try_fold(self, |shape, name| Some(&shape.table()?.key(name)?.shape))
    }

    /// The TOML parser's name for this type. For `Either`, the type of the long form.
    pub(super) fn toml_type(&self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::Integer(_) => "integer",
            Self::Text(_) | Self::Choice(_) | Self::Word => "string",
            Self::List(_) => "array",
            Self::Named(_) | Self::Table(_) | Self::Variants { .. } => "table",
            Self::Either(_, long) => long.toml_type(),
        }
    }
}

impl Table {
    pub(crate) fn key(&self, name: &str) -> Option<&Key> {
        self.keys.iter().find(|key| key.name == name)
    }

    pub(crate) fn names(&self) -> Vec<&'static str> {
        self.keys.iter().map(|key| key.name).collect()
    }

    /// Adds the keys of `other` that this table lacks, in the order of `other`.
    pub(super) fn merge(&mut self, other: &Self) {
        let mut next = self.keys.len();
        for key in other.keys.iter().rev() {
            match self.keys.iter().position(|known| known.name == key.name) {
                Some(index) => next = index,
                None => self.keys.insert(next, key.clone()),
            }
        }
    }
}

impl Key {
    pub(crate) fn is_required(&self) -> bool {
        matches!(self.usage.presence, Presence::Required | Presence::Essential)
    }
}
