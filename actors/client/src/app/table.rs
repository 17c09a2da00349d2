//! A compacted topic as a typed map in memory, which a supervised task keeps current.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ottla_runtime::watch;
use ottla_wire::base::TopicId;
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::table_rows::Rows;
use super::topic::is_fatal;
use crate::admin::OffsetSpec;
use crate::machine::partition_for_key;
use crate::task::{Backoff, Control, StopSignal, TableReader, supervise};
use crate::{
    Codec, ConsumerError, ConsumerRecord, Encode, Error, FetchError, NewRecord, Offset,
    RecordMetadata, Topic, TopicPartition,
};

/// How often a table looks for added partitions.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// How far a table has read the topic with this id.
#[derive(Default)]
struct Positions {
    topic_id: TopicId,
    offsets: BTreeMap<TopicPartition, Offset>,
}

/// The options of a [`Table`]. Awaiting it returns the table once it holds every committed record.
#[derive(Debug)]
#[must_use = "await it to load the table"]
pub struct TableBuilder<K, V> {
    topic: Topic<K, V>,
    skip_undecodable: bool,
}

/// The latest committed value of each key of a topic, in memory. Clones share one copy, which
/// follows the topic until the last of them is dropped.
pub struct Table<K, V> {
    shared: Arc<Shared<K, V>>,
    task: Control,
}

struct Shared<K, V> {
    options: TableBuilder<K, V>,
    /// The entries, or why the table has stopped following its topic.
    entries: RwLock<Result<Rows<K, V>, Error>>,
    /// How far `entries` reflects each partition; empty before the first restore has ended.
    positions: watch::Sender<Arc<Positions>>,
    /// Tells the task to look up its topic again.
    refresh: Notify,
}

impl<K, V> TableBuilder<K, V> {
    pub(super) fn new(topic: Topic<K, V>) -> Self {
        Self { topic, skip_undecodable: false }
    }

    /// Logs and skips a record that has no key or does not decode. By default it fails the table.
    pub fn skip_undecodable(mut self) -> Self {
        self.skip_undecodable = true;
        self
    }
}

impl<K: Codec + Sync, V: Codec + Sync> IntoFuture for TableBuilder<K, V> {
    type Output = Result<Table<K, V>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            // The task would retry an unreachable broker forever.
            self.topic.partitions().await?;
            let (positions, mut restored) = watch::channel(Arc::default());
            let entries = RwLock::new(Ok(Rows::new(0)));
            let shared =
                Arc::new(Shared { options: self, entries, positions, refresh: Notify::new() });
            let (task, stop) = Control::new();
            let table = Table { shared: Arc::clone(&shared), task };
            table.topic().client().spawn(Box::new(move || shared.run(stop).boxed_local()))?;
            // This cannot fail, because `table` holds the sender.
            _ = restored.changed().await;
            table.read(|_| ())?;
            Ok(table)
        })
    }
}

impl<K: Codec, V: Codec> Table<K, V> {
    /// The table's topic.
    #[must_use]
    pub fn topic(&self) -> &Topic<K, V> {
        &self.shared.options.topic
    }

    /// Returns the value of `key`, without a request.
    ///
    /// # Errors
    /// The key cannot be encoded, or the table has stopped following its topic.
    pub fn get(&self, key: impl Encode<K>) -> Result<Option<V>, Error>
    where
        V: Clone,
    {
        let mut buffer = Vec::new();
        let key = key.encode_in(&mut buffer).map_err(Error::Encode)?;
        self.read(|entries| entries.get(key?).map(|(_, value)| value.clone()))
    }

    /// Returns a copy of all entries, in the order of their encoded keys.
    ///
    /// # Errors
    /// The table has stopped following its topic.
    pub fn entries(&self) -> Result<Vec<(K, V)>, Error>
    where
        K: Clone,
        V: Clone,
    {
        self.read(|rows| rows.entries().cloned().collect())
    }

