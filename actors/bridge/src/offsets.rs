//! The offsets under `/consumers`, which version 0 of OffsetCommit and OffsetFetch shares with the
//! consumers that connect to ZooKeeper.
//!
//! Requests wait in a bounded queue. The `BridgeActor` executes them one at a time on its session,
//! and only while the tree belongs to this node's cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_runtime::{timeout, watch};
use ottla_wire::base::TopicPartition;
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::client::{RequestError, Session};
use crate::znode::{Op, ZkError};

/// How long a request may take, its wait for a session included.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The most requests that wait. Further ones fail at once.
const MAX_QUEUED: usize = 1_024;

/// The most znodes that one request reads or writes at a time.
const MAX_IN_FLIGHT: usize = 100;

/// What to do with the offset of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetAccess {
    /// Read it.
    Fetch,
    /// Replace it with this one.
    Commit(i64),
}

/// The offset of each partition after its access; `None` if the group has none.
pub type OffsetResults = BTreeMap<TopicPartition, Result<Option<i64>, ZkError>>;

struct Job {
    group: String,
    accesses: Vec<(TopicPartition, OffsetAccess)>,
    reply: oneshot::Sender<OffsetResults>,
}

/// A node's access to the offsets in ZooKeeper.
pub struct ConsumerOffsets {
    sender: mpsc::Sender<Job>,
    /// Locked by the current actor; it outlives a restart.
    receiver: Mutex<mpsc::Receiver<Job>>,
    owns_tree: watch::Sender<bool>,
}

impl ConsumerOffsets {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED);
        Self { sender, receiver: Mutex::new(receiver), owns_tree: watch::Sender::new(false) }
    }

    /// Whether `group` can be the name of a znode, by ZooKeeper's rules for paths.
    #[must_use]
    pub fn is_valid_group(group: &str) -> bool {
        let is_forbidden = |c: char| {
            c == '/' || c.is_control() || matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..)
        };
        !matches!(group, "" | "." | "..") && !group.contains(is_forbidden)
    }

    /// Reads or writes offsets of a [valid](Self::is_valid_group) group. The result is empty if
    /// ZooKeeper has not responded in time, in which case a commit may have been applied.
    pub async fn access(
        &self,
        group: &str,
        accesses: BTreeMap<TopicPartition, OffsetAccess>,
    ) -> OffsetResults {
        let (reply, results) = oneshot::channel();
        let job = Job { group: group.to_owned(), accesses: accesses.into_iter().collect(), reply };
        // A rejected job is dropped, which ends the wait.
        _ = self.sender.try_send(job);
        timeout(TIMEOUT, results).await.and_then(Result::ok).unwrap_or_default()
    }

    pub(crate) fn set_owns_tree(&self, owns_tree: bool) {
        self.owns_tree.send_if_modified(|known| std::mem::replace(known, owns_tree) != owns_tree);
    }

    /// Executes requests until the future is dropped.
    pub(crate) async fn serve(&self, session: &Session) {
        let mut receiver = self.receiver.lock().await;
        while let Some(job) = receiver.recv().await {
            _ = self.owns_tree.subscribe().wait_for(|owns_tree| *owns_tree).await;
            job.execute(session).await;
        }
    }
}

impl Job {
    async fn execute(self, session: &Session) {
        let mut results = OffsetResults::new();
        let is_read = self.accesses.iter().any(|(_, access)| *access == OffsetAccess::Fetch);
        // This server may be behind the one through which another broker has committed.
        if is_read && !self.reply.is_closed() && session.sync("/").await.is_err() {
            return;
        }
        for chunk in self.accesses.chunks(MAX_IN_FLIGHT) {
            // The client has been told of a failure, and may have committed a later offset since.
            if self.reply.is_closed() {
                return;
            }
            let done = chunk.iter().map(async |(at, access)| {
                let path =
                    format!("/consumers/{}/offsets/{}/{}", self.group, at.topic, at.partition);
                let result = match *access {
                    OffsetAccess::Fetch => read(session, &path).await,
                    OffsetAccess::Commit(offset) => {
                        write(session, &path, &offset.to_string()).await.map(|()| Some(offset))
                    }
                };
                (at.clone(), result)
            });
            results.extend(join_all(done).await);
        }
        _ = self.reply.send(results);
    }
}

async fn read(session: &Session, path: &str) -> Result<Option<i64>, ZkError> {
    let data = match session.get_data(path).await {
        Err(RequestError::NoNode) => return Ok(None),
        found => found.map_err(failure)?.0,
    };
    // Some clients create the znode before they have an offset for it.
    if data.is_empty() {
        return Ok(None);
    }
    let offset = String::from_utf8_lossy(&data).trim().parse();
    offset.map(Some).map_err(|_| ZkError::Rejected(format!("{path} does not hold a number")))
}

/// Sets the znode, and creates it and its parents if they are missing.
async fn write(session: &Session, path: &str, data: &str) -> Result<(), ZkError> {
    match session.set_data(path, data.as_bytes(), None).await {
        Err(RequestError::NoNode) => {}
        done => return done.map(drop).map_err(failure),
    }
    let parents = path.match_indices('/').skip(1).filter_map(|(end, _)| path.get(..end));
    for parent in parents {
        // A parent that could not be created makes the next step fail.
        _ = session.write(&[Op::create(parent, "")]).await;
    }
    match session.write(&[Op::create(path, data)]).await {
        Err(ZkError::Conflict) => {
            session.set_data(path, data.as_bytes(), None).await.map(drop).map_err(failure)
        }
        done => done,
    }
}

fn failure(error: RequestError) -> ZkError {
    match error {
        RequestError::Other(error) => error,
        RequestError::NoNode => ZkError::Conflict,
        other => ZkError::Rejected(other.to_string()),
    }
}
