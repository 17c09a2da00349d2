//! The appends of a transaction. Each batch has a sequence number, so it can simply be repeated
//! until a leader acknowledges it. A partition has one batch in flight at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_broker::partition::messages::Append;
use ottla_client::machine::accumulator::Sequence;
use ottla_client::machine::transactor::ProducerIdAndEpoch;
use ottla_coordinator::transaction::{AddMode, TransactionVersion};
use ottla_log::storage::{AppendInfo, AppendOrigin};
use ottla_metadata::acl::{Operation, Resource};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{HashMap, TopicPartition};
use ottla_wire::record::BatchHeader;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::engine::append::{appended, explained, stopped_or};
use crate::engine::routing::{Retry, in_transaction};
use crate::engine::shared::Shared;
use crate::engine::{Appended, Batch, EngineError, Topic};

/// The next sequence number of a partition. An append holds the lock until it has its result.
type NextSequence = Arc<tokio::sync::Mutex<i32>>;

/// What a transaction has written.
pub(super) struct Writes {
    id: Arc<str>,
    producer: ProducerIdAndEpoch,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Each transaction has its own producer epoch, so its sequences start at 0.
    sequences: HashMap<TopicPartition, NextSequence>,
    /// The calls that have begun and not returned.
    unfinished: usize,
    failure: Option<EngineError>,
    is_settled: bool,
}

impl Writes {
    pub(super) fn new(id: Arc<str>, producer: ProducerIdAndEpoch) -> Self {
        Self { id, producer, state: Mutex::default() }
    }

    /// Why the transaction cannot be committed. Only valid when no call runs.
    pub(super) fn failure(&self) -> Option<EngineError> {
        let state = self.state.lock();
        let cancelled = || EngineError::Refused {
            code: ResponseError::TransactionAbortable,
            message: Some("a call of the transaction was cancelled before it completed".to_owned()),
        };
        state.failure.clone().or_else(|| (state.unfinished > 0).then(cancelled))
    }

    /// Returns the partitions that may have been written to, once the transaction ends.
    pub(super) fn take_partitions(&mut self) -> impl Iterator<Item = TopicPartition> + use<> {
        let state = self.state.get_mut();
        state.is_settled = true;
        std::mem::take(&mut state.sequences).into_keys()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.state.lock().is_settled
    }

    /// Runs a call of the transaction, which is doomed unless the call succeeds.
    pub(super) async fn track<T>(
        &self,
        call: impl Future<Output = Result<T, EngineError>>,
    ) -> Result<T, EngineError> {
        {
            let mut state = self.state.lock();
            state.failure.clone().map_or(Ok(()), Err)?;
            state.unfinished += 1;
        }
        let result = call.await;
        let mut state = self.state.lock();
        state.unfinished -= 1;
        if let Err(error) = &result {
            state.failure.get_or_insert_with(|| error.clone());
        }
        result
    }

    pub(super) async fn append(
        &self,
        shared: &Arc<Shared>,
        topic: &Topic,
        partition: Option<i32>,
        batch: Batch,
    ) -> Result<Appended, EngineError> {
        self.track(async {
            // Another engine would look for this transaction in its own cluster.
            if !Arc::ptr_eq(shared, topic.shared()) {
                let message = Some("the topic handle belongs to another engine".to_owned());
                return Err(EngineError::Refused { code: ResponseError::InvalidRequest, message });
            }
            shared.check(Operation::Write, Resource::topic(topic.name()))?;
            topic.ensure_exists().await?;
            let index = partition.map_or_else(|| topic.pick_partition(&batch.keys()), Ok)?;
            let records = batch.into_records(shared.clock())?;
            shared.check_size(records.size())?;
            let next = Arc::clone(self.state.lock().sequences.entry(topic.at(index)).or_default());
            let mut next = next.lock().await;
            let ProducerIdAndEpoch { id, epoch } = self.producer;
            let bytes = in_transaction(&records, Sequence { id, epoch, base: *next });
            let header = BatchHeader::parse(&bytes)?;
            // Only the first of several encoded batches would belong to the transaction.
            if header.size_in_bytes() != bytes.len() {
                let message = Some("a transaction takes one record batch per append".to_owned());
                return Err(EngineError::Refused { code: ResponseError::InvalidRecord, message });
            }
            // Advanced first: if this call is cancelled, the batch may still be written.
            *next = next.wrapping_add(header.records_count) & i32::MAX;
            let info = self.write(topic, index, &bytes).await;
            Ok(appended(topic, index, &info.map_err(|error| stopped_or(topic, error))?))
        })
        .await
    }

    /// Writes a batch, and retries until the topic handle's timeout has passed.
    async fn write(
        &self,
        topic: &Topic,
        index: i32,
        bytes: &Bytes,
    ) -> Result<AppendInfo, EngineError> {
        let (shared, partition) = (topic.shared(), topic.at(index));
        let mut retry = Retry::new(topic.leader_timeout());
        let sent = AtomicU32::new(0);
        loop {
            let left = retry.deadline().saturating_duration_since(tokio::time::Instant::now());
            let timeout_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
            let local = || self.write_local(topic, index, bytes.clone(), timeout_ms);
            let result = match shared.router() {
                None => local().await,
                Some(router) => {
                    let remote = |target| {
                        let duplicate = sent.fetch_add(1, Ordering::Relaxed) > 0;
                        let (id, bytes) = (Arc::clone(&self.id), bytes.clone());
                        async move {
                            let sent = router.produce_in_transaction(target, id, bytes, timeout_ms);
                            Ok(AppendInfo { duplicate, ..sent.await? })
                        }
                    };
                    router.at_leader(&partition, left, local, remote).await
                }
            };
            let error = match result {
                Err(error) if is_retriable(&error) => error,
                result => return result,
            };
            let exists = (0..topic.partition_count()?).contains(&index);
            if !exists || !retry.back_off().await {
                return Err(error);
            }
        }
    }

    async fn write_local(
        &self,
        topic: &Topic,
        index: i32,
        bytes: Bytes,
        timeout_ms: u32,
    ) -> Result<AppendInfo, EngineError> {
        let (shared, size) = (topic.shared(), bytes.len());
        let memory = shared.admit(size).await?;
        let mode = AddMode::Add(TransactionVersion::V2);
        let conditions = shared.node()?.transaction_conditions(Arc::clone(&self.id), mode);
        let (sender, receiver) = oneshot::channel();
        // The memory stays reserved until the append completes, even if the caller is gone.
        let reply = ReplyPort::new(move |response| {
            drop(memory);
            drop(sender.send(response));
        });
        let (records, origin) = (bytes.into(), AppendOrigin::Client);
        let append = Append { records, acks: -1, timeout_ms, origin, conditions, reply };
        shared.deliver(&topic.at(index), append);
        let response = receiver.await.map_err(|_| EngineError::Stopped)?;
        response.map_err(|rejected| explained(topic, index, size, rejected))
    }
}

fn is_retriable(error: &EngineError) -> bool {
    match error.code() {
        ResponseError::ConcurrentTransactions => true,
        // The same bytes would fail again.
        ResponseError::CorruptMessage => false,
        _ => error.is_retriable(),
    }
}
