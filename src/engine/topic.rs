//! Handles to a topic and its partitions.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_client::IsolationLevel;
use ottla_client::machine::partition_for_key;
use ottla_log::partition::PartitionError;
use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::validate_topic_name;
use ottla_wire::base::{TopicId, TopicName, TopicPartition};
use tokio::sync::{Mutex, Semaphore};

use super::batch::Keys;
use super::shared::Shared;
use super::{Acks, EngineError};

/// The maximum in-flight appends per handle, the same as the in-flight requests per connection.
const MAX_IN_FLIGHT: usize = 128;

/// The default timeout for acks=all: the producers' `request.timeout.ms`.
const TIMEOUT_MS: u32 = 30_000;

/// A handle to a topic. Clones share its limit of 128 in-flight appends; further appends queue, as
/// the requests of one connection do.
///
/// ```
/// # use ottla::{Acks, Batch, Engine, NewTopic};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// engine.admin().create_topic(NewTopic::new("orders").partitions(3)).await?;
/// let orders = engine.topic("orders").acks(Acks::Leader);
/// let appended = orders.append(Batch::keyed("table 4", "one espresso")).await?;
/// // a key maps to the same partition as with Kafka's Java producer
/// assert_eq!(orders.partition_for("table 4")?.index(), appended.partition);
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone)]
pub struct Topic {
    inner: Arc<Inner>,
    acks: Acks,
    timeout_ms: u32,
    pub(super) isolation: IsolationLevel,
    pub(super) accepts_dropped_jobs: bool,
}

struct Inner {
    shared: Arc<Shared>,
    name: TopicName,
    /// If set, a topic of this name with another id counts as missing.
    pinned: Option<TopicId>,
    in_flight: Arc<Semaphore>,
    /// An append holds this lock from before it waits for an in-flight slot and memory until it is
    /// sent to its partition, which keeps appends in order.
    gate: Mutex<()>,
    turn: AtomicUsize,
}

/// A handle to one partition of a topic.
///
/// ```
/// # use ottla::{Batch, Engine, Offset};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let first = engine.topic("orders").partition(0);
/// first.append(Batch::value("one espresso")).await?;
/// assert_eq!((first.earliest().await?, first.latest().await?), (Offset(0), Offset(1)));
/// assert_eq!((first.topic().name(), first.index()), ("orders", 0));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Partition {
    pub(super) topic: Topic,
    pub(super) index: i32,
}

impl Topic {
    pub(super) fn new(shared: Arc<Shared>, name: &str) -> Self {
        Self::with_id(shared, name, None)
    }

    /// A handle for a reader that keeps a position, which would skip records of a recreated topic.
    pub(super) fn pinned(&self) -> Self {
        let id = self.id().unwrap_or_default();
        let Self { inner, .. } = Self::with_id(Arc::clone(self.shared()), self.name(), Some(id));
        Self { inner, ..*self }
    }

    /// Whether the topic that this handle is pinned to has been deleted.
    pub(super) fn is_deleted(&self) -> bool {
        self.inner.pinned.is_some_and(|id| self.id() != Some(id))
    }

    fn id(&self) -> Option<TopicId> {
        self.shared().node_until_shutdown().image.load().topic(self.name()).map(|topic| topic.id)
    }

    fn with_id(shared: Arc<Shared>, name: &str, pinned: Option<TopicId>) -> Self {
        let in_flight = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
        let turn = AtomicUsize::new(0);
        let gate = Mutex::new(());
        let inner = Arc::new(Inner { shared, name: name.into(), pinned, in_flight, gate, turn });
        Self {
            inner,
            acks: Acks::default(),
            timeout_ms: TIMEOUT_MS,
            isolation: IsolationLevel::ReadCommitted,
            accepts_dropped_jobs: false,
        }
    }

