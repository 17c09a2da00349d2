//! The watches of all connections. A watch fires once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ConnectionId;
use crate::protocol::WatchKind;

/// The approximate memory that a watch takes beside its path.
const OVERHEAD_BYTES: usize = 160;
/// The memory for the watches of one connection: enough for 300,000 with ordinary paths.
const MAX_CONNECTION_BYTES: usize = 64 << 20;
/// The memory for the watches of all connections.
const MAX_BYTES: usize = 512 << 20;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    kind: WatchKind,
    path: Arc<str>,
}

impl Target {
    fn size(&self) -> usize {
        OVERHEAD_BYTES + self.path.len()
    }
}

#[derive(Default)]
struct Watcher {
    targets: BTreeSet<Target>,
    bytes: usize,
}

/// The watches, by znode and by connection.
#[derive(Default)]
pub(super) struct Watches {
    by_target: BTreeMap<Target, BTreeSet<ConnectionId>>,
    by_connection: BTreeMap<ConnectionId, Watcher>,
    bytes: usize,
}

impl Watches {
    pub(super) fn add(&mut self, connection: ConnectionId, kind: WatchKind, path: &str) {
        let target = Target { kind, path: path.into() };
        let watcher = self.by_connection.entry(connection).or_default();
        if watcher.targets.insert(target.clone()) {
            watcher.bytes += target.size();
            self.bytes += target.size();
            self.by_target.entry(target).or_default().insert(connection);
        }
    }

    pub(super) fn has(&self, connection: ConnectionId, kind: WatchKind, path: &str) -> bool {
        let watchers = self.by_target.get(&Target { kind, path: path.into() });
        watchers.is_some_and(|all| all.contains(&connection))
    }

    pub(super) fn remove(&mut self, connection: ConnectionId, kind: WatchKind, path: &str) {
        let target = Target { kind, path: path.into() };
        let Some(watcher) = self.by_connection.get_mut(&connection) else { return };
        if !watcher.targets.remove(&target) {
            return;
        }
        watcher.bytes -= target.size();
        self.bytes -= target.size();
        let watchers = self.by_target.get_mut(&target).expect("both indexes hold each watch");
        watchers.remove(&connection);
        if watchers.is_empty() {
            self.by_target.remove(&target);
        }
    }

    /// Removes the watches of these kinds on `path`, and returns who had any.
    pub(super) fn fire(&mut self, kinds: &[WatchKind], path: &str) -> BTreeSet<ConnectionId> {
        let mut all = BTreeSet::new();
        for &kind in kinds {
            let watchers = self.by_target.get(&Target { kind, path: path.into() }).cloned();
            for connection in watchers.into_iter().flatten() {
                self.remove(connection, kind, path);
                all.insert(connection);
            }
        }
        all
    }

    pub(super) fn remove_connection(&mut self, connection: ConnectionId) {
        let targets = self.by_connection.get(&connection).map(|it| it.targets.clone());
        for target in targets.into_iter().flatten() {
            self.remove(connection, target.kind, &target.path);
        }
        self.by_connection.remove(&connection);
    }

    /// The connection to close for its watches, after `last` has added some: that one if it is over
    /// its own limit, or the one with the most if all together are.
    pub(super) fn over_limit(&self, last: ConnectionId) -> Option<ConnectionId> {
        if self.by_connection.get(&last).is_some_and(|it| it.bytes > MAX_CONNECTION_BYTES) {
            return Some(last);
        }
        let all = (self.bytes > MAX_BYTES).then_some(&self.by_connection)?;
        all.iter().max_by_key(|(_, watcher)| watcher.bytes).map(|(id, _)| *id)
    }

    /// The number of connections that have a watch.
    pub(super) fn watcher_count(&self) -> usize {
        self.by_connection.values().filter(|watcher| !watcher.targets.is_empty()).count()
    }

    pub(super) fn path_count(&self) -> usize {
        self.by_target.keys().map(|target| &target.path).collect::<BTreeSet<_>>().len()
    }

    pub(super) fn count(&self) -> usize {
        self.by_connection.values().map(|watcher| watcher.targets.len()).sum()
    }
}
