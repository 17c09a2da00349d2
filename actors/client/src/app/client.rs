//! The client handle. It owns an event loop, a producer, an admin client and the tasks started
//! from it.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::{Arc, Weak};

use futures_util::FutureExt;
use ottla_codec::TypedTopic;
use ottla_runtime::watch;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::builder::Settings;
use crate::task::threads::{EventLoop, Job, run_on_new_thread};
use crate::task::{Control, catch_panic};
use crate::{
    Admin, ClientBuilder, ClientConfig, Codec, Consumer, ConsumerConfig, Error, GroupProtocol,
    NewRecord, ProduceError, Producer, ProducerConfig, RecordMetadata, ShareConsumer,
    ShareConsumerConfig, Topic, TopicSpec, TransactionConfig, TransactionalProducer,
};

/// An application's handle to an embedded engine or to any Kafka cluster.
///
/// Clones share their connections, and work in any actix or tokio task. The client's actors run on
/// one thread of its own, which starts at first use. One that dies is replaced.
#[derive(Clone)]
pub struct Client(pub(super) Arc<Inner>);

/// A reference to a [`Client`] that does not keep it alive.
#[derive(Clone, Debug)]
pub struct WeakClient(Weak<Inner>);

pub(super) struct Inner {
    pub(super) settings: Settings,
    /// The topics that are known to delay deliveries.
    pub(super) delayed_topics: Mutex<BTreeSet<String>>,
    has_threads: bool,
    parts: Mutex<Parts>,
    is_closed: watch::Sender<bool>,
}

/// What the client has started.
#[derive(Default)]
struct Parts {
    event_loop: Option<EventLoop>,
    producer: Option<Producer>,
    admin: Option<Admin>,
    tasks: Vec<Control>,
    is_closing: bool,
}

impl WeakClient {
    /// Returns the client, unless all its handles are dropped.
    #[must_use]
    pub fn upgrade(&self) -> Option<Client> {
        self.0.upgrade().map(Client)
    }
}

impl Client {
    /// Connects without TLS or a login to a comma-separated list of `host:port`.
    ///
    /// # Errors
    /// No broker can be reached.
    pub async fn connect(bootstrap: &str) -> Result<Self, Error> {
        Self::builder().bootstrap(bootstrap).connect().await
    }

    /// Connects with the settings of a Kafka client property file.
    ///
    /// # Errors
    /// The file is invalid, no broker can be reached, or the login fails.
    pub async fn from_file(path: impl AsRef<Path>) -> Result<Self, Error> {
        Self::builder().file(path).connect().await
    }

    /// Returns a builder that combines an address, files and single properties.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// Returns a client that connects at its first use.
    #[must_use]
    pub fn from_config(config: ClientConfig) -> Self {
        Self::new(Settings::new(config), None)
    }

    /// Returns a client whose actors and tasks all run on this thread, for a simulation.
    #[doc(hidden)]
    #[must_use]
    pub fn on_current_thread(config: ClientConfig) -> Self {
        Self::new(Settings::new(config), Some(EventLoop::on_current_thread()))
    }

    /// Like [`Self::on_current_thread`], with changes to the settings of its producer.
    #[doc(hidden)]
    #[must_use]
    pub fn on_current_thread_with(
        config: ClientConfig,
        change: impl FnOnce(&mut ProducerConfig),
    ) -> Self {
        let mut settings = Settings::new(config);
        change(&mut settings.producer);
        Self::new(settings, Some(EventLoop::on_current_thread()))
    }

    pub(super) fn new(settings: Settings, event_loop: Option<EventLoop>) -> Self {
        Self(Arc::new(Inner {
            settings,
            delayed_topics: Mutex::default(),
            has_threads: event_loop.is_none(),
            parts: Mutex::new(Parts { event_loop, ..Parts::default() }),
            is_closed: watch::Sender::new(false),
        }))
    }

    /// Returns a handle to a topic whose keys are `K` and whose values are `V`.
    #[must_use]
    pub fn topic<K: Codec, V: Codec>(&self, name: &str) -> Topic<K, V> {
        Topic::new(self.clone(), name)
    }

