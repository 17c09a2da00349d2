//! The topics of the bare (baseline) server: a file and a log end offset for each partition.

use std::collections::HashMap;
use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;

use ottla_log::storage::{Disk, DiskFile, OpenMode, RealDisk};
use ottla_wire::record::{BatchHeader, verify_crc};

/// The maximum number of topics, and of partitions per topic.
const TOPICS: usize = 1000;
const PARTITIONS: i32 = 10_000;

/// The Kafka error codes that the server returns.
const CORRUPT: i16 = 2;
pub(super) const UNKNOWN_PARTITION: i16 = 3;
const INVALID_TOPIC: i16 = 17;
const EXISTS: i16 = 36;
const INVALID_PARTITIONS: i16 = 37;
const STORAGE: i16 = 56;

/// All topics.
#[derive(Debug)]
pub(super) struct Topics {
    dir: PathBuf,
    /// The number of topics created so far, used to name their directories.
    made: u64,
    topics: HashMap<String, Topic>,
}

#[derive(Debug)]
struct Topic {
    dir: PathBuf,
    partitions: Vec<Partition>,
}

/// The log of one partition.
#[derive(Debug)]
pub(super) struct Partition {
    file: Arc<dyn DiskFile>,
    size: u64,
    /// The log end offset.
    pub(super) end: i64,
}

impl Topics {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, made: 0, topics: HashMap::new() }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    /// The number of a topic's partitions.
    pub(super) fn partitions(&self, topic: &str) -> Option<usize> {
        self.topics.get(topic).map(|topic| topic.partitions.len())
    }

    pub(super) fn get(&mut self, topic: &str, partition: i32) -> Option<&mut Partition> {
        let partition = usize::try_from(partition).ok()?;
        self.topics.get_mut(topic)?.partitions.get_mut(partition)
    }

    /// Creates a topic. Returns an error code, or 0.
    pub(super) fn create(&mut self, name: &str, partitions: i32) -> i16 {
        if self.topics.contains_key(name) {
            return EXISTS;
        }
        if name.is_empty() || name.len() > 249 || self.topics.len() >= TOPICS {
            return INVALID_TOPIC;
        }
        if !(1..=PARTITIONS).contains(&partitions) {
            return INVALID_PARTITIONS;
        }
        self.made += 1;
        let dir = self.dir.join(self.made.to_string());
        let open = |partition: i32| {
            let file = RealDisk.open(&dir.join(partition.to_string()), OpenMode::Truncate)?;
            Ok(Partition { file, size: 0, end: 0 })
        };
        let made: io::Result<Vec<Partition>> =
            RealDisk.create_dir_all(&dir).and_then(|()| (0..partitions).map(open).collect());
        let Ok(partitions) = made else {
            // no cleanup here: the whole data directory is removed on exit
            return STORAGE;
        };
        self.topics.insert(name.to_owned(), Topic { dir, partitions });
        0
    }

    /// Deletes a topic and its files. Returns an error code, or 0.
    pub(super) fn delete(&mut self, name: &str) -> i16 {
        let Some(topic) = self.topics.remove(name) else { return UNKNOWN_PARTITION };
        RealDisk.remove_dir_all(&topic.dir).map_or(STORAGE, |()| 0)
    }
}

impl Partition {
    /// Validates a batch, advances the log end offset past it, and returns its base offset. The
    /// caller must later pass the batches to `append` in the same order.
    pub(super) fn assign_offsets(&mut self, batch: &[u8]) -> Result<i64, i16> {
        let header = BatchHeader::parse(batch).map_err(|_| CORRUPT)?;
        let whole = header.size_in_bytes() == batch.len() && header.last_offset_delta >= 0;
        if !whole || verify_crc(batch).is_err() {
            return Err(CORRUPT);
        }
        let first = self.end;
        self.end += i64::from(header.last_offset_delta) + 1;
        Ok(first)
    }

    /// Appends batches with one `write_at` call, which writes in chunks of 16 KB if the total
    /// exceeds 32 KB.
    pub(super) fn append(&mut self, batches: &[IoSlice<'_>]) -> io::Result<()> {
        self.file.write_at(batches, self.size)?;
        self.size += batches.iter().map(|batch| batch.len() as u64).sum::<u64>();
        Ok(())
    }
}
