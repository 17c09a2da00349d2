//! Writes many typed records, encoded straight into one batch per partition.

use std::collections::VecDeque;

use ottla_runtime::{now, random};
use ottla_wire::record::BatchBuilder;

use crate::machine::{Strategy, partition_for_key};
use crate::{
    Client, Codec, Delivery, Encode, Error, ProduceError, Producer, Topic, TopicPartition,
};

/// An upper bound on the bytes of a record besides its key and value.
const RECORD_OVERHEAD: usize = 32;
/// The most records for which a call allocates its first batches ahead.
const MAX_EXPECTED: usize = 256;
/// The most batches whose results one call has not checked yet.
const MAX_PENDING: usize = 256;

impl<K: Codec, V: Codec> Topic<K, V> {
    /// Writes pairs of key and value, each to its key's partition and in order, and waits for all
    /// acknowledgements. This costs far less per record than [`send`](Self::send).
    ///
    /// # Errors
    /// As [`send`](Self::send). Some of the records may have been written.
    pub async fn send_all<A: Encode<K>, B: Encode<V>>(
        &self,
        records: impl IntoIterator<Item = (A, B)>,
    ) -> Result<(), Error> {
        let records = records.into_iter();
        let mut batches = Batches::new(self.client(), self.name(), records.size_hint().0).await?;
        let (mut key_buffer, mut value_buffer) = (Vec::new(), Vec::new());
        for (key, value) in records {
            let key = key.encode_in(&mut key_buffer).map_err(Error::Encode)?;
            let value = value.encode_in(&mut value_buffer).map_err(Error::Encode)?;
            if let Some((partition, full)) = batches.push(key, value) {
                batches.send(partition, full).await?;
            }
        }
        batches.finish().await
    }
}

/// The open and the unacknowledged batches of one call.
struct Batches<'a> {
    client: &'a Client,
    topic: &'a str,
    producer: Producer,
    open: Vec<BatchBuilder>,
    pending: VecDeque<Delivery>,
    batch_size: usize,
    hashes_keys: bool,
    /// The partition for records without a key, until its batch is full.
    sticky: usize,
    timestamp: i64,
}

impl<'a> Batches<'a> {
    async fn new(client: &'a Client, topic: &'a str, records: usize) -> Result<Self, Error> {
        let producer = client.producer().await?;
        let count = client.routing_count(&producer, topic).await? as usize;
        let config = &client.0.settings.producer;
        let batching = &config.batching;
        let limit = (batching.max_request_size / 2).min(config.buffer_memory / count);
        let expected = records.min(MAX_EXPECTED) / count;
        Ok(Self {
            client,
            topic,
            producer,
            open: (0..count).map(|_| BatchBuilder::new().expecting(expected)).collect(),
            pending: VecDeque::new(),
            batch_size: batching.batch_size.min(limit),
            hashes_keys: !batching.ignore_keys && batching.strategy == Strategy::Sticky,
            sticky: if count > 1 { random() as usize % count } else { 0 },
            timestamp: now().wall_ms,
        })
    }

    /// Adds a record. Returns the batch that had no room for it, if any, with its partition.
    fn push(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) -> Option<(usize, BatchBuilder)> {
        let count = self.open.len();
        let hashed = key.filter(|_| self.hashes_keys && count > 1);
        let index = hashed.map_or(self.sticky, |key| partition_for_key(key, count as i32) as usize);
        let batch = &mut self.open[index];
        let size = RECORD_OVERHEAD + key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        let mut full = None;
        if !batch.is_empty() && batch.size_in_bytes() + size > self.batch_size {
            let next = BatchBuilder::new().expecting(batch.len());
            full = Some((index, std::mem::replace(batch, next)));
            self.sticky = (index + 1) % count;
        }
        batch.push(self.timestamp, key, value, &[]);
        full
    }

    async fn send(&mut self, index: usize, batch: BatchBuilder) -> Result<(), Error> {
        self.await_results(MAX_PENDING).await?;
        let partition = TopicPartition::new(self.topic, index as i32);
        match self.producer.send_batch(partition, batch).await {
            Ok(delivery) => self.pending.push_back(delivery),
            Err(cause) => return Err(self.explain(cause).await),
        }
        self.timestamp = now().wall_ms;
        Ok(())
    }

    async fn finish(mut self) -> Result<(), Error> {
        for (index, batch) in std::mem::take(&mut self.open).into_iter().enumerate() {
            if !batch.is_empty() {
                self.send(index, batch).await?;
            }
        }
        self.await_results(0).await
    }

    /// Waits until at most `left` batches are pending.
    async fn await_results(&mut self, left: usize) -> Result<(), Error> {
        while self.pending.len() > left
            && let Some(oldest) = self.pending.pop_front()
        {
            if let Err(cause) = oldest.await {
                return Err(self.explain(cause).await);
            }
        }
        Ok(())
    }

    async fn explain(&self, cause: ProduceError) -> Error {
        Box::pin(self.client.send_error(self.topic.to_owned(), cause)).await
    }
}
