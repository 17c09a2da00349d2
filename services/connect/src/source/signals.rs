//! Reads a topic through which users send commands to a source.

use std::time::Duration;

use bytes::Bytes;
use ottla_client::task::TableReader;
use ottla_client::{Client, TopicPartition};

use crate::{Error, Result};

const POLL_LIMIT: Duration = Duration::from_millis(200);
/// The polls of one read. The first ones may only find the position.
const MAX_POLLS: usize = 4;

/// A reader of a topic's first partition.
pub(super) struct Signals {
    reader: TableReader,
    partition: TopicPartition,
}

impl Signals {
    /// Starts at the beginning, which retention cannot make invalid.
    pub(super) async fn open(client: &Client, topic: &str) -> Result<Self> {
        let partition = TopicPartition::new(topic, 0);
        let mut reader = TableReader::start(client).await?;
        reader.add(partition.clone(), None);
        Ok(Self { reader, partition })
    }

    pub(super) async fn read(&mut self, key: &str, next: &mut Option<i64>) -> Result<Vec<Bytes>> {
        let ends = self.reader.high_watermarks(std::slice::from_ref(&self.partition)).await;
        let end = ends.map_err(Error::retriable)?.get(&self.partition).map_or(0, |it| it.0);
        let next = next.get_or_insert(end);
        if *next > end {
            // The topic was created again.
            *next = 0;
            self.reader.add(self.partition.clone(), None);
        }
        let mut values = Vec::new();
        for _ in 0..MAX_POLLS {
            if *next >= end {
                break;
            }
            for record in self.reader.poll(POLL_LIMIT).await.map_err(Error::retriable)? {
                if record.offset.0 >= *next && record.key.as_deref() == Some(key.as_bytes()) {
                    values.extend(record.value);
                }
            }
            *next = self.reader.position(&self.partition).map_or(0, |it| it.0).max(*next);
        }
        Ok(values)
    }
}
