//! Finds the jobs that dead letters name without having a copy of them. A redrive reads those from
//! their own topic, so they must stay until it has passed their letters.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::iter::once;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest};
use ottla_client::ClientError;
use ottla_config::redrive_group;
use ottla_log::compaction::Unfinished;
use ottla_log::partition::{Isolation, PartitionError, ReadRequest};
use ottla_log::storage::LogSlice;
use ottla_metadata::TopicImage;
use ottla_runtime::{ReplyPort, blocking, timeout};
use ottla_wire::base::{BrokerId, Offset, TopicId, TopicPartition};
use ottla_wire::codec::text;
use ottla_wire::record::{BatchIter, MAX_DECOMPRESSED_BYTES, Record, RecordIter, verify_crc};
use tokio::sync::Mutex;

use super::coordinators::{Coordinators, TIMEOUT};
use crate::dead_letters::PREFIX;
use crate::partition::Tail;
use crate::partition::messages::Read;
use crate::share_state::PersisterHost;

const READ_BYTES: u32 = 1 << 20;
/// The letters without a copy that are remembered for a group. With more, all of its jobs stay.
const MAX_LETTERS: usize = 1_000_000;
/// The same for the records of any kind that are read for a group in one round.
const MAX_RECORDS: usize = 20_000_000;
/// The timestamp with which ListOffsets asks for the log start offset.
const EARLIEST: i64 = -2;

type Failure = Box<dyn Error + Send + Sync>;

/// The letters of one group that nobody has redriven, as far as one round has read them.
pub(super) struct Originals {
    group: Arc<str>,
    /// The partitions of the dead-letter topic.
    partitions: Vec<TopicPartition>,
    scan: Mutex<Scan>,
}

#[derive(Default)]
struct Scan {
    /// The next offset in each partition of the dead-letter topic that was read to its end.
    positions: BTreeMap<i32, Offset>,
    records: usize,
    /// The group's own letters without a copy.
    letters: usize,
    named: BTreeMap<TopicPartition, BTreeSet<i64>>,
}

impl Scan {
    fn add(&mut self, decoded: Decoded) {
        self.records += decoded.records;
        self.letters += decoded.named.len();
        for (source, offset) in decoded.named {
            self.named.entry(source).or_default().insert(offset);
        }
    }

    fn is_cut_off(&self) -> bool {
        self.letters > MAX_LETTERS || self.records > MAX_RECORDS
    }
}

/// The result of one read.
enum Fetched {
    Letters { batches: Option<LogSlice>, high_watermark: Offset },
    OutOfRange { log_start: Offset },
}

/// The decoded batches of one read.
#[derive(Default)]
struct Decoded {
    next: Option<Offset>,
    records: usize,
    named: Vec<(TopicPartition, i64)>,
}

impl Originals {
    pub(super) fn new(group: &str, letters: &TopicImage) -> Self {
        let indexes = (0..).take(letters.partitions.len());
        let partitions = indexes.map(|it| TopicPartition::new(letters.name.clone(), it)).collect();
        Self { group: group.into(), partitions, scan: Mutex::default() }
    }

    /// The offsets of `source` that the letters name, including the letters written until now.
    pub(super) async fn in_partition(
        &self,
        coordinators: &Coordinators,
        topic_id: TopicId,
        source: &TopicPartition,
    ) -> Result<Unfinished, Failure> {
        let (host, mut scan) = (coordinators.host(), self.scan.lock().await);
        // New letters go to one partition. Old ones may be in others, if the topic has grown.
        let target = source.partition % i32::try_from(self.partitions.len())?.max(1);
        for at in &self.partitions {
            let from = match scan.positions.get(&at.partition) {
                Some(next) if at.partition == target => *next,
                Some(_) => continue,
                None => coordinators.committed_offset(&redrive_group(&self.group), at).await?,
            };
            let next = self.read_to_end(host, at, from, &mut scan).await?;
            scan.positions.insert(at.partition, next);
        }
        if scan.is_cut_off() {
            return Ok(Unfinished::starting_at(Offset::ZERO));
        }
        // A record that is gone already must not hold back the later ones.
        let view = host.partitions.with_tail(topic_id, source, Tail::view).flatten();
        let start = view.map_or(0, |it| it.earliest.0);
        let named = scan.named.get(source).into_iter().flat_map(|it| it.range(start..)).copied();
        let gap_starts = once(0).chain(named.clone().map(|it| it.saturating_add(1)));
        let gaps = gap_starts.zip(named.chain([i64::MAX])).map(|(start, end)| start..end);
        Ok(Unfinished::except(Offset::ZERO, gaps))
    }

