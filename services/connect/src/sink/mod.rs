//! Sink tasks. Each is a member of its connector's consumer group (`session`), and passes what it
//! polls to the connector, isolating bad records (`delivery`). It checks its positions against the
//! history of each log (`positions`, `evidence`, `resume`), and its consumer never resets one by
//! itself.

mod checkpoint;
mod delivery;
mod evidence;
mod logs;
mod positions;
mod resume;
mod session;
mod topic_ids;
mod topics;

use std::collections::BTreeMap;

pub(crate) use delivery::header;
pub(crate) use evidence::current_offsets;
use futures_util::future::LocalBoxFuture;
pub(crate) use session::Session;
pub(crate) use topic_ids::TopicIds;
pub(crate) use topics::existing_topics;

use crate::task::{DEAD_LETTERS, Task};
use crate::{Config, Problem, Record, Result, Setting, Text};

const ACKNOWLEDGED: &str = "ottla.warnings.acknowledged";

pub(crate) const SETTINGS: &[Setting] = &[
    Setting::list("topics", "The topics to read."),
    Setting::string("topics.regex", "A pattern for the whole names of the topics to read."),
    Setting::int(ACKNOWLEDGED, "Accepts the gaps and lost positions found up to this timestamp."),
];

/// The next offset to read, by topic and partition. A sink sees each topic as `NAME@ID`, so that
/// what it has stored never applies to a later topic of the same name.
pub type Offsets = BTreeMap<(String, i32), i64>;

/// The leader epoch of the record before each of some [`Offsets`], under the same keys.
pub type Epochs = BTreeMap<(String, i32), i32>;

/// What a sink has stored in its target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredOffsets {
    /// The offsets.
    pub offsets: Offsets,
    /// Their epochs, if the sink stores those.
    pub epochs: Epochs,
}

/// A record with the place that it was read from.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct SinkRecord {
    /// The record after the transforms.
    pub record: Record,
    /// The topic before the transforms.
    pub topic: Text,
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
}

impl SinkRecord {
    /// A record that was read from its own topic.
    #[must_use]
    pub fn new(record: Record, partition: i32, offset: i64) -> Self {
        Self { topic: record.topic.clone(), record, partition, offset }
    }
}

/// A connector that takes records out of topics: at least once, or exactly once if it stores the
/// offsets with them. Each task has a thread of its own with an actix system.
#[expect(async_fn_in_trait, reason = "a task never leaves its thread")]
pub trait Sink: Sized + 'static {
    /// The `connector.class`, followed by other names for it.
    const CLASSES: &'static [&'static str];
    /// The connector's own settings.
    const SETTINGS: &'static [Setting];
    /// Keys that it reads without a definition, and whose misspellings are refused too.
    #[doc(hidden)]
    const OTHER_KEYS: &'static [&'static str] = &[];

    /// Whether a key that is not the runtime's has an effect. If not, it is reported as ignored.
    #[doc(hidden)]
    fn uses_setting(_: &Config, _: &str) -> bool {
        true
    }

    /// Checks the settings against the outside world, before they are stored.
    async fn validate(config: &Config) -> Vec<Problem> {
        _ = config;
        Vec::new()
    }

    /// Starts a task, also after each outage.
    async fn start(config: &Config) -> Result<Self>;

    /// Receives all partitions of a new assignment, and returns the offsets that the sink has
    /// stored for them. A former owner may still be running, so such a sink must fence it.
    async fn open(&mut self, partitions: &[(String, i32)]) -> Result<Offsets> {
        _ = partitions;
        Ok(Offsets::new())
    }

    /// Writes all records durably, or none. `offsets` says where to resume after them; it also
    /// moves past dropped records, so `records` may be empty.
    ///
    /// After an [`Error::bad_record`](crate::Error::bad_record), the runtime calls this again with
    /// halves of the batch until it has found the record.
    async fn put(&mut self, records: &[SinkRecord], offsets: &Offsets) -> Result<()>;

    /// Receives the epochs for the offsets of the next [`Self::put`]. A sink that stores them too
    /// resumes exactly after a restore or a failover even if its group's offsets are lost. An
    /// offset that comes without an epoch must be stored without one.
    fn set_epochs(&mut self, epochs: Epochs) {
        _ = epochs;
    }

    /// The epochs of the offsets that [`Self::open`] has just returned, if the sink stores epochs.
    fn stored_epochs(&self) -> Option<&Epochs> {
        None
    }

    /// Whether the sink reads keys or headers at all. If not, only transforms get them.
    #[doc(hidden)]
    fn writes_keys(&self) -> bool {
        true
    }

    /// Whether the key decides what becomes of a tombstone, or of another record. If not, a key
    /// that the converter refuses is passed as text.
    #[doc(hidden)]
    fn needs_key(&self, is_tombstone: bool) -> bool {
        _ = is_tombstone;
        Sink::writes_keys(self)
    }

    /// What needs attention although the task continues.
    #[doc(hidden)]
    fn status_warning(&self) -> Option<&str> {
        None
    }

    /// What validation reports as `review` about valid settings, such as `warnings`.
    #[doc(hidden)]
    async fn review(_: &Config) -> Result<serde_json::Value> {
        Ok(serde_json::Value::Null)
    }

    /// The most records for one [`Self::put`].
    fn max_batch(&self) -> usize {
        10_000
    }

    /// How many of the first `records` one [`Self::put`] can write together.
    fn batch_len(&self, records: &[SinkRecord]) -> usize {
        records.len()
    }

    /// Reads all stored offsets, for showing them and for the preview of a rewind. Tasks may be
    /// running, so it must fence none. Without it, the offsets of the sink's group are shown.
    async fn stored_offsets(config: &Config) -> Result<StoredOffsets> {
        _ = config;
        Ok(StoredOffsets::default())
    }

    /// Changes the stored offsets of a stopped connector. `None` deletes all, and -1 deletes one.
    async fn alter_offsets(config: &Config, offsets: Option<&Offsets>) -> Result<()> {
        _ = (config, offsets);
        Ok(())
    }
}

