//! Measures the lag of consumer groups through a client.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::admin::{GroupDescription, OffsetSpec, StableBatches};
use ottla_client::{Admin, ClientError, IsolationLevel};
use ottla_coordinator::group::{Aborted, Lag, LagOffsets, Scan};
use ottla_wire::base::{Offset, ProducerId, TopicName, TopicPartition};

use crate::groups::{GROUPS_PER_PAGE, GroupType, type_of};
use crate::share_offsets::{self, ShareOffset};

/// A fetch size that suffices for a marker or an empty batch.
const MARKER_BYTES: i32 = 128;
/// The fetch size per partition while searching for a readable record.
const SCAN_BYTES: i32 = 1 << 20;
/// The maximum number of fetch rounds in that search. A group behind more aborted data than these
/// cover is shown with the difference of the offsets.
const SCAN_ROUNDS: usize = 64;
/// The fetch size per partition in each round of the search for a timestamp.
const AGE_BYTES: [i32; 5] = [2 << 10, 32 << 10, SCAN_BYTES, SCAN_BYTES, SCAN_BYTES];

/// The most partitions in one request, which bounds a broker's memory and time for it.
const PARTITIONS_PER_REQUEST: usize = 1_000;
/// After this many pages of groups with a timeout, the remaining groups are not waited for.
const MAX_LATE_PAGES: usize = 2;

/// About how many positions of groups a page of [`LagPages`] has. Each takes some 400 bytes.
const POSITIONS_PER_PAGE: usize = 20_000;
/// The fewest groups in such a page, so that one wide topic does not cost every group a round trip.
const MIN_GROUPS_PER_PAGE: usize = 10;

/// An offset for each partition.
type Offsets = BTreeMap<TopicPartition, Offset>;

/// A group's position at one moment.
#[derive(Clone, Debug, Default)]
pub struct GroupSample {
    /// The group type.
    pub kind: GroupType,
    /// The positions of a share group.
    pub shared: BTreeMap<TopicPartition, ShareOffset>,
    /// The group state, such as `Stable`.
    pub state: String,
    /// The number of members.
    pub members: usize,
    /// The committed offsets. For a share group, the log end minus the lag: unlike the start
    /// offset, that advances while one record is unfinished.
    pub committed: BTreeMap<TopicPartition, Offset>,
    /// The lag in all topics for which the group has a committed offset or an assignment.
    pub lag: Lag,
    /// The lag in each partition of those topics.
    pub partitions: BTreeMap<TopicPartition, PartitionLag>,
    /// Why the committed offsets could not be fetched.
    pub error: Option<ClientError>,
}

/// A group's lag in one partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionLag {
    /// The lag.
    pub lag: Lag,
    /// The committed offset, or the log start offset if that is higher.
    pub next: Option<Offset>,
}

/// The positions of groups, and the log ends that their lag was measured against.
#[derive(Clone, Debug, Default)]
pub struct LagSample {
    /// The groups, by id.
    pub groups: BTreeMap<String, GroupSample>,
    /// The high watermarks that the leaders reported.
    pub ends: BTreeMap<TopicPartition, Offset>,
    /// The last stable offsets of the partitions that groups consume.
    pub stable_ends: BTreeMap<TopicPartition, Offset>,
}

/// What to measure.
#[derive(Clone, Copy, Debug)]
pub struct LagQuery<'a> {
    /// The groups.
    pub groups: &'a [GroupDescription],
    /// All topics of the cluster.
    pub topics: &'a [MetadataResponseTopic],
    /// The brokers that are known to be unreachable, and so are not waited for.
    pub down: &'a BTreeSet<i32>,
    /// Whether to fetch the log ends of topics that no group consumes, too.
    pub all_ends: bool,
}

/// Measures a few groups at a time, for a caller that need not hold the offsets of all at once.
pub(crate) struct LagPages<'a> {
    /// What is left to measure.
    rest: Option<LagQuery<'a>>,
    size: usize,
    outages: Outages,
}

/// What has not answered, and so is not waited for again.
#[derive(Default)]
struct Outages {
    late_pages: usize,
    partitions: BTreeSet<TopicPartition>,
}

