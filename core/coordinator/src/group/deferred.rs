//! Defers calls that arrive while the log is still loading.
//!
//! Kafka rejects them with `COORDINATOR_LOAD_IN_PROGRESS`, which on a slow machine hits a client
//! whose first request has just created the offsets topic. Some clients treat that as fatal
//! (KafkaJS restarts its whole consumer), and loading usually takes milliseconds, so calls wait for
//! a while before they are rejected.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{Tick, TimerId, TopicName};

use super::coordinator::{Timer, reject};
use super::{Call, GroupCoordinator, Outputs};

/// How long calls may wait for the offsets log to load, counted from the first waiting call; after
/// that, all calls are rejected until the log is loaded. Below any member's session timeout, so
/// that heartbeats can wait too.
const LOAD_WAIT_MS: u64 = 3_000;

/// The maximum number of deferred calls.
const MAX_WAITING: usize = 10_000;

/// The calls and events that wait for the log to load.
#[derive(Debug, Default)]
pub(super) struct Deferred {
    calls: Vec<Call>,
    /// The topics deleted while the offsets log was loading; bounded by the number of topics that
    /// existed.
    deleted: Vec<Arc<[TopicName]>>,
    timer: Option<TimerId>,
    timed_out: bool,
    /// Whether the last attempt to read the log failed.
    unreadable: bool,
}

impl Deferred {
    /// The error for calls rejected before the offsets log is loaded. `CoordinatorLoadInProgress`
    /// implies that the coordinator will serve soon and that members may carry on meanwhile. That
    /// cannot be assumed if the log is unreadable, so the error is then `CoordinatorNotAvailable`.
    fn error(&self) -> ResponseError {
        match self.unreadable {
            true => ResponseError::CoordinatorNotAvailable,
            false => ResponseError::CoordinatorLoadInProgress,
        }
    }
}

impl GroupCoordinator {
    /// Defers or rejects a call that arrives before the log is loaded.
    pub(super) fn defer_call(&mut self, now: Tick, call: Call, out: &mut Outputs) {
        if self.deferred.timed_out || self.deferred.calls.len() >= MAX_WAITING {
            return reject(out, &call, self.deferred.error());
        }
        self.deferred.calls.push(call);
        if self.deferred.timer.is_none() {
            let until = now.monotonic_ms.saturating_add(LOAD_WAIT_MS);
            self.deferred.timer = Some(self.timers.insert(until, Timer::Loading));
        }
    }

    /// Defers removing the committed offsets of deleted topics until the offsets log is loaded.
    pub(super) fn defer_purge(&mut self, topics: &Arc<[TopicName]>) {
        self.deferred.deleted.push(Arc::clone(topics));
    }

    /// Rejects the deferred calls because loading takes too long.
    pub(super) fn load_wait_expired(&mut self, out: &mut Outputs) {
        self.deferred.timer = None;
        self.deferred.timed_out = true;
        let error = self.deferred.error();
        for call in std::mem::take(&mut self.deferred.calls) {
            reject(out, &call, error);
        }
    }

    /// Records whether the last read of the log succeeded.
    pub fn on_log_read(&mut self, readable: bool) {
        self.deferred.unreadable = !readable;
    }

    /// Runs the deferred deletions and calls, in order, once the log is loaded.
    pub(super) fn run_deferred(&mut self, now: Tick, out: &mut Outputs) {
        let Deferred { calls, deleted, timer, .. } = std::mem::take(&mut self.deferred);
        if let Some(timer) = timer {
            self.timers.cancel(timer);
        }
        for topics in deleted {
            self.purge_in_all_groups(now, &topics, out);
        }
        for call in calls {
            self.admit(now, call, out);
        }
    }
}
