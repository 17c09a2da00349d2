//! Applies the state machine's outputs.

use std::sync::atomic::Ordering;

use actix::Context;
use ottla_log::partition::{Isolation, LogBounds, Output, PartitionError, WakeReason};
use ottla_log::storage::WrittenBatch;
use ottla_wire::base::{LeaderEpoch, Offset};

use super::wait::{FetchWatcher, Watcher};
use super::{ParkedAck, PartitionActor, deadline};
use crate::storage::replies::{AppendRejected, WriteStatus};

impl PartitionActor {
    /// Updates the tail. This must precede every acknowledgement, so that a fetch finds what a
    /// producer was told is there.
    pub(super) fn publish(&mut self, written: Option<(LeaderEpoch, WrittenBatch)>) {
        let view = if self.phase.has_log() { self.machine.read_view() } else { None };
        if view != self.published || written.is_some() {
            self.published = view;
            self.cell.tail.publish(view, written, &mut self.woken);
        }
    }

    pub(super) fn wake_tail_watchers(&mut self) {
        if self.woken.is_empty() {
            return;
        }
        self.has_woken_readers = true;
        for watcher in self.woken.drain(..) {
            match watcher {
                Watcher::Fetch(watcher) => watcher.wake_now(),
                Watcher::Follower(watcher) => drop(watcher),
            }
        }
    }

    #[inline]
    pub(super) fn apply_outputs(&mut self) {
        if self.out.is_empty() {
            return;
        }
        let mut out = std::mem::take(&mut self.out);
        while !out.is_empty() {
            for output in out.drain(..) {
                self.apply_output(output);
            }
            // `apply_output` may register a watcher with the state machine again, which can produce
            // further outputs.
            std::mem::swap(&mut out, &mut self.out);
        }
        self.out = out;
    }

    /// Applies the outputs, publishes the partition's state, and arms the timer.
    pub(super) fn run(&mut self, ctx: &mut Context<Self>) {
        self.publish(None);
        self.apply_outputs();
        self.wake_tail_watchers();
        self.machine.validate();
        let bounds = self.machine.bounds();
        self.high_watermark.set_followed(self.machine.followed());
        self.high_watermark.set(bounds.high_watermark);
        self.cell.traffic.set_bounds(LogBounds { log_start: self.machine.earliest(), ..bounds });
        let (stable, open) = (self.machine.last_stable_offset(), self.machine.first_open_offset());
        self.cell.traffic.set_transactions(stable, open);
        let writable = self.machine.admit(1).map_or(-1, |epoch| epoch.0);
        self.cell.writable_epoch.store(writable, Ordering::Release);
        self.driver.arm(ctx, self.machine.next_deadline(), deadline);
    }

    /// Parks a fetch's watcher until its isolation level lets it read beyond `seen`.
    pub(super) fn watch(&mut self, watcher: FetchWatcher, seen: Offset) {
        match watcher.isolation {
            Isolation::ReadCommitted => {
                self.machine.on_watch_stable(watcher.into_poll(seen), &mut self.out);
            }
            Isolation::ReadUncommitted | Isolation::LogEnd => {
                self.machine.on_watch(watcher.into_poll(seen), &mut self.out);
            }
        }
    }

    fn apply_output(&mut self, output: Output<ParkedAck, Watcher>) {
        match output {
            Output::Acked { port: ParkedAck::Append { reply, info, leader_epoch }, result } => {
                let rejected = |error: PartitionError| AppendRejected {
                    write: WriteStatus::Written { info: Box::new(info), leader_epoch },
                    ..error.into()
                };
                reply.send(result.map(|()| info).map_err(rejected));
            }
            Output::Acked { port: ParkedAck::Delete { reply, log_start }, result } => {
                reply.send(result.map(|()| log_start));
            }
            Output::Acked { port: ParkedAck::Mirror { reply, position }, result } => {
                reply.send(result.map(|()| position));
            }
            Output::ProposeIsr(proposal) => self.propose_isr_change(proposal),
            // Dropping a follower's watcher tells the follower's fetch session to read this
            // partition again.
            Output::Wake { watcher: Watcher::Follower(watcher), .. } => drop(watcher),
            Output::Wake { watcher: Watcher::Fetch(watcher), reason } => match reason {
                WakeReason::Data { bytes, from } => {
                    if watcher.add_bytes(bytes) {
                        self.watch(watcher, from);
                    }
                }
                WakeReason::Changed => watcher.wake_now(),
                WakeReason::Expired => {}
                WakeReason::TooManyWatchers => {
                    let spec = self.cell.spec.load();
                    tracing::debug!(partition = %spec.partition, "too many long polls");
                }
            },
        }
    }
}
