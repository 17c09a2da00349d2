//! The partition that a share partition delivers from, in one leader epoch.

use std::sync::Arc;

use actix::{Handler, Message};
use ottla_log::partition::{Isolation, PartitionError, ReadRequest, ReadView};
use ottla_runtime::{ReplyPort, monotonic_ms};
use ottla_wire::base::{LeaderEpoch, Offset, TopicId, TopicPartition};
use tokio::sync::oneshot;

use crate::partition::messages::Read;
use crate::partition::{
    FetchWait, FetchWatcher, PartitionActor, Partitions, Refusable, Tail, TailRead,
};
use crate::storage::replies::ReadReply;

/// The settings that shape a scan. When one changes, the unfinished records are scanned again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) isolation: Isolation,
    pub(super) by_key: bool,
    pub(super) by_time: bool,
}

impl Selection {
    pub(super) const PLAIN: Self =
        Self { isolation: Isolation::ReadUncommitted, by_key: false, by_time: false };
}

#[derive(Clone)]
pub(super) struct Source {
    pub(super) partitions: Arc<Partitions>,
    pub(super) topic_id: TopicId,
    pub(super) partition: TopicPartition,
    pub(super) epoch: LeaderEpoch,
    pub(super) selection: Selection,
}

impl Source {
    pub(super) fn send<M>(&self, message: M)
    where
        M: Refusable + Message + Send + 'static,
        M::Result: Send,
        PartitionActor: Handler<M>,
    {
        let missing = PartitionError::UnknownPartition;
        self.partitions.send_to(self.topic_id, &self.partition, message, missing);
    }

    fn with_tail<T>(&self, f: impl FnOnce(&Tail) -> T) -> Option<T> {
        self.partitions.with_tail(self.topic_id, &self.partition, f)
    }

    pub(super) fn view(&self) -> Option<ReadView> {
        self.with_tail(Tail::view)?
    }

    pub(super) async fn read(&self, from: Offset, max_bytes: u32) -> ReadReply {
        let request = ReadRequest::at(from, self.selection.isolation);
        let request = ReadRequest { current_leader_epoch: self.epoch, ..request };
        let read = TailRead { request, max_bytes, allows_follower: false, now_ms: monotonic_ms() };
        if let Some(Some(outcome)) = self.with_tail(|it| it.read(&read)) {
            return Ok(outcome);
        }
        let (reply, outcome) = ReplyPort::oneshot();
        let read = Read { request, max_bytes, allows_follower: false, reply };
        self.send(read);
        outcome.await
    }

    /// Resolves when records from `seen` on are readable, or the leadership has changed.
    pub(super) fn watch(&self, seen: Offset) -> oneshot::Receiver<()> {
        let ((wait, woken), isolation) = (FetchWait::new(1), self.selection.isolation);
        let watcher = FetchWatcher { wait, index: 0, deadline_ms: u64::MAX, isolation };
        // A watcher that the tail does not take is dropped, which resolves the receiver.
        self.with_tail(|tail| tail.watch(seen, watcher));
        woken
    }
}
