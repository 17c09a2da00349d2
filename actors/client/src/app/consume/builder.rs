//! The options of a supervised consumer, and its start.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Context, Handler};

use super::actor::ActorHandler;
use super::handler::Closure;
use super::queue_setup::OwnDeadLetters;
use super::{ConsumerHandle, HandlerResult, Output, Record, RecordHandler, worker};
use crate::app::builder::{Settings, reject_unused};
use crate::task::Backoff;
use crate::{
    Client, Codec, Error, ErrorPolicy, GroupProtocol, PartitionAssignor, Properties, Topic,
};

const MAX_CONCURRENCY: usize = 65_536;

/// The consumer properties that a queue worker has no use for.
const NOT_FOR_QUEUES: [&str; 6] = [
    "group.instance.id",
    "group.protocol",
    "group.remote.assignor",
    "max.partition.fetch.bytes",
    "max.poll.interval.ms",
    "max.poll.records",
];

/// The options of a consumer that do not depend on its types.
pub(super) struct Options {
    pub(super) client: Client,
    pub(super) settings: Settings,
    pub(super) topic: String,
    pub(super) group: String,
    retries: Option<u32>,
    pub(super) backoff: Backoff,
    pub(super) policy: Option<ErrorPolicy>,
    pub(super) is_queue: bool,
    pub(super) own_dead_letters: Option<OwnDeadLetters>,
    pub(super) concurrency: usize,
    /// Whether all records of a key go to the same handler.
    pub(super) has_key_affinity: bool,
    pub(super) is_exactly_once: bool,
    pub(super) transactional_id: Option<String>,
    pub(super) commit_interval: Option<Duration>,
    pub(super) stuck_after: Duration,
    pub(super) assignor: Option<Arc<dyn PartitionAssignor>>,
}

impl Options {
    /// Whether a failed record goes back to the broker, which retries it or gives up on it.
    pub(super) fn leaves_failures_to_queue(&self) -> bool {
        self.is_queue && self.policy.is_none()
    }

    pub(super) fn retries(&self) -> u32 {
        self.retries.unwrap_or(if self.leaves_failures_to_queue() { 0 } else { 10 })
    }

    /// The option that a queue worker cannot have, if there is one.
    fn queue_conflict(&self, properties: &Properties) -> Option<&'static str> {
        if self.is_exactly_once {
            Some("exactly_once(): a transaction cannot include acknowledgements")
        } else if self.assignor.is_some() {
            Some("assignor(): the broker assigns the partitions of a share group")
        } else if self.commit_interval.is_some() {
            Some("commit_interval(): each record is acknowledged when it is finished")
        } else if self.backoff != Backoff::default() && self.retries() == 0 {
            Some("backoff() without retries(): QueueSettings::backoff delays the next delivery")
        } else {
            NOT_FOR_QUEUES.into_iter().find(|key| properties.get(key).is_some())
        }
    }

    fn validated(mut self, properties: Properties) -> Result<Self, Error> {
        self.settings.apply(&properties)?;
        if self.is_exactly_once {
            self.transactional_id = properties.get("transactional.id").map(str::to_owned);
        }
        if self.is_queue {
            if let Some(other) = self.queue_conflict(&properties) {
                return Err(Error::Config(format!("queue() cannot be combined with {other}")));
            }
            properties.mark_classic_unused();
        }
        reject_unused(&properties.unused())?;
        let reason = if self.group.trim().is_empty() {
            "the group id cannot be empty".to_owned()
        } else if !(1..=MAX_CONCURRENCY).contains(&self.concurrency) {
            format!("the concurrency must be between 1 and {MAX_CONCURRENCY}")
        } else if self.policy == Some(ErrorPolicy::DeadLetter(self.topic.clone())) {
            format!("topic {} cannot be its own dead-letter topic", self.topic)
        } else if self.assignor.is_some() && self.settings.protocol != GroupProtocol::Classic {
            "assignor() needs group.protocol=classic: otherwise the broker assigns".to_owned()
        } else {
            return Ok(self);
        };
        Err(Error::Config(reason))
    }
}

