//! Consumer lag: in records, and in seconds since the oldest unconsumed record was written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_coordinator::group::{Aborted, GroupId, GroupType, GroupView, Lag, LagOffsets, Scan};
use ottla_log::partition::{Isolation, ReadRequest};
use ottla_metadata::MetadataImage;
use ottla_runtime::{ReplyPort, now};
use ottla_wire::base::{HashMap, HashSet, Offset, TopicPartition};
use ottla_wire::record::BatchHeader;

use super::remote::{EARLIEST, LATEST, Remote};
use crate::node::Node;
use crate::partition::PartitionView;
use crate::partition::messages::Read;

/// The maximum number of scans that one scrape advances; the rest are left for the next one.
const MAX_SCANS: usize = 500;
/// The bytes that a scan reads in each of a scrape's rounds. Most scans end at their first batch.
const ROUND_BYTES: [u32; 4] = [64 << 10, 1 << 20, 1 << 20, 1 << 20];
/// The maximum number of batch headers that a scan reads from a local file in one round.
const MAX_HEADERS: usize = 1_000;
/// The timeout for each round of scans in local partitions.
const ROUND_TIMEOUT: Duration = Duration::from_millis(500);

/// A partition and an offset in it.
type Position = (TopicPartition, Offset);
/// An offset for each partition.
type Offsets = HashMap<TopicPartition, Offset>;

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
    /// The committed position, if the group is behind.
    fn position(&self) -> Option<Position> {
        let committed = self.committed.filter(|_| self.lag.records > 0)?;
        Some((self.partition.clone(), committed))
    }
}

