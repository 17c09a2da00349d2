//! Consumer lag: in records, and in seconds since the oldest unconsumed record was written.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_coordinator::group::{GroupId, GroupView};
use ottla_log::partition::{Isolation, PartitionError, ReadRequest};
use ottla_runtime::{ReplyPort, now};
use ottla_wire::base::{HashMap, HashSet, Offset, TopicPartition};
use ottla_wire::record::{BatchHeader, TimestampType};

use super::remote::Remote;
use crate::node::Node;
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
    pub(super) committed: Offset,
    /// The partition's high watermark.
    pub(super) end: Offset,
    /// The age of the oldest unconsumed record; 0 if there is no lag, `None` if unknown.
    pub(super) seconds: Option<f64>,
}

impl GroupLag {
    /// Returns the lag in records.
    pub(super) fn records(&self) -> i64 {
        (self.end.0 - self.committed.0).max(0)
    }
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
    /// Returns the lag for every committed offset whose partition's high watermark is known, in
    /// order. `ends` holds the high watermarks of the partitions that this broker leads.
    pub(super) async fn of(
        &mut self,
        node: &Node,
        groups: &[GroupView],
        mut ends: HashMap<TopicPartition, Offset>,
    ) -> Vec<GroupLag> {
        let each = groups.iter().flat_map(|group| {
            group.offsets.iter().map(|(topic, index, committed)| {
                (&group.id, TopicPartition::new(Arc::clone(topic), *index), *committed)
            })
        });
        let each: Vec<_> = each.collect();
        let elsewhere = each.iter().filter(|(_, partition, _)| !ends.contains_key(partition));
        let elsewhere: BTreeSet<_> = elsewhere.map(|(_, partition, _)| partition.clone()).collect();
        let found = self.remote.high_watermarks(node, elsewhere).await;
        let led: HashSet<TopicPartition> = ends.keys().cloned().collect();
        ends.extend(found);
        let lags = each.into_iter().filter_map(|(group, partition, committed)| {
            let end = *ends.get(&partition)?;
            let seconds = (end <= committed).then_some(0.0);
            Some(GroupLag { group: Arc::clone(group), partition, committed, end, seconds })
        });
        let mut lags: Vec<_> = lags.collect();
        self.find_times(node, &lags, &led).await;
        let now_ms = now().wall_ms;
        for lag in lags.iter_mut().filter(|lag| lag.seconds.is_none()) {
            let written_ms = self.written.get(&(lag.partition.clone(), lag.committed));
            lag.seconds = written_ms.map(|at| (now_ms - at).max(0) as f64 / 1e3);
        }
        lags
    }

    /// Looks up the timestamps of the records at the committed offsets, largest lag first. Cached
    /// timestamps are not looked up again.
    async fn find_times(&mut self, node: &Node, lags: &[GroupLag], led: &HashSet<TopicPartition>) {
        let mut behind: Vec<_> = lags.iter().filter(|lag| lag.seconds.is_none()).collect();
        behind.sort_unstable_by_key(|lag| std::cmp::Reverse(lag.records()));
        let wanted: Vec<_> =
            behind.into_iter().map(|lag| (lag.partition.clone(), lag.committed)).collect();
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
