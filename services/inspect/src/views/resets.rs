//! Moves a group, a queue or a sink in two steps, so that exactly the previewed offsets are
//! committed, and only from the previewed positions.
//!
//! A queue's position is its oldest unfinished job, which may be a delayed one far behind the
//! others. A reset that repeats finished jobs is meant to go back, so it skips no unfinished one.
//! Its state also calls the markers and aborted records in its backlog finished, so only the log
//! tells whether a job is repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use kafka_protocol::error::ResponseError;
use ottla_client::IsolationLevel;
use ottla_client::admin::{OffsetSpec, ResourceKind};
use ottla_coordinator::share_state::Progress;
use ottla_wire::base::{Offset, TopicPartition};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use super::topics::partitions_of;
use super::{Int64, Viewer, all_accepted};
use crate::fetch::{ANY_TIME, first_record, search_all};
use crate::groups::{GroupType, type_of};
use crate::resets::{self, Planned, Target};
use crate::waiting_jobs::visible;
use crate::{Error, queues, share_offsets};

/// Which offsets to move, and where.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetRequest {
    /// By default, every topic in which a group has an offset, or that a sink reads.
    topic: Option<String>,
    /// By default, all partitions.
    partitions: Option<BTreeSet<i32>>,
    to: ResetTarget,
}

#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ResetTarget {
    Earliest,
    Latest,
    Offset(Int64),
    /// Relative to the committed offset. Partitions without one are left out.
    Shift(Int64),
    /// The first record at or after this time in milliseconds, or else the end.
    #[serde(deserialize_with = "crate::spelled::required_time")]
    Timestamp(Int64),
}

/// Offsets to commit.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewOffsets {
    /// One for each partition.
    pub offsets: Vec<NewOffset>,
    /// Why they cannot be committed now; ignored in a request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
}

/// The old and the new position in one partition.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewOffset {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The next offset to read.
    pub offset: Int64,
    /// The position in the preview, or null for none. A request that has this field is refused
    /// unless it still holds.
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<Int64>)]
    current: Option<Previewed>,
    /// The number of finished offsets that are read again. It is checked like `current`.
    pub repeated: Option<i64>,
    /// The number of unfinished offsets that are passed over; ignored in a request.
    pub skipped: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
struct Previewed(Option<Int64>);

/// Tells null from a missing field.
fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Previewed>, D::Error> {
    Option::deserialize(from).map(|it| Some(Previewed(it)))
}

fn goes_back(offsets: &[NewOffset]) -> bool {
    offsets.iter().any(|it| it.repeated > Some(0))
}

fn by_partition(offsets: &[NewOffset]) -> BTreeMap<TopicPartition, Offset> {
    offsets.iter().map(|it| (it.at(), Offset(it.offset.0))).collect()
}

impl NewOffset {
    /// The position in the preview.
    pub fn current(&self) -> Option<i64> {
        Some(self.current?.0?.0)
    }

    fn at(&self) -> TopicPartition {
        TopicPartition::new(&*self.topic, self.partition)
    }
}

/// What has the positions.
#[derive(Debug, PartialEq, Eq)]
pub enum Reader {
    /// A group that does not exist yet.
    Absent,
    /// A classic, consumer or streams group.
    Group,
    /// A share group.
    Queue {
        /// Its state after each position, if the brokers tell that.
        progress: BTreeMap<TopicPartition, Progress>,
        /// Whether aborted records are jobs.
        isolation: IsolationLevel,
    },
    /// A sink, with the topics that it reads.
    Sink(BTreeSet<String>),
}

/// Where a group, a queue or a sink would resume.
#[derive(Debug)]
pub struct Positions {
    /// Which of those it is.
    pub reader: Reader,
    /// The next offset of each partition that has one.
    pub offsets: BTreeMap<TopicPartition, Offset>,
    /// Why it cannot be moved now.
    pub obstacle: Option<String>,
}

impl Positions {
    fn progress(&self, at: &TopicPartition) -> Option<&Progress> {
        if let Reader::Queue { progress, .. } = &self.reader { progress.get(at) } else { None }
    }

    /// The finished offsets among `within`, in ascending order.
    fn finished(&self, at: &TopicPartition, within: Range<i64>) -> Vec<Range<i64>> {
        let earlier = self.offsets.get(at).map(|position| 0..position.0);
        let later = self.progress(at).into_iter().flat_map(Progress::finished);
        let all = earlier.into_iter().chain(later);
        let all = all.map(|it| it.start.max(within.start)..it.end.min(within.end));
        all.filter(|it| !it.is_empty()).collect()
    }

