//! What a task reports about itself.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The state of a connector or a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
#[non_exhaustive]
pub enum State {
    /// No worker has started it yet.
    #[default]
    Unassigned,
    /// It is copying records, or waiting for them.
    Running,
    /// It waits to be resumed.
    Paused,
    /// Like [`Self::Paused`], and its offsets can be changed.
    Stopped,
    /// It is retrying after an outage.
    Restarting,
    /// It waits to be restarted after an error.
    Failed,
}

/// How far a snapshot has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// What is being read.
    pub label: String,
    /// How many items have been read.
    pub done: u64,
    /// An estimate of all items; 0 if there is none.
    pub total: u64,
}

impl Progress {
    /// `done` of about `total` items of `label`.
    pub fn new(label: impl Into<String>, done: u64, total: u64) -> Self {
        Self { label: label.into(), done, total }
    }
}

/// The status of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TaskStatus {
    /// The task's number within its connector.
    pub id: u32,
    /// Its state.
    pub state: State,
    /// The worker that runs it.
    pub worker_id: String,
    /// Why it is restarting, has failed, or has no worker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    /// Whether it is a source that has failed, and goes on if it is asked for a snapshot.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_snapshot: bool,
    /// What needs attention although the task continues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The records copied since the task started on this worker.
    pub records: u64,
    /// The bad records skipped since then.
    pub skipped: u64,
    /// The failed attempts since then.
    pub errors: u64,
    /// The consecutive failed attempts.
    pub retries: u32,
    /// The snapshot in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
}

/// A record of the status topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    #[serde(flatten)]
    pub(crate) status: TaskStatus,
    /// The offset of the config record that started the task.
    pub(crate) revision: i64,
    pub(crate) topics: BTreeSet<String>,
    /// The offset of the config record that last cleared `topics`.
    pub(crate) topics_reset: i64,
}

/// A task's handle to its report, which the worker publishes.
#[derive(Clone, Default)]
pub(crate) struct Monitor(pub(crate) Arc<Mutex<Report>>);

impl Monitor {
    /// Keeps a report within the size of a record.
    const MAX_TOPICS: usize = 2000;

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut TaskStatus) -> T) -> T {
        change(&mut self.0.lock().status)
    }

    pub(crate) fn enter(&self, state: State) {
        if self.update(|it| std::mem::take(&mut it.retries)) > 0 {
            tracing::info!("the task has recovered");
        }
        self.update(|it| (it.state, it.trace) = (state, None));
    }

    /// Notes a start. After an outage, only work that succeeds shows that it is over.
    pub(crate) fn started(&self) {
        if self.update(|it| it.retries == 0) {
            self.enter(State::Running);
        }
    }

    pub(crate) fn uses(&self, topic: &str) {
        let topics = &mut self.0.lock().topics;
        if topics.len() < Self::MAX_TOPICS && !topics.contains(topic) {
            topics.insert(topic.to_owned());
        }
    }
}
