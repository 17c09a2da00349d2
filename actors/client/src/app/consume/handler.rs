//! What an application implements to consume a topic, and what it is given.

use std::fmt;

use bytes::Bytes;

use crate::app::topic::decode;
use crate::{
    Codec, CodecError, ConsumerRecord, Encode, Error, Header, NewRecord, Offset, Topic, TopicName,
};

/// Any error. `?` converts to it.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The result of a handler.
pub type HandlerResult<T = ()> = Result<T, BoxError>;

/// Handles records, one at a time, on the consumer's thread. It need not be `Send`.
///
/// The consumer builds a new handler from its factory after a panic, a rebalance or a failed
/// commit. A handler that returns an error is kept, so it should change its state last.
#[expect(async_fn_in_trait, reason = "a handler never changes its thread")]
pub trait RecordHandler<K, V>: 'static {
    /// Called before this handler's first record, to load state or open connections. The output of
    /// all earlier records with this handler's keys is committed by then.
    ///
    /// # Errors
    /// The consumer reports the error and tries again with a new handler, without limit.
    async fn started(&mut self) -> HandlerResult {
        Ok(())
    }

    /// Handles a record. What it adds to `output` is written only if it succeeds.
    ///
    /// # Errors
    /// The consumer retries the record unless the error is [`Permanent`], and then applies its
    /// [`ErrorPolicy`](crate::ErrorPolicy).
    async fn handle(&mut self, record: Record<K, V>, output: &mut Output) -> HandlerResult;
}

/// A decoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record<K, V> {
    /// The key.
    pub key: K,
    /// The value.
    pub value: V,
    /// The topic name.
    pub topic: TopicName,
    /// The partition index.
    pub partition: i32,
    /// The offset.
    pub offset: Offset,
    /// The timestamp, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The headers in the producer's order.
    pub headers: Vec<Header>,
    /// How often a queue has delivered this record, counting this time; 1 outside a queue.
    pub delivery_count: u16,
}

impl<K: Codec, V: Codec> Record<K, V> {
    /// Creates a record without an origin, to test a handler.
    pub fn new(key: K, value: V) -> Self {
        let (topic, headers) = ("".into(), Vec::new());
        Self {
            key,
            value,
            topic,
            partition: 0,
            offset: Offset::ZERO,
            timestamp: 0,
            headers,
            delivery_count: 1,
        }
    }

    /// The value of the last header with this key.
    pub fn header(&self, key: &str) -> Option<&[u8]> {
        self.headers.iter().rfind(|header| header.key == key)?.value.as_deref()
    }

    pub(super) fn decode(raw: &ConsumerRecord, delivery_count: u16) -> HandlerResult<Self> {
        fn field<C: Codec>(bytes: Option<&Bytes>) -> Result<C, CodecError> {
            bytes.map_or_else(C::decode_null, C::decode_shared)
        }
        Ok(Self {
            key: decode("key", || field(raw.key.as_ref()))?,
            value: decode("value", || field(raw.value.as_ref()))?,
            topic: TopicName::clone(&raw.topic),
            partition: raw.partition,
            offset: raw.offset,
            timestamp: raw.timestamp,
            headers: raw.headers.clone(),
            delivery_count,
        })
    }
}

/// The records that a handler writes for one input record. They go to the consumer's own cluster,
/// before the input's offset is committed, or in one transaction with it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Output(pub(super) Vec<NewRecord>);

impl Output {
    /// Creates an empty output.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a record for `topic`.
    ///
    /// # Errors
    /// The key or the value cannot be encoded.
    pub fn send<K: Codec, V: Codec>(
        &mut self,
        topic: &Topic<K, V>,
        key: impl Encode<K>,
        value: impl Encode<V>,
    ) -> Result<(), Error> {
        topic.record(key, value).map(|record| self.push(record))
    }

    /// Adds a tombstone for `topic`.
    ///
    /// # Errors
    /// The key cannot be encoded.
    pub fn delete<K: Codec, V: Codec>(
        &mut self,
        topic: &Topic<K, V>,
        key: impl Encode<K>,
    ) -> Result<(), Error> {
        topic.tombstone(key).map(|record| self.push(record))
    }

    /// Adds an encoded record, such as one from [`Topic::record`] with headers.
    pub fn push(&mut self, record: NewRecord) {
        self.0.push(record);
    }

    /// The records added so far.
    #[must_use]
    pub fn records(&self) -> &[NewRecord] {
        &self.0
    }
}

/// A handler's error that no retry can cure, so the error policy applies at once.
#[derive(Debug)]
pub struct Permanent(pub(super) BoxError);

impl Permanent {
    /// Marks an error or a message as permanent: `return Err(Permanent::error("no such item"))`.
    pub fn error(cause: impl Into<BoxError>) -> BoxError {
        Box::new(Self(cause.into()))
    }
}

impl fmt::Display for Permanent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for Permanent {}

/// An async closure as a handler.
pub(super) struct Closure<F>(pub(super) F);

impl<K, V, F> RecordHandler<K, V> for Closure<F>
where
    F: AsyncFnMut(Record<K, V>, &mut Output) -> HandlerResult + 'static,
{
    async fn handle(&mut self, record: Record<K, V>, output: &mut Output) -> HandlerResult {
        self.0(record, output).await
    }
}
