//! Measures the lag of consumer groups through a client, for `groups`, `top` and `doctor`.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::admin::{GroupDescription, OffsetSpec};
use ottla_client::{Admin, ClientError};
use ottla_coordinator::group::{Lag, LagOffsets};
use ottla_wire::base::{Offset, TopicName, TopicPartition};

/// A group's position at one moment.
#[derive(Clone, Debug, Default)]
pub struct GroupSample {
    /// The group state, such as `Stable`.
    pub state: String,
    /// The number of members.
    pub members: usize,
    /// The committed offsets.
    pub committed: BTreeMap<TopicPartition, Offset>,
    /// The lag in all topics for which the group has a committed offset or an assignment.
    pub lag: Lag,
    /// Why the committed offsets could not be fetched.
    pub error: Option<ClientError>,
}

/// The positions of groups, and the log ends that their lag was measured against.
#[derive(Clone, Debug, Default)]
pub struct LagSample {
    /// The groups, by id.
    pub groups: BTreeMap<String, GroupSample>,
    /// The high watermarks that the leaders reported.
    pub ends: BTreeMap<TopicPartition, Offset>,
}

/// What to measure.
#[derive(Debug)]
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

impl LagQuery<'_> {
    /// Fetches the committed offsets and then the log ends. In the other order, a commit made in
    /// between would seem to lie beyond the end of the log.
    ///
    /// # Errors
    /// The client is closed. Offsets that cannot be fetched make the lag unknown instead.
    pub async fn measure(&self, admin: &Admin) -> Result<LagSample, ClientError> {
        let samples = join_all(self.groups.iter().map(|group| position(admin, group))).await;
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
        let ends = offsets(admin, led.iter(), OffsetSpec::Latest).await?;
        let covered: Vec<Vec<&TopicPartition>> = consumed
            .iter()
            .map(|topics| topics.iter().filter_map(|it| partitions.get(it)).flatten().collect())
            .collect();
        let uncommitted = samples.iter().zip(&covered).flat_map(|(sample, covered)| {
            covered.iter().copied().filter(|at| !sample.committed.contains_key(at))
        });
        let uncommitted = uncommitted.filter(|at| ends.get(at).is_some_and(|end| end.0 > 0));
        let starts = offsets(admin, uncommitted, OffsetSpec::Earliest).await?;
        let mut groups = BTreeMap::new();
        for ((group, mut sample), covered) in self.groups.iter().zip(samples).zip(covered) {
            let lag = |at: &&TopicPartition| {
                let [committed, start, end] =
                    [&sample.committed, &starts, &ends].map(|offsets| offsets.get(*at).copied());
                Lag::of(LagOffsets { committed, start, end })
            };
            let is_unknown = covered.is_empty() || sample.error.is_some();
            sample.lag = if is_unknown { Lag::UNKNOWN } else { covered.iter().map(lag).sum() };
            groups.insert(group.id.clone(), sample);
        }
        Ok(LagSample { groups, ends })
    }
}

async fn position(admin: &Admin, group: &GroupDescription) -> GroupSample {
    let (state, members) = (group.state.clone(), group.members.len());
    let sample = GroupSample { state, members, ..GroupSample::default() };
    match admin.group_offsets(&group.id).await {
        Ok(committed) => GroupSample { committed, ..sample },
        Err(error) => GroupSample { error: Some(error), ..sample },
    }
}

/// Returns the topics for which a group has a committed offset or an assignment.
fn consumed(group: &GroupDescription, sample: &GroupSample) -> BTreeSet<TopicName> {
    let assigned = group.members.iter().flat_map(|member| &member.assignment);
    assigned.chain(sample.committed.keys()).map(|at| TopicName::clone(&at.topic)).collect()
}

/// Looks up an offset of each partition, and omits those whose leader does not report it.
async fn offsets(
    admin: &Admin,
    partitions: impl Iterator<Item = &TopicPartition>,
    which: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
    let found = admin.offsets(&partitions.map(|at| (at.clone(), which)).collect()).await?;
    Ok(found.into_iter().filter_map(|(at, found)| Some((at, found.ok()??.offset))).collect())
}
