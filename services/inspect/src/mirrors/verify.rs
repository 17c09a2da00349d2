//! Compares a mirror with its source, as a client of both clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::{StreamExt, stream};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataRequest;
use ottla_client::IsolationLevel::{self, ReadCommitted, ReadUncommitted};
use ottla_client::admin::{OffsetSpec, ResourceKind};
use ottla_client::{Admin, ClientError, Route};
use ottla_metadata::mirror::{Attention, DifferenceKind, MirrorState, MirrorStatus, TopicStatus};
use ottla_wire::base::{Offset, TopicPartition};
use serde::Serialize;

use super::compare::{Comparison, Reader};
use crate::{Error, counted};

const PARTITIONS_AT_ONCE: usize = 4;
const GROUPS_AT_ONCE: usize = 48;
/// How often a partition is begun again because retention has overtaken the comparison.
const MAX_RESTARTS: usize = 3;

/// The result of [`verify`].
#[derive(Debug, Default, Serialize)]
pub struct Verification {
    /// The number of partitions that were compared.
    pub partitions: usize,
    /// The number of equal records, including aborted ones.
    pub records: u64,
    /// The number of offsets that are not copied yet.
    pub lag: i64,
    /// The number of groups that have the same offsets on both sides.
    pub groups: usize,
    /// What differs or cannot be compared, with at most one entry for each partition.
    pub differences: Vec<String>,
    /// Differences that occur in normal operation.
    pub notes: Vec<String>,
}

/// Compares the topics and groups of `status`. Calls `on_partition` after each partition.
///
/// # Errors
/// A cluster cannot be described, or `source` is not the mirror's source.
pub async fn verify(
    source: &Admin,
    copy: &Admin,
    status: &MirrorStatus,
    on_partition: &mut dyn FnMut(),
) -> Result<Verification, Error> {
    let counts = partition_counts(source, status).await?;
    let compacted = compacted_topics([source, copy], &status.topics).await?;
    let mut result = Verification::default();
    add_known_differences(status, &mut result);
    let mut pairs = Vec::new();
    for TopicStatus { name, cut_over, partitions, .. } in &status.topics {
        let copied = cut_over.as_ref().map_or(partitions.len(), |it| it.end_offsets.len());
        let original = counts.get(name).copied().unwrap_or(0);
        if original != copied {
            let original = counted(original, "partition");
            result.differences.push(format!("{name}: {original} in the source, {copied} copied"));
        }
        pairs.extend((0..original.min(copied)).zip(0..).map(|(index, partition)| Pair {
            source,
            copy,
            partition: TopicPartition::new(name.as_str(), partition),
            is_compacted: compacted.contains(name),
            cut_over: cut_over.as_ref().and_then(|it| it.end_offsets.get(index).copied()),
        }));
    }
    let mut outcomes = stream::iter(&pairs)
        .map(|pair| async move { (&pair.partition, pair.verify().await) })
        .buffered(PARTITIONS_AT_ONCE);
    while let Some((at, outcome)) = outcomes.next().await {
        match outcome {
            Ok(outcome) => {
                result.partitions += 1;
                result.records += outcome.records;
                result.lag += outcome.lag;
                result.differences.extend(outcome.difference.map(|it| format!("{at}: {it}")));
                result.notes.extend(outcome.note.map(|it| format!("{at}: {it}")));
            }
            Err(error) => result.differences.push(format!("{at}: cannot be compared: {error}")),
        }
        on_partition();
    }
    compare_groups(source, copy, status, &mut result).await;
    Ok(result)
}

