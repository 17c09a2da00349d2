//! Reads the committed records of partitions that hold state.
//!
//! A restore is complete when the position reaches the high watermark. The last record's offset
//! does not show that, because markers and compaction leave gaps; nor does the last stable offset,
//! because committed records can lie behind an open transaction.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use crate::admin::OffsetSpec;
use crate::{
    Client, Consumer, ConsumerConfig, ConsumerRecord, Error, FetcherConfig, IsolationLevel, Offset,
    Position, ResetPolicy, TopicPartition,
};

/// A reader of a changing set of partitions.
#[derive(Debug)]
pub struct TableReader {
    client: Client,
    consumer: Consumer,
    /// The positions after the last poll.
    positions: BTreeMap<TopicPartition, Position>,
}

impl TableReader {
    /// Starts a reader without partitions.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn start(client: &Client) -> Result<Self, Error> {
        Self::start_with(client, client.consumer_config(None).fetching).await
    }

    /// Like [`start`](Self::start), with other sizes and waits.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn start_with(client: &Client, fetching: FetcherConfig) -> Result<Self, Error> {
        let mut config = ConsumerConfig { fetching, ..client.consumer_config(None) };
        config.client.auto_create_topics = false;
        config.fetching.isolation = IsolationLevel::ReadCommitted;
        config.fetching.reset = ResetPolicy::None;
        let consumer = client.consumer(config).await?;
        Ok(Self { client: client.clone(), consumer, positions: BTreeMap::new() })
    }

    /// Reads a partition from an offset, or else from its beginning.
    pub fn add(&mut self, partition: TopicPartition, from: Option<Offset>) {
        self.positions.remove(&partition);
        self.consumer.assign_at(&partition, from);
    }

    /// Stops reading a partition.
    pub fn remove(&mut self, partition: &TopicPartition) {
        self.positions.remove(partition);
        let kept = self.consumer.assignment().into_iter().filter(|it| it != partition);
        self.consumer.assign(&kept.collect::<Vec<_>>());
    }

    /// Waits up to `limit` for a position to move, and returns the records passed. Cancel safe.
    ///
    /// # Errors
    /// A partition cannot be read, or no longer contains its position.
    pub async fn poll(&mut self, limit: Duration) -> Result<Vec<ConsumerRecord>, Error> {
        let mut records = pin!(self.consumer.poll(limit));
        let moved = poll_fn(|cx| match records.as_mut().poll(cx) {
            Poll::Pending if self.consumer.positions() != self.positions => Poll::Ready(Ok(vec![])),
            other => other,
        });
        let records = moved.await?;
        self.positions = self.consumer.positions();
        Ok(records)
    }

    /// The offset before which polls have returned every record of a partition.
    #[must_use]
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.positions.get(partition).map(|position| position.offset)
    }

    /// Looks up the positions at which a restore that starts now is complete.
    ///
    /// # Errors
    /// A leader did not respond within `default.api.timeout.ms`.
    pub async fn high_watermarks(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        self.client.offsets(partitions, OffsetSpec::Latest).await
    }

    /// The underlying consumer.
    #[must_use]
    pub fn consumer(&self) -> &Consumer {
        &self.consumer
    }
}