    /// Adds the letters of `at` to `scan`, and returns the offset after them.
    async fn read_to_end(
        &self,
        host: &PersisterHost,
        at: &TopicPartition,
        mut from: Offset,
        scan: &mut Scan,
    ) -> Result<Offset, Failure> {
        while !scan.is_cut_off() {
            let state = host.image.load().partition(&at.topic, at.partition).map(|it| it.leader);
            let fetched = match state.ok_or(ClientError::NotKnown)? {
                leader if leader == host.broker_id => read_locally(host, at, from).await?,
                leader => fetch(host, leader, at, from).await?,
            };
            from = match fetched {
                Fetched::OutOfRange { log_start } if log_start > from => log_start,
                Fetched::Letters { batches, high_watermark } if high_watermark > from => {
                    let group = Arc::clone(&self.group);
                    let decoded = blocking(move || decode(batches, &group)).await??;
                    let next = decoded.next.filter(|next| *next > from);
                    scan.add(decoded);
                    next.ok_or_else(|| format!("{at} returns no records"))?
                }
                Fetched::OutOfRange { .. } | Fetched::Letters { .. } => break,
            };
        }
        Ok(from)
    }
}

async fn read_locally(
    host: &PersisterHost,
    at: &TopicPartition,
    from: Offset,
) -> Result<Fetched, Failure> {
    let (reply, outcome) = ReplyPort::oneshot();
    let request = ReadRequest::at(from, Isolation::ReadUncommitted);
    host.partitions
        .send(at, Read { request, max_bytes: READ_BYTES, allows_follower: false, reply });
    match timeout(TIMEOUT, outcome).await.unwrap_or(Err(PartitionError::TimedOut)) {
        Ok(it) => Ok(Fetched::Letters { batches: it.records, high_watermark: it.high_watermark }),
        Err(PartitionError::OffsetOutOfRange { log_start, .. }) => {
            Ok(Fetched::OutOfRange { log_start })
        }
        Err(error) => Err(error.into()),
    }
}

async fn fetch(
    host: &PersisterHost,
    leader: BrokerId,
    at: &TopicPartition,
    from: Offset,
) -> Result<Fetched, ClientError> {
    let asked = FetchPartition::default()
        .with_partition(at.partition)
        .with_fetch_offset(from.0)
        .with_partition_max_bytes(READ_BYTES.cast_signed());
    let topic = FetchTopic::default().with_topic(text(&at.topic).into());
    let request = FetchRequest::default().with_topics(vec![topic.with_partitions(vec![asked])]);
    let response = host.brokers.call(leader, 4..=12, request, TIMEOUT).await?;
    let data = response.responses.into_iter().flat_map(|it| it.partitions).next();
    let data = data.ok_or(ClientError::NotKnown)?;
    if data.error_code != ResponseError::OffsetOutOfRange.code() {
        ClientError::check(data.error_code)?;
        let batches = data.records.map(|bytes| LogSlice::in_memory(bytes, from));
        return Ok(Fetched::Letters { batches, high_watermark: Offset(data.high_watermark) });
    }
    let asked =
        ListOffsetsPartition::default().with_partition_index(at.partition).with_timestamp(EARLIEST);
    let topic = ListOffsetsTopic::default().with_name(text(&at.topic).into());
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic.with_partitions(vec![asked])]);
    let response = host.brokers.call(leader, 4..=7, request, TIMEOUT).await?;
    let found = response.topics.into_iter().flat_map(|it| it.partitions).next();
    let found = found.ok_or(ClientError::NotKnown)?;
    ClientError::check(found.error_code)?;
    Ok(Fetched::OutOfRange { log_start: Offset(found.offset) })
}

/// Reads a file, and may decompress.
fn decode(batches: Option<LogSlice>, group: &str) -> Result<Decoded, Failure> {
    let bytes = Bytes::from(batches.map(|it| it.read_to_vec()).transpose()?.unwrap_or_default());
    let mut decoded = Decoded::default();
    // A response may end within a batch.
    for batch in BatchIter::new(&bytes).map_while(Result::ok) {
        verify_crc(batch.bytes)?;
        for record in RecordIter::of_batch(&bytes, &batch, MAX_DECOMPRESSED_BYTES)? {
            decoded.named.extend(original_of(&record?, group));
            decoded.records += 1;
        }
        decoded.next = Some(batch.header.next_offset());
    }
    Ok(decoded)
}

/// The place of the record that `letter` stands for, if it is one of `group` and has no copy.
fn original_of(letter: &Record, group: &str) -> Option<(TopicPartition, i64)> {
    let header = |name: &str| {
        let is_named = |key: &[u8]| key.strip_prefix(PREFIX.as_bytes()) == Some(name.as_bytes());
        str::from_utf8(letter.headers.iter().rfind(|it| is_named(&it.key))?.value.as_deref()?).ok()
    };
    if letter.key.is_some() || letter.value.is_some() || header("group")? != group {
        return None;
    }
    let source = TopicPartition::new(header("topic")?, header("partition")?.parse().ok()?);
    Some((source, header("offset")?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_groups_own_letters_count_towards_the_million() {
        let read = |records, named| Decoded { next: None, records, named };
        let own = || vec![(TopicPartition::new("jobs", 0), 7)];
        let mut scan = Scan { letters: MAX_LETTERS - 1, ..Scan::default() };
        scan.add(read(2 * MAX_LETTERS, own()));
        assert!(!scan.is_cut_off());
        scan.add(read(1, own()));
        assert!(scan.is_cut_off());

        let mut scan = Scan::default();
        scan.add(read(MAX_RECORDS + 1, Vec::new()));
        assert!(scan.is_cut_off());
    }
}