impl<'a> LagPages<'a> {
    /// Measures the next groups. There is a first page even without groups.
    pub(crate) async fn next(
        &mut self,
        admin: &Admin,
    ) -> Result<Option<(&'a [GroupDescription], LagSample)>, ClientError> {
        let Some(page) = self.split_off() else { return Ok(None) };
        Ok(Some((page.groups, page.measure_despite(admin, &mut self.outages).await?)))
    }

    fn split_off(&mut self) -> Option<LagQuery<'a>> {
        let query = self.rest?;
        let (page, groups) = query.groups.split_at(self.size.min(query.groups.len()));
        self.rest = (!groups.is_empty()).then_some(LagQuery { groups, all_ends: false, ..query });
        Some(LagQuery { groups: page, ..query })
    }
}

impl<'a> LagQuery<'a> {
    pub(crate) fn pages(self) -> LagPages<'a> {
        let widest = self.topics.iter().map(|it| it.partitions.len()).fold(1, usize::max);
        let size = (POSITIONS_PER_PAGE / widest).clamp(MIN_GROUPS_PER_PAGE, GROUPS_PER_PAGE);
        LagPages { rest: Some(self), size, outages: Outages::default() }
    }

    /// Fetches the committed offsets and then the log ends. In the other order, a commit made in
    /// between would seem to lie beyond the end of the log.
    ///
    /// # Errors
    /// The client is closed. Offsets that cannot be fetched make the lag unknown instead.
    pub async fn measure(&self, admin: &Admin) -> Result<LagSample, ClientError> {
        self.measure_despite(admin, &mut Outages::default()).await
    }

    async fn measure_despite(
        &self,
        admin: &Admin,
        outages: &mut Outages,
    ) -> Result<LagSample, ClientError> {
        let samples = positions(admin, self.groups, &mut outages.late_pages).await;
        let consumed: Vec<_> =
            self.groups.iter().zip(&samples).map(|(group, it)| consumed(group, it)).collect();
        let wanted: BTreeSet<&TopicName> = consumed.iter().flatten().collect();
        let (mut partitions, mut led) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for topic in self.topics {
            let Some(name) = topic.name.as_ref() else { continue };
            let name = TopicName::from(name.as_str());
            if !self.all_ends && !wanted.contains(&name) {
                continue;
            }
            for partition in &topic.partitions {
                let at = TopicPartition::new(TopicName::clone(&name), partition.partition_index);
                if partition.leader_id.0 >= 0 && !self.down.contains(&partition.leader_id.0) {
                    led.push(at.clone());
                }
                partitions.entry(TopicName::clone(&name)).or_default().push(at);
            }
        }
        led.retain(|at| !outages.partitions.contains(at));
        let consumed_and_led = led.iter().filter(|at| wanted.contains(&at.topic));
        let ends = offsets(admin, led.iter(), OffsetSpec::Latest).await?;
        let stable_ends = stable_offsets(admin, consumed_and_led).await?;
        outages.partitions.extend(led.into_iter().filter(|at| !ends.contains_key(at)));
        let covered = consumed.iter().zip(&samples).map(|(topics, sample)| {
            let covered = topics.iter().filter_map(|it| partitions.get(it)).flatten();
            let position = |at: &TopicPartition| GroupPosition {
                partition: at.clone(),
                committed: sample.committed.get(at).copied(),
            };
            covered.map(position).collect::<Vec<_>>()
        });
        let covered: Vec<_> = covered.collect();
        let logs = Logs::read(admin, covered.iter().flatten(), stable_ends, &ends).await?;
        let mut groups = BTreeMap::new();
        for ((group, mut sample), covered) in self.groups.iter().zip(samples).zip(covered) {
            let is_unknown = covered.is_empty() || sample.error.is_some();
            for position in covered {
                let next = position.committed.max(logs.starts.get(&position.partition).copied());
                let at = &position.partition;
                let lag = match sample.shared.get(at) {
                    Some(ShareOffset { error: Some(_), .. }) => {
                        Lag { unavailable: 1, ..Lag::default() }
                    }
                    Some(&ShareOffset { lag: Some(records), .. }) => {
                        let finished =
                            ends.get(at).map(|end| (at.clone(), Offset(end.0 - records)));
                        sample.committed.extend(finished);
                        Lag { records, ..Lag::default() }
                    }
                    _ => logs.lag(&position),
                };
                sample.partitions.insert(position.partition, PartitionLag { lag, next });
            }
            let lag = sample.partitions.values().map(|it| it.lag).sum();
            sample.lag = if is_unknown { Lag::UNKNOWN } else { lag };
            groups.insert(group.id.clone(), sample);
        }
        Ok(LagSample { groups, ends, stable_ends: logs.stable_ends })
    }
}