    /// The topic name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.inner.name
    }

    /// Sets when appends through this handle are acknowledged. The default is [`Acks::All`].
    #[must_use]
    pub fn acks(mut self, acks: Acks) -> Self {
        self.acks = acks;
        self
    }

    /// Sets how long appends with [`Acks::All`] wait for replicas, in whole milliseconds. In a
    /// cluster, it also limits how long any call waits for the partition's leader to respond. The
    /// default is 30 seconds.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        self
    }

    /// Sets what the reads, streams and subscriptions of this handle see of transactions. By
    /// default they skip aborted records, and stop at the first record of a transaction that is
    /// still open. With [`IsolationLevel::ReadUncommitted`] they see all records.
    #[must_use]
    pub fn isolation(mut self, isolation: IsolationLevel) -> Self {
        self.isolation = isolation;
        self
    }

    /// Lets a subscription or stream of this handle that starts at an offset pass over the jobs
    /// that were dropped before it started. It gets those that still wait. Jobs that are dropped
    /// ahead of it later still end it with [`EngineError::JobsDropped`].
    #[must_use]
    pub fn accept_dropped_jobs(mut self) -> Self {
        self.accepts_dropped_jobs = true;
        self
    }

    /// Returns a handle to one partition, which need not exist.
    #[must_use]
    pub fn partition(&self, index: i32) -> Partition {
        Partition { topic: self.clone(), index }
    }

    /// Returns the partition for a key, the same that Kafka's Java producer picks. It can change
    /// when partitions are added.
    ///
    /// # Errors
    /// Fails if the topic does not exist or the engine has been stopped.
    pub fn partition_for(&self, key: impl AsRef<[u8]>) -> Result<Partition, EngineError> {
        match self.partition_count()? {
            0 => Err(PartitionError::UnknownPartition.into()),
            count => Ok(self.partition(partition_for_key(key.as_ref(), count))),
        }
    }

    /// Returns the number of partitions; 0 if the topic does not exist.
    ///
    /// # Errors
    /// Fails if the engine has been stopped.
    pub fn partition_count(&self) -> Result<i32, EngineError> {
        self.shared().check(Operation::Describe, Resource::topic(self.name()))?;
        let image = self.shared().node()?.image.load();
        let count = image.topic(self.name()).map_or(0, |topic| topic.partitions.len());
        Ok(i32::try_from(count).unwrap_or(i32::MAX))
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.inner.shared
    }

    pub(super) fn topic_name(&self) -> &TopicName {
        &self.inner.name
    }

    pub(super) fn in_flight(&self) -> &Arc<Semaphore> {
        &self.inner.in_flight
    }

    pub(super) fn gate(&self) -> &Mutex<()> {
        &self.inner.gate
    }

    pub(super) fn acks_and_timeout(&self) -> (Acks, u32) {
        (self.acks, self.timeout_ms)
    }

    pub(super) fn reads_committed(&self) -> bool {
        self.isolation == IsolationLevel::ReadCommitted
    }

    /// How long a call may take to reach the leader.
    pub(super) fn leader_timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.into())
    }

    pub(super) fn at(&self, partition: i32) -> TopicPartition {
        TopicPartition { topic: Arc::clone(&self.inner.name), partition }
    }

    /// Picks the partition of a batch: its key's, or the next.
    pub(super) fn pick_partition(&self, keys: &Keys) -> Result<i32, EngineError> {
        match keys {
            Keys::One(key) => Ok(self.partition_for(key)?.index()),
            Keys::Several if self.partition_count()? > 1 => Err(EngineError::Refused {
                code: ResponseError::InvalidRequest,
                message: Some(format!(
                    "a batch goes to one partition of {}, but this one has several keys: append a \
                     batch for each key or to a partition, or use send_all on a topic of \
                     engine.client()",
                    self.name()
                )),
            }),
            Keys::Absent | Keys::Several => self.next_partition(),
        }
    }

    /// Picks the next partition, round-robin.
    ///
    /// # Errors
    /// Fails if the topic does not exist.
    fn next_partition(&self) -> Result<i32, EngineError> {
        let count = usize::try_from(self.partition_count()?).unwrap_or(0);
        let turn = self.inner.turn.fetch_add(1, Ordering::Relaxed);
        let index = turn.checked_rem(count).ok_or(PartitionError::UnknownPartition)?;
        Ok(i32::try_from(index).unwrap_or(0))
    }

    /// Creates the topic if it does not exist and `auto.create.topics.enable` allows it, as a
    /// producer's Metadata request does.
    pub(super) async fn ensure_exists(&self) -> Result<(), EngineError> {
        let node = self.shared().node()?;
        self.shared().check(Operation::Describe, Resource::topic(self.name()))?;
        if node.image.load().topic(self.name()).is_some() {
            return Ok(());
        }
        validate_topic_name(self.name()).map_err(ottla_metadata::ApiError::from)?;
        if !node.dynamic.load().auto_create_topics_enable {
            return Err(PartitionError::UnknownPartition.into());
        }
        self.shared().check_topic_or_cluster(Operation::Create, self.name())?;
        let created = node.controller.auto_create(vec![Arc::clone(&self.inner.name)]).await?;
        for (topic, outcome) in created {
            outcome?;
            self.shared().requester().auto_created(&topic);
        }
        Ok(())
    }
}

impl fmt::Debug for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Topic")
            .field("name", &self.inner.name)
            .field("acks", &self.acks)
            .field("timeout_ms", &self.timeout_ms)
            .field("isolation", &self.isolation)
            .finish_non_exhaustive()
    }
}

impl Partition {
    /// The partition's topic.
    #[must_use]
    pub fn topic(&self) -> &Topic {
        &self.topic
    }

    /// The partition index.
    #[must_use]
    pub fn index(&self) -> i32 {
        self.index
    }
}
