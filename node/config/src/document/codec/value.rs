//! The codecs of booleans, numbers, strings and collections.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use leasehold_model::{Keyed, Sorted};

use super::{At, Codec, Layout, Out, Shape, Shared, Value};

pub(crate) fn boolean() -> Codec<bool> {
    let read = |at: &At<'_>| at.value().as_bool().or_else(|| at.mistyped("true or false"));
    Codec::new(Shape::Boolean, read, |value, out, _| out.bare(value))
}

pub(crate) trait Number: Value + Copy + Display + Into<i64> + TryFrom<i64> {}
impl<N: Value + Copy + Display + Into<i64> + TryFrom<i64>> Number for N {}

pub(crate) fn number<N: Number>(range: RangeInclusive<N>) -> Codec<N> {
    let (min, max): (i64, i64) = ((*range.start()).into(), (*range.end()).into());
    let wanted = move || format!("a whole number from {min} to {max}");
    let read = move |at: &At<'_>| {
        let digits = at.value().as_integer().or_else(|| at.mistyped(&wanted()))?;
        i64::from_str_radix(digits.as_str(), digits.radix())
            .ok()
            .filter(|number| (min..=max).contains(number))
            .and_then(|number| N::try_from(number).ok())
            .or_else(|| {
                let hint = format!("expected {}", wanted());
                at.refuse(format!("{} {digits} is out of range", at.name), &hint)
            })
    };
    Codec::new(Shape::Integer(min..=max), read, |value, out, _| out.bare(value))
}

/// A number up to `max`, where 0 means the same as no setting.
pub(crate) fn nonzero(max: u32) -> Codec<Option<u32>> {
    number(0..=max).map(|value| (value != 0).then_some(value), Option::clone)
}

pub(crate) fn text() -> Codec<String> {
    from_str("text")
}

