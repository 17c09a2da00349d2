//! The partition that a share partition delivers from, in one leader epoch.

use std::sync::Arc;

use ottla_log::partition::{Isolation, ReadRequest, ReadView};
use ottla_runtime::{ReplyPort, monotonic_ms};
use ottla_wire::base::{LeaderEpoch, Offset, TopicPartition};
use tokio::sync::oneshot;

use crate::partition::messages::Read;
use crate::partition::{FetchWait, FetchWatcher, Partitions, Tail, TailRead};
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
    pub(super) partition: TopicPartition,
    pub(super) epoch: LeaderEpoch,
    pub(super) selection: Selection,
}

impl Source {
    pub(super) fn view(&self) -> Option<ReadView> {
        self.partitions.with_tail(&self.partition, Tail::view)?
    }

    pub(super) async fn read(&self, from: Offset, max_bytes: u32) -> ReadReply {
        let request = ReadRequest::at(from, self.selection.isolation);
        let request = ReadRequest { current_leader_epoch: self.epoch, ..request };
        let read = TailRead { request, max_bytes, allows_follower: false, now_ms: monotonic_ms() };
        if let Some(Some(outcome)) = self.partitions.with_tail(&self.partition, |it| it.read(&read))
        {
            return Ok(outcome);
        }
        let (reply, outcome) = ReplyPort::oneshot();
        let read = Read { request, max_bytes, allows_follower: false, reply };
        self.partitions.send(&self.partition, read);
        outcome.await
    }

    /// Resolves when records from `seen` on are readable, or the leadership has changed.
    pub(super) fn watch(&self, seen: Offset) -> oneshot::Receiver<()> {
        let ((wait, woken), isolation) = (FetchWait::new(1), self.selection.isolation);
        let watcher = FetchWatcher { wait, index: 0, deadline_ms: u64::MAX, isolation };
        // A watcher that the tail does not take is dropped, which resolves the receiver.
        self.partitions.with_tail(&self.partition, |tail| tail.watch(seen, watcher));
        woken
    }
}
