//! An in-memory file system that models power cuts. Each file has two versions: the visible version
//! and the synced version.
//!
//! The model gives only the guarantees of POSIX, although real file systems often give more. A
//! file's data is durable once the file is synced, and a name once its directory is synced. A power
//! cut may keep any subset of the later writes, and may truncate them at a sector boundary.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::time::SystemTime;

use leasehold_random::Random;
use nix::errno::Errno;

pub(super) type Ino = u64;
pub(super) const ROOT: Ino = 1;

/// The sector size. A sector is written atomically.
const SECTOR: usize = 512;

#[derive(Clone, Debug)]
pub(super) struct Image {
    nodes: BTreeMap<Ino, Node>,
    next: Ino,
    /// The capacity in bytes, for all files together.
    capacity: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Node {
    /// The file type and permissions, as in `st_mode`.
    pub(super) mode: u32,
    pub(super) owner: (u32, u32),
    pub(super) modified: SystemTime,
    /// The number of open handles. An unlinked file exists until its last handle is closed.
    opened: usize,
    body: Body,
}

#[derive(Clone, Debug)]
enum Body {
    File(Content),
    Directory(Names),
    /// A socket or a pipe: the kernel holds its data.
    Special,
}

#[derive(Clone, Debug, Default)]
struct Content {
    visible: Vec<u8>,
    durable: Vec<u8>,
    /// The unsynced changes that turn `durable` into `visible`, in order.
    pending: Vec<Change>,
}

#[derive(Clone, Debug)]
enum Change {
    Bytes { at: usize, bytes: Vec<u8> },
    Length(usize),
}

#[derive(Clone, Debug, Default)]
struct Names {
    visible: BTreeMap<OsString, Ino>,
    durable: BTreeMap<OsString, Ino>,
}

/// What a power cut does to unsynced changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsynced {
    Lost,
    /// Each change is kept, lost or cut off at a sector boundary, at random from this seed.
    Torn(u64),
}

type Result<T> = std::result::Result<T, Errno>;

impl Image {
    pub(super) fn new(capacity: u64) -> Image {
        let root = Node::new(nix::libc::S_IFDIR | 0o755, (0, 0));
        Image { nodes: BTreeMap::from([(ROOT, root)]), next: ROOT + 1, capacity }
    }

    pub(super) fn node(&self, ino: Ino) -> Result<&Node> {
        self.nodes.get(&ino).ok_or(Errno::ENOENT)
    }

    pub(super) fn node_mut(&mut self, ino: Ino) -> Result<&mut Node> {
        self.nodes.get_mut(&ino).ok_or(Errno::ENOENT)
    }

    pub(super) fn lookup(&self, parent: Ino, name: &OsStr) -> Result<Ino> {
        self.names(parent)?.visible.get(name).copied().ok_or(Errno::ENOENT)
    }

    /// The directory's entries, sorted by inode number so that removals do not reorder them.
    pub(super) fn list(&self, parent: Ino) -> Result<Vec<(Ino, OsString)>> {
        let now = &self.names(parent)?.visible;
        let mut all: Vec<(Ino, OsString)> = now.iter().map(|(n, ino)| (*ino, n.clone())).collect();
        all.sort();
        Ok(all)
    }

    pub(super) fn make(
        &mut self,
        parent: Ino,
        name: &OsStr,
        mode: u32,
        owner: (u32, u32),
    ) -> Result<Ino> {
        let ino = self.next;
        let names = self.names_mut(parent)?;
        if names.visible.contains_key(name) {
            return Err(Errno::EEXIST);
        }
        names.visible.insert(name.to_owned(), ino);
        self.nodes.insert(ino, Node::new(mode, owner));
        self.next += 1;
        Ok(ino)
    }

    pub(super) fn remove(&mut self, parent: Ino, name: &OsStr, directory: bool) -> Result<()> {
        let ino = self.lookup(parent, name)?;
        match &self.node(ino)?.body {
            Body::Directory(names) if directory && names.visible.is_empty() => {}
            Body::Directory(_) if directory => return Err(Errno::ENOTEMPTY),
            Body::Directory(_) => return Err(Errno::EISDIR),
            Body::File(_) | Body::Special if directory => return Err(Errno::ENOTDIR),
            Body::File(_) | Body::Special => {}
        }
        self.names_mut(parent)?.visible.remove(name);
        self.collect();
        Ok(())
    }

