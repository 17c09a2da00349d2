//! The producer handle, which takes records and returns delivery futures.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use actix::{Addr, Handler, Message};
use ottla_runtime::{random, start_here, tell, watch};
use ottla_wire::base::{Offset, TopicName};
use ottla_wire::record::Header;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::ProducerActor;
use super::conditional::Rejected;
use super::messages::{Abort, Close, Flush, SkipLinger, Wake};
use super::transactions::Transactions;
use crate::cluster::Cluster;
use crate::machine::accumulator::{
    Accumulator, AccumulatorConfig, NewRecord, ProduceError, RecordMetadata,
};
use crate::{ClientConfig, ClientError, TransactionConfig};

type Outcome = Result<RecordMetadata, ProduceError>;

/// The acknowledgement required before a record counts as written (`acks`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acks {
    /// No acknowledgement: a record completes once it is sent.
    None,
    /// The leader has written the record.
    Leader,
    /// Every replica in the ISR has the record.
    #[default]
    All,
}

impl Acks {
    pub(super) fn code(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// The settings of a producer.
#[derive(Clone, Debug)]
pub struct ProducerConfig {
    /// The settings shared by all clients.
    pub client: ClientConfig,
    /// The batching and retry settings.
    pub batching: AccumulatorConfig,
    /// The required acknowledgement. Any value but [`Acks::All`] disables idempotence.
    pub acks: Acks,
    /// The memory limit for pending records, in bytes, including per-record overhead
    /// (`buffer.memory`).
    pub buffer_memory: usize,
}

impl ProducerConfig {
    /// Returns Kafka's defaults with these bootstrap servers: a comma-separated list of
    /// `host:port`.
    #[must_use]
    pub fn new(bootstrap: &str) -> Self {
        Self {
            client: ClientConfig::new(bootstrap),
            batching: AccumulatorConfig::default(),
            acks: Acks::All,
            buffer_memory: 32 << 20,
        }
    }
}

/// Where a record's result is delivered (a future or a callback), and the record's reservation of
/// `buffer.memory`, held as semaphore permits.
pub(super) struct Waiter {
    sink: ResultSink,
    _permit: OwnedSemaphorePermit,
}

pub(super) enum ResultSink {
    Future(oneshot::Sender<Outcome>),
    Call(Box<dyn FnOnce(Outcome) + Send>),
    Conditional(oneshot::Sender<Result<RecordMetadata, Rejected>>),
}

impl Waiter {
    pub(super) fn new(sink: ResultSink, permit: OwnedSemaphorePermit) -> Self {
        Self { sink, _permit: permit }
    }

    /// Reports that a conditional batch found the log ending at `end`.
    pub(super) fn mismatch(self, end: Offset) {
        let ResultSink::Conditional(slot) = self.sink else {
            unreachable!("only a conditional batch has an expected offset")
        };
        drop(slot.send(Err(Rejected::EndsAt(end))));
    }

    pub(super) fn done(self, result: Outcome) {
        match self.sink {
            // Ignore a failed send of the result: the application may have dropped the `Delivery`
            // future.
            ResultSink::Future(slot) => drop(slot.send(result)),
            ResultSink::Call(call) => call(result),
            ResultSink::Conditional(slot) => drop(slot.send(result.map_err(Rejected::Failed))),
        }
    }
}

/// An upper bound on the memory of a pending record. The whole record is kept until its partition
/// is known; once batched, only its encoded form remains.
pub(super) fn memory_footprint(record: &NewRecord) -> usize {
    /// The overhead of a oneshot channel: two reference counts, a state and two wakers.
    const CHANNEL: usize = 7 * size_of::<usize>();
    /// The overhead of a separately allocated field: reference counts and allocator metadata.
    const FIELD: usize = 4 * size_of::<usize>();
    const RECORD: usize = size_of::<(NewRecord, Waiter)>() + size_of::<Outcome>() + CHANNEL;
    let fields = usize::from(record.key.is_some()) + usize::from(record.value.is_some());
    let headers = record.headers.len() * (size_of::<Header>() + 2 * FIELD);
    RECORD + FIELD + record.topic.len() + fields * FIELD + headers + record.weight()
}

/// The queue that passes records from the `Producer` handles to the actor. It is bounded because
/// each record has reserved its size from `buffer.memory`. Closed when the actor stops.
pub(super) struct Inbox(Mutex<Option<Vec<(NewRecord, Waiter)>>>);

impl Inbox {
    fn open() -> Self {
        Self(Mutex::new(Some(Vec::new())))
    }

    /// Queues a record and returns whether the actor must be woken, which is when the inbox was
    /// empty. If the inbox is closed, returns `waiter` as the error, so that the caller can fail
    /// the record.
    fn put(&self, record: NewRecord, waiter: Waiter) -> Result<bool, Waiter> {
        let mut records = self.0.lock();
        let Some(records) = records.as_mut() else { return Err(waiter) };
        records.push((record, waiter));
        Ok(records.len() == 1)
    }

    pub(super) fn take(&self) -> Vec<(NewRecord, Waiter)> {
        self.0.lock().as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Closes the inbox and returns the records still in it.
    pub(super) fn close(&self) -> Vec<(NewRecord, Waiter)> {
        self.0.lock().take().unwrap_or_default()
    }
}

/// A future for the result of one record. Dropping it does not cancel the send.
#[must_use = "a record may fail"]
#[derive(Debug)]
pub struct Delivery(pub(super) oneshot::Receiver<Outcome>);

impl Future for Delivery {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome> {
        Pin::new(&mut self.0).poll(cx).map(|result| result.unwrap_or(Err(ProduceError::Closed)))
    }
}

/// The actor's address and its partition counts, shared by all handles.
struct Link(Addr<ProducerActor>, watch::Receiver<BTreeMap<TopicName, i32>>);

impl Drop for Link {
    fn drop(&mut self) {
        // Tell the actor that the last handle is gone, because its pending timers would keep it
        // alive. If the actor has already stopped after `close`, this message is dropped.
        tell(&self.0, Close);
    }
}

/// A handle to a producer. Clones share one producer. When the last is dropped, buffered records
/// are still sent, but nothing waits for them.
#[derive(Clone)]
pub struct Producer {
    link: Arc<Link>,
    inbox: Arc<Inbox>,
    pub(super) rejections: super::Rejections,
    buffer: Arc<Semaphore>,
    buffer_memory: usize,
    /// How long a send waits for buffer space.
    max_block: Duration,
    pub(super) is_idempotent: bool,
}

impl Producer {
    /// Starts a producer on this thread, which must run an actix system or a tokio `LocalSet`.
    /// Connections are opened on demand.
    ///
    /// # Errors
    /// No bootstrap address is valid.
    pub fn start(config: ProducerConfig) -> Result<Self, ClientError> {
        Self::start_with(config, None)
    }

    pub(super) fn start_with(
        config: ProducerConfig,
        transactions: Option<TransactionConfig>,
    ) -> Result<Self, ClientError> {
        if config.client.endpoints().next().is_none() {
            return Err(ClientError::NoAddress);
        }
        let mut batching = config.batching;
        // Idempotence requires acks=all, to know which batches were written.
        batching.idempotent &= config.acks == Acks::All;
        let max_block = Duration::from_millis(batching.max_block_ms);
        let transactions = transactions.map(|config| Transactions::new(config, &batching));
        let is_idempotent = batching.idempotent;
        let machine = Accumulator::new(batching, random());
        let inbox = Arc::new(Inbox::open());
        let name = format!("producer {}", config.client.client_id);
        let cluster = Cluster::new(config.client);
        let actor =
            ProducerActor::new(machine, cluster, Arc::clone(&inbox), config.acks, transactions);
        let buffer_memory = config.buffer_memory.min(Semaphore::MAX_PERMITS);
        let counts = actor.partition_counts.subscribe();
        Ok(Self {
            rejections: actor.rejections.clone(),
            link: Arc::new(Link(start_here(name, actor), counts)),
            inbox,
            buffer: Arc::new(Semaphore::new(buffer_memory)),
            buffer_memory,
            max_block,
            is_idempotent,
        })
    }

    /// Waits for buffer space and enqueues a record. The returned [`Delivery`] resolves to its
    /// result. If this future is dropped before it completes, the record is not sent.
    ///
    /// # Errors
    /// The buffer stayed full for `max.block.ms`, or the record is larger than the buffer.
    pub async fn send(&self, record: NewRecord) -> Result<Delivery, ProduceError> {
        let permit = self.reserve(record.weight(), memory_footprint(&record)).await?;
        let (sender, receiver) = oneshot::channel();
        self.put(record, ResultSink::Future(sender), permit);
        Ok(Delivery(receiver))
    }

    /// Enqueues a record if there is buffer space, without waiting.
    ///
    /// # Errors
    /// The buffer is full.
    pub fn try_send(&self, record: NewRecord) -> Result<Delivery, ProduceError> {
        let permit = self.try_reserve(record.weight(), memory_footprint(&record))?;
        let permit = permit.ok_or(ProduceError::BufferFull)?;
        let (sender, receiver) = oneshot::channel();
        self.put(record, ResultSink::Future(sender), permit);
        Ok(Delivery(receiver))
    }

    /// Like [`send`](Self::send), with a callback instead of a future. The callback runs on the
    /// producer's thread and must not block.
    ///
    /// # Errors
    /// As [`send`](Self::send). The callback is not called in that case.
    pub async fn send_with(
        &self,
        record: NewRecord,
        call: impl FnOnce(Result<RecordMetadata, ProduceError>) + Send + 'static,
    ) -> Result<(), ProduceError> {
        let permit = self.reserve(record.weight(), memory_footprint(&record)).await?;
        self.put(record, ResultSink::Call(Box::new(call)), permit);
        Ok(())
    }

    /// Sends all records enqueued so far and waits for their results.
    pub async fn flush(&self) {
        let (sender, flushed) = oneshot::channel();
        tell(&self.link.0, Flush(sender));
        // An error means that the actor has stopped and failed all records.
        _ = flushed.await;
    }

    /// Stops accepting records, also from clones, and waits up to `limit` for the pending ones.
    /// Records still pending after that fail.
    pub async fn close(self, limit: Duration) {
        self.buffer.close();
        if tokio::time::timeout(limit, self.flush()).await.is_err() {
            tell(&self.link.0, Abort(ProduceError::Closed));
            self.flush().await;
        }
        tell(&self.link.0, Close);
    }

    /// Whether the producer still accepts records.
    pub(crate) fn is_running(&self) -> bool {
        // A dying actor closes its inbox, fails its records, and only then drops its mailbox.
        self.link.0.connected() && !self.buffer.is_closed() && self.inbox.0.lock().is_some()
    }

    pub(super) fn partition_counts(&self) -> &watch::Receiver<BTreeMap<TopicName, i32>> {
        &self.link.1
    }

    pub(super) fn tell<M>(&self, message: M)
    where
        M: Message<Result = ()> + Send + 'static,
        ProducerActor: Handler<M>,
    {
        tell(&self.link.0, message);
    }

    fn put(&self, record: NewRecord, sink: ResultSink, permit: OwnedSemaphorePermit) {
        match self.inbox.put(record, Waiter::new(sink, permit)) {
            Ok(true) => tell(&self.link.0, Wake),
            Ok(false) => {}
            // The producer closed after buffer space was reserved for this record, so fail the
            // record.
            Err(waiter) => waiter.done(Err(ProduceError::Closed)),
        }
    }

    /// The bytes of `buffer.memory` to reserve for a record, as semaphore permits. Capped at the
    /// buffer size, so that a record whose payload fits can always be sent, whatever its overhead.
    fn permits(&self, footprint: usize) -> u32 {
        u32::try_from(footprint.min(self.buffer_memory)).unwrap_or(u32::MAX)
    }

    fn try_reserve(
        &self,
        size: usize,
        footprint: usize,
    ) -> Result<Option<OwnedSemaphorePermit>, ProduceError> {
        let limit = self.buffer_memory;
        if size > limit {
            return Err(ProduceError::TooLarge { size, limit });
        }
        let size = self.permits(footprint);
        match Arc::clone(&self.buffer).try_acquire_many_owned(size) {
            Ok(permit) => Ok(Some(permit)),
            Err(tokio::sync::TryAcquireError::Closed) => Err(ProduceError::Closed),
            Err(tokio::sync::TryAcquireError::NoPermits) => Ok(None),
        }
    }

    /// Waits for buffer space for records of `size` bytes that take `footprint` bytes of memory.
    pub(super) async fn reserve(
        &self,
        size: usize,
        footprint: usize,
    ) -> Result<OwnedSemaphorePermit, ProduceError> {
        if let Some(permit) = self.try_reserve(size, footprint)? {
            return Ok(permit);
        }
        // Send lingering batches now, to free buffer space sooner.
        tell(&self.link.0, SkipLinger);
        let permit = Arc::clone(&self.buffer).acquire_many_owned(self.permits(footprint));
        match tokio::time::timeout(self.max_block, permit).await {
            Ok(permit) => permit.map_err(|_| ProduceError::Closed),
            Err(_) => Err(ProduceError::BufferFull),
        }
    }
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").field("room", &self.buffer.available_permits()).finish()
    }
}

#[cfg(test)]
#[path = "handle_tests.rs"]
mod tests;
