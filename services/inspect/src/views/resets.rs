//! Offset resets in two steps, so that exactly the previewed offsets are committed.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use ottla_client::admin::{OffsetSpec, Refusal};
use ottla_wire::base::{Offset, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::topics::partitions_of;
use super::{Int64, Viewer, all_accepted};
use crate::groups::{GroupType, type_of};
use crate::{Error, share_offsets};

/// Which offsets to move, and where.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetRequest {
    /// By default, every topic in which the group has an offset.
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
    Timestamp(Int64),
}

/// Offsets to commit.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewOffsets {
    offsets: Vec<NewOffset>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewOffset {
    topic: String,
    partition: i32,
    offset: Int64,
    /// The committed offset at the time of the preview; ignored in a request.
    current: Option<Int64>,
}

impl Viewer {
    /// Computes the offsets of a reset, within the range of each log. Changes nothing.
    pub async fn plan_reset(
        &self,
        group: &str,
        request: &ResetRequest,
    ) -> Result<NewOffsets, Error> {
        let committed = match self.describe_group(group).await.map(|it| type_of(&it)) {
            Ok(GroupType::Share) => {
                let all = share_offsets::list(&self.admin, group).await?.into_iter();
                all.filter_map(|(at, it)| Some((at, it.start?))).collect()
            }
            _ => self.admin.group_offsets(group).await?,
        };
        let partitions = self.reset_scope(request, &committed).await?;
        let starts = self.required_offsets(&partitions, OffsetSpec::Earliest).await?;
        let ends = self.required_offsets(&partitions, OffsetSpec::Latest).await?;
        let mut timed = BTreeMap::new();
        if let ResetTarget::Timestamp(Int64(ms)) = request.to {
            // Negative timestamps have other meanings in ListOffsets.
            timed = self.required_offsets(&partitions, OffsetSpec::At(ms.max(0))).await?;
        }
        let offsets = partitions.iter().filter_map(|at| {
            let (start, end, current) = (*starts.get(at)?, *ends.get(at)?, committed.get(at));
            let wanted = match request.to {
                ResetTarget::Earliest => start,
                ResetTarget::Latest => end,
                ResetTarget::Offset(offset) => offset.0,
                ResetTarget::Shift(by) => current?.0.saturating_add(by.0),
                ResetTarget::Timestamp(_) => timed.get(at).copied().unwrap_or(end),
            };
            Some(NewOffset {
                topic: at.topic.to_string(),
                partition: at.partition,
                offset: Int64(wanted.max(start).min(end)),
                current: current.map(Int64::from),
            })
        });
        Ok(NewOffsets { offsets: offsets.collect() })
    }

    /// Commits offsets for a group without members, which need not exist yet.
    pub async fn commit_offsets(&self, group: &str, new: &NewOffsets) -> Result<(), Error> {
        let found = self.describe_group(group).await;
        if found.as_ref().is_ok_and(|it| !it.members.is_empty()) {
            let message = Some(format!("stop the members of {group} before a reset"));
            return Err(Refusal { error: ResponseError::NonEmptyGroup, message }.into());
        }
        if new.offsets.iter().any(|it| it.offset.0 < 0) {
            return Err(Error::Invalid("an offset cannot be negative".to_owned()));
        }
        let each = new.offsets.iter();
        let each =
            each.map(|it| (TopicPartition::new(&*it.topic, it.partition), Offset(it.offset.0)));
        let offsets: BTreeMap<_, _> = each.collect();
        // The commit would retry a partition that does not exist, and change the others.
        self.required_offsets(&Vec::from_iter(offsets.keys().cloned()), OffsetSpec::Latest).await?;
        if found.is_ok_and(|it| type_of(&it) == GroupType::Share) {
            return all_accepted(share_offsets::alter(&self.admin, group, &offsets).await??);
        }
        all_accepted(self.admin.alter_group_offsets(group, &offsets).await?)
    }

    async fn reset_scope(
        &self,
        request: &ResetRequest,
        committed: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Vec<TopicPartition>, Error> {
        let topics: BTreeSet<&str> = match &request.topic {
            Some(topic) => [topic.as_str()].into(),
            None => committed.keys().map(|at| &*at.topic).collect(),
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

    /// Looks up offsets, and fails if any leader does not respond.
    async fn required_offsets(
        &self,
        partitions: &[TopicPartition],
        which: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, i64>, Error> {
        let wanted = partitions.iter().map(|at| (at.clone(), which)).collect();
        let mut offsets = BTreeMap::new();
        for (at, found) in self.admin.offsets(&wanted).await? {
            offsets.extend(found?.map(|it| (at, it.offset.0)));
        }
        Ok(offsets)
    }
}