/// A group's committed offset in one partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupPosition {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset, if there is one.
    pub committed: Option<Offset>,
}

/// What the logs hold after the positions of groups.
pub struct Logs {
    starts: Offsets,
    stable_ends: Offsets,
    /// The searches for a readable record after the positions that needed one.
    scans: BTreeMap<GroupPosition, Scan>,
}

impl Logs {
    /// Fetches what the lag at `positions` depends on. `ends` are the high watermarks, fetched
    /// before the last stable offsets, so that only an open transaction makes them higher.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn read(
        admin: &Admin,
        positions: impl Iterator<Item = &GroupPosition>,
        stable_ends: Offsets,
        ends: &Offsets,
    ) -> Result<Self, ClientError> {
        let mut logs = Self { starts: Offsets::new(), stable_ends, scans: BTreeMap::new() };
        let is_behind = |logs: &Self, position: &GroupPosition| {
            let lag = logs.lag(position);
            lag.records > 0 || lag.uncommitted > 0
        };
        let mut behind: Vec<_> = positions.filter(|it| is_behind(&logs, it)).collect();
        let partitions = behind.iter().map(|position| &position.partition);
        logs.starts = offsets(admin, partitions, OffsetSpec::Earliest).await?;
        behind.retain(|position| logs.lag(position).records > 0);
        let unreadable = logs.unreadable_tails(admin, &behind, ends).await?;
        for position in behind.into_iter().filter(|it| unreadable.contains(&it.partition)) {
            let from = position.committed.max(logs.starts.get(&position.partition).copied());
            logs.scans.extend(from.map(|from| (position.clone(), Scan::at(from))));
        }
        logs.scan(admin).await?;
        Ok(logs)
    }

    /// Returns the lag at one of the positions that were read.
    pub fn lag(&self, position: &GroupPosition) -> Lag {
        let GroupPosition { partition, committed } = position;
        let scanned = self.scans.get(position).map(|scan| scan.next);
        let start = scanned.or_else(|| self.starts.get(partition).copied());
        let end = self.stable_ends.get(partition).copied();
        Lag::of(LagOffsets { committed: *committed, start, end })
    }

    /// Returns the partitions whose last stable offset may not follow a readable record. The others
    /// need no scan, so a topic without transactions costs only this one small fetch.
    async fn unreadable_tails(
        &self,
        admin: &Admin,
        behind: &[&GroupPosition],
        ends: &Offsets,
    ) -> Result<BTreeSet<TopicPartition>, ClientError> {
        let tail = |position: &&GroupPosition| {
            let end = self.stable_ends.get(&position.partition)?;
            Some((position.partition.clone(), Offset(end.0 - 1)))
        };
        let tails: Offsets = behind.iter().filter_map(tail).collect();
        if tails.is_empty() {
            return Ok(BTreeSet::new());
        }
        let mut read = BTreeMap::new();
        for page in
            join_all(pages(&tails).iter().map(|it| admin.read_stable(it, MARKER_BYTES))).await
        {
            read.extend(page?);
        }
        let is_unreadable = |at: &TopicPartition, tail: Offset| {
            let Some(Ok(read)) = read.get(at) else { return false };
            let mut scan = Scan::at(tail);
            advance(&mut scan, read);
            // A batch that was too large to be returned holds records. These can be aborted only if
            // their marker follows, beyond the last stable offset.
            let may_be_aborted = ends.get(at).is_some_and(|end| *end > tail.plus(1));
            scan.next > tail || scan.found.is_none() && may_be_aborted
        };
        let unreadable = tails.iter().filter(|(at, tail)| is_unreadable(at, **tail));
        Ok(unreadable.map(|(at, _)| at.clone()).collect())
    }

    /// Advances the scans until each has found a readable record or reached the end.
    async fn scan(&mut self, admin: &Admin) -> Result<(), ClientError> {
        let mut failed = BTreeSet::new();
        for _ in 0..SCAN_ROUNDS {
            let is_open = |at: &TopicPartition, scan: &Scan| {
                self.stable_ends.get(at).is_some_and(|end| scan.is_open(*end))
            };
            // A request names a partition once. The scans of a partition are in the order of their
            // offsets, and the one that is furthest ahead is the most likely to find nothing.
            let open = self.scans.iter().map(|(position, scan)| (&position.partition, scan));
            let open = open.filter(|(at, scan)| is_open(at, scan) && !failed.contains(*at));
            let from: Offsets = open.map(|(at, scan)| (at.clone(), scan.next)).collect();
            if from.is_empty() {
                break;
            }
            let read = admin.read_stable(&from, SCAN_BYTES).await?;
            let mut readable = Offsets::new();
            for (GroupPosition { partition, .. }, scan) in &mut self.scans {
                match read.get(partition) {
                    Some(Ok(read)) if from.get(partition) == Some(&scan.next) => {
                        advance(scan, read)
                    }
                    Some(Err(_)) => drop(failed.insert(partition.clone())),
                    _ => {}
                }
                let is_before_end =
                    self.stable_ends.get(partition).is_some_and(|it| scan.next < *it);
                if scan.found.is_some() && is_before_end {
                    readable.insert(partition.clone(), scan.next);
                }
            }
            // A record that one group has yet to read lies ahead of all groups further back.
            self.scans.retain(|position, scan| {
                readable.get(&position.partition).is_none_or(|record| scan.next > *record)
            });
        }
        Ok(())
    }
}

