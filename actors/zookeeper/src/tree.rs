//! The znodes, by path.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::acl;
use crate::protocol::{Acl, SessionId, Stat};

/// The approximate memory that a znode or an ACL entry takes beside its contents.
const OVERHEAD_BYTES: usize = 192;

/// When a znode is removed without a request to delete it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lifetime {
    /// Never.
    Persistent,
    /// When this session ends.
    Ephemeral(SessionId),
    /// Some time after its last child is gone.
    Container,
}

/// One znode. Cloning it is cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) data: Option<Bytes>,
    pub(crate) acl: Arc<[Acl]>,
    pub(crate) lifetime: Lifetime,
    pub(crate) czxid: i64,
    pub(crate) mzxid: i64,
    pub(crate) pzxid: i64,
    pub(crate) ctime: i64,
    pub(crate) mtime: i64,
    pub(crate) version: i32,
    pub(crate) aversion: i32,
    /// How many children were ever created, which is also the next sequence number.
    pub(crate) children_created: i32,
    pub(crate) num_children: i32,
}

impl Node {
    /// An empty persistent znode that is open to everybody.
    pub(crate) fn new(zxid: i64, time_ms: i64) -> Self {
        Self {
            data: Some(Bytes::new()),
            acl: acl::open(),
            lifetime: Lifetime::Persistent,
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time_ms,
            mtime: time_ms,
            version: 0,
            aversion: 0,
            children_created: 0,
            num_children: 0,
        }
    }

    pub(crate) fn stat(&self) -> Stat {
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            // Creations and deletions both count.
            cversion: self.children_created.wrapping_mul(2).wrapping_sub(self.num_children),
            aversion: self.aversion,
            ephemeral_owner: if let Lifetime::Ephemeral(id) = self.lifetime { id.0 } else { 0 },
            data_length: i32::try_from(self.data_len()).expect("a request is at most a megabyte"),
            num_children: self.num_children,
            pzxid: self.pzxid,
        }
    }

    fn data_len(&self) -> usize {
        self.data.as_ref().map_or(0, Bytes::len)
    }

    fn size(&self, path: &str) -> usize {
        let acl: usize = self.acl.iter().map(|it| OVERHEAD_BYTES + it.id.len()).sum();
        OVERHEAD_BYTES + path.len() + self.data_len() + acl
    }
}

/// All znodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tree {
    nodes: BTreeMap<Key, Node>,
    /// The paths of the znodes that are not persistent.
    by_lifetime: BTreeMap<Lifetime, BTreeSet<String>>,
    bytes: usize,
}

/// A path, split so that the children of a znode are adjacent in the map. The root has no parent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    parent: Option<String>,
    name: String,
}

impl Key {
    fn of(path: &str) -> Self {
        let name = path.rsplit('/').next().unwrap_or_default().to_owned();
        Self { parent: parent_of(path).map(str::to_owned), name }
    }

    fn path(&self) -> String {
        format!("{}/{}", self.parent.as_deref().unwrap_or("").trim_end_matches('/'), self.name)
    }
}

impl Tree {
    pub(crate) fn get(&self, path: &str) -> Option<&Node> {
        is_valid_path(path).then(|| self.nodes.get(&Key::of(path)))?
    }

    /// Sets or removes one znode without touching its parent, and returns what was there.
    pub(crate) fn put(&mut self, path: &str, node: Option<Node>) -> Option<Node> {
        let old = self.nodes.remove(&Key::of(path));
        if let Some(old) = &old {
            self.bytes -= old.size(path);
            if let Some(paths) = self.by_lifetime.get_mut(&old.lifetime)
                && paths.remove(path)
                && paths.is_empty()
            {
                self.by_lifetime.remove(&old.lifetime);
            }
        }
        if let Some(node) = node {
            self.bytes += node.size(path);
            if node.lifetime != Lifetime::Persistent {
                self.by_lifetime.entry(node.lifetime).or_default().insert(path.to_owned());
            }
            self.nodes.insert(Key::of(path), node);
        }
        old
    }

    /// The names of the children of `path`.
    pub(crate) fn children(&self, path: &str) -> Vec<String> {
        let first = Key { parent: Some(path.to_owned()), name: String::new() };
        let keys = self.nodes.range(&first..).map(|(key, _)| key);
        keys.take_while(|key| key.parent == first.parent).map(|key| key.name.clone()).collect()
    }

    /// The paths of a session's ephemeral znodes, or of all containers.
    pub(crate) fn paths_with(&self, lifetime: Lifetime) -> impl Iterator<Item = &String> {
        self.by_lifetime.get(&lifetime).into_iter().flatten()
    }

    pub(crate) fn ephemeral_count(&self) -> usize {
        let all: usize = self.by_lifetime.values().map(BTreeSet::len).sum();
        all - self.paths_with(Lifetime::Container).count()
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (String, &Node)> {
        self.nodes.iter().map(|(key, node)| (key.path(), node))
    }

    /// The approximate memory that the znodes take.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The path of the parent; `None` for the root and for a relative path.
pub(crate) fn parent_of(path: &str) -> Option<&str> {
    let (parent, _) = path.rsplit_once('/').filter(|_| path != "/")?;
    Some(if parent.is_empty() { "/" } else { parent })
}

/// Whether ZooKeeper allows `path` as the name of a znode.
pub(crate) fn is_valid_path(path: &str) -> bool {
    let is_reserved =
        |c: char| c.is_control() || matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains(is_reserved);
    path == "/" || path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_name))
}
