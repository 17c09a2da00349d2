//! Commits the results, changelogs, dead letters and input offsets of tasks in one transaction.

use std::time::Duration;

use ottla_client::consumer::OffsetAndMetadata;
use ottla_client::task::dead_letter;
use ottla_client::{
    Acks, ConsumerRecord, Delivery, Error, ErrorPolicy, GroupOffsets, LeaderEpoch, NewRecord,
    Offset, ProduceError, Producer, TimestampType, TopicPartition, TransactionConfig,
    TransactionalProducer,
};
use ottla_runtime::{ask, monotonic_ms, now};
use ottla_streams_core::millis;
use ottla_streams_core::task::{OutputBatch, Prepared};
use ottla_wire::record::BatchBuilder;

use super::slots::{Offsets, Slot};
use super::timing::CommitSchedule;
use super::{WAITING_TICK_MS, Worker};
use crate::FailedRecord;
use crate::error::Failure;
use crate::instance::Instance;
use crate::setup::MAX_MESSAGE_BYTES;
use crate::task::{EndTransaction, PrepareCommit};

/// The most failed records that are logged for one task and commit.
const MAX_LOGGED: usize = 10;

/// What one commit writes.
struct Transaction {
    output: Vec<(TopicPartition, BatchBuilder)>,
    dead_letters: Vec<NewRecord>,
    /// For changelogs and repartition topics.
    internal: Vec<(TopicPartition, BatchBuilder)>,
    offsets: GroupOffsets,
}

impl Worker {
    /// Commits the tasks that are due and have no async call in flight.
    pub(super) async fn commit(&mut self, is_forced: bool) -> Result<(), Failure> {
        let uncommitted: usize = self.slots.values().map(|it| it.progress.uncommitted_bytes).sum();
        let is_full = uncommitted >= self.budget.uncommitted || self.memory() > self.budget.stores;
        let started_ms = monotonic_ms();
        let has_backlog = self.slots.values().any(|slot| slot.progress.is_busy);
        // Records that wait for other partitions go on only after those have committed.
        let is_awaited = !has_backlog
            && self.is_waiting()
            && started_ms >= self.schedule.last_ms + WAITING_TICK_MS;
        if is_forced || is_full || is_awaited || self.schedule.is_due(started_ms, has_backlog) {
            self.slots.values_mut().for_each(|it| it.is_commit_due |= it.has_uncommitted_work());
        }
        let is_ready = |slot: &&mut Slot| slot.is_commit_due && slot.progress.can_commit;
        let mut ready = Vec::from_iter(self.slots.values_mut().filter(is_ready));
        // In a rebalance the commit would be refused, so it waits for the new assignment.
        let is_member = self.identity.is_some() && self.identity == self.consumer.group_metadata();
        let Some(writer) = self.writer.as_mut().filter(|_| is_member && !ready.is_empty()) else {
            return Ok(());
        };
        super::validation::check_inputs(&self.instance, &self.setup, &mut ready).await?;
        let _committing = self.instance.committing.read().await;
        let mut offsets = GroupOffsets::new(&self.instance.plan.application, Default::default());
        offsets.member = self.identity.clone();
        let mut transaction = Transaction {
            output: Vec::new(),
            dead_letters: Vec::new(),
            internal: Vec::new(),
            offsets,
        };
        for slot in &mut ready {
            if let Some(prepared) = ask(&slot.actor, PrepareCommit).await?? {
                transaction.add(&self.instance, slot, prepared);
            }
        }
        let ends = writer.commit(&self.consumer, transaction).await?;
        for slot in ready {
            slot.progress.memory = ask(&slot.actor, EndTransaction::Commit).await?;
            slot.on_committed(&ends);
        }
        let interval_ms = millis(self.instance.config.commit_interval).unsigned_abs();
        self.schedule = CommitSchedule::after(started_ms, monotonic_ms(), interval_ms);
        self.snapshots.is_outdated = true;
        self.failures = 0;
        self.waker.wake_by_ref();
        Ok(())
    }
}

impl Slot {
    fn on_committed(&mut self, ends: &Offsets) {
        for store in &mut self.stores {
            store.current_ms = now().wall_ms;
            for log in &mut store.logs {
                let end = ends.get(&log.partition).copied();
                log.position = log.position.max(end);
                log.applied = log.applied.max(end);
            }
        }
        self.inputs
            .iter_mut()
            .zip(&self.progress.inputs)
            .for_each(|(it, now)| it.committed = now.position);
        (self.is_commit_due, self.progress.uncommitted_bytes) = (false, 0);
        self.progress.is_unpublished = false;
    }
}

impl Transaction {
    fn add(&mut self, instance: &Instance, slot: &mut Slot, prepared: Prepared) {
        let Instance { plan, config, .. } = instance;
        // Offsets that have not moved are sent too: they are what fences a former owner.
        let positions = prepared.positions.into_iter().zip(prepared.metadata);
        for (input, (position, metadata)) in slot.inputs.iter().zip(positions) {
            let mut offset = OffsetAndMetadata::at(position);
            offset.metadata = metadata;
            offset.accept_dropped_jobs(input.accepted_end);
            self.offsets.offsets.insert(input.partition.clone(), offset);
        }
        for OutputBatch { target, partition, batch } in prepared.output {
            let topic = plan.sinks[target].as_str();
            let is_internal =
                plan.sources.iter().any(|it| it.topic == topic && it.repartition.is_some());
            let list = if is_internal { &mut self.internal } else { &mut self.output };
            list.push((TopicPartition::new(topic, partition), batch));
        }
        for OutputBatch { target, partition, batch } in prepared.changelogs {
            slot.unsaved_bytes += batch.size_in_bytes();
            self.internal
                .push((TopicPartition::new(plan.stores[target].topic.as_str(), partition), batch));
        }
        let (application, failed) = (&plan.application, prepared.failures.len());
        for error in prepared.failures.iter().take(MAX_LOGGED) {
            let policy = &config.on_error;
            tracing::warn!(application, %error, failed, ?policy, "skipped a record");
        }
        if let ErrorPolicy::DeadLetter(topic) = &config.on_error {
            let failures = prepared.failures.into_iter();
            self.dead_letters.extend(failures.map(|it| letter(topic, application, it)));
        }
    }
}

