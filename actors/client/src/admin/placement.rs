//! Admin calls for reassignments, leader elections and the controller quorum.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AlterPartitionReassignmentsRequest, DescribeQuorumRequest,
    DescribeQuorumResponse, ElectLeadersRequest, ListPartitionReassignmentsRequest,
    RemoveRaftVoterRequest,
};
use ottla_wire::base::{TopicName, TopicPartition};
use uuid::Uuid;

use super::describe::{Reassignment, parse_reassignments};
use super::{Admin, Refusal, text};
use crate::{ClientError, Route};

/// The timeout sent to the brokers for completing an operation.
const OPERATION_TIMEOUT_MS: i32 = 30_000;

/// The result for each partition.
type Results = Vec<(TopicPartition, Result<(), Refusal>)>;

fn by_topic<'a, T>(
    all: impl IntoIterator<Item = (&'a TopicPartition, T)>,
) -> BTreeMap<TopicName, Vec<(i32, T)>> {
    let mut topics: BTreeMap<TopicName, Vec<(i32, T)>> = BTreeMap::new();
    for (at, what) in all {
        topics.entry(TopicName::clone(&at.topic)).or_default().push((at.partition, what));
    }
    topics
}

impl Admin {
    /// Reassigns partitions to the given brokers, the preferred leader first. `None` cancels a
    /// reassignment in progress. With `keeps_count`, the replication factor must not change.
    ///
    /// # Errors
    /// No response was received, the whole request was rejected, or the broker is too old for the
    /// chosen option.
    pub async fn reassign(
        &self,
        targets: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
        keeps_count: bool,
    ) -> Result<Results, ClientError> {
        let topics = by_topic(targets).into_iter().map(|(name, partitions)| {
            let partitions = partitions.into_iter().map(|(index, brokers)| {
                let brokers = brokers.as_ref();
                let brokers = brokers.map(|all| all.iter().map(|id| (*id).into()).collect());
                ReassignablePartition::default().with_partition_index(index).with_replicas(brokers)
            });
            ReassignableTopic::default()
                .with_name(text(&name).into())
                .with_partitions(partitions.collect())
        });
        let topics: Vec<_> = topics.collect();
        let request = AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(OPERATION_TIMEOUT_MS)
            .with_topics(topics)
            .with_allow_replication_factor_change(!keeps_count);
        // Version 0 always allows the replication factor to change.
        let versions = i16::from(keeps_count)..=i16::MAX;
        let build = move |_| request.clone();
        let response =
            self.request_within(Route::Controller, versions, build, |it| it.error_code).await?;
        ClientError::check(response.error_code)?;
        let results = response.responses.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| {
                let at = TopicPartition::new(topic.name.as_str(), it.partition_index);
                (at, Refusal::check(it.error_code, it.error_message.as_ref()))
            })
        });
        Ok(results.collect())
    }

    /// Lists all reassignments in progress.
    ///
    /// # Errors
    /// No response was received, or the response carries an error.
    pub async fn all_reassignments(&self) -> Result<Vec<Reassignment>, ClientError> {
        let request = ListPartitionReassignmentsRequest::default()
            .with_timeout_ms(OPERATION_TIMEOUT_MS)
            .with_topics(None);
        let response = self.ask(Route::Controller, request).await?;
        ClientError::check(response.error_code)?;
        Ok(parse_reassignments(&response))
    }

    /// Elects the preferred leaders of partitions, or with `unclean` any live replica. `None`
    /// selects all partitions.
    ///
    /// # Errors
    /// No response was received, the whole request was rejected, or the broker is too old for the
    /// chosen option.
    pub async fn elect_leaders(
        &self,
        partitions: Option<&[TopicPartition]>,
        unclean: bool,
    ) -> Result<Results, ClientError> {
        let named = partitions.map(|all| by_topic(all.iter().map(|at| (at, ()))));
        let named = named.map(|topics| {
            let topics = topics.into_iter().map(|(name, partitions)| {
                TopicPartitions::default()
                    .with_topic(text(&name).into())
                    .with_partitions(partitions.into_iter().map(|(index, ())| index).collect())
            });
            topics.collect::<Vec<_>>()
        });
        let request = ElectLeadersRequest::default()
            .with_timeout_ms(OPERATION_TIMEOUT_MS)
            .with_topic_partitions(named)
            .with_election_type(i8::from(unclean));
        // Version 0 supports only preferred leader elections.
        let versions = i16::from(unclean)..=i16::MAX;
        let build = move |_| request.clone();
        let response =
            self.request_within(Route::Controller, versions, build, |it| it.error_code).await?;
        ClientError::check(response.error_code)?;
        let results = response.replica_election_results.iter().flat_map(|topic| {
            topic.partition_result.iter().map(|it| {
                let at = TopicPartition::new(topic.topic.as_str(), it.partition_id);
                (at, Refusal::check(it.error_code, it.error_message.as_ref()))
            })
        });
        Ok(results.collect())
    }

    /// Describes the controller quorum: its members and their replication progress.
    ///
    /// # Errors
    /// No response was received, or the response carries an error.
    pub async fn describe_quorum(&self) -> Result<DescribeQuorumResponse, ClientError> {
        let topic = TopicData::default()
            .with_topic_name(text("__cluster_metadata").into())
            .with_partitions(vec![PartitionData::default().with_partition_index(0)]);
        let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
        let response = self.ask(Route::Any, request).await?;
        ClientError::check(response.error_code)?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        for partition in partitions {
            ClientError::check(partition.error_code)?;
        }
        Ok(response)
    }

    /// Promotes an observer to a voter of the controller quorum (KIP-853).
    ///
    /// # Errors
    /// No response was received. The inner error is the controller's rejection.
    pub async fn add_voter(
        &self,
        id: i32,
        directory: Uuid,
    ) -> Result<Result<(), Refusal>, ClientError> {
        let request = AddRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_timeout_ms(OPERATION_TIMEOUT_MS)
            .with_voter_id(id)
            .with_voter_directory_id(directory);
        let response = self.ask(Route::Any, request).await?;
        Ok(Refusal::check(response.error_code, response.error_message.as_ref()))
    }

    /// Removes a voter from the controller quorum (KIP-853).
    ///
    /// # Errors
    /// No response was received. The inner error is the controller's rejection.
    pub async fn remove_voter(
        &self,
        id: i32,
        directory: Uuid,
    ) -> Result<Result<(), Refusal>, ClientError> {
        let request = RemoveRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_voter_id(id)
            .with_voter_directory_id(directory);
        let response = self.ask(Route::Any, request).await?;
        Ok(Refusal::check(response.error_code, response.error_message.as_ref()))
    }
}