    /// Like [`topic`](Self::topic), with the name and the types of a constant.
    #[must_use]
    pub fn topic_of<K: Codec, V: Codec>(&self, spec: &TopicSpec<K, V>) -> Topic<K, V> {
        self.topic(spec.topic_name())
    }

    /// Writes a record and waits for its acknowledgement. With [`Topic::record`], this sends
    /// headers, a timestamp or an explicit partition.
    ///
    /// # Errors
    /// The record was rejected, or not acknowledged within `delivery.timeout.ms`.
    pub async fn send(&self, record: NewRecord) -> Result<RecordMetadata, Error> {
        let topic = record.topic.clone();
        let producer = self.producer().await?;
        match async { producer.send(record).await?.await }.await {
            Ok(written) => Ok(written),
            Err(cause) => Err(Box::pin(self.send_error(topic, cause)).await),
        }
    }

    /// Explains a failed write. The producer cannot tell a missing topic from a missing broker.
    pub(super) async fn send_error(&self, topic: String, cause: ProduceError) -> Error {
        if cause == ProduceError::UnknownPartition
            && let Err(error) = self.describe(&topic, false).await
        {
            return error;
        }
        let producer = self.0.parts.lock().producer.clone();
        let reason = producer.and_then(|it| it.rejections().reason_for(&topic, cause));
        Error::Send { reason, topic, cause }
    }

    /// The settings of the client's connections.
    #[must_use]
    pub fn config(&self) -> &ClientConfig {
        &self.0.settings.producer.client
    }

    /// The settings of the client's producers.
    #[must_use]
    pub fn producer_config(&self) -> ProducerConfig {
        self.0.settings.producer.clone()
    }

    /// The settings for a [`consumer`](Self::consumer), which does not commit automatically.
    #[must_use]
    pub fn consumer_config(&self, group: Option<&str>) -> ConsumerConfig {
        self.0.settings.consumer_of(group)
    }

