//! Reads, and the queries that need no worker thread.

use actix::{Context, Handler};
use ottla_log::partition::PartitionError;
use ottla_log::storage::{ColdRange, ColdVerification, LogRead, PartitionLog, StorageError};
use ottla_runtime::now;
use ottla_wire::base::{Bug, Offset};

use super::events::LogStartMoved;
use super::messages::{FindEpochEnd, Job, ListLogs, ListProducers, LogSize, MoveLogStart, ReadLog};
use super::ops::{LogOp, Wait};
use super::replies::{ProducerInfo, ReadOutcome};
use super::slot::Slot;
use super::verification::ReadRisk;
use super::{StorageActor, messages};

/// The error for a log that is not open here.
pub(super) const NOT_OPEN: PartitionError = messages::FAILED;

impl Handler<ReadLog> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: ReadLog, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::Read(msg));
    }
}

impl StorageActor {
    /// Reads once the data is in memory; a worker thread does the waiting for the disk.
    pub(super) fn read_when_warm(&mut self, msg: ReadLog) {
        if msg.plan.checks_only {
            return self.read(msg, None);
        }
        let Some((mut msg, loaded)) = self.read_ahead.claim(msg) else { return };
        let Some(slot) = self.slots.get_mut(msg.log) else { return self.read_unopened(msg) };
        if let Some(range) = loaded
            && slot.log.accept_read_ahead(now(), msg.start, &range)
        {
            return self.read(msg, Some(&range));
        }
        // If the check for uncached data fails, read anyway: the read hits the same error and
        // handles it.
        let cold = slot.log.cold_read(now(), msg.start, msg.max_bytes, self.appending);
        let Ok(Some(range)) = cold else { return self.read(msg, None) };
        if Bug::ColdReadCutShort.is_planted() && range.is_beside_appends() {
            let step = self.dir.log_dir().env().disk.scaled(256 << 10);
            msg.max_bytes = msg.max_bytes.min(u32::try_from(step).unwrap_or(u32::MAX));
        }
        self.handles.used(msg.log, &mut self.slots);
        self.push_job(Job::Prefetch(range, Box::new(msg)));
    }

    /// Continues a read after a worker thread has prefetched `range` into the page cache. If the
    /// range was part of an index, checks again for uncached data. If it held records, reads
    /// without another check, even if pages have been evicted since.
    pub(super) fn read_warmed(&mut self, range: &ColdRange, msg: ReadLog) {
        let slot = self.slots.get_mut(msg.log);
        if slot.is_some_and(|slot| slot.log.warmed(range)) {
            self.read_when_warm(msg);
        } else {
            self.read(msg, Some(range));
        }
    }

    /// Performs a read whose pages appear to be cached, or that a worker has prefetched.
    fn read(&mut self, msg: ReadLog, range: Option<&ColdRange>) {
        debug_assert!(
            msg.max_bytes == msg.requested_bytes || msg.is_sequential,
            "a read was shortened, which limits its reader to that much per round trip"
        );
        let Some(slot) = self.slots.get_mut(msg.log) else { return self.read_unopened(msg) };
        // The damage may have hidden a marker, so that aborted records would pass as committed.
        if slot.awaits_repair && msg.plan.lists_aborted && slot.log.may_hide_abort(msg.start) {
            return msg.reply.send(Err(PartitionError::StorageError));
        }
        let risk = ReadRisk {
            is_cold: range.is_some(),
            is_damaged: slot.awaits_repair,
            is_consumer: msg.plan.is_consumer,
        };
        let (mut starts_late, mut unverified) = (false, None);
        let mut find = |log: &mut PartitionLog| {
            let mut read =
                log.read_after(msg.start, msg.last_fetched_epoch, msg.max_bytes, msg.plan.limit)?;
            if let LogRead::Records(slice) = &mut read {
                let checked = log.check_follower_start(now(), msg.plan.follower_start);
                starts_late = matches!(checked, Err(StorageError::OffsetOutOfRange { .. }));
                checked?;
                let cold = range.filter(|_| !risk.is_damaged);
                match cold.map(|range| log.plan_verification(range, slice)) {
                    Some(ColdVerification::OnWorker(range)) => unverified = Some(range),
                    Some(ColdVerification::Done) => {}
                    _ if msg.plan.checks_only => {}
                    _ => self.verifier.check(now(), log, msg.start, slice, risk)?,
                }
            }
            Ok(read)
        };
        let read = match range {
            Some(range) => slot.log.read_buffered(range, find),
            None => find(&mut slot.log),
        };
        let late_refusal = starts_late.then(|| slot.refuse_late_follower(msg.start)).flatten();
        let next = match (range, &read) {
            (Some(_), Ok(LogRead::Records(slice))) => {
                slot.log.next_read(now(), slice, msg.requested_bytes, self.appending)
            }
            _ => None,
        };
        self.handles.used(msg.log, &mut self.slots);
        if let Some(next) = next {
            self.expect_read(msg.log, next, msg.is_sequential);
        }
        if let Some(refusal) = late_refusal {
            return msg.reply.send(Err(refusal));
        }
        if let (Some(range), Ok(LogRead::Records(slice))) = (range, &read)
            && let Some(unfinished) = range.missed(slice).or(unverified)
        {
            return self.push_job(Job::Prefetch(unfinished, Box::new(msg)));
        }
        match read {
            Err(error) => {
                if let Some(msg) = self.defer_for_scan(msg.log, &error, msg) {
                    self.respond(msg, Err(error));
                }
            }
            read => self.respond(msg, read),
        }
    }

