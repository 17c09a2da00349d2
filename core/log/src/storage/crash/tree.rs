//! The contents of a [`CrashDisk`](super::CrashDisk): files and directories by inode number.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path};

use fastrand::Rng;
use ottla_wire::base::HashMap;

use super::{Fault, Locks, Survival};
use crate::storage::disk::{DirEntry, FileStat};

/// The unit that a disk writes atomically.
const SECTOR: usize = 512;

/// The disk's contents and its scheduled faults.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) tree: Tree,
    pub(super) calls: u64,
    pub(super) faults: HashMap<u64, Fault>,
    pub(super) locks: Locks,
    pub(super) dead: bool,
    /// The number of power losses so far.
    pub(super) boots: u64,
    /// Whether the kernel reports no boot id.
    pub(super) hides_boot_id: bool,
    /// The time at which every file counts as written, since the disk has no clock.
    pub(super) file_time_ms: i64,
    /// How often the files were copied to make this disk.
    pub(super) file_copies: u64,
    /// The files that have not been read or written since the page cache was emptied.
    pub(super) uncached: BTreeSet<u64>,
    /// The sectors that cannot be read, as inode and position.
    pub(super) bad_sectors: BTreeSet<(u64, u64)>,
}

/// The inode number of the root directory.
const ROOT: u64 = 0;

/// Files and directories.
#[derive(Clone, Debug)]
pub(super) struct Tree {
    files: HashMap<u64, FileData>,
    /// All directories, including removed and unreachable ones, because a crash may undo the
    /// removal.
    dirs: BTreeMap<u64, DirData>,
    next_inode: u64,
}

impl Default for Tree {
    fn default() -> Self {
        let dirs = BTreeMap::from([(ROOT, DirData::default())]);
        Self { files: HashMap::default(), dirs, next_inode: ROOT + 1 }
    }
}

#[derive(Clone, Debug, Default)]
struct FileData {
    /// The contents as of the last sync.
    synced: Vec<u8>,
    /// The operations since the last sync.
    pending: Vec<Op>,
    /// The contents that a reader sees.
    live: Vec<u8>,
}

#[derive(Clone, Debug)]
enum Op {
    Write(usize, Vec<u8>),
    SetLen(usize),
}

/// The target of a directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Node {
    File(u64),
    Dir(u64),
}

#[derive(Clone, Debug, Default)]
struct DirData {
    synced: BTreeMap<String, Node>,
    pending: Vec<Change>,
    live: BTreeMap<String, Node>,
}

/// One change to a directory's entries, atomic as in any journaling file system.
#[derive(Clone, Debug)]
enum Change {
    Add(String, Node),
    Remove(String),
    Rename(String, String),
}

impl Op {
    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Write(at, bytes) => {
                let end = at + bytes.len();
                if content.len() < end {
                    content.resize(end, 0);
                }
                if let Some(place) = content.get_mut(*at..end) {
                    place.copy_from_slice(bytes);
                }
            }
            Self::SetLen(len) => content.resize(*len, 0),
        }
    }

    /// Like [`Self::apply`], but the sectors for which `is_lost` holds keep their contents, which
    /// are zeros where the file grows.
    fn apply_except(&self, content: &mut Vec<u8>, mut is_lost: impl FnMut(usize) -> bool) {
        let Self::Write(at, bytes) = self else { return self.apply(content) };
        content.resize(content.len().max(at + bytes.len()), 0);
        let (head, rest) = bytes.split_at(bytes.len().min(SECTOR - at % SECTOR));
        let mut position = *at;
        for part in std::iter::once(head).chain(rest.chunks(SECTOR)) {
            if !is_lost(position / SECTOR) {
                Self::Write(position, part.to_vec()).apply(content);
            }
            position += part.len();
        }
    }

    /// Simulates a torn write by keeping only its first `count` bytes. With `zeros`, the file still
    /// grows by the whole write and the lost part reads as zeros; that part then starts at a sector
    /// boundary, because sectors are written atomically.
    fn torn(&self, count: usize, zeros: bool) -> Self {
        match self {
            Self::Write(at, bytes) => {
                let mut bytes = bytes.clone();
                let full = bytes.len();
                if zeros {
                    let end = (at + count) / SECTOR * SECTOR;
                    bytes.truncate(end.saturating_sub(*at));
                    bytes.resize(full, 0);
                } else {
                    bytes.truncate(count);
                }
                Self::Write(*at, bytes)
            }
            Self::SetLen(len) => Self::SetLen(*len),
        }
    }
}

