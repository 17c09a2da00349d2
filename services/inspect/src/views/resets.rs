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
use crate::resets::{self, Target};
use crate::{Error, queues, share_offsets};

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
    #[serde(deserialize_with = "crate::spelled::required_time")]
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
        let offsets = planned.iter().map(|it| NewOffset {
            topic: it.partition.topic.to_string(),
            partition: it.partition.partition,
            offset: Int64(it.offset),
            current: committed.get(&it.partition).map(Int64::from),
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
        resets::look_up(&self.admin, offsets.keys().map(|at| (at, OffsetSpec::Latest))).await?;
        if found.is_ok_and(|it| type_of(&it) == GroupType::Share)
            || queues::awaits_first_worker(&self.admin, group).await?
        {
            return all_accepted(share_offsets::alter(&self.admin, group, &offsets).await??);
        }
        all_accepted(self.admin.reset_group_offsets(group, &offsets).await?)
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
}