    fn check_topic(&self, topic: &str) -> Result<(), Error> {
        match &self.reader {
            Reader::Sink(topics) if !topics.contains(topic) => {
                Err(Error::NotFound(format!("the sink reads no topic {topic}")))
            }
            _ => Ok(()),
        }
    }
}

impl Viewer {
    /// The positions of a group of any type, which need not exist yet.
    pub async fn positions(&self, group: &str) -> Result<Positions, Error> {
        let found = match self.describe_group(group).await {
            Err(Error::NotFound(_)) => None,
            Err(Error::Refused(it)) if it.error == ResponseError::GroupIdNotFound => None,
            found => Some(found?),
        };
        let (reader, offsets) = match &found {
            Some(it) if type_of(it) == GroupType::Share => {
                let all = share_offsets::list_with_progress(&self.admin, group).await?;
                let starts =
                    all.iter().filter_map(|(at, it)| Some((at.clone(), it.start?))).collect();
                let progress = all.into_iter().filter_map(|(at, it)| Some((at, it.progress?)));
                (self.queue_reader(group, progress.collect()).await?, starts)
            }
            Some(_) => (Reader::Group, self.admin.group_offsets(group).await?),
            None if queues::awaits_first_worker(&self.admin, group).await? => {
                (self.queue_reader(group, BTreeMap::new()).await?, BTreeMap::new())
            }
            None => (Reader::Absent, BTreeMap::new()),
        };
        let has_members = found.is_some_and(|it| !it.members.is_empty());
        let obstacle = has_members.then(|| format!("stop the members of {group} before a reset"));
        Ok(Positions { reader, offsets, obstacle })
    }

    async fn queue_reader(
        &self,
        group: &str,
        progress: BTreeMap<TopicPartition, Progress>,
    ) -> Result<Reader, Error> {
        let settings = queues::own_settings(&self.admin, ResourceKind::Group, group).await;
        // If the settings are hidden, an aborted record counts as a job, which skips less.
        let settings = visible(settings)?.unwrap_or_default();
        let isolation = match settings.get("share.isolation.level").map(String::as_str) {
            Some("read_committed") => IsolationLevel::ReadCommitted,
            _ => IsolationLevel::ReadUncommitted,
        };
        Ok(Reader::Queue { progress, isolation })
    }

    /// The number of finished offsets among `within`. A queue has none unless one is a job's.
    async fn count_finished(
        &self,
        from: &Positions,
        at: &TopicPartition,
        within: Range<i64>,
    ) -> Result<i64, Error> {
        let ranges = from.finished(at, within);
        if let Reader::Queue { isolation, .. } = from.reader
            && first_record(&self.admin, at, &ranges, ANY_TIME, isolation).await?.is_none()
        {
            return Ok(0);
        }
        Ok(ranges.iter().map(|it| it.end - it.start).sum())
    }

    /// Compares each of the `new` offsets with the present position, in their order.
    async fn compare(
        &self,
        from: &Positions,
        new: Vec<(TopicPartition, i64)>,
    ) -> Result<Vec<NewOffset>, Error> {
        let rows = new.into_iter().map(|(at, offset)| async move {
            let position = from.offsets.get(&at);
            let (mut repeated, mut skipped) = (None, None);
            if let Some(&Offset(old)) = position {
                repeated = Some(self.count_finished(from, &at, offset..i64::MAX).await?);
                let finished = self.count_finished(from, &at, old..offset).await?;
                skipped = Some((offset - old).max(0) - finished);
            }
            Ok::<_, Error>(NewOffset {
                topic: at.topic.to_string(),
                partition: at.partition,
                offset: Int64(offset),
                current: Some(Previewed(position.map(Int64::from))),
                repeated,
                skipped,
            })
        });
        search_all(Vec::from_iter(rows)).await
    }

    /// Computes the offsets of a reset, within the range of each log. Changes nothing.
    pub async fn plan_reset(
        &self,
        from: &Positions,
        request: &ResetRequest,
    ) -> Result<NewOffsets, Error> {
        let committed = &from.offsets;
        let partitions = self.reset_scope(request, from).await?;
        let targets = partitions.into_iter().filter_map(|at| {
            let target = match request.to {
                ResetTarget::Earliest => Target::Earliest,
                ResetTarget::Latest => Target::Latest,
                ResetTarget::Offset(offset) => Target::Offset(offset.0),
                ResetTarget::Shift(by) => Target::shifted(*committed.get(&at)?, by.0),
                ResetTarget::Timestamp(ms) => Target::Timestamp(ms.0),
            };
            Some((at, target))
        });
        let planned = resets::plan(&self.admin, targets.collect()).await?;
        let mut new = BTreeMap::from_iter(planned.into_iter().map(|it| (it.partition, it.offset)));
        if let ResetTarget::Timestamp(ms) = request.to {
            let ends = new.keys().map(|at| (at, OffsetSpec::Latest));
            let ends = resets::look_up(&self.admin, ends).await?;
            new = resets::pass_markers(&self.admin, new, &ends, ms.0).await?;
        }
        let mut offsets = self.compare(from, new.into_iter().collect()).await?;
        if goes_back(&offsets) {
            for it in offsets.iter_mut().filter(|it| from.progress(&it.at()).is_some()) {
                it.skipped = Some(0);
            }
        }
        Ok(NewOffsets { offsets, obstacle: from.obstacle.clone() })
    }

