//! Where each value of a configuration was written, and which values could not be read.

use std::collections::BTreeMap;

use super::Place;

/// The keys and indices that lead to a value: `["instance", "VI_1", "priority"]`.
pub(crate) type Path = Vec<String>;

/// Identifies a path in [`Places`]. The default is the empty path.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PathId(usize);

/// Maps paths to file positions. The paths are stored as a tree, so common prefixes take memory
/// only once.
#[derive(Clone, Debug)]
pub(crate) struct Places {
    nodes: Vec<Node>,
    files: Vec<String>,
}

#[derive(Clone, Debug, Default)]
struct Node {
    parent: PathId,
    children: BTreeMap<Box<str>, PathId>,
    /// The index of the file, the line and the column.
    place: Option<(usize, u32, u32)>,
    is_unread: bool,
    /// This value, or a value nested in it, could not be read.
    has_unread: bool,
}

impl Default for Places {
    fn default() -> Self {
        Self { nodes: vec![Node::default()], files: Vec::new() }
    }
}

impl Places {
    /// Returns the child `name` of `parent`, and creates it if needed.
    pub(crate) fn step(&mut self, parent: PathId, name: &str) -> PathId {
        let new = PathId(self.nodes.len());
        let id = *self.nodes[parent.0].children.entry(name.into()).or_insert(new);
        if id.0 == new.0 {
            self.nodes.push(Node { parent, ..Node::default() });
        }
        id
    }

    pub(crate) fn set(&mut self, id: PathId, file: &str, (line, column): (u32, u32)) {
        if self.files.last().is_none_or(|last| last != file) {
            self.files.push(file.to_owned());
        }
        self.nodes[id.0].place = Some((self.files.len() - 1, line, column));
    }

    /// Marks the value as unreadable. A placeholder replaces such a value, and errors about the
    /// placeholder are suppressed.
    pub(crate) fn set_unread(&mut self, mut id: PathId) {
        self.nodes[id.0].is_unread = true;
        while !std::mem::replace(&mut self.nodes[id.0].has_unread, true) {
            id = self.nodes[id.0].parent;
        }
    }

    pub(crate) fn put(&mut self, path: &[&str], place: Place) {
        let id = self.id(path);
        self.set(id, &place.file, (place.line, place.column));
    }

    pub(crate) fn put_unread(&mut self, path: &[&str]) {
        let id = self.id(path);
        self.set_unread(id);
    }

    /// Updates the positions after the top-level `list` was sorted. `order[i]` is the old index of
    /// the item that is now at index `i`.
    pub(crate) fn reorder(&mut self, list: &str, order: &[usize]) {
        let list = self.id(&[list]);
        let items = &mut self.nodes[list.0].children;
        let moved = order.iter().enumerate().filter(|(now, before)| now != *before);
        let moved: Vec<_> = moved
            .filter_map(|(now, before)| {
                Some((now.to_string().into(), items.remove(&*before.to_string())?))
            })
            .collect();
        items.extend(moved);
    }

    /// The position of the value at `path`, or else of its nearest ancestor that has a position.
    pub(crate) fn of(&self, path: &[String]) -> Option<Place> {
        let (file, line, column) = self.along(path).filter_map(|node| node.place).last()?;
        Some(Place { file: self.files[file].clone(), line, column })
    }

    /// Whether the value at `path` was read completely, without placeholders.
    pub(crate) fn was_read(&self, path: &[impl AsRef<str>]) -> bool {
        let mut nodes = self.along(path).enumerate();
        !nodes.any(|(depth, node)| node.is_unread || (depth == path.len() && node.has_unread))
    }

    fn id(&mut self, path: &[&str]) -> PathId {
        path.iter().fold(PathId::default(), |id, name| self.step(id, name))
    }

    /// The nodes from the root along `path`, up to the first step that is not in the tree.
    fn along(&self, path: &[impl AsRef<str>]) -> impl Iterator<Item = &Node> {
        let mut names = path.iter();
        std::iter::successors(self.nodes.first(), move |node| {
            Some(&self.nodes[node.children.get(names.next()?.as_ref())?.0])
        })
    }
}
