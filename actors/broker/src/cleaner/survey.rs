//! Collects the backlog of every compacted log from the storage actors.

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use futures_util::future::join_all;
use ottla_log::compaction::{Candidate, Due};
use ottla_runtime::{ReplyPort, ask, tell, timeout};

use super::CleanerHandles;
use crate::storage::{AssessLogs, ListCompactedLogs, LogId, StorageActor, StorageDir};

/// The logs that a storage actor assesses in one turn, so that thousands do not stall its core.
const SLICE: usize = 64;

/// How long a survey waits for a log, so that a hung disk does not stop the compaction of others.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// Where a log is.
#[derive(Clone)]
pub(super) struct LogLocation {
    pub(super) dir: Arc<StorageDir>,
    pub(super) storage: Arc<Addr<StorageActor>>,
    pub(super) id: LogId,
}

/// A storage actor that is restarting is left out; the next survey includes it.
pub(super) async fn survey(handles: Arc<CleanerHandles>) -> Vec<Candidate<LogLocation>> {
    let mut logs = Vec::new();
    for dir in handles.storage.dirs().iter().filter(|dir| dir.is_online()) {
        for storage in dir.storages() {
            let ids = ask(&storage, ListCompactedLogs).await.unwrap_or_default();
            for slice in ids.chunks(SLICE) {
                let (ports, replies): (Vec<_>, Vec<_>) =
                    slice.iter().map(|_| ReplyPort::oneshot()).unzip();
                tell(&storage, AssessLogs(slice.iter().copied().zip(ports).collect()));
                let found = join_all(replies.into_iter().map(|it| timeout(MAX_WAIT, it))).await;
                let found = found.into_iter().filter_map(Option::flatten);
                for Candidate { partition, location: id, mut backlog } in found {
                    let is_useful =
                        |due: &Due| *due != Due::DeleteHorizon || handles.may_expire(&partition);
                    backlog.due = backlog.due.filter(is_useful);
                    let location =
                        LogLocation { dir: Arc::clone(dir), storage: Arc::clone(&storage), id };
                    logs.push(Candidate { partition, location, backlog });
                }
            }
        }
    }
    logs
}