    /// Returns the offsets of `new`, if they can be committed and their preview still holds.
    pub async fn check_reset(
        &self,
        from: &Positions,
        new: &NewOffsets,
    ) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        Ok(by_partition(&self.checked(from, new).await?))
    }

    /// Checks `new`, and returns what it does to the present positions.
    async fn checked(&self, from: &Positions, new: &NewOffsets) -> Result<Vec<NewOffset>, Error> {
        if let Some(obstacle) = &from.obstacle {
            return Err(Error::Conflict(obstacle.clone()));
        }
        if new.offsets.iter().any(|it| it.offset.0 < 0) {
            return Err(Error::Invalid("an offset cannot be negative".to_owned()));
        }
        new.offsets.iter().try_for_each(|it| from.check_topic(&it.topic))?;
        // This also finds a partition that does not exist. A commit would retry it, and change the
        // others.
        let targets = new.offsets.iter().map(|it| (it.at(), Target::Offset(it.offset.0)));
        let planned = resets::plan(&self.admin, targets.collect()).await?;
        let offsets = new.offsets.iter().map(|it| (it.at(), it.offset.0)).collect();
        let actual = self.compare(from, offsets).await?;
        for ((wanted, planned), actual) in new.offsets.iter().zip(planned).zip(&actual) {
            let Some(Previewed(previewed)) = wanted.current else { continue };
            let Planned { partition, adjustment, .. } = planned;
            let (current, repeated) = (actual.current().map(Int64), actual.repeated);
            let holds =
                current == previewed && wanted.repeated.is_none_or(|it| repeated == Some(it));
            // A confirmation may be repeated.
            let is_applied = current == Some(wanted.offset) && repeated == Some(0);
            if !holds && !is_applied {
                return Err(Error::outdated(format!("the position in {partition} has moved")));
            }
            if adjustment.is_some() {
                let offset = wanted.offset.0;
                return Err(Error::outdated(format!("{partition} has lost offset {offset}")));
            }
        }
        Ok(actual)
    }

    /// Moves a group without members, whose positions are `from`.
    pub async fn reset_group(
        &self,
        group: &str,
        from: &Positions,
        new: &NewOffsets,
    ) -> Result<(), Error> {
        let actual = self.checked(from, new).await?;
        let offsets = by_partition(&actual);
        if !matches!(from.reader, Reader::Queue { .. }) {
            return all_accepted(self.admin.reset_group_offsets(group, &offsets).await?);
        }
        // Once a reset is applied in part, only its preview may still show that it goes back.
        let keeps_earlier_jobs = goes_back(&actual) || goes_back(&new.offsets);
        let states = offsets.into_iter().map(|(at, offset)| {
            let kept = from.progress(&at).filter(|_| keeps_earlier_jobs);
            (at, kept.map_or_else(|| Progress::new(offset, []), |it| it.below(offset)))
        });
        all_accepted(share_offsets::replace(&self.admin, group, &states.collect()).await??)
    }

    async fn reset_scope(
        &self,
        request: &ResetRequest,
        from: &Positions,
    ) -> Result<Vec<TopicPartition>, Error> {
        let topics: BTreeSet<&str> = match (&request.topic, &from.reader) {
            (Some(topic), _) => from.check_topic(topic).map(|()| [topic.as_str()].into())?,
            (None, Reader::Sink(topics)) => topics.iter().map(String::as_str).collect(),
            (None, _) => from.offsets.keys().map(|at| &*at.topic).collect(),
        };
        let mut all = Vec::new();
        for topic in topics {
            all.extend(partitions_of(&self.metadata(topic).await?));
        }
        if let Some(wanted) = &request.partitions {
            let existing = all.iter().map(|at| at.partition).collect();
            if let Some(index) = wanted.difference(&existing).next() {
                return Err(Error::NotFound(format!("there is no partition {index}")));
            }
            all.retain(|at| wanted.contains(&at.partition));
        }
        all.sort_unstable();
        Ok(all)
    }
}
