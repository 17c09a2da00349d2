//! Admin calls for committed offsets, sent to the group coordinator.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest, OffsetFetchResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::{Offset, TopicPartition};

use super::calls::group_by_topic;
use super::{Admin, Refusal, text};
use crate::consumer::OffsetAndMetadata;
use crate::{ClientError, Route};

/// A group's committed offset for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// The leader epoch in which the record before `offset` was written, if the commit named it.
    pub leader_epoch: Option<i32>,
    /// The metadata string committed with the offset.
    pub metadata: String,
}

/// The result for each partition, in request order.
type Results = Vec<(TopicPartition, Result<(), Refusal>)>;

impl Admin {
    /// Returns all committed offsets of a group.
    ///
    /// # Errors
    /// The coordinator did not respond, or responded with a non-retriable error.
    pub async fn group_offsets(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        let committed = self.committed_offsets(group).await?;
        Ok(committed.into_iter().map(|(partition, found)| (partition, found.offset)).collect())
    }

    /// Returns all committed offsets of a group, with their leader epochs and metadata.
    ///
    /// # Errors
    /// The coordinator did not respond, or responded with a non-retriable error.
    pub async fn committed_offsets(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
        let id = text(group);
        let build = move |version: i16| match version {
            0..8 => {
                OffsetFetchRequest::default().with_group_id(id.clone().into()).with_topics(None)
            }
            _ => {
                let group = OffsetFetchRequestGroup::default()
                    .with_group_id(id.clone().into())
                    .with_topics(None);
                OffsetFetchRequest::default().with_groups(vec![group])
            }
        };
        let code = |response: &OffsetFetchResponse| {
            response.groups.first().map_or(response.error_code, |group| group.error_code)
        };
        let response =
            self.request_with(Route::Coordinator(group.to_owned()), i16::MAX, build, code).await?;
        ClientError::check(code(&response))?;
        Ok(committed(&response))
    }

    /// Commits offsets on behalf of a group that has no active members.
    ///
    /// # Errors
    /// The coordinator did not respond, or the response could not be decoded.
    pub async fn alter_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Results, ClientError> {
        self.commit_for(group, offsets, &BTreeMap::new()).await
    }

    /// Like [`Self::alter_group_offsets`], for an operator's reset: the jobs that the cleaner has
    /// dropped so far are no gap for the group. The partitions must have leaders.
    #[doc(hidden)]
    pub async fn reset_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Results, ClientError> {
        // The commit reports a missing topic or right in Kafka's terms.
        let ends = self.dropped_ends(offsets.keys().cloned().collect()).await.unwrap_or_default();
        self.commit_for(group, offsets, &ends).await
    }

    async fn commit_for(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
        accepted_ends: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Results, ClientError> {
        let partitions: Vec<TopicPartition> = offsets.keys().cloned().collect();
        let topics = group_by_topic(&partitions).into_iter().map(|(name, partitions)| {
            let partitions = partitions.into_iter().filter_map(|partition| {
                let mut at = OffsetAndMetadata::at(*offsets.get(partition)?);
                at.accept_dropped_jobs(accepted_ends.get(partition).copied().unwrap_or_default());
                let partition = OffsetCommitRequestPartition::default()
                    .with_partition_index(partition.partition)
                    .with_committed_offset(at.offset.0)
                    .with_committed_metadata(Some(StrBytes::from_string(at.metadata)));
                Some(partition)
            });
            OffsetCommitRequestTopic::default()
                .with_name(text(name).into())
                .with_partitions(partitions.collect())
        });
        let request = OffsetCommitRequest::default()
            .with_group_id(text(group).into())
            .with_generation_id_or_member_epoch(-1)
            .with_topics(topics.collect());
        // A retriable error concerns the coordinator, so every partition carries the same error
        // code and checking the first partition is enough.
        let code = |response: &OffsetCommitResponse| {
            let mut all = response.topics.iter().flat_map(|topic| &topic.partitions);
            all.next().map_or(0, |partition| partition.error_code)
        };
        let route = Route::Coordinator(group.to_owned());
        let response = self.request_with(route, i16::MAX, move |_| request.clone(), code).await?;
        let results = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|found| {
                let partition = TopicPartition::new(topic.name.as_str(), found.partition_index);
                (partition, Refusal::check(found.error_code, None))
            })
        });
        Ok(results.collect())
    }

    /// Deletes a group's committed offsets for partitions of topics that it does not consume.
    ///
    /// # Errors
    /// The coordinator did not respond, or rejected the whole request.
    pub async fn delete_group_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Results, ClientError> {
        let topics = group_by_topic(partitions).into_iter().map(|(name, partitions)| {
            let partitions = partitions.into_iter().map(|partition| {
                OffsetDeleteRequestPartition::default().with_partition_index(partition.partition)
            });
            OffsetDeleteRequestTopic::default()
                .with_name(text(name).into())
                .with_partitions(partitions.collect())
        });
        let request = OffsetDeleteRequest::default()
            .with_group_id(text(group).into())
            .with_topics(topics.collect());
        let code = |response: &OffsetDeleteResponse| response.error_code;
        let route = Route::Coordinator(group.to_owned());
        let response = self.request_with(route, i16::MAX, move |_| request.clone(), code).await?;
        ClientError::check(response.error_code)?;
        let results = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|found| {
                let partition = TopicPartition::new(topic.name.as_str(), found.partition_index);
                (partition, Refusal::check(found.error_code, None))
            })
        });
        Ok(results.collect())
    }
}

/// Extracts the committed offsets from a response in either layout: single-group or batched.
fn committed(response: &OffsetFetchResponse) -> BTreeMap<TopicPartition, CommittedOffset> {
    let mut offsets = BTreeMap::new();
    let mut add = |topic: &str, index: i32, code: i16, found: (i64, i32, Option<&StrBytes>)| {
        let (offset, epoch, metadata) = found;
        if offset < 0 || ResponseError::try_from_code(code).is_some() {
            return;
        }
        let committed = CommittedOffset {
            offset: Offset(offset),
            leader_epoch: (epoch >= 0).then_some(epoch),
            metadata: metadata.map(|text| text.as_str().to_owned()).unwrap_or_default(),
        };
        offsets.insert(TopicPartition::new(topic, index), committed);
    };
    for topic in &response.topics {
        for p in &topic.partitions {
            let found = (p.committed_offset, p.committed_leader_epoch, p.metadata.as_ref());
            add(topic.name.as_str(), p.partition_index, p.error_code, found);
        }
    }
    for topic in response.groups.iter().flat_map(|group| &group.topics) {
        for p in &topic.partitions {
            let found = (p.committed_offset, p.committed_leader_epoch, p.metadata.as_ref());
            add(topic.name.as_str(), p.partition_index, p.error_code, found);
        }
    }
    offsets
}