    /// Returns the producer that all topics of this client share.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn producer(&self) -> Result<Producer, Error> {
        let start = |client: &Self| Ok(Producer::start(client.producer_config())?);
        self.shared(|parts| &mut parts.producer, Producer::is_running, start).await
    }

    pub(super) fn started_producer(&self) -> Option<Producer> {
        self.0.parts.lock().producer.clone()
    }

    /// Returns the shared admin client.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn admin(&self) -> Result<Admin, Error> {
        let start = |client: &Self| Ok(Admin::start(client.config().clone())?);
        self.shared(|parts| &mut parts.admin, Admin::is_running, start).await
    }

    /// Returns the handle in `slot`, after starting its actor unless that is running.
    async fn shared<T: Clone + Send + 'static>(
        &self,
        slot: fn(&mut Parts) -> &mut Option<T>,
        is_running: fn(&T) -> bool,
        start: fn(&Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if let Some(running) = slot(&mut self.0.parts.lock()).clone().filter(is_running) {
            return Ok(running);
        }
        let client = self.clone();
        self.run(move || async move {
            let mut parts = client.0.parts.lock();
            client.check_open()?;
            let slot = slot(&mut parts);
            let running = slot.take().filter(is_running).map_or_else(|| start(&client), Ok)?;
            Ok(slot.insert(running).clone())
        })
        .await
    }

    /// Starts a consumer that the caller polls and closes.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn consumer(&self, config: ConsumerConfig) -> Result<Consumer, Error> {
        self.consumer_with_protocol(config, self.0.settings.protocol.clone()).await
    }

    /// Like [`consumer`](Self::consumer), with another protocol than the client's `group.protocol`.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn consumer_with_protocol(
        &self,
        config: ConsumerConfig,
        protocol: GroupProtocol,
    ) -> Result<Consumer, Error> {
        self.run(move || async move { Ok(Consumer::start_with_protocol(config, protocol)?) }).await
    }

    /// The settings for a [`share_consumer`](Self::share_consumer).
    #[must_use]
    pub fn share_consumer_config(&self, group: &str) -> ShareConsumerConfig {
        self.0.settings.share_consumer_of(group)
    }

    /// Starts a share consumer that the caller polls and closes.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn share_consumer(
        &self,
        config: ShareConsumerConfig,
    ) -> Result<ShareConsumer, Error> {
        self.run(move || async move { Ok(ShareConsumer::start(config)?) }).await
    }

    /// Starts a transactional producer that the caller closes.
    ///
    /// # Errors
    /// As [`TransactionalProducer::start`].
    pub async fn transactional_producer(
        &self,
        transactions: TransactionConfig,
    ) -> Result<TransactionalProducer, Error> {
        let config = self.producer_config();
        self.run(
            move || async move { Ok(TransactionalProducer::start(config, transactions).await?) },
        )
        .await
    }

    /// Returns a reference that does not keep the client alive.
    #[must_use]
    pub fn downgrade(&self) -> WeakClient {
        WeakClient(Arc::downgrade(&self.0))
    }

    /// Stops the supervised consumers, which commit and leave their groups, then the tables, and
    /// waits for pending records. Later calls on any clone fail.
    pub async fn close(&self) {
        let tasks = {
            let mut parts = self.0.parts.lock();
            parts.is_closing = true;
            parts.tasks.clone()
        };
        tasks.iter().for_each(Control::stop);
        for task in tasks {
            task.finished().await;
        }
        self.0.is_closed.send_replace(true);
        let closed = Parts { is_closing: true, ..Parts::default() };
        let parts = std::mem::replace(&mut *self.0.parts.lock(), closed);
        if let Some(producer) = parts.producer {
            producer.close(self.config().api_timeout).await;
        }
    }

    /// Whether [`close`](Self::close) has been called on any clone.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.parts.lock().is_closing
    }

    /// The `transaction.timeout.ms` of tasks.
    #[doc(hidden)]
    #[must_use]
    pub fn transaction_timeout(&self) -> std::time::Duration {
        self.0.settings.transaction_timeout
    }

    /// Whether the program has set an `auto.offset.reset` that passes over deleted records.
    #[doc(hidden)]
    #[must_use]
    pub fn skips_deleted_records(&self) -> bool {
        self.0.settings.skips_deleted_records
    }

    pub(super) fn check_open(&self) -> Result<(), Error> {
        if *self.0.is_closed.borrow() { Err(Error::Closed) } else { Ok(()) }
    }

    pub(super) async fn closed(&self) {
        // This cannot fail, because `self` holds the sender.
        _ = self.0.is_closed.subscribe().wait_for(|closed| *closed).await;
    }

    /// Starts `work` on the client's event loop at once. It continues if the result is dropped.
    #[doc(hidden)]
    pub fn run<T, F, W>(
        &self,
        work: W,
    ) -> impl Future<Output = Result<T, Error>> + Send + use<T, F, W>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + 'static,
        W: FnOnce() -> F + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        let job =
            move || catch_panic(work()).map(|it| drop(sender.send(it.flatten()))).boxed_local();
        let started = self.spawn(Box::new(job));
        async move {
            started?;
            result.await.unwrap_or(Err(Error::Closed))
        }
    }

    pub(super) fn spawn(&self, job: Job) -> Result<(), Error> {
        let mut parts = self.0.parts.lock();
        self.check_open()?;
        let event_loop = parts.event_loop.take().map_or_else(EventLoop::on_new_thread, Ok)?;
        // An event loop that has ended is not put back, so that the next call starts another.
        event_loop.spawn(job)?;
        parts.event_loop = Some(event_loop);
        Ok(())
    }

    pub(crate) fn start_task(&self, name: &str, control: Control, job: Job) -> Result<(), Error> {
        {
            let mut parts = self.0.parts.lock();
            if parts.is_closing {
                return Err(Error::Closed);
            }
            parts.tasks.retain(|task| !task.is_finished());
            parts.tasks.push(control);
        }
        if self.0.has_threads { run_on_new_thread(name, job) } else { self.spawn(job) }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(self.config()).finish()
    }
}
