//! Where each value of a configuration was written, and which values could not be read.

use std::collections::BTreeMap;

use super::Place;

/// The keys and indices that lead to a value: `["instance", "VI_1", "priority"]`.
pub(crate) type Path = Vec<String>;

/// A path that [`Places`] knows. The default is the empty path.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PathId(usize);

/// A tree of paths, so that a value costs the same however long its path is.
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
    /// This value or one inside it is unread.
    has_unread: bool,
}

impl Default for Places {
    fn default() -> Self {
        Self { nodes: vec![Node::default()], files: Vec::new() }
    }
}

impl Places {
    /// The path one step below `parent`.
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

    /// Records that the value was reported as unreadable, which suppresses further faults about its
    /// stand-in.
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

    /// The list at the root called `list` was sorted: what was at `order[0]` is now the first.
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

    /// The place of the value, or of its nearest ancestor that has one.
    pub(crate) fn of(&self, path: &[String]) -> Option<Place> {
        let (file, line, column) = self.along(path).filter_map(|node| node.place).last()?;
        Some(Place { file: self.files[file].clone(), line, column })
    }

    /// Whether the value at `path` is free of stand-ins.
    pub(crate) fn was_read(&self, path: &[impl AsRef<str>]) -> bool {
        let mut nodes = self.along(path).enumerate();
        !nodes.any(|(depth, node)| node.is_unread || (depth == path.len() && node.has_unread))
    }

    fn id(&mut self, path: &[&str]) -> PathId {
        path.iter().fold(PathId::default(), |id, name| self.step(id, name))
    }

    /// The root, and each step of `path` as far as it is known.
    fn along(&self, path: &[impl AsRef<str>]) -> impl Iterator<Item = &Node> {
        let mut names = path.iter();
        std::iter::successors(self.nodes.first(), move |node| {
            Some(&self.nodes[node.children.get(names.next()?.as_ref())?.0])
        })
    }
}