    pub(super) fn rename(&mut self, from: (Ino, &OsStr), to: (Ino, &OsStr)) -> Result<()> {
        let ino = self.lookup(from.0, from.1)?;
        if let Ok(there) = self.lookup(to.0, to.1) {
            if there == ino {
                return Ok(());
            }
            self.remove(to.0, to.1, self.node(there)?.is_directory())?;
        }
        self.names_mut(to.0)?.visible.insert(to.1.to_owned(), ino);
        self.names_mut(from.0)?.visible.remove(from.1);
        Ok(())
    }

    pub(super) fn open(&mut self, ino: Ino) -> Result<()> {
        self.node_mut(ino)?.opened += 1;
        Ok(())
    }

    pub(super) fn release(&mut self, ino: Ino) {
        if let Some(node) = self.nodes.get_mut(&ino) {
            node.opened = node.opened.saturating_sub(1);
        }
        self.collect();
    }

    pub(super) fn read(&self, ino: Ino, at: u64, size: u32) -> Result<&[u8]> {
        let now = &self.content(ino)?.visible;
        let from = to_offset(at)?.min(now.len());
        Ok(&now[from..now.len().min(from + size as usize)])
    }

    pub(super) fn write(&mut self, ino: Ino, at: u64, bytes: &[u8]) -> Result<()> {
        let at = to_offset(at)?;
        self.grow(ino, at + bytes.len())?;
        self.change(ino, Change::Bytes { at, bytes: bytes.to_vec() })
    }

    pub(super) fn set_length(&mut self, ino: Ino, length: u64) -> Result<()> {
        let length = to_offset(length)?;
        self.grow(ino, length)?;
        self.change(ino, Change::Length(length))
    }

    /// Makes the current state of this file or directory survive a power cut.
    pub(super) fn sync(&mut self, ino: Ino) -> Result<()> {
        match &mut self.node_mut(ino)?.body {
            Body::File(content) => {
                for change in content.pending.drain(..) {
                    change.apply(&mut content.durable);
                }
            }
            Body::Directory(names) => names.durable = names.visible.clone(),
            Body::Special => {}
        }
        self.collect();
        Ok(())
    }

    /// Models a failed sync whose changes are never retried. Programs can still read the changes,
    /// because Linux keeps the pages that it could not write.
    pub(super) fn drop_pending(&mut self, ino: Ino) -> Result<()> {
        if let Body::File(content) = &mut self.node_mut(ino)?.body {
            content.pending.clear();
        }
        Ok(())
    }

    /// Syncs all files and directories, as background writeback does after a few seconds.
    pub(super) fn sync_all(&mut self) {
        for node in self.nodes.values_mut() {
            match &mut node.body {
                // Also syncs the changes that a failed sync dropped, as if the disk had been
                // repaired.
                Body::File(content) => {
                    content.pending.clear();
                    content.durable.clone_from(&content.visible);
                }
                Body::Directory(names) => names.durable = names.visible.clone(),
                Body::Special => {}
            }
        }
        self.collect();
    }

    /// Cuts the power. Every process with an open file must be dead.
    pub(super) fn cut(&mut self, unsynced: Unsynced) {
        let mut dice = Dice::new(unsynced);
        for node in self.nodes.values_mut() {
            node.opened = 0;
            match &mut node.body {
                Body::File(content) => {
                    for change in content.pending.drain(..) {
                        if let Some(part) = dice.part(change) {
                            part.apply(&mut content.durable);
                        }
                    }
                    content.visible.clone_from(&content.durable);
                }
                // As with a journal, either all changes to a directory survive or none do.
                Body::Directory(names) if dice.keeps() => names.durable = names.visible.clone(),
                Body::Directory(names) => names.visible = names.durable.clone(),
                Body::Special => {}
            }
        }
        self.collect();
    }

    /// The number of unsynced bytes, which a power cut might lose.
    pub(super) fn pending(&self) -> usize {
        let of = |node: &Node| match &node.body {
            Body::File(content) => content.pending.iter().map(Change::size).sum(),
            Body::Directory(_) | Body::Special => 0,
        };
        self.nodes.values().map(of).sum()
    }

    pub(super) fn used(&self) -> u64 {
        self.nodes.values().map(Node::size).sum()
    }

    pub(super) fn capacity(&self) -> u64 {
        self.capacity
    }

    pub(super) fn set_capacity(&mut self, capacity: u64) {
        self.capacity = capacity;
    }

