//! Appends records to a partition with one `Append` message, as a produce request does. In a
//! cluster, appends pass through the partition's queue in `routing`, which finds the leader.

use std::future::Future;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_broker::partition::messages::{Append, AppendConditions};
use ottla_broker::storage::replies::{AppendRejected, AppendReply};
use ottla_log::storage::{AppendInfo, AppendOrigin};
use ottla_metadata::acl::{Operation, Resource};
use ottla_runtime::ReplyPort;
use ottla_wire::base::Offset;
use tokio::sync::oneshot;

use super::routing::NewAppend;
use super::{Admin, Batch, EngineError, Partition, Topic};

/// When an append is acknowledged.
///
/// ```
/// # use ottla::{Acks, Batch, Engine, Offset};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let log = engine.topic("log");
/// let appended = log.clone().acks(Acks::Leader).append(Batch::value("ready")).await?;
/// assert_eq!(appended.first_offset, Offset(0));
/// // no acknowledgement, so no offset
/// let sent = log.acks(Acks::None).append(Batch::value("steady")).await?;
/// assert_eq!(sent.first_offset, Offset(-1));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acks {
    /// As soon as the batch is sent (acks=0). No offset is returned, and later errors are not
    /// reported.
    None,
    /// Once the leader has written the batch to its log (acks=1). Readers see it a moment later,
    /// when it has been fsynced and replicated.
    Leader,
    /// Once all in-sync replicas have the batch (acks=all).
    #[default]
    All,
}

impl Acks {
    fn code(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// The partition and offsets of an appended batch.
///
/// ```
/// # use ottla::{Appended, Batch, Engine, Offset};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let words: Batch = ["to", "be", "or"].into_iter().collect();
/// let appended: Appended = engine.topic("words").append(words).await?;
/// assert_eq!((appended.first_offset, appended.last_offset), (Offset(0), Offset(2)));
/// assert_eq!((appended.partition, appended.log_append_time), (0, None));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The partition that the batch was appended to.
    pub partition: i32,
    /// Offset of the first record; -1 with [`Acks::None`].
    pub first_offset: Offset,
    /// Offset of the last record; -1 with [`Acks::None`].
    pub last_offset: Offset,
    /// The broker's timestamp, if the topic has `message.timestamp.type=LogAppendTime`.
    pub log_append_time: Option<i64>,
}

impl Topic {
    /// Appends a batch to the partition of its key, the one that Kafka's Java producer would pick.
    /// Batches without a key are distributed round-robin.
    ///
    /// The future borrows nothing, so an actor's handler can return it. Once it has sent the batch,
    /// dropping it does not cancel the append.
    ///
    /// # Errors
    /// Fails like [`Partition::append`], and if the batch has several keys and the topic several
    /// partitions. [`send_all`](crate::client::TopicHandle::send_all) routes records by their keys.
    pub fn append(
        &self,
        batch: Batch,
    ) -> impl Future<Output = Result<Appended, EngineError>> + Send + use<> {
        let topic = self.clone();
        async move { append(&topic, None, None, batch).await }
    }
}

impl Partition {
    /// Appends a batch.
    ///
    /// Batches are appended in the order in which their futures are first polled. There is no need
    /// to wait for one before starting the next. In a cluster, an append follows the partition's
    /// leader and is written once, also if the leader changes meanwhile.
    ///
    /// ```
    /// # use ottla::{Batch, Engine};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # actix::System::new().block_on(async {
    /// # let engine = Engine::ephemeral().without_listener().start().await?;
    /// let log = engine.topic("log").partition(0);
    /// let batch: Batch = ["started", "ready"].into_iter().collect();
    /// let appended = log.append(batch).await?;
    /// assert_eq!((appended.first_offset.0, appended.last_offset.0), (0, 1));
    /// # engine.stop().await;
    /// # Ok(())
    /// # })
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the records are invalid, the partition does not exist or cannot accept writes now,
    /// or the engine has been stopped. After a [retriable](EngineError::is_retriable) error, such
    /// as a timeout, the batch may have been written nevertheless.
    pub fn append(
        &self,
        batch: Batch,
    ) -> impl Future<Output = Result<Appended, EngineError>> + Send + use<> {
        let Self { topic, index } = self.clone();
        async move { append(&topic, Some(index), None, batch).await }
    }

