//! What the workers of an instance share with each other and with its handle.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::Addr;
use ottla_client::{Client, TaskState};
use ottla_streams_core::plan::Plan;
use parking_lot::Mutex;
use tokio::sync::{Notify, RwLock};

use crate::setup::Setup;
use crate::task::{TaskActor, Unit};
use crate::topology::Config;
use crate::{Counters, StreamsError, TaskId, Watermark};

/// An instance of the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Owner {
    /// Its id, which lasts as long as its state directory.
    pub instance: String,
    /// What it passed to [`Topology::endpoint`](crate::Topology::endpoint).
    pub endpoint: Option<String>,
    /// Whether it is this instance.
    pub is_local: bool,
}

/// What a task is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TaskPhase {
    /// It reads its changelogs, and will then run.
    Restoring,
    /// It processes records.
    Running,
    /// It follows the changelogs of a task on another instance.
    Standby,
}

/// The metrics of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskStatus {
    /// The task.
    pub id: TaskId,
    /// What it is doing.
    pub phase: TaskPhase,
    /// The counts of its records.
    pub records: Counters,
    /// The input offsets that it has not committed, once that is known.
    pub lag: Option<i64>,
    /// Its event time, if it is running and a step here or downstream depends on time.
    pub watermark: Option<Watermark>,
    /// The changelog offsets that it has read.
    pub restored: i64,
    /// The changelog offsets that it has yet to read, once that is known.
    pub restore_lag: Option<i64>,
    /// An estimate of the memory of its stores, in bytes.
    pub memory: usize,
}

/// What a worker publishes.
#[derive(Default)]
pub(crate) struct WorkerView {
    pub(crate) state: TaskState,
    /// When it last published, in monotonic milliseconds.
    pub(crate) seen_ms: u64,
    pub(crate) tasks: BTreeMap<Unit, (Addr<TaskActor>, TaskStatus)>,
}

pub(crate) struct Board {
    pub(crate) setup: Arc<Setup>,
    pub(crate) workers: Vec<WorkerView>,
    pub(crate) owners: BTreeMap<TaskId, Owner>,
    pub(crate) last_error: Option<StreamsError>,
    /// The error that stops all workers.
    pub(crate) fatal: Option<StreamsError>,
    /// Whether the program has called `stop`.
    pub(crate) is_stop_requested: bool,
}

pub(crate) struct Instance {
    pub(crate) id: String,
    pub(crate) client: Client,
    pub(crate) plan: Arc<Plan>,
    pub(crate) config: Config,
    pub(crate) board: Mutex<Board>,
    /// Notified when a worker has published.
    pub(crate) published: Notify,
    /// Read-locked from the start of a commit until queries see it.
    pub(crate) committing: RwLock<()>,
}

impl Instance {
    /// Reports a failure from which a worker recovers.
    pub(crate) fn report(&self, worker: usize, error: StreamsError) {
        let application = &self.plan.application;
        tracing::warn!(application, %error, "stream processing resumes from its last commit");
        let mut board = self.board.lock();
        board.workers[worker].state = TaskState::Retrying;
        board.last_error = Some(error);
    }

    pub(crate) fn fail(&self, error: StreamsError) {
        let application = &self.plan.application;
        tracing::error!(application, %error, "stream processing has stopped");
        self.board.lock().fatal.get_or_insert(error);
    }

    /// Says why the instance has stopped, unless `fail` has.
    pub(crate) fn log_stop(&self) {
        let application = &self.plan.application;
        let board = self.board.lock();
        if board.fatal.is_some() {
            return;
        }
        if board.is_stop_requested {
            tracing::info!(application, "stream processing has stopped as requested");
        } else {
            let reason = "its last handle was dropped, or its client was closed";
            tracing::warn!(application, reason, "stream processing has stopped");
        }
    }

    pub(crate) fn check_running(&self) -> Result<(), StreamsError> {
        let board = self.board.lock();
        let is_stopped = board.workers.iter().any(|worker| worker.state == TaskState::Stopped);
        board.fatal.clone().or(is_stopped.then_some(StreamsError::Stopped)).map_or(Ok(()), Err)
    }
}