/// The options of a supervised consumer, from [`Topic::consume`].
#[must_use = "call for_each, start or start_actor"]
pub struct ConsumerBuilder<K, V> {
    options: Options,
    properties: Properties,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K: Codec, V: Codec> ConsumerBuilder<K, V> {
    pub(crate) fn new(topic: &Topic<K, V>, group: &str) -> Self {
        let options = Options {
            client: topic.client().clone(),
            settings: topic.client().0.settings.clone(),
            topic: topic.name().to_owned(),
            group: group.to_owned(),
            retries: None,
            backoff: Backoff::default(),
            policy: None,
            is_queue: false,
            own_dead_letters: None,
            concurrency: 1,
            has_key_affinity: true,
            is_exactly_once: false,
            transactional_id: None,
            commit_interval: None,
            stuck_after: Duration::from_secs(30),
            assignor: None,
        };
        Self { options, properties: Properties::default(), types: PhantomData }
    }

    /// Makes this a queue worker: a member of a share group, in which any number of workers take
    /// records from the same partitions, in no order. It holds at most one record per handler, and
    /// renews its lock while the handler runs.
    ///
    /// An error or a panic releases the record for another delivery, and a
    /// [`Permanent`](crate::Permanent) error or a record that does not decode rejects it. The
    /// group's [`QueueSettings`](crate::QueueSettings) say what follows; if they name no
    /// dead-letter topic, the worker sets up `dlq.GROUP`. With [`retries`](Self::retries) it first
    /// retries on its own, and with an [error policy](Self::on_error) it treats failures as any
    /// other consumer does.
    pub fn queue(mut self) -> Self {
        self.options.is_queue = true;
        self
    }

    /// Sets the group protocol. The default is the client's `group.protocol`, or else the classic.
    pub fn group_protocol(self, protocol: GroupProtocol) -> Self {
        match protocol {
            GroupProtocol::Classic => self.set("group.protocol", "classic"),
            GroupProtocol::Consumer => self.set("group.protocol", "consumer"),
            GroupProtocol::ConsumerWithAssignor(name) => {
                self.group_protocol(GroupProtocol::Consumer).set("group.remote.assignor", name)
            }
        }
    }

    /// Sets how often a record is retried after an error or a panic: 10 times by default, and
    /// without limit for `u32::MAX`.
    pub fn retries(mut self, retries: u32) -> Self {
        self.options.retries = Some(retries);
        self
    }

    /// Sets the delay before a retry, which doubles from `initial` (10 ms) up to `max` (5 s).
    pub fn backoff(mut self, initial: Duration, max: Duration) -> Self {
        self.options.backoff = Backoff { initial, max };
        self
    }

    /// Sets what happens to a record that does not decode or whose retries are exhausted. By
    /// default the consumer stops.
    pub fn on_error(mut self, policy: ErrorPolicy) -> Self {
        self.options.policy = Some(policy);
        self
    }

    /// Copies failed records to `topic`, which is created unless it exists.
    pub fn dead_letters(self, topic: &str) -> Self {
        self.on_error(ErrorPolicy::DeadLetter(topic.to_owned()))
    }

    /// Runs up to this many handlers at once, all on the consumer's thread. Records with the same
    /// key are handled in order and by the same handler, except that [`for_each`](Self::for_each)
    /// and a [queue](Self::queue) use any idle one. Records without a key have no order, nor have
    /// those of a queue unless its settings say so.
    pub fn concurrency(mut self, handlers: usize) -> Self {
        self.options.concurrency = handlers;
        self
    }

    /// Commits the handler's [`Output`] and dead letters in one transaction with the offsets. Other
    /// effects of the handler can still be repeated.
    pub fn exactly_once(mut self) -> Self {
        self.options.is_exactly_once = true;
        self
    }

    /// Sets the time between commits, 100 ms by default. Output is written with each commit.
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.options.commit_interval = Some(interval);
        self
    }

    /// Sets how long a call of the handler may take before it is reported as stuck, 30 s by
    /// default. A stop or a rebalance waits this long for running calls, and then cancels them.
    pub fn stuck_after(mut self, limit: Duration) -> Self {
        self.options.stuck_after = limit;
        self
    }

    /// Assigns the group's partitions with `assignor`.
    pub fn assignor(mut self, assignor: impl PartitionAssignor + 'static) -> Self {
        self.options.assignor = Some(Arc::new(assignor));
        self
    }

    /// Sets a consumer property by Kafka's name, or a producer property for the output. With
    /// `auto.offset.reset`, the consumer passes over records that were deleted before it read them,
    /// instead of failing with [`Error::RecordsDeleted`].
    pub fn set(mut self, key: &str, value: impl ToString) -> Self {
        self.properties.set(key, &value.to_string());
        self
    }

    /// Starts the consumer on a thread of its own, with handlers from `factory`. Returns once it
    /// has joined its group, or is still trying after `default.api.timeout.ms`. With
    /// `auto.offset.reset=earliest`, it does not wait for the session of a killed member to expire.
    ///
    /// # Errors
    /// An option is invalid, the topic does not exist, no broker can be reached, the group or the
    /// transactional id is refused, or a queue cannot be set up to keep its jobs.
    pub async fn start<H: RecordHandler<K, V>>(
        self,
        factory: impl Fn() -> H + Send + 'static,
    ) -> Result<ConsumerHandle, Error> {
        let options = self.options.validated(self.properties)?;
        ConsumerHandle::start(options, Box::new(move || worker::factory(factory))).await
    }

    /// Like [`start`](Self::start), where each handler is a clone of an async closure. Write it
    /// as `async move |record, output| { … }`: the compiler infers no types for a plain closure.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub async fn for_each<F>(mut self, handler: F) -> Result<ConsumerHandle, Error>
    where
        F: AsyncFnMut(Record<K, V>, &mut Output) -> HandlerResult + Clone + Send + 'static,
    {
        self.options.has_key_affinity = false;
        self.start(move || Closure(handler.clone())).await
    }

    /// Like [`start`](Self::start), where each handler is an actix actor that replies to a
    /// [`Record`] with its [`Output`]. This costs one message per record.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub async fn start_actor<A>(
        self,
        factory: impl Fn() -> A + Send + 'static,
    ) -> Result<ConsumerHandle, Error>
    where
        A: Actor<Context = Context<A>> + Handler<Record<K, V>>,
    {
        self.start(move || ActorHandler::start(factory())).await
    }
}

impl<K, V> fmt::Debug for ConsumerBuilder<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Options { topic, group, .. } = &self.options;
        f.debug_tuple("ConsumerBuilder").field(topic).field(group).finish()
    }
}
