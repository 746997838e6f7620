//! A simplified schema of the settings for the editing commands, derived from their shapes. It has
//! just enough type information to turn an argument into TOML. The document's reader then validates
//! the value.

use std::sync::LazyLock;

pub(super) use crate::document::codec::Short;
use crate::document::codec::{self, Shape};

pub(super) static SERVER: LazyLock<Table> = LazyLock::new(|| Table::at("virtual_server"));
pub(super) static REAL: LazyLock<Table> = LazyLock::new(|| Table::at("virtual_server.real_server"));
pub(super) static INSTANCE: LazyLock<Table> = LazyLock::new(|| Table::at("instance"));
pub(super) static SCRIPT: LazyLock<Table> = LazyLock::new(|| Table::at("script"));
pub(super) static ENDPOINT: LazyLock<Table> = LazyLock::new(|| Table::at("endpoint"));
pub(super) static GLOBAL: LazyLock<Table> = LazyLock::new(|| Table::at("global"));

#[derive(Debug)]
pub(super) struct Table {
    /// The table's name in messages.
    pub(super) noun: &'static str,
    pub(super) keys: Vec<Key>,
    pub(super) short: Short,
}

#[derive(Debug)]
pub(super) struct Key {
    pub(super) name: &'static str,
    pub(super) aliases: &'static [String],
    pub(super) kind: Kind,
}

#[derive(Debug)]
pub(super) enum Kind {
    Plain(Plain),
    List(Box<Kind>),
    Table(Table),
    /// A list of tables.
    Tables(Table),
    /// Values under names that the user chooses.
    Map(Box<Kind>),
}

/// A value without keys of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Plain {
    Boolean,
    /// A value that is not a number, such as a netmask, is passed on as text.
    Number,
    Text,
    /// A choice that the document spells in upper case. Commands take any case.
    Upper,
    /// A choice that the document spells in lower case. Commands take any case.
    Lower,
    BooleanOrText,
    /// A boolean, a lower-case word, or a list of IP addresses, which must not become empty.
    WordOrAddresses,
    /// A route or a rule: a line of words, or the equivalent table.
    Line,
}

impl Table {
    fn at(path: &str) -> Self {
        let table = crate::document::shape().find(path).and_then(Shape::table);
        Self::of(table.expect("the document has a table for each command"))
    }

    fn of(table: &'static codec::Table) -> Self {
        let keys = table.keys.iter().map(|key| Key {
            name: key.name,
            aliases: &key.usage.aliases,
            kind: Kind::of(&key.shape),
        });
        let noun = if table.short == Short::Weight { "a tracked item" } else { table.noun };
        Self { noun, keys: keys.collect(), short: table.short }
    }

    pub(super) fn key(&self, name: &str) -> Option<&Key> {
        self.keys.iter().find(|key| key.name == name)
    }

    pub(super) fn names(&self) -> Vec<&'static str> {
        self.keys.iter().map(|key| key.name).collect()
    }
}

impl Kind {
    fn of(shape: &'static Shape) -> Self {
        let all = |words: &[&str], is: fn(char) -> bool| words.concat().chars().all(is);
        match shape {
            Shape::Boolean => Self::Plain(Plain::Boolean),
            Shape::Integer(_) => Self::Plain(Plain::Number),
            Shape::Choice(words) if all(words, char::is_uppercase) => Self::Plain(Plain::Upper),
            Shape::Choice(words) if all(words, |c| !c.is_uppercase()) => Self::Plain(Plain::Lower),
            Shape::Word => Self::Plain(Plain::Lower),
            Shape::Choice(_) | Shape::Text(_) => Self::Plain(Plain::Text),
            Shape::Table(table) | Shape::Variants { merged: table, .. } => {
                Self::Table(Table::of(table))
            }
            Shape::Named(item) => Self::Map(Box::new(Self::of(item))),
            Shape::List(item) => {
                let item = Self::of(item);
                let Self::Table(table) = item else { return Self::List(Box::new(item)) };
                Self::Tables(table)
            }
            Shape::Either(short, long) => match long.table() {
                Some(table) if table.short == Short::Never => Self::Plain(Plain::Line),
                Some(_) => Self::of(long),
                None if matches!(**short, Shape::Boolean) => Self::Plain(Plain::BooleanOrText),
                None if matches!(**long, Shape::List(_))
                    && matches!(**short, Shape::Either(..)) =>
                {
                    Self::Plain(Plain::WordOrAddresses)
                }
                None => Self::of(short),
            },
        }
    }
}
