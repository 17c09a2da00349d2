//! The durable state, which is the tree and the sessions, and the transactions that change it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::protocol::{Acl, SessionId};
use crate::tree::{Lifetime, Node, Tree, parent_of};

/// The znodes that a new server has, and that cannot be deleted.
pub(crate) const BUILT_IN: [&str; 4] = ["/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"];

/// What lets a client resume its session, also after a restart of the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Session {
    pub(crate) password: Bytes,
    pub(crate) timeout_ms: i32,
}

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Create {
        path: String,
        data: Option<Bytes>,
        acl: Arc<[Acl]>,
        lifetime: Lifetime,
    },
    Delete {
        path: String,
    },
    SetData {
        path: String,
        data: Option<Bytes>,
    },
    SetAcl {
        path: String,
        acl: Arc<[Acl]>,
    },
    /// Opens or updates a session or, with `None`, closes it.
    Session(SessionId, Option<Session>),
}

/// Changes that take effect together, under one zxid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    pub(crate) zxid: i64,
    pub(crate) time_ms: i64,
    pub(crate) changes: Vec<Change>,
}

/// The znodes as they were before a transaction, in the order in which it changed them.
#[derive(Default)]
pub(crate) struct Undo(Vec<(String, Option<Node>)>);

impl Undo {
    /// The last ACL that each changed znode had before a change.
    pub(crate) fn acls(&self) -> BTreeMap<&str, &Arc<[Acl]>> {
        self.0
            .iter()
            .filter_map(|(path, node)| Some((path.as_str(), &node.as_ref()?.acl)))
            .collect()
    }
}

/// Everything that survives a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    /// The zxid of the last transaction.
    pub(crate) zxid: i64,
    pub(crate) tree: Tree,
    pub(crate) sessions: BTreeMap<SessionId, Session>,
}

impl State {
    /// The state of a new server.
    pub(crate) fn new() -> Self {
        let mut tree = Tree::default();
        for path in BUILT_IN {
            let children = BUILT_IN.iter().filter(|other| parent_of(other) == Some(path));
            let num_children = children.map(|_| 1).sum();
            tree.put(path, Some(Node { num_children, ..Node::new(0, 0) }));
        }
        Self { zxid: 0, tree, sessions: BTreeMap::new() }
    }

    /// Applies a logged transaction; `None` if it does not continue this state.
    pub(crate) fn replay(&mut self, transaction: &Transaction) -> Option<()> {
        (transaction.zxid == self.zxid + 1).then_some(())?;
        for change in &transaction.changes {
            self.apply(transaction.time_ms, change, &mut Undo::default())?;
        }
        self.zxid = transaction.zxid;
        Some(())
    }

    /// Applies one change of the next transaction; `None` if a znode that it needs is missing.
    pub(crate) fn apply(&mut self, time_ms: i64, change: &Change, undo: &mut Undo) -> Option<()> {
        let zxid = self.zxid + 1;
        match change {
            Change::Create { path, data, acl, lifetime } => {
                self.update(parent_of(path)?, undo, |parent| {
                    parent.children_created = parent.children_created.wrapping_add(1);
                    (parent.num_children, parent.pzxid) = (parent.num_children + 1, zxid);
                })?;
                let (data, acl, lifetime) = (data.clone(), Arc::clone(acl), *lifetime);
                let node = Node { data, acl, lifetime, ..Node::new(zxid, time_ms) };
                undo.0.push((path.clone(), self.tree.put(path, Some(node))));
            }
            Change::Delete { path } => {
                undo.0.push((path.clone(), Some(self.tree.put(path, None)?)));
                self.update(parent_of(path)?, undo, |parent| {
                    (parent.num_children, parent.pzxid) = (parent.num_children - 1, zxid);
                })?;
            }
            Change::SetData { path, data } => self.update(path, undo, |node| {
                (node.data, node.mzxid, node.mtime) = (data.clone(), zxid, time_ms);
                node.version = node.version.wrapping_add(1);
            })?,
            Change::SetAcl { path, acl } => self.update(path, undo, |node| {
                (node.acl, node.aversion) = (Arc::clone(acl), node.aversion.wrapping_add(1));
            })?,
            Change::Session(id, Some(session)) => _ = self.sessions.insert(*id, session.clone()),
            Change::Session(id, None) => _ = self.sessions.remove(id),
        }
        Some(())
    }

    fn update(&mut self, path: &str, undo: &mut Undo, f: impl FnOnce(&mut Node)) -> Option<()> {
        let mut node = self.tree.get(path)?.clone();
        f(&mut node);
        undo.0.push((path.to_owned(), self.tree.put(path, Some(node))));
        Some(())
    }

    /// Takes back the changes to the tree of a transaction that failed.
    pub(crate) fn roll_back(&mut self, undo: Undo) {
        for (path, node) in undo.0.into_iter().rev() {
            self.tree.put(&path, node);
        }
    }
}