/// A string with its own syntax. `parse` reports the errors.
pub(crate) fn custom_text<V: Value>(
    shape: Shape,
    parse: impl Fn(&str, &At<'_>) -> Option<V> + Shared,
    show: impl Fn(&V) -> Option<String> + Shared,
) -> Codec<V> {
    let read =
        move |at: &At<'_>| parse(at.value().as_str().or_else(|| at.mistyped("a string"))?, at);
    Codec::new(shape, read, move |value, out, _| show(value).is_some_and(|text| out.string(&text)))
}

/// A string that is parsed by `parse`. The error message is `"x" is not WHAT`.
pub(crate) fn parsed<V: Value>(
    what: &'static str,
    parse: fn(&str) -> Option<V>,
    show: fn(&V) -> String,
) -> Codec<V> {
    custom_text(
        Shape::Text(what),
        move |text, at| parse(text).or_else(|| at.refuse(format!("{text:?} is not {what}"), "")),
        move |value| Some(show(value)),
    )
}

pub(crate) fn from_str<V: Value + FromStr + Display>(what: &'static str) -> Codec<V> {
    parsed(what, |text| text.parse().ok(), V::to_string)
}

/// A string that is parsed by `parse`. The error is `"x" is not a valid NOUN`, followed by `hint`.
pub(crate) fn formatted<V: Value>(
    noun: &'static str,
    hint: &'static str,
    parse: fn(&str) -> Option<V>,
    show: fn(&V) -> Option<String>,
) -> Codec<V> {
    custom_text(
        Shape::Text(noun),
        move |text, at| {
            parse(text).or_else(|| at.refuse(format!("{text:?} is not a valid {noun}"), hint))
        },
        show,
    )
}

pub(crate) fn choice<V: Value>(choices: impl IntoIterator<Item = (&'static str, V)>) -> Codec<V> {
    let choices: Vec<_> = choices.into_iter().collect();
    let by_word = BTreeMap::from_iter(choices.clone());
    let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
    let hint = format!("expected one of {}", words.join(", "));
    custom_text(
        Shape::Choice(words),
        move |text, at| {
            let chosen = by_word.get(text).cloned();
            chosen.or_else(|| at.refuse(format!("{text:?} is not a valid {}", at.name), &hint))
        },
        |_| None,
    )
    .written_by(move |value, out| {
        choices.iter().find(|(_, choice)| choice == value).is_some_and(|(word, _)| out.string(word))
    })
}

/// A value with a short and a long form. The short form is written if it can express the value. If
/// the TOML type fits neither form, the `short` codec reports the error.
pub(crate) fn either<V: Value>(short: Codec<V>, long: Codec<V>) -> Codec<V> {
    let long_type = long.shape.toml_type();
    Codec::new(
        Shape::Either(Box::new(short.shape), Box::new(long.shape)),
        move |at| if at.is(long_type) { (long.read)(at) } else { (short.read)(at) },
        move |value, out, layout| {
            (short.write)(value, out, layout) || (long.write)(value, out, layout)
        },
    )
}

pub(crate) fn list<V: Value>(item: Codec<V>) -> Codec<Vec<V>> {
    sequence(item, read_list)
}

fn read_list<V>(at: &At<'_>, read: &super::Read<V>) -> Option<Vec<V>> {
    let values = at.array()?;
    // Most lists are short, and a growing vector would reserve space for four large items.
    let mut items = Vec::with_capacity(values.len().min(4));
    for (index, value) in values.iter().enumerate().take_while(|_| at.can_report_more()) {
        match read(&at.child(&index.to_string(), value)) {
            Some(item) => items.push(item),
            // Later items shift down by one, so their errors would be reported at wrong positions.
            None => at.mark_unread(),
        }
    }
    Some(items)
}

/// A top-level list that is sorted by key. Errors refer to an item by its index in the sorted list,
/// so the recorded file positions are reordered too.
pub(crate) fn sorted<V: Value + Keyed>(item: Codec<V>) -> Codec<Sorted<V>> {
    let read = move |at: &At<'_>| {
        let items = read_list(at, &item.read)?;
        let mut order: Vec<usize> = (0..items.len()).collect();
        order.sort_by_key(|position| items[*position].key());
        at.reorder(at.name, &order);
        Some(Sorted::from(items))
    };
    let shape = Shape::List(Box::new(item.shape));
    Codec::new(shape, read, move |items, out, layout| out.list(layout, items, &item.write))
}

/// A list of strings, sorted and without duplicates. The path of an error names an item by its
/// text, not by its index.
pub(crate) fn set<V: Value + Ord>(item: Codec<V>) -> Codec<Vec<V>> {
    sequence(item, |at, read| {
        let mut items = Vec::new();
        for value in at.array()?.iter().take_while(|_| at.can_report_more()) {
            items.extend(read(&at.child(value.get_ref().as_str().unwrap_or("0"), value)));
        }
        items.sort();
        items.dedup();
        Some(items)
    })
}

fn sequence<V: Value>(
    item: Codec<V>,
    read_items: impl Fn(&At<'_>, &super::Read<V>) -> Option<Vec<V>> + Shared,
) -> Codec<Vec<V>> {
    Codec::new(
        Shape::List(Box::new(item.shape)),
        move |at| read_items(at, &item.read),
        move |items, out, layout| out.list(layout, items, &item.write),
    )
}

/// A table of values under names that the user chooses.
pub(crate) fn named<V: Value>(item: Codec<V>) -> Codec<BTreeMap<String, V>> {
    let read = move |at: &At<'_>| {
        let items = at.table()?.iter().take_while(|_| at.can_report_more());
        let items = items.map(|(name, value)| at.child(name.get_ref(), value));
        Some(items.filter_map(|at| Some((at.name.to_owned(), (item.read)(&at)?))).collect())
    };
    let write = move |items: &BTreeMap<String, V>, out: &mut Out, layout| {
        let each = if layout == Layout::Sections { Layout::Section } else { Layout::Inline };
        out.table(layout, |entries| {
            for (name, value) in items {
                entries.put(name, each, &|out, layout| (item.write)(value, out, layout));
            }
        })
    };
    Codec::new(Shape::Named(Box::new(item.shape)), read, write)
}