    /// Sends the reader what its read has found.
    fn respond(&mut self, msg: ReadLog, read: Result<LogRead, StorageError>) {
        let Some(slot) = self.slots.get_mut(msg.log) else { return self.read_unopened(msg) };
        let limit = msg.plan.limit;
        let expired = slot.log.expired().missed_from(msg.start);
        let dropped_end = slot.log.log().dropped_end();
        let late_writes_start = Some(slot.log.late_writes_start())
            .filter(|it| !msg.plan.is_consumer && *it > msg.start);
        let older = matches!(&read, Ok(LogRead::Records(found)) if slot.log.is_older(found, limit));
        let short = msg.max_bytes < msg.requested_bytes;
        let ReadLog { log, start, plan, reply, .. } = msg;
        match read {
            Ok(LogRead::Records(slice)) => {
                let aborted = match self.slots.get_mut(log).filter(|_| plan.lists_aborted) {
                    Some(slot) => slot.log.aborted_in(start, &slice),
                    None => Ok(Vec::new()),
                };
                let aborted = match aborted {
                    Ok(aborted) => aborted,
                    Err(error) => return reply.send(Err(self.read_failed(log, error))),
                };
                // A read skips missing records, and finds nothing if they end the log.
                let records = (!slice.is_empty()).then_some(slice).or_else(|| {
                    let slot = self.slots.get_mut(log).filter(|_| start < limit)?;
                    if plan.is_follower {
                        return slot.log.filler_for_lost(start, true);
                    }
                    slot.log.filler_for_lost_tail(start..limit).filter(|_| plan.is_consumer)
                });
                let more = records.is_some() && (short || older);
                reply.send(Ok(ReadOutcome {
                    records,
                    aborted,
                    more,
                    late_writes_start,
                    dropped_end,
                    expired,
                    ..ReadOutcome::of(&plan)
                }));
            }
            Ok(LogRead::Diverging { epoch, end_offset }) => {
                let diverging = Some((epoch, end_offset));
                reply.send(Ok(ReadOutcome { diverging, ..ReadOutcome::of(&plan) }));
            }
            Err(error @ StorageError::Damaged { next, .. }) => {
                self.publish_damage(log);
                let slot = self.slots.get_mut(log);
                if let records @ Some(_) =
                    slot.and_then(|slot| slot.log.filler_for_lost(next.plus(-1), plan.is_follower))
                {
                    return reply.send(Ok(ReadOutcome {
                        records,
                        expired,
                        ..ReadOutcome::of(&plan)
                    }));
                }
                // Consumers retry after a storage error, but give up after CORRUPT_MESSAGE.
                let awaits_repair = self.slots.get_mut(log).is_some_and(|slot| slot.awaits_repair);
                reply.send(Err(match awaits_repair && plan.is_consumer {
                    true => PartitionError::StorageError,
                    false => self.read_failed(log, error),
                }));
            }
            Err(error) => reply.send(Err(self.read_failed(log, error))),
        }
    }

    /// Handles a read of a log that is not open here. If the log moved to another directory while
    /// the read's data was being prefetched, sends the read back to the partition actor, which
    /// retries it there.
    fn read_unopened(&self, msg: ReadLog) {
        match self.moved.iter().find(|(log, _)| *log == msg.log) {
            Some((_, partition)) => partition.notify(msg),
            None => msg.reply.send(Err(NOT_OPEN)),
        }
    }

