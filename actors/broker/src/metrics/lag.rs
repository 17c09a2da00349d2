//! Consumer lag: in records, and in seconds since the oldest unconsumed record was written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_coordinator::group::{GroupId, GroupView, Lag, LagOffsets};
use ottla_log::partition::{Isolation, PartitionError, ReadRequest};
use ottla_metadata::MetadataImage;
use ottla_runtime::{ReplyPort, now};
use ottla_wire::base::{HashMap, HashSet, Offset, TopicPartition};
use ottla_wire::record::{BatchHeader, TimestampType};

use super::remote::{EARLIEST, LATEST, Remote};
use crate::node::Node;
use crate::partition::PartitionView;
use crate::partition::messages::Read;

/// The maximum number of timestamp lookups per scrape; the rest are left for the next one.
const MAX_LOOKUPS: usize = 500;
/// The timeout for timestamp lookups in local partitions.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The lag of one group in one partition.
#[derive(Clone, Debug)]
pub(super) struct GroupLag {
    pub(super) group: GroupId,
    pub(super) partition: TopicPartition,
    /// The group's committed offset: the next record it will consume.
    pub(super) committed: Option<Offset>,
    pub(super) lag: Lag,
    /// The age of the oldest unconsumed record; 0 if there is no lag, `None` if unknown.
    pub(super) seconds: Option<f64>,
}

impl GroupLag {
    /// The position of the oldest unconsumed record, if there is known to be one.
    fn position(&self) -> Option<(TopicPartition, Offset)> {
        let committed = self.committed.filter(|_| self.lag.records > 0)?;
        Some((self.partition.clone(), committed))
    }
}

/// Returns an entry, without its lag yet, for each partition of the topics in which `group` has
/// committed an offset.
fn partitions_of(group: &GroupView, image: &MetadataImage) -> Vec<GroupLag> {
    let offsets = group.offsets.iter().filter(|(.., offset)| offset.0 >= 0);
    let committed: BTreeMap<_, _> =
        offsets.map(|(topic, index, offset)| ((topic, *index), *offset)).collect();
    let topics: BTreeSet<_> = committed.keys().map(|(topic, _)| *topic).collect();
    let mut lags = Vec::new();
    for topic in topics {
        let count = image.topic(topic).map_or(0, |topic| topic.partitions.len());
        lags.extend((0..).take(count).map(|index| GroupLag {
            group: Arc::clone(&group.id),
            partition: TopicPartition::new(Arc::clone(topic), index),
            committed: committed.get(&(topic, index)).copied(),
            lag: Lag::UNKNOWN,
            seconds: None,
        }));
    }
    lags
}

/// What the consumer lag calculation keeps between scrapes: record timestamps and connections to
/// other brokers.
#[derive(Default)]
pub(super) struct Lags {
    /// The timestamps of the records at the committed offsets, in milliseconds since the Unix
    /// epoch.
    written: HashMap<(TopicPartition, Offset), i64>,
    remote: Remote,
}

impl Lags {
    /// Returns the lag of each group in each partition of its topics, in order. `led` are the
    /// partitions that this broker leads.
    pub(super) async fn of(
        &mut self,
        node: &Node,
        groups: &[GroupView],
        led: &[&PartitionView],
    ) -> Vec<GroupLag> {
        let image = node.image.load_full();
        let mut lags: Vec<_> = groups.iter().flat_map(|it| partitions_of(it, &image)).collect();
        let (mut starts, mut ends) = (HashMap::default(), HashMap::default());
        for view in led.iter().filter(|view| !view.offline) {
            starts.insert(view.partition.clone(), view.log_start);
            ends.insert(view.partition.clone(), view.high_watermark);
        }
        let led: HashSet<TopicPartition> = ends.keys().cloned().collect();
        let remote = || lags.iter().filter(|lag| !led.contains(&lag.partition));
        let wanted = remote().map(|lag| lag.partition.clone()).collect();
        ends.extend(self.remote.offsets(node, wanted, LATEST).await);
        let needs_start = |lag: &&GroupLag| {
            lag.committed.is_none() && ends.get(&lag.partition).is_some_and(|end| end.0 > 0)
        };
        let wanted = remote().filter(needs_start).map(|lag| lag.partition.clone()).collect();
        starts.extend(self.remote.offsets(node, wanted, EARLIEST).await);
        for one in &mut lags {
            let [start, end] = [&starts, &ends].map(|all| all.get(&one.partition).copied());
            one.lag = Lag::of(LagOffsets { committed: one.committed, start, end });
        }
        self.find_times(node, &lags, &led).await;
        let now_ms = now().wall_ms;
        for one in &mut lags {
            let written_ms = one.position().and_then(|position| self.written.get(&position));
            let age = written_ms.map(|at| (now_ms - at).max(0) as f64 / 1e3);
            one.seconds = if one.lag.value() == Some(0) { Some(0.0) } else { age };
        }
        lags
    }

    /// Looks up the timestamps of the records at the committed offsets, largest lag first. Cached
    /// timestamps are not looked up again.
    async fn find_times(&mut self, node: &Node, lags: &[GroupLag], led: &HashSet<TopicPartition>) {
        let mut behind: Vec<_> = lags.iter().filter(|one| one.lag.records > 0).collect();
        behind.sort_unstable_by_key(|one| std::cmp::Reverse(one.lag.records));
        let wanted: Vec<_> = behind.into_iter().filter_map(GroupLag::position).collect();
        let mut before = std::mem::take(&mut self.written);
        let (mut here, mut elsewhere) = (BTreeSet::new(), BTreeSet::new());
        for position in wanted {
            if let Some(at) = before.remove(&position) {
                self.written.insert(position, at);
            } else if !self.written.contains_key(&position)
                && here.len() + elsewhere.len() < MAX_LOOKUPS
            {
                let positions = if led.contains(&position.0) { &mut here } else { &mut elsewhere };
                positions.insert(position);
            }
        }
        let here = here.into_iter().map(|position| async move {
            let at = timestamp_at(node, &position.0, position.1).await?;
            Some((position, at))
        });
        let found = tokio::time::timeout(LOOKUP_TIMEOUT, join_all(here)).await.unwrap_or_default();
        self.written.extend(found.into_iter().flatten());
        self.written.extend(self.remote.written(node, elsewhere).await);
    }
}

/// Returns the timestamp of the record at `offset`, or of the first retained record after it.
async fn timestamp_at(node: &Node, partition: &TopicPartition, offset: Offset) -> Option<i64> {
    let read = |fetch_offset| {
        let (reply, response) = ReplyPort::oneshot();
        let request = ReadRequest::at(fetch_offset, Isolation::ReadUncommitted);
        // `max_bytes: 1` is enough, because a read always returns the first batch whole.
        node.partitions
            .send(partition, Read { request, max_bytes: 1, allows_follower: false, reply });
        response
    };
    let found = match read(offset).await {
        Err(PartitionError::OffsetOutOfRange { log_start, .. }) if log_start > offset => {
            read(log_start).await
        }
        found => found,
    };
    let records = found.ok()?.records?;
    let mut header = [0; BatchHeader::SIZE];
    records.file.read_at(&mut header, records.position).ok()?;
    written(&header)
}

/// Returns the timestamp of the first record of a batch.
pub(super) fn written(batch: &[u8]) -> Option<i64> {
    let header = BatchHeader::parse(batch).ok()?;
    let at = match header.timestamp_type() {
        TimestampType::CreateTime => header.base_timestamp,
        TimestampType::LogAppendTime => header.max_timestamp,
    };
    (at >= 0).then_some(at)
}