/// Adds what the mirror's own comparison has found.
fn add_known_differences(status: &MirrorStatus, result: &mut Verification) {
    for error in &status.errors {
        // A paused mirror is not expected to follow, and earlier releases report old errors.
        let is_difference = status.state == MirrorState::Running && status.differences.is_some();
        let list = if is_difference { &mut result.differences } else { &mut result.notes };
        list.push(format!("mirror {}: topics and groups may be missing: {error}", status.name));
    }
    for found in status.all_differences() {
        let is_difference = match found.kind {
            _ if found.attention == Attention::None => continue,
            // Both sides have the same open transactions.
            DifferenceKind::Transactions => false,
            // These settings are unknown, and may be equal.
            DifferenceKind::Settings => false,
            DifferenceKind::MissingRecords => found.is_obstacle(),
            _ => found.attention >= Attention::Warning,
        };
        let place = found.place.strip_prefix("topic ").unwrap_or(&found.place);
        let list = if is_difference { &mut result.differences } else { &mut result.notes };
        list.push(format!("{place}: {}", found.what));
    }
}

/// The partition count of each topic of the source.
async fn partition_counts(
    source: &Admin,
    status: &MirrorStatus,
) -> Result<BTreeMap<String, usize>, Error> {
    let metadata = source.ask(Route::Any, MetadataRequest::default().with_topics(None)).await;
    let metadata = metadata.map_err(|error| {
        Error::Unavailable(format!(
            "cannot read the source: {error}. This command connects to it too, so it may need \
             --from-config or --from"
        ))
    })?;
    let found = metadata.cluster_id.as_deref().unwrap_or_default();
    let expected = status.source_cluster_id.as_str();
    if found != expected {
        let what = format!("the source is the cluster {expected}, but {found} has responded");
        return Err(Error::Invalid(what));
    }
    let topics = metadata.topics.iter();
    Ok(topics.filter_map(|it| Some((it.name.as_ref()?.to_string(), it.partitions.len()))).collect())
}

/// The topics that either side compacts.
async fn compacted_topics(
    sides: [&Admin; 2],
    topics: &[TopicStatus],
) -> Result<BTreeSet<String>, Error> {
    let names: Vec<String> = topics.iter().map(|it| it.name.clone()).collect();
    let mut compacted = BTreeSet::new();
    for admin in sides {
        let configs = admin.describe_configs(ResourceKind::Topic, &names, false).await?;
        for (name, config) in names.iter().zip(configs) {
            let policy = config.into_iter().flatten().find(|it| it.name == "cleanup.policy");
            if policy.and_then(|it| it.value).is_some_and(|it| it.contains("compact")) {
                compacted.insert(name.clone());
            }
        }
    }
    Ok(compacted)
}

/// Compares the groups' offsets in the topics that are not promoted. Those of a running group
/// always differ, so that is only a note.
async fn compare_groups(
    source: &Admin,
    copy: &Admin,
    status: &MirrorStatus,
    result: &mut Verification,
) {
    let copies = status.topics.iter().filter(|it| it.state.is_copy());
    let topics: BTreeSet<&str> = copies.map(|it| it.name.as_str()).collect();
    let reads = status.groups.iter().map(|group| async move {
        (group, (source.group_offsets(group).await, copy.group_offsets(group).await))
    });
    let mut reads = stream::iter(reads).buffered(GROUPS_AT_ONCE);
    while let Some((group, both)) = reads.next().await {
        let (mut original, copied) = match both {
            (Ok(original), Ok(copied)) => (original, copied),
            (Err(error), _) | (_, Err(error)) => {
                result.notes.push(format!("group {group}: cannot be compared: {error}"));
                continue;
            }
        };
        original.retain(|at, _| topics.contains(&*at.topic));
        match original.iter().find(|(at, offset)| copied.get(*at) != Some(*offset)) {
            Some((at, offset)) => {
                let here = copied.get(at).map_or_else(|| "none".to_owned(), ToString::to_string);
                let note = format!("group {group}: offset {offset} of {at} there, {here} here");
                result.notes.push(note);
            }
            None => result.groups += usize::from(!original.is_empty()),
        }
    }
}