    /// Writes a value and waits until the table has read it. An existing key stays in its
    /// partition, whichever partitioner has put it there.
    ///
    /// # Errors
    /// As [`Topic::send`] and [`wait_for`](Self::wait_for).
    pub async fn put(&self, key: impl Encode<K>, value: impl Encode<V>) -> Result<(), Error> {
        self.write(self.topic().record(key, value)?).await
    }

    /// Writes a tombstone and waits until the table has read it.
    ///
    /// # Errors
    /// As [`put`](Self::put).
    pub async fn delete(&self, key: impl Encode<K>) -> Result<(), Error> {
        self.write(self.topic().tombstone(key)?).await
    }

    async fn write(&self, record: NewRecord) -> Result<(), Error> {
        let key = record.key.as_deref().unwrap_or_default();
        let partitions = self.read(|rows| rows.partitions_of(key)).unwrap_or_default();
        let count = self.shared.positions.borrow().offsets.len() as i32;
        // The producer routes where it can, because the topic may have been recreated smaller.
        if partitions.iter().all(|it| *it == partition_for_key(key, count)) {
            return self.write_once(record).await;
        }
        for partition in partitions {
            self.write_once(NewRecord { partition: Some(partition), ..record.clone() }).await?;
        }
        Ok(())
    }

    async fn write_once(&self, record: NewRecord) -> Result<(), Error> {
        let before = Arc::clone(&self.shared.positions.borrow());
        let write = self.topic().client().send(record).await?;
        // A write below the table's earlier position went to a log that has replaced the one read.
        match before.offsets.get(&write.partition) > Some(&write.offset) {
            true => self.sync().await,
            false => self.wait_for(&write).await,
        }
    }

    /// Waits until the table has read a given write.
    ///
    /// # Errors
    /// The write went to another topic, or as [`sync`](Self::sync).
    pub async fn wait_for(&self, write: &RecordMetadata) -> Result<(), Error> {
        let (written, own) = (&*write.partition.topic, self.topic().name());
        if written != own {
            return Err(Error::Config(format!("the write went to topic {written}, not to {own}")));
        }
        // The acknowledgement of a retried batch may lack its offset.
        if write.offset == Offset::NONE {
            return self.sync().await;
        }
        self.reach(None, write.partition.clone(), write.offset.plus(1)).await
    }

    /// Waits until the table has read every write and transaction acknowledged before this call.
    ///
    /// # Errors
    /// The table has stopped following its topic, or `default.api.timeout.ms` has passed.
    pub async fn sync(&self) -> Result<(), Error> {
        let client = self.topic().client();
        let found = client.look_up(self.topic().name()).await?;
        let partitions = found.partitions(self.topic().name());
        for (partition, end) in client.offsets(&partitions, OffsetSpec::Latest).await? {
            self.reach(Some(found.id), partition, end).await?;
        }
        Ok(())
    }

    async fn reach(
        &self,
        topic_id: Option<TopicId>,
        partition: TopicPartition,
        offset: Offset,
    ) -> Result<(), Error> {
        let mut positions = self.shared.positions.subscribe();
        let reached = positions.wait_for(|positions| {
            let is_same_topic = topic_id.is_none_or(|id| id == positions.topic_id);
            let position = positions.offsets.get(&partition).filter(|_| is_same_topic);
            if position.is_none() {
                self.shared.refresh.notify_one();
            }
            position >= Some(&offset) || self.shared.entries.read().is_err()
        });
        let in_time = timeout(self.topic().client().config().api_timeout, reached).await.is_ok();
        self.read(|_| ())?;
        if in_time { Ok(()) } else { Err(Error::TableBehind { partition, offset }) }
    }

    fn read<T>(&self, read: impl FnOnce(&Rows<K, V>) -> T) -> Result<T, Error> {
        self.topic().client().check_open()?;
        self.shared.entries.read().as_ref().map(read).map_err(Error::clone)
    }
}