    /// Maps a storage error to the reader's error. A disk failure takes the directory offline, as
    /// in Kafka. Corruption, which includes a bad sector, starts a scan or a rebuild instead. For
    /// that and for a resource shortage the reader gets a retriable error.
    pub(super) fn read_failed(
        &mut self,
        log: messages::LogId,
        error: StorageError,
    ) -> PartitionError {
        match error {
            StorageError::OffsetOutOfRange { requested, start, .. } => {
                return PartitionError::OffsetOutOfRange { requested, log_start: start };
            }
            // Corruption is logged once when it is found, not for every reader.
            StorageError::Damaged { from, next, .. } => {
                return PartitionError::Damaged { from, next };
            }
            _ => {}
        }
        if !error.may_pass() {
            let name = |slot: &mut Slot| slot.log.log().partition().to_string();
            let partition = self.slots.get_mut(log).map(name).unwrap_or_default();
            tracing::error!(partition, %error, "read failed");
        }
        let error = self.dir.log_dir().health().handle_error(error);
        self.queue_scan(log, error);
        self.check_health();
        PartitionError::StorageError
    }
}

impl Slot {
    /// The response to a follower whose log matches this one up to `end`, but lacks its first
    /// records. `None` if this log is damaged, so that the follower has to keep what it removes.
    fn refuse_late_follower(&self, end: Offset) -> Option<PartitionError> {
        let log = self.log.log();
        if self.committing_epoch().is_some() && !self.is_synced(end) {
            // Until this log's flush ends, the follower may have the only durable copy.
            return Some(PartitionError::LEADER_UNKNOWN);
        }
        let log_start = log.log_start_offset();
        log.damage().is_empty().then_some(PartitionError::FollowerStartsLate { log_start })
    }
}

impl Handler<MoveLogStart> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: MoveLogStart, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::MoveLogStart(msg));
    }
}

impl StorageActor {
    /// Advances the log start offset, notifies the partition, and replies once that is durable.
    pub(super) fn move_log_start(&mut self, msg: MoveLogStart) {
        let Some(slot) = self.slots.get_mut(msg.log) else { return msg.reply.send(Err(NOT_OPEN)) };
        if !slot.is_synced(msg.if_synced) {
            return msg.reply.send(Err(PartitionError::Busy));
        }
        match slot.log.advance_log_start(msg.to) {
            Ok(start) => {
                slot.partition.notify(LogStartMoved(start));
                self.dir.log_dir().update_log_checkpoints(slot.log.log());
                // Retention runs before the next append, which would keep an emptied segment.
                if slot.has_obsolete_segment() {
                    self.slots.enqueue(msg.log, LogOp::Retain, Wait::Turn);
                }
                self.publish_damage(msg.log);
                self.push_job(Job::WriteLogStart(start, msg.reply));
            }
            Err(error) => {
                let refusal = self.read_failed(msg.log, error);
                msg.reply.send(Err(refusal));
            }
        }
    }
}

impl Handler<FindEpochEnd> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: FindEpochEnd, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::FindEpochEnd(msg));
    }
}

impl StorageActor {
    pub(super) fn find_epoch_end(&mut self, msg: FindEpochEnd) {
        let Some(slot) = self.slots.get_mut(msg.log) else { return msg.reply.send(Err(NOT_OPEN)) };
        msg.reply.send(Ok(slot.log.epoch_end_for_consumer(msg.epoch)));
        self.handles.used(msg.log, &mut self.slots);
    }
}

impl Handler<ListProducers> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: ListProducers, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::ListProducers(msg));
    }
}

impl StorageActor {
    pub(super) fn list_producers(&mut self, msg: ListProducers) {
        let Some(slot) = self.slots.get_mut(msg.log) else { return msg.reply.send(Err(NOT_OPEN)) };
        let mut producers: Vec<_> = slot
            .log
            .producers()
            .iter()
            .map(|(producer_id, state)| ProducerInfo {
                producer_id,
                producer_epoch: state.epoch(),
                last_sequence: state.last_sequence(),
                last_offset: state.last_batch().map_or(Offset::NONE, |batch| batch.last_offset),
                last_timestamp: state.last_timestamp,
                coordinator_epoch: state.coordinator_epoch,
                current_txn_start: state.current_txn_first_offset.unwrap_or(Offset::NONE),
            })
            .collect();
        producers.sort_unstable_by_key(|producer| producer.producer_id);
        msg.reply.send(Ok(producers));
    }
}

impl Handler<ListLogs> for StorageActor {
    type Result = Vec<LogSize>;

    fn handle(&mut self, _: ListLogs, _: &mut Context<Self>) -> Self::Result {
        self.slots.sizes()
    }
}

#[cfg(test)]
#[path = "data_tests.rs"]
mod tests;
