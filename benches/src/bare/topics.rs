//! The topics of the bare (baseline) server: a file and a log end offset for each partition.

use std::collections::{HashMap, VecDeque};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_log::storage::{Disk, DiskFile, OpenMode, RealDisk};
use ottla_wire::record::{BatchHeader, verify_crc};

/// The maximum number of topics, and of partitions per topic.
const TOPICS: usize = 1000;
const PARTITIONS: i32 = 10_000;
/// The number of newest batches of a partition that can be fetched.
const READABLE_BATCHES: usize = 4_096;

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
    /// The replication round that new batches join, and the last one that all followers have.
    /// Without followers, both stay 0.
    pub(super) round: u64,
    pub(super) committed: u64,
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
    newest: VecDeque<Extent>,
}

/// Where a batch is in its file, which has it without its base offset.
#[derive(Debug)]
struct Extent {
    offsets: Range<i64>,
    bytes: Range<u64>,
    round: u64,
}

impl Topics {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, made: 0, topics: HashMap::new(), round: 0, committed: 0 }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    /// A topic's partitions; none if it does not exist.
    pub(super) fn all(&self, topic: &str) -> &[Partition] {
        self.topics.get(topic).map_or(&[], |topic| &topic.partitions)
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
            Ok(Partition { file, size: 0, end: 0, newest: VecDeque::new() })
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
    pub(super) fn assign_offsets(&mut self, batch: &[u8], round: u64) -> Result<i64, i16> {
        let header = BatchHeader::parse(batch).map_err(|_| CORRUPT)?;
        let whole = header.size_in_bytes() == batch.len() && header.last_offset_delta >= 0;
        if !whole || verify_crc(batch).is_err() {
            return Err(CORRUPT);
        }
        let first = self.end;
        self.end += i64::from(header.last_offset_delta) + 1;
        let position = self.newest.back().map_or(0, |last| last.bytes.end);
        if self.newest.len() == READABLE_BATCHES {
            self.newest.pop_front();
        }
        let (offsets, bytes) = (first..self.end, position..position + batch.len() as u64);
        self.newest.push_back(Extent { offsets, bytes, round });
        Ok(first)
    }

    /// The end of the batches up to the round `committed`.
    pub(super) fn high_watermark(&self, committed: u64) -> i64 {
        let uncommitted = self.newest.iter().rev().take_while(|it| it.round > committed);
        uncommitted.last().map_or(self.end, |oldest| oldest.offsets.start)
    }

    pub(super) fn is_readable(&self, offset: i64) -> bool {
        (self.newest.front().map_or(0, |it| it.offsets.start)..=self.end).contains(&offset)
    }

    /// Appends the batches that have `offsets` to `out`: the first, and others up to `max_bytes`.
    pub(super) fn read(
        &self,
        offsets: Range<i64>,
        max_bytes: u32,
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        if offsets.is_empty() || !self.is_readable(offsets.start) {
            return Ok(());
        }
        let first = self.newest.partition_point(|it| it.offsets.end <= offsets.start);
        let (start, begin) = (self.newest[first].bytes.start, out.len());
        let batches = self.newest.range(first..).take_while(|it| {
            let fits = it.bytes.start == start || it.bytes.end - start <= u64::from(max_bytes);
            fits && it.offsets.end <= offsets.end
        });
        let length = batches.clone().last().map_or(0, |last| last.bytes.end - start);
        out.resize(begin + length as usize, 0);
        self.file.read_at(&mut out[begin..], start)?;
        for batch in batches {
            let at = begin + (batch.bytes.start - start) as usize;
            out[at..][..8].copy_from_slice(&batch.offsets.start.to_be_bytes());
        }
        Ok(())
    }

    /// Appends batches with one `write_at` call, as the broker does.
    pub(super) fn append(&mut self, batches: &[IoSlice<'_>]) -> io::Result<()> {
        self.file.write_at(batches, self.size)?;
        self.size += batches.iter().map(|batch| batch.len() as u64).sum::<u64>();
        Ok(())
    }
}
