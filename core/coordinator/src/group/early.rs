//! Defers calls that arrive while the log is still loading.
//!
//! Kafka rejects them with `COORDINATOR_LOAD_IN_PROGRESS`, which on a slow machine hits a client
//! whose first request has just created the offsets topic. Some clients treat that as fatal
//! (KafkaJS restarts its whole consumer), and loading usually takes milliseconds, so calls wait for
//! a while before they are rejected.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{Tick, TimerId, TopicName};

use super::coordinator::{Timer, refuse};
use super::{Call, GroupCoordinator, Outputs};

/// The maximum wait, counted from the first deferred call; after that, all calls are rejected until
/// the log is loaded. Below any member's session timeout, so that heartbeats can wait too.
const PATIENCE_MS: u64 = 3_000;

/// The maximum number of deferred calls.
const MAX_WAITING: usize = 10_000;

/// The calls and events that wait for the log to load.
#[derive(Debug, Default)]
pub(super) struct Early {
    calls: Vec<Call>,
    /// The topics deleted meanwhile; bounded by the number of topics that existed.
    deleted: Vec<Arc<[TopicName]>>,
    timer: Option<TimerId>,
    out_of_patience: bool,
    /// Whether the last attempt to read the log failed.
    unreadable: bool,
}

impl Early {
    /// The error for rejected calls. A loading coordinator will serve soon, and its members are
    /// trusted meanwhile; that cannot be assumed if its log is unreadable.
    fn refusal(&self) -> ResponseError {
        match self.unreadable {
            true => ResponseError::CoordinatorNotAvailable,
            false => ResponseError::CoordinatorLoadInProgress,
        }
    }
}

impl GroupCoordinator {
    /// Defers or rejects a call that arrives before the log is loaded.
    pub(super) fn await_log(&mut self, now: Tick, call: Call, out: &mut Outputs) {
        if self.early.out_of_patience || self.early.calls.len() >= MAX_WAITING {
            return refuse(out, &call, self.early.refusal());
        }
        self.early.calls.push(call);
        if self.early.timer.is_none() {
            let until = now.monotonic_ms.saturating_add(PATIENCE_MS);
            self.early.timer = Some(self.timers.insert(until, Timer::Loading));
        }
    }

    /// Defers a topic deletion until all committed offsets are loaded.
    pub(super) fn await_log_to_forget(&mut self, topics: &Arc<[TopicName]>) {
        self.early.deleted.push(Arc::clone(topics));
    }

    /// Rejects the deferred calls because loading takes too long.
    pub(super) fn loading_takes_long(&mut self, out: &mut Outputs) {
        self.early.timer = None;
        self.early.out_of_patience = true;
        let error = self.early.refusal();
        for call in std::mem::take(&mut self.early.calls) {
            refuse(out, &call, error);
        }
    }

    /// Records whether the last read of the log succeeded.
    pub fn on_log_read(&mut self, readable: bool) {
        self.early.unreadable = !readable;
    }

    /// Runs the deferred deletions and calls, in order, once the log is loaded.
    pub(super) fn resume_early(&mut self, now: Tick, out: &mut Outputs) {
        let Early { calls, deleted, timer, .. } = std::mem::take(&mut self.early);
        if let Some(timer) = timer {
            self.timers.cancel(timer);
        }
        for topics in deleted {
            self.forget_in_all_groups(now, &topics, out);
        }
        for call in calls {
            self.admit(now, call, out);
        }
    }
}
