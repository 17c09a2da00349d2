//! Typed topics.

use std::fmt;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use crate::admin::NewTopic;
use crate::task::panic_text;
use crate::{
    BoxError, Client, Codec, CodecError, ConsumerBuilder, Encode, Error, NewRecord, RecordMetadata,
    TableBuilder, TopicName,
};

/// A topic whose keys are `K` and whose values are `V`. A record goes to the partition that Kafka's
/// Java client chooses for its key. Cloning is cheap.
pub struct Topic<K, V> {
    client: Client,
    name: TopicName,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K, V> Topic<K, V> {
    pub(super) fn new(client: Client, name: &str) -> Self {
        Self { client, name: name.into(), types: PhantomData }
    }

    /// The topic's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The client that this handle belongs to.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }
}

impl<K: Codec, V: Codec> Topic<K, V> {
    /// Creates the topic with the broker's defaults. An existing topic is left as it is.
    ///
    /// # Errors
    /// The broker refuses, or cannot be reached.
    pub async fn create(&self, partitions: i32) -> Result<Self, Error> {
        self.client.ensure_topic(NewTopic::new(&self.name, partitions)).await?;
        Ok(self.clone())
    }

    /// Like [`create`](Self::create), for a topic that keeps the latest value of each key.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub async fn create_compacted(&self, partitions: i32) -> Result<Self, Error> {
        let mut new = NewTopic::new(&self.name, partitions);
        new.configs.insert("cleanup.policy".to_owned(), "compact".to_owned());
        self.client.ensure_topic(new).await?;
        Ok(self.clone())
    }

    /// Looks up the number of partitions.
    ///
    /// # Errors
    /// The topic does not exist, or no broker can be reached.
    pub async fn partitions(&self) -> Result<i32, Error> {
        self.client.partition_count(&self.name).await
    }

    /// Writes a record and waits for its acknowledgement. Concurrent calls share batches.
    ///
    /// # Errors
    /// The record cannot be encoded, or as [`Client::send`].
    pub async fn send(
        &self,
        key: impl Encode<K>,
        value: impl Encode<V>,
    ) -> Result<RecordMetadata, Error> {
        self.client.send(self.record(key, value)?).await
    }

    /// Writes a tombstone for `key`.
    ///
    /// # Errors
    /// As [`send`](Self::send).
    pub async fn delete(&self, key: impl Encode<K>) -> Result<RecordMetadata, Error> {
        self.client.send(self.tombstone(key)?).await
    }

    /// Encodes a record without sending it.
    ///
    /// # Errors
    /// The key or the value cannot be encoded.
    pub fn record(&self, key: impl Encode<K>, value: impl Encode<V>) -> Result<NewRecord, Error> {
        Ok(NewRecord { value: to_bytes(&value)?, ..self.tombstone(key)? })
    }

    pub(super) fn tombstone(&self, key: impl Encode<K>) -> Result<NewRecord, Error> {
        Ok(NewRecord { topic: self.name().to_owned(), key: to_bytes(&key)?, ..Default::default() })
    }

    /// Returns a builder for a supervised consumer of this topic, as a member of `group`.
    pub fn consume(&self, group: &str) -> ConsumerBuilder<K, V> {
        ConsumerBuilder::new(self, group)
    }

    /// Returns a builder for a [`Table`](crate::Table) of this topic. Await it to load the table.
    pub fn table(&self) -> TableBuilder<K, V> {
        TableBuilder::new(self.clone())
    }
}

fn to_bytes<C>(value: &impl Encode<C>) -> Result<Option<Bytes>, Error> {
    Ok(value.encode_in(&mut Vec::new()).map_err(Error::Encode)?.map(Bytes::copy_from_slice))
}

/// Runs a decoder for the `part` of a record, "key" or "value". A panic counts as an error.
pub(super) fn decode<C>(
    part: &str,
    decoder: impl FnOnce() -> Result<C, CodecError>,
) -> Result<C, BoxError> {
    catch_unwind(AssertUnwindSafe(decoder))
        .unwrap_or_else(|panic| Err(CodecError::new(Error::Panic(panic_text(&*panic)))))
        .map_err(|error| {
            let reason = format!("cannot decode the {part}: {error}");
            if error.is_fatal() { CodecError::fatal(reason) } else { CodecError::new(reason) }
        })
        .map_err(BoxError::from)
}

/// Whether a codec has failed through no fault of the record, which must then not be skipped.
pub(super) fn is_fatal(cause: &BoxError) -> bool {
    match cause.downcast_ref() {
        Some(Error::Encode(error)) => error.is_fatal(),
        _ => cause.downcast_ref().is_some_and(CodecError::is_fatal),
    }
}

impl<K, V> ottla_codec::TypedTopic<K, V> for Topic<K, V> {
    fn topic_name(&self) -> &str {
        self.name()
    }
}

impl<K, V> Clone for Topic<K, V> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), name: self.name.clone(), types: PhantomData }
    }
}

impl<K, V> fmt::Debug for Topic<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Topic").field(&self.name).finish()
    }
}