pub(crate) type Call<'a, T> = LocalBoxFuture<'a, Result<T>>;
pub(crate) type Start = fn(&Config) -> Call<'_, Box<dyn AnySink>>;

/// A [`Sink`] of any type, so that the runtime is compiled once.
pub(crate) trait AnySink {
    fn open<'a>(&'a mut self, partitions: &'a [(String, i32)]) -> Call<'a, Offsets>;
    fn put<'a>(&'a mut self, records: &'a [SinkRecord], offsets: &'a Offsets) -> Call<'a, ()>;
    fn set_epochs(&mut self, epochs: Epochs);
    fn stored_epochs(&self) -> Option<&Epochs>;
    fn status_warning(&self) -> Option<&str>;
    fn writes_keys(&self) -> bool;
    fn needs_key(&self, is_tombstone: bool) -> bool;
    fn max_batch(&self) -> usize;
    fn batch_len(&self, records: &[SinkRecord]) -> usize;
}

impl<S: Sink> AnySink for S {
    fn open<'a>(&'a mut self, partitions: &'a [(String, i32)]) -> Call<'a, Offsets> {
        Box::pin(Sink::open(self, partitions))
    }

    fn put<'a>(&'a mut self, records: &'a [SinkRecord], offsets: &'a Offsets) -> Call<'a, ()> {
        Box::pin(Sink::put(self, records, offsets))
    }

    fn set_epochs(&mut self, epochs: Epochs) {
        Sink::set_epochs(self, epochs);
    }

    fn stored_epochs(&self) -> Option<&Epochs> {
        Sink::stored_epochs(self)
    }

    fn status_warning(&self) -> Option<&str> {
        Sink::status_warning(self)
    }

    fn writes_keys(&self) -> bool {
        Sink::writes_keys(self)
    }

    fn needs_key(&self, is_tombstone: bool) -> bool {
        Sink::needs_key(self, is_tombstone)
    }

    fn max_batch(&self) -> usize {
        Sink::max_batch(self)
    }

    fn batch_len(&self, records: &[SinkRecord]) -> usize {
        Sink::batch_len(self, records)
    }
}

pub(crate) fn check(task: &Task) -> Result<(), Problem> {
    let (config, topics) = (&task.config, task.config.list("topics"));
    if topics.is_empty() == config.get("topics.regex").is_none() {
        return Err(Problem::new("topics", "set either topics or topics.regex"));
    }
    if topics.contains(&config.string(DEAD_LETTERS)) {
        return Err(Problem::new(DEAD_LETTERS, "the sink would read its own dead letters"));
    }
    topics
        .iter()
        .try_for_each(|it| task.check_topic(it))
        .map_err(|it| Problem::new("topics", it))?;
    config.regex("topics.regex", config.string("topics.regex")).map(drop)
}