/// Returns an entry, without its lag yet, for each partition of the topics in which `group` has
/// committed an offset or is expected to.
fn partitions_of(group: &GroupView, image: &MetadataImage) -> Vec<GroupLag> {
    let offsets = group.offsets.iter().filter(|(.., offset)| offset.0 >= 0);
    let committed: BTreeMap<_, _> =
        offsets.map(|(topic, index, offset)| ((topic, *index), *offset)).collect();
    let commits = matches!(group.group_type, GroupType::Classic | GroupType::Consumer);
    let subscribed = group.topics.iter().filter(|_| commits);
    let topics: BTreeSet<_> = committed.keys().map(|(topic, _)| *topic).chain(subscribed).collect();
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

/// What the consumer lag calculation keeps between scrapes: its scans and connections to
/// other brokers.
#[derive(Default)]
pub(super) struct Lags {
    /// The search for the oldest unconsumed record, for each committed position that is behind.
    scans: HashMap<Position, Scan>,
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
            ends.insert(view.partition.clone(), view.last_stable_offset);
        }
        let led: HashSet<TopicPartition> = ends.keys().cloned().collect();
        let remote = || lags.iter().filter(|lag| !led.contains(&lag.partition));
        let wanted = remote().map(|lag| lag.partition.clone()).collect();
        ends.extend(self.remote.offsets(node, wanted, LATEST).await);
        let needs_start = |lag: &&GroupLag| {
            ends.get(&lag.partition).is_some_and(|end| *end > lag.committed.unwrap_or_default())
        };
        let wanted = remote().filter(needs_start).map(|lag| lag.partition.clone()).collect();
        starts.extend(self.remote.offsets(node, wanted, EARLIEST).await);
        for one in &mut lags {
            let [start, end] = [&starts, &ends].map(|all| all.get(&one.partition).copied());
            one.lag = Lag::of(LagOffsets { committed: one.committed, start, end });
        }
        let open = self.resume_scans(&lags, &starts, &ends);
        self.advance_scans(node, open, &led, &ends).await;
        let now_ms = now().wall_ms;
        for one in &mut lags {
            let scan = one.position().and_then(|position| self.scans.get(&position));
            if let Some(scan) = scan {
                let (start, end) = (Some(scan.next), ends.get(&one.partition).copied());
                one.lag = Lag::of(LagOffsets { committed: one.committed, start, end });
            }
            let written_ms = scan.and_then(|scan| scan.written_ms());
            let age = written_ms.map(|at| (now_ms - at).max(0) as f64 / 1e3);
            one.seconds = if one.lag.value() == Some(0) { Some(0.0) } else { age };
        }
        lags
    }

    /// Keeps one scan for each position that is behind, and returns those to advance in this
    /// scrape. Scans that an earlier scrape left open come first, so that the ever new positions of
    /// busy groups cannot starve them; then the largest lags.
    fn resume_scans(
        &mut self,
        lags: &[GroupLag],
        starts: &Offsets,
        ends: &Offsets,
    ) -> Vec<Position> {
        let before = std::mem::take(&mut self.scans);
        let mut open = Vec::new();
        for one in lags {
            let Some(position) = one.position() else { continue };
            let from = position.1.max(starts.get(&one.partition).copied().unwrap_or_default());
            let known = before.get(&position).filter(|scan| scan.next >= from);
            let scan = known.copied().unwrap_or(Scan::at(from));
            let is_open = ends.get(&one.partition).is_some_and(|end| scan.is_open(*end));
            if self.scans.insert(position.clone(), scan).is_none() && is_open {
                open.push((known.is_none(), std::cmp::Reverse(one.lag.records), position));
            }
        }
        open.sort_unstable();
        open.into_iter().take(MAX_SCANS).map(|(.., position)| position).collect()
    }

    /// Advances the scans at `open` for a few rounds. `led` are the partitions led here.
    async fn advance_scans(
        &mut self,
        node: &Node,
        mut open: Vec<Position>,
        led: &HashSet<TopicPartition>,
        ends: &Offsets,
    ) {
        for max_bytes in ROUND_BYTES {
            let scans = open.iter().filter_map(|at| Some((at.clone(), *self.scans.get(at)?)));
            let (here, elsewhere): (Vec<_>, Vec<_>) =
                scans.partition(|(at, _)| led.contains(&at.0));
            let here = here.into_iter().map(|(position, scan)| async move {
                let advanced = advance_locally(node, &position.0, scan, max_bytes);
                let scan = tokio::time::timeout(ROUND_TIMEOUT, advanced).await.ok()??;
                Some((position, scan))
            });
            let mut advanced: Vec<_> = join_all(here).await.into_iter().flatten().collect();
            let from = elsewhere.iter().map(|(position, scan)| (position.0.clone(), scan.next));
            let read = self.remote.read(node, from.collect(), max_bytes).await;
            for (position, mut scan) in elsewhere {
                if let Some(read) = read.get(&position.0).filter(|read| read.from == scan.next) {
                    scan.advance_over(&read.batches, &read.aborted);
                    advanced.push((position, scan));
                }
            }
            if advanced.is_empty() {
                break;
            }
            self.scans.extend(advanced);
            open.retain(|at| {
                self.scans.get(at).zip(ends.get(&at.0)).is_some_and(|(it, end)| it.is_open(*end))
            });
        }
    }
}

/// Advances a scan over the next `max_bytes` of a partition that this broker leads.
async fn advance_locally(
    node: &Node,
    partition: &TopicPartition,
    mut scan: Scan,
    max_bytes: u32,
) -> Option<Scan> {
    let (reply, response) = ReplyPort::oneshot();
    let request = ReadRequest::at(scan.next, Isolation::ReadCommitted);
    node.partitions.send(partition, Read { request, max_bytes, allows_follower: false, reply });
    let read = response.await.ok()?;
    let records = read.records?;
    let (mut position, end) = (records.position, records.position + u64::from(records.length));
    let headers = std::iter::from_fn(|| {
        let mut bytes = [0; BatchHeader::SIZE];
        records.file.read_at(&mut bytes, Some(position).filter(|at| *at < end)?).ok()?;
        let header = BatchHeader::parse_any(&bytes).ok()?;
        position += header.size_in_bytes() as u64;
        Some(header)
    });
    let aborted = read.aborted.iter();
    let aborted =
        aborted.map(|it| Aborted { first_offset: it.first_offset, producer_id: it.producer_id });
    scan.advance(headers.take(MAX_HEADERS), &aborted.collect::<Vec<_>>());
    Some(scan)
}
