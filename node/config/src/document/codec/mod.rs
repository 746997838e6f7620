//! The mechanism behind [`settings`](super::settings).
//!
//! A [`Codec`] reads one value, writes it, and describes it as a [`Shape`]. [`Settings`] bind
//! codecs to the fields of a struct, and become the codec of a table in turn, up to the whole
//! document. The JSON Schema, the manual and the command words are derived from the shapes.

mod shape;
mod table;
mod value;

use super::read::At;
use super::write::{Layout, Out};

pub(crate) use shape::{Key, Presence, Shape, Short, Table, Usage};
pub(super) use table::{Dependent, Settings, Variant, settings, variants};
pub(super) use value::{
    boolean, choice, custom_text, either, formatted, from_str, list, named, nonzero, number,
    parsed, set, sorted, text,
};

/// What the closures of a codec must be to live in a static.
pub(crate) trait Shared: Send + Sync + 'static {}
impl<T: Send + Sync + 'static> Shared for T {}

/// A type of the model that a setting can have.
pub(crate) trait Value: Clone + PartialEq + Shared {}
impl<T: Clone + PartialEq + Shared> Value for T {}

/// Returns `None` after reporting why the value can't be read.
type Read<V> = Box<dyn Fn(&At<'_>) -> Option<V> + Send + Sync>;
/// Returns false for a value that is absent, or that this form can't express.
type Write<V> = Box<dyn Fn(&V, &mut Out, Layout) -> bool + Send + Sync>;

/// How a `V` is written in TOML.
pub(crate) struct Codec<V> {
    pub(super) shape: Shape,
    pub(super) read: Read<V>,
    pub(super) write: Write<V>,
    usage: Usage,
    /// Replaces the default that the field has in its table.
    default: Option<V>,
}

/// Codecs made from codecs.
impl<V: Value> Codec<V> {
    fn new(
        shape: Shape,
        read: impl Fn(&At<'_>) -> Option<V> + Shared,
        write: impl Fn(&V, &mut Out, Layout) -> bool + Shared,
    ) -> Self {
        let (read, write) = (Box::new(read), Box::new(write));
        Self { shape, read, write, usage: Usage::default(), default: None }
    }

    /// The same TOML for another type.
    pub(super) fn map<W: Value>(
        self,
        into: impl Fn(V) -> W + Shared,
        back: impl Fn(&W) -> Option<V> + Shared,
    ) -> Codec<W> {
        let Self { shape, read, write, .. } = self;
        Codec::new(
            shape,
            move |at| read(at).map(&into),
            move |value, out, layout| back(value).is_some_and(|value| write(&value, out, layout)),
        )
    }

    /// The short form of a `W`, for [`either`]. It is written only if it loses nothing.
    pub(super) fn short_for<W: Value>(self, expand: fn(V) -> W, shorten: fn(&W) -> V) -> Codec<W> {
        self.map(expand, move |long| (expand(shorten(long)) == *long).then(|| shorten(long)))
    }

    pub(super) fn optional(self) -> Codec<Option<V>> {
        let Self { shape, read, write, .. } = self;
        Codec::new(
            shape,
            move |at| read(at).map(Some),
            move |value, out, layout| value.as_ref().is_some_and(|value| write(value, out, layout)),
        )
    }

    /// Optional, and `meaning` tells the manual what applies in its absence.
    pub(super) fn or(self, meaning: &'static str) -> Codec<Option<V>> {
        self.optional().default_means(meaning)
    }

    /// Words the error for a value of the wrong TOML type: "tls is `wanted`, not a TOML float".
    pub(super) fn expecting(self, wanted: &'static str) -> Self {
        let Self { shape, read, write, .. } = self;
        let toml_type = shape.toml_type();
        let read = move |at: &At<'_>| if at.is(toml_type) { read(at) } else { at.mistyped(wanted) };
        Self::new(shape, read, write)
    }

    /// Replaces the writer, so that a frequent value is written without a string of its own.
    pub(super) fn written_by(self, write: impl Fn(&V, &mut Out) -> bool + Shared) -> Self {
        Self { write: Box::new(move |value, out, _| write(value, out)), ..self }
    }

    /// Reads a faulty value as `stand_in`, so that its name stays in a table of names.
    pub(super) fn recovering(self, stand_in: V) -> Self {
        let Self { shape, read, write, .. } = self;
        Self::new(shape, move |at| read(at).or_else(|| Some(stand_in.clone())), write)
    }
}

/// How a table uses the value. These calls come last: a derived codec does not inherit them.
impl<V> Codec<V> {
    /// See [`Presence::Required`].
    pub(super) fn required(mut self) -> Self {
        self.usage.presence = Presence::Required;
        self
    }

    /// See [`Presence::Essential`].
    pub(super) fn essential(mut self) -> Self {
        self.usage.presence = Presence::Essential;
        self
    }

    pub(super) fn always_written(mut self) -> Self {
        self.usage.presence = Presence::AlwaysWritten;
        self
    }

    pub(super) fn layout(mut self, layout: Layout) -> Self {
        self.usage.layout = layout;
        self
    }

    /// See [`Usage::aliases`].
    pub(super) fn alias(mut self, keyword: impl Into<String>) -> Self {
        self.usage.aliases.push(keyword.into());
        self
    }

    /// For a default that is [`Dependent`] on another setting.
    pub(super) fn with_default(mut self, default: V) -> Self {
        self.default = Some(default);
        self
    }

    /// The manual shows `meaning` in place of the default's value.
    pub(super) fn default_means(mut self, meaning: &'static str) -> Self {
        self.usage.default_means = Some(meaning);
        self
    }
}
