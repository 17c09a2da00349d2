//! The state shared by a consumer's handle and its actor. One lock guards it and is never held
//! across an await.
//!
//! The application takes records and seeks directly on this state, without a message to the actor.
//! So a cancelled poll has taken no records, and no record fetched before a seek is returned after
//! that seek. The actor watches the state and sends the broker requests that it needs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ottla_runtime::monotonic_ms;
use ottla_wire::base::{TopicName, TopicPartition};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::ConsumerError;
use super::group::SubscribedTopics;
use super::messages::Listener;
use crate::ClientError;
use crate::machine::Fetcher;
use crate::machine::membership::Identity;

/// The maximum number of errors queued for the application. Further errors are dropped.
const MAX_ERRORS: usize = 64;

/// The consumer state behind the lock.
pub(super) struct State {
    pub(super) fetcher: Fetcher,
    /// Errors that the next polls return instead of records.
    pub(super) errors: VecDeque<ConsumerError>,
    /// Whether a wake-up was sent to the actor and is not yet handled.
    pub(super) wake_pending: bool,
    /// The number of tasks inside a poll, and when the last poll ended (monotonic milliseconds).
    pub(super) active_polls: u32,
    pub(super) last_poll_at: u64,
    /// Whether the group membership cannot proceed until the application polls. If so, the next
    /// poll wakes the actor.
    pub(super) awaited: bool,
    /// Whether a poll has met the membership waiting, and the actor has yet to take its next step.
    /// Polls return no records meanwhile, so the step is safe even if that poll has ended.
    pub(super) is_handing_over: bool,
    /// When the actor must next run for its group, in monotonic milliseconds.
    pub(super) group_deadline: Option<u64>,
    /// When a poll last let the other tasks of its thread run, in monotonic milliseconds.
    pub(super) last_yield_at: u64,
    /// Whether partitions are being revoked or assigned. Polls return no records meanwhile.
    pub(super) changing_assignment: bool,
    /// Whether the application assigns partitions manually.
    pub(super) manual: bool,
    /// Whether the application commits its offsets in transactions, which rules out auto-commit.
    pub(super) is_transactional: bool,
    /// Changes for the actor to pick up: a new subscription, its listener, and a rejoin request.
    pub(super) new_subscription: Option<SubscribedTopics>,
    pub(super) listener: Option<Listener>,
    pub(super) rejoin: bool,
    /// The subscribed topics.
    pub(super) subscription: BTreeSet<TopicName>,
    /// The consumer's identity in its group.
    pub(super) identity: Option<Identity>,
    /// The generation in which the member took each of its partitions.
    pub(super) owned_since: BTreeMap<TopicPartition, i32>,
    /// The cluster's id, once committed offsets have been fetched.
    pub(super) cluster_id: Option<String>,
    /// How long commits last, in place of the broker's `offsets.retention.minutes`.
    pub(super) offset_retention_ms: Option<i64>,
    /// Whether the actor has stopped.
    pub(super) closed: bool,
    /// Woken after each response, if the application takes batches instead of polling.
    pub(super) batch_reader: Option<std::task::Waker>,
}

impl State {
    pub(super) fn topic_tag(&self) -> Option<String> {
        Some(super::topic_tag::tag(self.cluster_id.as_ref()?, self.fetcher.topic_id()?))
    }

    /// Fails if the actor has stopped.
    pub(super) fn check(&self) -> Result<(), ClientError> {
        if self.closed { Err(ClientError::Closed) } else { Ok(()) }
    }

    /// Queues an error for the application, unless the same error is already queued.
    pub(super) fn report_error(&mut self, error: ConsumerError) {
        if self.errors.len() < MAX_ERRORS && !self.errors.contains(&error) {
            self.errors.push_back(error);
        }
    }
}

/// The locked state, with a notification for tasks that wait for it to change.
pub(super) struct Shared {
    state: Mutex<State>,
    pub(super) changed: Notify,
}

impl Shared {
    pub(super) fn new(fetcher: Fetcher) -> Arc<Self> {
        let state = State {
            fetcher,
            errors: VecDeque::new(),
            wake_pending: false,
            active_polls: 0,
            last_poll_at: monotonic_ms(),
            awaited: false,
            is_handing_over: false,
            group_deadline: None,
            last_yield_at: monotonic_ms(),
            changing_assignment: false,
            manual: true,
            is_transactional: false,
            new_subscription: None,
            listener: None,
            rejoin: false,
            subscription: BTreeSet::new(),
            identity: None,
            owned_since: BTreeMap::new(),
            cluster_id: None,
            offset_retention_ms: None,
            closed: false,
            batch_reader: None,
        };
        Arc::new(Self { state: Mutex::new(state), changed: Notify::new() })
    }

    /// Waits until the actor has stopped.
    pub(super) async fn closed(&self) {
        loop {
            let changed = self.changed.notified();
            if self.lock().closed {
                return;
            }
            changed.await;
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// The actor's reference to the state that it shares with the consumer handle. Dropping this guard
/// marks the state closed and wakes all tasks that wait for the state to change.
pub(super) struct CloseGuard(pub(super) Arc<Shared>);

impl Drop for CloseGuard {
    fn drop(&mut self) {
        self.0.lock().closed = true;
        self.0.changed.notify_waiters();
    }
}