impl Change {
    fn apply(&self, names: &mut BTreeMap<String, Node>) {
        match self {
            Self::Add(name, node) => {
                names.insert(name.clone(), *node);
            }
            Self::Remove(name) => {
                names.remove(name);
            }
            Self::Rename(from, to) => {
                if let Some(node) = names.remove(from) {
                    names.insert(to.clone(), node);
                }
            }
        }
    }
}

fn not_found() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}

/// Splits a path into its directory and name.
fn split(path: &Path) -> io::Result<(&Path, String)> {
    let name = path.file_name().and_then(|name| name.to_str()).ok_or_else(not_found)?;
    Ok((path.parent().unwrap_or_else(|| Path::new("")), name.to_owned()))
}

impl Tree {
    pub(super) fn is_dir(&self, path: &Path) -> bool {
        self.dir(path).is_some()
    }

    pub(super) fn inodes(&self) -> BTreeSet<u64> {
        self.files.keys().copied().collect()
    }

    fn dir_number(&self, path: &Path) -> Option<u64> {
        let mut at = ROOT;
        for part in path.components() {
            let Component::Normal(name) = part else { continue };
            let Node::Dir(number) = self.dirs.get(&at)?.live.get(name.to_str()?)? else {
                return None;
            };
            at = *number;
        }
        Some(at)
    }

    fn dir(&self, path: &Path) -> Option<&DirData> {
        self.dirs.get(&self.dir_number(path)?)
    }

    pub(super) fn file(&self, path: &Path) -> Option<u64> {
        let (dir, name) = split(path).ok()?;
        match self.dir(dir)?.live.get(&name)? {
            Node::File(inode) => Some(*inode),
            Node::Dir(_) => None,
        }
    }

    pub(super) fn content(&self, inode: u64) -> &[u8] {
        self.files.get(&inode).map_or(&[], |file| &file.live)
    }

    fn dir_mut(&mut self, path: &Path) -> io::Result<&mut DirData> {
        let number = self.dir_number(path).ok_or_else(not_found)?;
        self.dirs.get_mut(&number).ok_or_else(not_found)
    }

    fn change(&mut self, dir: &Path, change: Change) -> io::Result<()> {
        let data = self.dir_mut(dir)?;
        change.apply(&mut data.live);
        data.pending.push(change);
        Ok(())
    }

    fn op(&mut self, inode: u64, op: Op) -> io::Result<()> {
        let file = self.files.get_mut(&inode).ok_or_else(not_found)?;
        op.apply(&mut file.live);
        file.pending.push(op);
        Ok(())
    }

    pub(super) fn create_dir_all(&mut self, path: &Path) -> io::Result<()> {
        if self.is_dir(path) {
            return Ok(());
        }
        let (parent, name) = split(path)?;
        self.create_dir_all(parent)?;
        let number = self.next_inode;
        self.next_inode += 1;
        self.dirs.insert(number, DirData::default());
        self.change(parent, Change::Add(name, Node::Dir(number)))
    }

    pub(super) fn create_file(&mut self, path: &Path) -> io::Result<u64> {
        let (dir, name) = split(path)?;
        let inode = self.next_inode;
        self.change(dir, Change::Add(name, Node::File(inode)))?;
        self.next_inode += 1;
        self.files.insert(inode, FileData::default());
        Ok(inode)
    }