    fn names(&self, ino: Ino) -> Result<&Names> {
        match &self.node(ino)?.body {
            Body::Directory(names) => Ok(names),
            Body::File(_) | Body::Special => Err(Errno::ENOTDIR),
        }
    }

    fn names_mut(&mut self, ino: Ino) -> Result<&mut Names> {
        match &mut self.node_mut(ino)?.body {
            Body::Directory(names) => Ok(names),
            Body::File(_) | Body::Special => Err(Errno::ENOTDIR),
        }
    }

    fn content(&self, ino: Ino) -> Result<&Content> {
        match &self.node(ino)?.body {
            Body::File(content) => Ok(content),
            Body::Directory(_) => Err(Errno::EISDIR),
            Body::Special => Err(Errno::EINVAL),
        }
    }

    fn grow(&self, ino: Ino, length: usize) -> Result<()> {
        let more = length.saturating_sub(self.content(ino)?.visible.len()) as u64;
        if more > 0 && self.used() + more > self.capacity { Err(Errno::ENOSPC) } else { Ok(()) }
    }

    fn change(&mut self, ino: Ino, change: Change) -> Result<()> {
        let node = self.node_mut(ino)?;
        node.modified = SystemTime::now();
        if let Body::File(content) = &mut node.body {
            change.clone().apply(&mut content.visible);
            content.pending.push(change);
        }
        Ok(())
    }

    /// Frees the inodes that are closed and unreachable. Synced directory entries count as
    /// references too, because a power cut would restore them.
    fn collect(&mut self) {
        let (mut reached, mut ahead) = (BTreeSet::new(), vec![ROOT]);
        while let Some(ino) = ahead.pop() {
            if reached.insert(ino)
                && let Some(Node { body: Body::Directory(names), .. }) = self.nodes.get(&ino)
            {
                ahead.extend(names.visible.values().chain(names.durable.values()));
            }
        }
        self.nodes.retain(|ino, node| node.opened > 0 || reached.contains(ino));
    }
}

impl Node {
    fn new(mode: u32, owner: (u32, u32)) -> Node {
        let body = match mode & nix::libc::S_IFMT {
            nix::libc::S_IFREG => Body::File(Content::default()),
            nix::libc::S_IFDIR => Body::Directory(Names::default()),
            _ => Body::Special,
        };
        Node { mode, owner, modified: SystemTime::now(), opened: 0, body }
    }

    pub(super) fn is_directory(&self) -> bool {
        matches!(self.body, Body::Directory(_))
    }

    pub(super) fn size(&self) -> u64 {
        match &self.body {
            Body::File(content) => content.visible.len() as u64,
            Body::Directory(_) | Body::Special => 0,
        }
    }
}

impl Change {
    fn apply(self, to: &mut Vec<u8>) {
        match self {
            Change::Length(length) => to.resize(length, 0),
            Change::Bytes { at, bytes } => {
                let end = at + bytes.len();
                to.resize(to.len().max(end), 0);
                to[at..end].copy_from_slice(&bytes);
            }
        }
    }

    fn size(&self) -> usize {
        match self {
            Change::Length(_) => 0,
            Change::Bytes { bytes, .. } => bytes.len(),
        }
    }
}

/// Decides at random which unsynced changes reached the disk.
struct Dice(Option<Random>);

impl Dice {
    fn new(unsynced: Unsynced) -> Self {
        match unsynced {
            Unsynced::Lost => Self(None),
            Unsynced::Torn(seed) => Self(Some(Random::new(seed))),
        }
    }

    fn roll(&mut self, sides: usize) -> usize {
        self.0.as_mut().map_or(0, |random| random.below(sides))
    }

    fn keeps(&mut self) -> bool {
        self.roll(2) == 1
    }

    fn part(&mut self, change: Change) -> Option<Change> {
        match (self.roll(3), change) {
            (0, _) => None,
            (1, Change::Bytes { at, mut bytes }) => {
                let sectors = (at + bytes.len()).div_ceil(SECTOR) - at / SECTOR;
                let end = (at / SECTOR + self.roll(sectors)) * SECTOR;
                bytes.truncate(end.saturating_sub(at));
                (!bytes.is_empty()).then_some(Change::Bytes { at, bytes })
            }
            (_, whole) => Some(whole),
        }
    }
}