impl GroupSample {
    /// Finds the timestamp of the oldest unconsumed batch of each partition. Partitions that the
    /// client may not read are omitted.
    pub async fn oldest_unconsumed(&self, admin: &Admin) -> BTreeMap<TopicPartition, i64> {
        let behind = self.partitions.iter().filter(|(_, it)| it.lag.records > 0);
        let mut from: Offsets =
            behind.filter_map(|(at, it)| Some((at.clone(), it.next?))).collect();
        // Only the leader of a queue knows which records are due.
        let reported = self.shared.iter().filter_map(|(at, it)| {
            let it = it.statistics.as_ref()?;
            Some((at.clone(), it.oldest_ms.or((it.delayed >= it.depth).then(crate::now_ms))?))
        });
        let mut found: BTreeMap<_, _> = reported.collect();
        from.retain(|at, _| !found.contains_key(at));
        for bytes in AGE_BYTES {
            if from.is_empty() {
                break;
            }
            let read = admin.read_stable(&from, bytes).await.unwrap_or_default();
            from.retain(|at, next| {
                let Some(Ok(read)) = read.get(at) else { return false };
                let mut scan = Scan::at(*next);
                advance(&mut scan, read);
                *next = scan.next;
                found.extend(scan.written_ms().map(|ms| (at.clone(), ms)));
                scan.found.is_none()
            });
        }
        found
    }
}

fn advance(scan: &mut Scan, read: &StableBatches) {
    let aborted = read.aborted.iter().map(|it| Aborted {
        first_offset: it.first_offset,
        producer_id: ProducerId(it.producer_id),
    });
    scan.advance_over(&read.batches, &aborted.collect::<Vec<_>>());
}

/// Splits the partitions of a lookup into requests.
fn pages<T: Copy>(all: &BTreeMap<TopicPartition, T>) -> Vec<BTreeMap<TopicPartition, T>> {
    let all = Vec::from_iter(all.iter().map(|(at, value)| (at.clone(), *value)));
    all.chunks(PARTITIONS_PER_REQUEST).map(|page| page.iter().cloned().collect()).collect()
}

