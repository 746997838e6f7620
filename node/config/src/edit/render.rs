//! Writes a tree as TOML, and records which command argument each span came from.

use super::tree::{Node, Value};
use crate::diagnostic::Place;
use crate::document::write::{key, string};

/// TOML text, with the span that each command argument produced.
pub(super) struct Rendered {
    pub(super) text: String,
    marks: Vec<Mark>,
}

struct Mark {
    from: Point,
    to: Point,
    argument_index: usize,
}

/// Line and column, as in a [`Place`].
type Point = (u32, u32);

impl Rendered {
    /// Renders the document `name = node`.
    pub(super) fn of(name: &str, node: &Node) -> Self {
        let mut renderer = Renderer { text: String::new(), at: (1, 1), marks: Vec::new() };
        renderer.entry(name, node);
        renderer.put("\n");
        Self { text: renderer.text, marks: renderer.marks }
    }

    /// The index of the argument that produced the innermost marked value at `place`.
    pub(super) fn argument_index_at(&self, place: &Place) -> Option<usize> {
        let at = (place.line, place.column);
        let around = self.marks.iter().filter(|mark| mark.from <= at && at < mark.to);
        around.max_by_key(|mark| mark.from).map(|mark| mark.argument_index)
    }
}

/// Renders a value as TOML on one line.
pub(super) fn inline(node: &Node) -> String {
    let mut renderer = Renderer { text: String::new(), at: (1, 1), marks: Vec::new() };
    renderer.value(node, false);
    renderer.text
}

struct Renderer {
    text: String,
    at: Point,
    marks: Vec<Mark>,
}

impl Renderer {
    fn put(&mut self, text: &str) {
        for c in text.chars() {
            self.at = if c == '\n' { (self.at.0 + 1, 1) } else { (self.at.0, self.at.1 + 1) };
        }
        self.text.push_str(text);
    }

    fn entry(&mut self, name: &str, node: &Node) {
        let mark = self.begin(node);
        self.put(&format!("{} = ", key(name)));
        self.value(node, true);
        self.end(mark);
    }

    /// Starts a mark, which records the span of text that a command argument produced. Outer marks
    /// precede inner marks.
    fn begin(&mut self, node: &Node) -> Option<usize> {
        let argument_index = node.argument_index?;
        self.marks.push(Mark { from: self.at, to: self.at, argument_index });
        Some(self.marks.len() - 1)
    }

    fn end(&mut self, mark: Option<usize>) {
        if let Some(mark) = mark.and_then(|mark| self.marks.get_mut(mark)) {
            mark.to = self.at;
        }
    }

    fn value(&mut self, node: &Node, lines: bool) {
        match &node.value {
            Value::Text(text) => self.put(&string(text)),
            Value::Number(number) => self.put(&number.to_string()),
            Value::Boolean(boolean) => self.put(&boolean.to_string()),
            Value::Other(text) => self.put(text),
            Value::List(items) => self.list(items, lines),
            Value::Table(table) => {
                self.put("{");
                for (nth, (name, node)) in table.iter().enumerate() {
                    self.put(if nth == 0 { " " } else { ", " });
                    if lines {
                        self.entry(name, node);
                    } else {
                        self.put(&format!("{} = ", key(name)));
                        self.value(node, lines);
                    }
                }
                self.put(if table.is_empty() { "}" } else { " }" });
            }
        }
    }

    /// If `lines` is set, each table starts a new line. Short lines make it cheap to count columns.
    fn list(&mut self, items: &[Node], lines: bool) {
        self.put("[");
        for (nth, item) in items.iter().enumerate() {
            if nth > 0 {
                self.put(", ");
            }
            if lines && matches!(item.value, Value::Table(_)) {
                self.put("\n");
            }
            let mark = self.begin(item);
            self.value(item, lines);
            self.end(mark);
        }
        self.put("]");
    }
}