fn to_offset(at: u64) -> Result<usize> {
    usize::try_from(at).map_err(|_| Errno::EFBIG)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: u32 = nix::libc::S_IFREG | 0o600;

    fn name(text: &str) -> &OsStr {
        OsStr::new(text)
    }

    fn with_file() -> (Image, Ino) {
        let mut image = Image::new(1 << 20);
        let file = image.make(ROOT, name("log"), FILE, (0, 0)).expect("a new name");
        image.sync(ROOT).expect("the root");
        (image, file)
    }

    fn seen(image: &Image, file: Ino) -> Vec<u8> {
        image.read(file, 0, 1 << 20).expect("the file").to_vec()
    }

    #[test]
    fn a_power_cut_loses_only_unsynced_data() {
        let (mut image, file) = with_file();
        image.write(file, 0, b"synced").expect("disk space");
        image.sync(file).expect("the file");
        image.write(file, 3, b"not this").expect("disk space");
        image.set_length(file, 40).expect("disk space");
        assert_eq!((seen(&image, file).len(), image.pending()), (40, 8));
        image.cut(Unsynced::Lost);
        assert_eq!(seen(&image, file), b"synced");
        assert_eq!(image.pending(), 0);
    }

    #[test]
    fn a_name_is_kept_once_its_directory_was_synced() {
        let (mut image, file) = with_file();
        image.write(file, 0, b"old").expect("disk space");
        image.sync(file).expect("the file");
        let new = image.make(ROOT, name("log.new"), FILE, (0, 0)).expect("a new name");
        image.write(new, 0, b"new").expect("disk space");
        image.sync(new).expect("the file");
        image.rename((ROOT, name("log.new")), (ROOT, name("log"))).expect("a rename");
        let mut synced = image.clone();
        image.cut(Unsynced::Lost);
        assert_eq!(image.lookup(ROOT, name("log")), Ok(file), "the old one is back");
        assert_eq!(image.lookup(ROOT, name("log.new")), Err(Errno::ENOENT));
        synced.sync(ROOT).expect("the root");
        synced.cut(Unsynced::Lost);
        assert_eq!(synced.lookup(ROOT, name("log")), Ok(new));
        assert_eq!(seen(&synced, new), b"new");
        assert_eq!(synced.node(file).map(Node::size), Err(Errno::ENOENT), "nobody can reach it");
    }

    #[test]
    fn unsynced_writes_tear_at_sector_boundaries_and_synced_data_stays_intact() {
        let mut ends = BTreeSet::new();
        for seed in 0..200 {
            let (mut image, file) = with_file();
            image.write(file, 0, &[1; 4096]).expect("disk space");
            image.sync(file).expect("the file");
            image.write(file, 1024, &[2; 2048]).expect("disk space");
            image.cut(Unsynced::Torn(seed));
            let left = seen(&image, file);
            let end = left[1024..].iter().position(|byte| *byte == 1).expect("what was synced");
            assert!(left[..1024].iter().all(|byte| *byte == 1), "before it nothing changed");
            assert!(left[1024 + end..].iter().all(|byte| *byte == 1), "nor behind it");
            ends.insert(end);
        }
        assert_eq!(ends, BTreeSet::from([0, 512, 1024, 1536, 2048]));
    }

    #[test]
    fn data_dropped_by_a_failed_sync_stays_visible_but_never_becomes_durable() {
        let (mut image, file) = with_file();
        image.write(file, 0, b"a").expect("disk space");
        image.drop_pending(file).expect("the file");
        image.write(file, 1, b"b").expect("disk space");
        image.sync(file).expect("the file");
        assert_eq!(seen(&image, file), b"ab");
        image.cut(Unsynced::Lost);
        assert_eq!(seen(&image, file), b"\0b");
    }

    #[test]
    fn a_full_disk_rejects_writes_and_an_unlinked_file_frees_its_space_on_close() {
        let mut image = Image::new(100);
        let file = image.make(ROOT, name("a"), FILE, (0, 0)).expect("a new name");
        image.write(file, 0, &[0; 100]).expect("disk space");
        assert_eq!(image.write(file, 100, b"x"), Err(Errno::ENOSPC));
        image.write(file, 0, b"x").expect("no more space is needed");
        image.open(file).expect("the file");
        image.remove(ROOT, name("a"), false).expect("it is there");
        assert_eq!(image.used(), 100);
        image.release(file);
        assert_eq!(image.used(), 0);
    }
}