fn letter(topic: &str, application: &str, failed: FailedRecord) -> NewRecord {
    let record = ConsumerRecord {
        topic: failed.topic.as_str().into(),
        partition: failed.partition,
        offset: Offset(failed.offset),
        timestamp: failed.timestamp,
        timestamp_type: TimestampType::CreateTime,
        leader_epoch: LeaderEpoch::NONE,
        key: failed.key.map(Into::into),
        value: failed.value.map(Into::into),
        headers: failed.headers,
    };
    dead_letter(topic, application, &record, &failed.error, 1)
}

/// A worker's producers. They run on its thread, which has nothing else to do during a commit.
pub(super) struct Writer {
    transactional: Option<TransactionalProducer>,
    /// Writes the output if that is at least once.
    plain: Option<Producer>,
}

impl Writer {
    pub(super) async fn start(instance: &Instance, id: &str) -> Result<Self, Error> {
        let Instance { client, plan, config, .. } = instance;
        let mut producer = client.producer_config();
        (producer.acks, producer.client.auto_create_topics) = (Acks::All, false);
        producer.batching.max_request_size = MAX_MESSAGE_BYTES;
        producer.buffer_memory = 2 * MAX_MESSAGE_BYTES;
        let plain =
            (!config.is_exactly_once).then(|| Producer::start(producer.clone())).transpose()?;
        let has_internal_topics = plan.stores.iter().any(|store| !store.is_global)
            || plan.sources.iter().any(|source| source.repartition.is_some());
        let mut transactional = None;
        if config.is_exactly_once || has_internal_topics {
            let mut transactions = TransactionConfig::new(id);
            transactions.timeout = client.transaction_timeout();
            transactional = Some(TransactionalProducer::start(producer, transactions).await?);
        }
        Ok(Self { transactional, plain })
    }

    /// Returns the offset after the last record in each partition, where the broker has told it.
    async fn commit(
        &mut self,
        consumer: &ottla_client::Consumer,
        transaction: Transaction,
    ) -> Result<Offsets, Error> {
        let Transaction { mut output, mut dead_letters, internal, offsets } = transaction;
        let Some(member) = offsets.member.clone().filter(|_| !offsets.offsets.is_empty()) else {
            return Ok(Offsets::new());
        };
        if let Some(producer) = &self.plain {
            let mut sent = Sent::default();
            for (to, batch) in std::mem::take(&mut output) {
                sent.0.push((
                    to.topic.to_string(),
                    batch.len(),
                    producer.send_batch(to, batch).await,
                ));
            }
            for record in std::mem::take(&mut dead_letters) {
                sent.0.push((record.topic.clone(), 1, producer.send(record).await));
            }
            sent.ends().await?;
        }
        let Some(producer) = &mut self.transactional else {
            consumer.commit_as(member, offsets.offsets).await?;
            return Ok(Offsets::new());
        };
        producer.begin().await?;
        let mut sent = Sent::default();
        for (to, batch) in internal.into_iter().chain(output) {
            sent.0.push((
                to.topic.to_string(),
                batch.len(),
                Ok(producer.send_batch(to, batch).await?),
            ));
        }
        for record in dead_letters {
            sent.0.push((record.topic.clone(), 1, Ok(producer.send(record).await?)));
        }
        // A record's own error names its topic. Otherwise the transaction knows the first cause.
        let ends = match (producer.send_offsets(offsets).await, sent.ends().await) {
            (_, Err(error)) if !error.is_retriable() => return Err(error),
            (added, ends) => added.map_err(Error::from).and(ends)?,
        };
        producer.commit().await?;
        Ok(ends)
    }

    pub(super) async fn close(self) {
        if let Some(producer) = self.plain {
            producer.close(Duration::ZERO).await;
        }
        if let Some(producer) = self.transactional {
            producer.close(Duration::from_secs(1)).await;
        }
    }
}

/// Batches in flight, each with its topic and its number of records.
#[derive(Default)]
struct Sent(Vec<(String, usize, Result<Delivery, ProduceError>)>);

impl Sent {
    async fn ends(self) -> Result<Offsets, Error> {
        let (mut ends, mut errors) = (Offsets::new(), Vec::new());
        for (topic, records, delivery) in self.0 {
            match async { delivery?.await }.await {
                // An earlier position is safe: reading a changelog twice changes nothing.
                Ok(written) if written.offset == Offset::NONE => {}
                Ok(it) => _ = ends.insert(it.partition, it.offset.plus(records as i64)),
                Err(cause) => errors.push(Error::send(topic, cause)),
            }
        }
        errors.into_iter().min_by_key(Error::is_retriable).map_or(Ok(ends), Err)
    }
}