    /// Appends a batch only if the partition ends at `expected`, so that its first record gets that
    /// offset. Of several writers that expect the same offset, one succeeds. [`Acks::None`] counts
    /// as [`Acks::Leader`] here.
    ///
    /// ```
    /// # use ottla::{Batch, Engine, EngineError, Offset};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # actix::System::new().block_on(async {
    /// # let engine = Engine::ephemeral().without_listener().start().await?;
    /// let account = engine.topic("account").partition(0);
    /// account.append_at(Offset(0), Batch::value("opened")).await?;
    /// let late = account.append_at(Offset(0), Batch::value("opened")).await;
    /// assert!(matches!(late, Err(EngineError::OffsetMismatch { end: Offset(1), .. })));
    /// # engine.stop().await;
    /// # Ok(())
    /// # })
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails with [`EngineError::OffsetMismatch`] if the partition ends elsewhere, and otherwise
    /// like [`Self::append`].
    pub fn append_at(
        &self,
        expected: Offset,
        batch: Batch,
    ) -> impl Future<Output = Result<Appended, EngineError>> + Send + use<> {
        let Self { mut topic, index } = self.clone();
        if topic.acks_and_timeout().0 == Acks::None {
            topic = topic.acks(Acks::Leader);
        }
        async move { append(&topic, Some(index), Some(expected), batch).await }
    }
}

/// An in-flight append: its partition, its size in bytes, and the receiver for its reply.
type Sent = (i32, usize, oneshot::Receiver<AppendReply>);

async fn append(
    topic: &Topic,
    partition: Option<i32>,
    expected_offset: Option<Offset>,
    batch: Batch,
) -> Result<Appended, EngineError> {
    let (index, bytes, mut receiver) = send(topic, partition, expected_offset, batch).await?;
    let (acks, _) = topic.acks_and_timeout();
    let response = match acks {
        Acks::None => match receiver.try_recv() {
            Ok(response) => response,
            Err(_) => return Ok(unknown(index)),
        },
        Acks::Leader | Acks::All => receiver.await.map_err(|_| EngineError::Stopped)?,
    };
    let info = response.map_err(|rejected| explained(topic, index, bytes, rejected))?;
    Ok(if acks == Acks::None { unknown(index) } else { appended(topic, index, &info) })
}

/// The error for a rejected batch of `bytes`.
fn explained(topic: &Topic, index: i32, bytes: usize, mut rejected: AppendRejected) -> EngineError {
    rejected.message = rejected.message.or_else(|| explain(topic, index, bytes, rejected.code));
    stopped_or(topic, rejected.into())
}

fn appended(topic: &Topic, index: i32, info: &AppendInfo) -> Appended {
    // For a duplicate, the leader reports the batch's timestamp regardless of its type.
    let is_append_time = !info.duplicate || uses_append_time(topic);
    Appended {
        partition: index,
        first_offset: info.first_offset,
        last_offset: info.last_offset,
        log_append_time: Some(info.log_append_time).filter(|time| *time >= 0 && is_append_time),
    }
}

/// Takes one of the topic handle's in-flight slots, reserves the batch's size from the memory
/// budget, and puts the batch into its partition's mailbox or queue. Calls run one at a time, so
/// that a batch that waits for a slot or for memory is not overtaken.
async fn send(
    topic: &Topic,
    partition: Option<i32>,
    expected_offset: Option<Offset>,
    batch: Batch,
) -> Result<Sent, EngineError> {
    topic.shared().check(Operation::Write, Resource::topic(topic.name()))?;
    let target = partition.ok_or_else(|| batch.keys());
    let records = batch.into_records(topic.shared().clock())?;
    let turn = topic.gate().lock().await;
    topic.ensure_exists().await?;
    let index = target.or_else(|keys| topic.pick_partition(&keys))?;
    let slots = Arc::clone(topic.in_flight());
    let slot = slots.acquire_owned().await.map_err(|_| EngineError::Stopped)?;
    let bytes = records.size();
    let (shared, partition) = (topic.shared(), topic.at(index));
    let queue = shared.router().and_then(|router| router.appends(&partition));
    let (mut memory, mut buffer) = (None, None);
    match shared.router().filter(|_| queue.as_ref().is_some_and(|queue| !queue.is_direct())) {
        None => memory = Some(shared.admit(bytes).await?),
        Some(router) => {
            shared.check_size(bytes)?;
            buffer = Some(router.reserve(bytes).await?);
        }
    }
    let (sender, receiver) = oneshot::channel();
    // The reply callback holds the in-flight slot and the memory reservation until the append
    // completes, even if the caller is gone.
    let reply = ReplyPort::new(move |response| {
        drop((slot, memory, buffer));
        drop(sender.send(response));
    });
    let (acks, timeout_ms) = topic.acks_and_timeout();
    let (acks, origin) = (acks.code(), AppendOrigin::Client);
    match queue {
        Some(queue) => {
            queue.append(NewAppend { records, acks, timeout_ms, expected_offset, waiter: reply })
        }
        None => {
            let conditions = AppendConditions { expected_offset, ..AppendConditions::default() };
            shared.deliver(
                &partition,
                Append { records, acks, timeout_ms, origin, conditions, reply },
            );
        }
    }
    drop(turn);
    Ok((index, bytes, receiver))
}

/// Builds a detailed message for an error that has only a code on the wire.
pub(super) fn explain(
    topic: &Topic,
    index: i32,
    bytes: usize,
    code: ResponseError,
) -> Option<String> {
    let name = topic.name();
    match code {
        ResponseError::MessageTooLarge => {
            let most: usize = setting(topic, "max.message.bytes")?.parse().ok()?;
            (bytes > most)
                .then(|| format!("{bytes} bytes exceed max.message.bytes of {name}, {most}"))
        }
        ResponseError::UnknownTopicOrPartition => {
            let count =
                topic.partition_count().ok().filter(|count| !(0..*count).contains(&index))?;
            Some(format!("{name} has no partition {index}, it has {count}"))
        }
        _ => None,
    }
}

/// Whether the broker stamps the topic's records.
pub(super) fn uses_append_time(topic: &Topic) -> bool {
    setting(topic, "message.timestamp.type").is_some_and(|it| it == "LogAppendTime")
}

/// The effective value of one of the topic's settings.
fn setting(topic: &Topic, key: &str) -> Option<String> {
    Admin::new(Arc::clone(topic.shared())).effective_config(topic.name()).ok()?.remove(key)
}

/// Turns a retriable error into `Stopped` if the engine has stopped, because there is nowhere left
/// to retry.
pub(super) fn stopped_or(topic: &Topic, error: EngineError) -> EngineError {
    match topic.shared().node() {
        Err(stopped) if error.is_retriable() => stopped,
        _ => error,
    }
}

fn unknown(partition: i32) -> Appended {
    let none = Offset::NONE;
    Appended { partition, first_offset: none, last_offset: none, log_append_time: None }
}