async fn positions(
    admin: &Admin,
    groups: &[GroupDescription],
    late_pages: &mut usize,
) -> Vec<GroupSample> {
    let mut all = Vec::new();
    let late = Some(ClientError::TimedOut);
    for page in groups.chunks(GROUPS_PER_PAGE) {
        if *late_pages == MAX_LATE_PAGES {
            all.extend(page.iter().map(|it| GroupSample { error: late.clone(), ..described(it) }));
            continue;
        }
        let found = join_all(page.iter().map(|group| position(admin, group))).await;
        let is_late = |it: &GroupSample| it.error.as_ref().is_some_and(ClientError::is_retriable);
        *late_pages += usize::from(found.iter().any(is_late));
        all.extend(found);
    }
    all
}

fn described(group: &GroupDescription) -> GroupSample {
    let (state, members) = (group.state.clone(), group.members.len());
    GroupSample { kind: type_of(group), state, members, ..GroupSample::default() }
}

async fn position(admin: &Admin, group: &GroupDescription) -> GroupSample {
    let mut sample = described(group);
    let committed = match sample.kind {
        GroupType::Share => share_offsets::list(admin, &group.id).await.map(|shared| {
            sample.shared = shared;
            sample.shared.iter().filter_map(|(at, it)| Some((at.clone(), it.start?))).collect()
        }),
        _ => admin.group_offsets(&group.id).await,
    };
    match committed {
        Ok(committed) => GroupSample { committed, ..sample },
        Err(error) => GroupSample { error: Some(error), ..sample },
    }
}

/// Returns the topics for which a group has a committed offset or an assignment.
fn consumed(group: &GroupDescription, sample: &GroupSample) -> BTreeSet<TopicName> {
    let assigned = group.members.iter().flat_map(|member| &member.assignment);
    let known = assigned.chain(sample.committed.keys()).chain(sample.shared.keys());
    known.map(|at| TopicName::clone(&at.topic)).collect()
}

/// Looks up an offset of each partition, and omits those whose leader does not report it.
pub async fn offsets(
    admin: &Admin,
    partitions: impl Iterator<Item = &TopicPartition>,
    which: OffsetSpec,
) -> Result<Offsets, ClientError> {
    offsets_with(admin, partitions, which, IsolationLevel::ReadUncommitted).await
}

/// Like [`offsets`], for the last stable offsets.
pub async fn stable_offsets(
    admin: &Admin,
    partitions: impl Iterator<Item = &TopicPartition>,
) -> Result<Offsets, ClientError> {
    offsets_with(admin, partitions, OffsetSpec::Latest, IsolationLevel::ReadCommitted).await
}

async fn offsets_with(
    admin: &Admin,
    partitions: impl Iterator<Item = &TopicPartition>,
    which: OffsetSpec,
    isolation: IsolationLevel,
) -> Result<Offsets, ClientError> {
    let wanted = pages(&partitions.map(|at| (at.clone(), which)).collect());
    let mut all = Offsets::new();
    for page in join_all(wanted.iter().map(|page| admin.offsets_with(page, isolation))).await {
        all.extend(page?.into_iter().filter_map(|(at, found)| Some((at, found.ok()??.offset))));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use ottla_client::admin::Node;

    use super::*;

    /// The number of groups in each page, and whether it fetches all log ends.
    fn page_sizes(groups: usize, partitions: usize) -> Vec<(usize, bool)> {
        let group = GroupDescription {
            id: String::new(),
            is_consumer: false,
            state: String::new(),
            protocol_type: String::new(),
            assignor: String::new(),
            epoch: None,
            target_epoch: None,
            coordinator: Node { id: -1, host: String::new(), port: 0 },
            members: Vec::new(),
        };
        let mut topic = MetadataResponseTopic::default();
        topic.partitions.resize_with(partitions, Default::default);
        let (groups, topics, down) = (&vec![group; groups], &[topic], &BTreeSet::new());
        let mut pages = LagQuery { groups, topics, down, all_ends: true }.pages();
        std::iter::from_fn(|| pages.split_off()).map(|it| (it.groups.len(), it.all_ends)).collect()
    }

    #[test]
    fn pages_cover_all_groups_and_are_smaller_for_wide_topics() {
        assert_eq!(page_sizes(0, 0), [(0, true)]);
        assert_eq!(page_sizes(400, 50), [(200, true), (200, false)]);
        assert_eq!(page_sizes(45, 1_000), [(20, true), (20, false), (5, false)]);
    }
}