impl<K: Codec, V: Codec> Shared<K, V> {
    async fn run(self: Arc<Self>, stop: StopSignal) {
        let (client, topic) = (self.options.topic.client(), self.options.topic.name());
        let report = |error: &Error| tracing::warn!(topic, %error, "reloading the table");
        let attempt = async || loop {
            match self.follow().await {
                Err(error) if is_position_lost(&error) => report(&error),
                Ok(()) => tracing::warn!(topic, "reloading the table: its topic was recreated"),
                failed => return failed,
            }
            tokio::time::sleep(client.config().retry_backoff).await;
        };
        let error = tokio::select! {
            biased;
            () = stop.requested() => Error::Closed,
            () = client.closed() => Error::Closed,
            Err(error) = supervise(&stop, Backoff::default(), attempt, report) => {
                tracing::error!(topic, %error, "the table has failed");
                error
            }
        };
        *self.entries.write() = Err(error);
        self.positions.send_modify(|_| {});
    }

    /// Restores the table and then applies each change, until an error occurs or the topic has a
    /// new id. Readers keep the previous entries during the restore.
    async fn follow(&self) -> Result<(), Error> {
        let (client, topic) = (self.options.topic.client(), self.options.topic.name());
        let mut reader = TableReader::start(client).await?;
        let found = client.look_up(topic).await?;
        let (topic_id, mut partitions) = (found.id, found.partitions(topic));
        partitions.iter().for_each(|partition| reader.add(partition.clone(), None));
        let ends = reader.high_watermarks(&partitions).await?;
        let mut restored = Rows::new(partitions.len());
        while let Some((behind, _)) =
            ends.iter().find(|(it, end)| reader.position(it) < Some(**end))
        {
            match timeout(REFRESH_INTERVAL, reader.poll(Duration::MAX)).await {
                Ok(records) => self.apply(&records?, &mut restored)?,
                Err(_) => tracing::warn!(
                    partition = %behind,
                    "loading the table waits for an open transaction or an offline leader"
                ),
            }
            tokio::task::yield_now().await;
        }
        restored.on_loaded();
        *self.entries.write() = Ok(restored);
        let mut refresh_at = Instant::now() + REFRESH_INTERVAL;
        loop {
            let known = partitions.iter().filter_map(|it| Some((it.clone(), reader.position(it)?)));
            self.positions.send_replace(Arc::new(Positions { topic_id, offsets: known.collect() }));
            tokio::task::yield_now().await;
            let records = tokio::select! {
                biased;
                _ = tokio::time::timeout_at(refresh_at, self.refresh.notified()) => {
                    let all = match client.look_up(topic).await {
                        Err(error) if error.is_retriable() => Vec::new(),
                        // Reads fail until the topic is created again.
                        Err(error @ Error::UnknownTopic(_)) => {
                            *self.entries.write() = Err(error);
                            Vec::new()
                        }
                        Ok(found) if found.id != topic_id || self.entries.read().is_err() => {
                            return Ok(());
                        }
                        found => found?.partitions(topic),
                    };
                    for added in all.into_iter().skip(partitions.len()) {
                        reader.add(added.clone(), None);
                        partitions.push(added);
                    }
                    refresh_at = Instant::now() + REFRESH_INTERVAL;
                    reader.poll(client.config().retry_backoff).await?
                }
                records = reader.poll(REFRESH_INTERVAL) => records?,
            };
            if let Ok(entries) = &mut *self.entries.write() {
                self.apply(&records, entries)?;
            }
        }
    }

    fn apply(&self, records: &[ConsumerRecord], entries: &mut Rows<K, V>) -> Result<(), Error> {
        for record in records {
            match entries.apply(record) {
                Err(cause) if self.options.skip_undecodable && !is_fatal(&cause) => {
                    let error = Error::of_record(record, cause);
                    tracing::warn!(%error, "the table skips a record");
                }
                result => result.map_err(|cause| Error::of_record(record, cause))?,
            }
        }
        Ok(())
    }
}

fn is_position_lost(error: &Error) -> bool {
    let Error::Consume(ConsumerError::Fetch(error)) = error else { return false };
    matches!(error, FetchError::OffsetOutOfRange { .. } | FetchError::Truncated { .. })
}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), task: self.task.clone() }
    }
}

impl<K, V> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.shared.options.topic.name()).finish()
    }
}