/// One partition in both clusters.
struct Pair<'a> {
    source: &'a Admin,
    copy: &'a Admin,
    partition: TopicPartition,
    is_compacted: bool,
    /// The offset at which the copy of a promoted topic ended.
    cut_over: Option<i64>,
}

#[derive(Default)]
struct Outcome {
    records: u64,
    lag: i64,
    difference: Option<String>,
    note: Option<String>,
}

impl Pair<'_> {
    async fn verify(&self) -> Result<Outcome, Error> {
        for _ in 0..MAX_RESTARTS {
            match self.attempt().await {
                Err(Error::Client(ClientError::Refused(ResponseError::OffsetOutOfRange))) => {}
                outcome => return outcome,
            }
        }
        self.attempt().await
    }

    async fn attempt(&self) -> Result<Outcome, Error> {
        // The copy is asked first, so that a source that grows meanwhile is never behind it.
        let copied = self.readable(self.copy, ReadUncommitted).await?;
        let original = self.readable(self.source, ReadUncommitted).await?;
        let start = original.start.max(copied.start);
        let end = self.cut_over.map_or(copied.end, Offset);
        let ends = format!("the source ends at offset {}, and the copy at {end}", original.end);
        if original.end < end {
            return Ok(Outcome { difference: Some(ends), ..Outcome::default() });
        }
        let Comparison { equal, mut difference, .. } =
            self.compare(ReadUncommitted, start..end).await?;
        // If each offset holds a record on both sides, there is no marker and no compaction.
        if difference.is_none() && i64::try_from(equal).is_ok_and(|it| it < end.0 - start.0) {
            difference = self.compare_committed(start..end).await?;
        }
        let lag = original.end.0 - end.0;
        if self.cut_over.is_some() && lag > 0 {
            difference.get_or_insert(ends);
        }
        let note = (original.start < start).then(|| {
            format!("the source starts at offset {}, and the copy at {start}", original.start)
        });
        Ok(Outcome { records: equal, lag, difference, note })
    }

    /// Returns the first difference that a `read_committed` consumer would see.
    async fn compare_committed(&self, mut range: Range<Offset>) -> Result<Option<String>, Error> {
        for side in [self.source, self.copy] {
            range.end = range.end.min(self.readable(side, ReadCommitted).await?.end);
        }
        let mut comparison = self.compare(ReadCommitted, range.clone()).await?;
        if let Some(difference) = &comparison.difference {
            return Ok(Some(format!("with read_committed, {difference}")));
        }
        for side in [self.source, self.copy] {
            if comparison.unmatched_key().is_some() {
                let later = range.end..self.readable(side, ReadCommitted).await?.end;
                let mut reader = Reader::new(side, &self.partition, ReadCommitted, later);
                while let Some(record) = reader.read().await? {
                    comparison.supersede(&record);
                }
            }
        }
        let unmatched = comparison.unmatched_key();
        Ok(unmatched.map(|at| format!("offset {at} is the last of its key on only one side")))
    }

    async fn compare(
        &self,
        isolation: IsolationLevel,
        range: Range<Offset>,
    ) -> Result<Comparison, Error> {
        let source = Reader::new(self.source, &self.partition, isolation, range.clone());
        let copy = Reader::new(self.copy, &self.partition, isolation, range);
        Comparison::run(source, copy, self.is_compacted).await
    }

    /// The offsets that a consumer can read from one side.
    async fn readable(
        &self,
        side: &Admin,
        isolation: IsolationLevel,
    ) -> Result<Range<Offset>, ClientError> {
        let offset = async |spec: OffsetSpec| -> Result<Offset, ClientError> {
            let wanted = BTreeMap::from([(self.partition.clone(), spec)]);
            let mut listed = side.offsets_with(&wanted, isolation).await?;
            let found = listed.remove(&self.partition).transpose()?.flatten();
            found.map(|it| it.offset).ok_or(ClientError::NotKnown)
        };
        Ok(offset(OffsetSpec::Earliest).await?..offset(OffsetSpec::Latest).await?)
    }
}