    pub(super) fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let data = self.dir(dir).ok_or_else(not_found)?;
        let entry = |(name, node): (&String, &Node)| DirEntry {
            name: name.clone(),
            is_dir: matches!(node, Node::Dir(_)),
            len: match node {
                Node::File(inode) => self.content(*inode).len() as u64,
                Node::Dir(_) => 0,
            },
        };
        Ok(data.live.iter().map(entry).collect())
    }

    pub(super) fn stat(&self, path: &Path, time_ms: i64) -> Option<FileStat> {
        let is_dir = self.is_dir(path);
        let len = match self.file(path) {
            Some(inode) => self.content(inode).len() as u64,
            None if is_dir => 0,
            None => return None,
        };
        Some(FileStat { len, allocated: len, created_ms: time_ms, modified_ms: time_ms, is_dir })
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let (dir, old) = split(from)?;
        let (to_dir, new) = split(to)?;
        let known = self.dir(dir).is_some_and(|data| data.live.contains_key(&old));
        if !known || dir != to_dir {
            return Err(not_found());
        }
        self.change(dir, Change::Rename(old, new))
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        let (dir, name) = split(path)?;
        if !self.dir(dir).is_some_and(|data| data.live.contains_key(&name)) {
            return Err(not_found());
        }
        self.change(dir, Change::Remove(name))
    }

    pub(super) fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        let DirData { synced, pending, .. } = self.dir_mut(dir)?;
        pending.drain(..).for_each(|change| change.apply(synced));
        Ok(())
    }

    pub(super) fn write(&mut self, inode: u64, position: u64, bytes: Vec<u8>) -> io::Result<()> {
        let at = usize::try_from(position).map_err(|_| not_found())?;
        self.op(inode, Op::Write(at, bytes))
    }

    pub(super) fn set_len(&mut self, inode: u64, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).map_err(|_| not_found())?;
        self.op(inode, Op::SetLen(len))
    }

    pub(super) fn sync_data(&mut self, inode: u64) -> io::Result<()> {
        let FileData { synced, pending, .. } = self.files.get_mut(&inode).ok_or_else(not_found)?;
        pending.drain(..).for_each(|op| op.apply(synced));
        Ok(())
    }

    pub(super) fn write_back(&mut self) {
        for FileData { synced, pending, .. } in self.files.values_mut() {
            pending.drain(..).for_each(|op| op.apply(synced));
        }
        for DirData { synced, pending, .. } in self.dirs.values_mut() {
            pending.drain(..).for_each(|change| change.apply(synced));
        }
    }

    /// Returns the tree that survives a crash.
    pub(super) fn survive(&self, survival: Survival, rng: &mut Rng) -> Self {
        if survival == Survival::Written {
            return self.clone();
        }
        let mut tree = Self { next_inode: self.next_inode, ..Self::default() };
        // Iterate in inode order, so that a seed always gives the same disk.
        let inodes: BTreeMap<_, _> = self.files.iter().collect();
        for (inode, file) in inodes {
            let content = file.survive(survival, rng);
            let file = FileData { synced: content.clone(), pending: Vec::new(), live: content };
            tree.files.insert(*inode, file);
        }
        let mut reached = vec![ROOT];
        while let Some(number) = reached.pop() {
            let names = self.dirs.get(&number).map(|data| data.survive(survival, rng));
            let names = names.unwrap_or_default();
            reached.extend(names.values().filter_map(|node| match node {
                Node::Dir(number) => Some(*number),
                Node::File(_) => None,
            }));
            let data = DirData { synced: names.clone(), pending: Vec::new(), live: names };
            tree.dirs.insert(number, data);
        }
        tree
    }
}

impl FileData {
    fn survive(&self, survival: Survival, rng: &mut Rng) -> Vec<u8> {
        let mut content = self.synced.clone();
        if survival == Survival::Synced || self.pending.is_empty() {
            return content;
        }
        let kept = rng.usize(..=self.pending.len());
        if rng.bool() {
            self.pending.iter().take(kept).for_each(|op| op.apply(&mut content));
            if let Some(next @ Op::Write(_, bytes)) = self.pending.get(kept) {
                next.torn(rng.usize(..=bytes.len()), rng.bool()).apply(&mut content);
            }
            return content;
        }
        // A sector that misses one write was last written back before it, and misses the rest too.
        let (odds, mut stale) = (2_u32 << rng.u8(..4), BTreeSet::new());
        for op in self.pending.iter().take(if rng.bool() { kept } else { usize::MAX }) {
            op.apply_except(&mut content, |sector| {
                stale.extend((rng.u32(..odds) == 0).then_some(sector));
                stale.contains(&sector)
            });
        }
        content
    }
}

impl DirData {
    fn survive(&self, survival: Survival, rng: &mut Rng) -> BTreeMap<String, Node> {
        let mut names = self.synced.clone();
        if survival != Survival::Synced {
            let kept = rng.usize(..=self.pending.len());
            self.pending.iter().take(kept).for_each(|change| change.apply(&mut names));
        }
        names
    }
}
