//! The requests that a transactional producer sends to coordinators, and their Kafka form.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest,
    EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};
use ottla_wire::base::{ProducerEpoch, ProducerId, TopicName, TopicPartition};
use ottla_wire::codec::text;

use super::TransactionConfig;
use crate::ClientError;
use crate::consumer::Offsets;
use crate::machine::membership::Identity;

/// A producer id with its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdAndEpoch {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
}

/// A consumer group's offsets, to be committed as part of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupOffsets {
    /// The group id.
    pub group: String,
    /// The member that read the records. The coordinator rejects the offsets if the group has
    /// rebalanced since (KIP-447). `None` for a consumer whose partitions are assigned manually.
    pub member: Option<Identity>,
    /// The next offset to read in each partition.
    pub offsets: Offsets,
}

impl GroupOffsets {
    /// Creates offsets that belong to no member of the group.
    #[must_use]
    pub fn new(group: impl Into<String>, offsets: Offsets) -> Self {
        Self { group: group.into(), member: None, offsets }
    }

    /// Sets the member that read the records.
    #[must_use]
    pub fn with_member(mut self, member: Identity) -> Self {
        self.member = Some(member);
        self
    }
}

/// A request for the transaction coordinator, or with `CommitOffsets` for a group's coordinator.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Gets a producer id and epoch, or bumps the epoch.
    Init(InitProducerIdRequest),
    /// Adds partitions to the transaction, before version 2.
    AddPartitions(AddPartitionsToTxnRequest),
    /// Adds a group to the transaction, before version 2.
    AddOffsets(AddOffsetsToTxnRequest),
    /// Writes a group's offsets.
    CommitOffsets(TxnOffsetCommitRequest),
    /// Commits or aborts.
    End(EndTxnRequest),
}

/// A successful response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// The response to [`Request::Init`].
    Initialized {
        /// The producer id and epoch to use.
        producer: ProducerIdAndEpoch,
        /// The cluster's finalized `transaction.version`.
        transaction_version: i16,
    },
    /// The response to [`Request::End`]. In version 2 it holds the id and epoch for the next
    /// transaction.
    Ended(Option<ProducerIdAndEpoch>),
    /// The response to any other request.
    Done,
}

impl Request {
    /// The request versions to choose from. They select the coordinator's behaviour (KIP-890). The
    /// lowest are those of Kafka 2.5, which added epoch bumps and the fencing of group members.
    #[must_use]
    pub fn versions(&self, is_v2: bool) -> RangeInclusive<i16> {
        match self {
            Self::Init(_) => 3..=5,
            Self::AddPartitions(_) => 1..=3,
            Self::AddOffsets(_) => 1..=4,
            Self::CommitOffsets(_) | Self::End(_) if is_v2 => 5..=5,
            Self::CommitOffsets(_) => 3..=4,
            Self::End(_) => 1..=4,
        }
    }
}

impl Response {
    /// Converts an InitProducerId response.
    pub fn of_init(
        response: &InitProducerIdResponse,
        transaction_version: i16,
    ) -> Result<Self, ClientError> {
        ClientError::check(response.error_code)?;
        let id = ProducerId(response.producer_id.0);
        let producer = ProducerIdAndEpoch { id, epoch: ProducerEpoch(response.producer_epoch) };
        Ok(Self::Initialized { producer, transaction_version })
    }

    /// Converts an EndTxn response.
    pub fn of_end(response: &EndTxnResponse) -> Result<Self, ClientError> {
        ClientError::check(response.error_code)?;
        let id = ProducerId(response.producer_id.0);
        let next = ProducerIdAndEpoch { id, epoch: ProducerEpoch(response.producer_epoch) };
        Ok(Self::Ended((id.0 >= 0).then_some(next)))
    }

    /// Converts a TxnOffsetCommit response.
    pub fn of_offsets(response: &TxnOffsetCommitResponse) -> Result<Self, ClientError> {
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        Self::of_partitions(partitions.map(|partition| partition.error_code))
    }

    /// Converts an AddPartitionsToTxn response.
    pub fn of_added(response: &AddPartitionsToTxnResponse) -> Result<Self, ClientError> {
        let topics = response.results_by_topic_v3_and_below.iter();
        let partitions = topics.flat_map(|topic| &topic.results_by_partition);
        Self::of_partitions(partitions.map(|partition| partition.partition_error_code))
    }

    /// Picks the error that decides what happens next: a permanent one before a retriable one.
    /// OPERATION_NOT_ATTEMPTED only says that another partition has failed.
    fn of_partitions(codes: impl Iterator<Item = i16>) -> Result<Self, ClientError> {
        let rank = |error: &ResponseError| match error {
            ResponseError::OperationNotAttempted => 2,
            error => u8::from(error.is_retriable()),
        };
        let worst = codes.filter_map(ResponseError::try_from_code).min_by_key(rank);
        worst.map_or(Ok(Self::Done), |error| Err(ClientError::Refused(error)))
    }
}

pub(super) fn init(config: &TransactionConfig, current: Option<ProducerIdAndEpoch>) -> Request {
    let timeout_ms = i32::try_from(config.timeout.as_millis()).unwrap_or(i32::MAX);
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(text(&config.id).into()))
        .with_transaction_timeout_ms(timeout_ms)
        .with_producer_id(current.map_or(-1, |it| it.id.0).into())
        .with_producer_epoch(current.map_or(-1, |it| it.epoch.0));
    Request::Init(request)
}

pub(super) fn add_partitions(
    id: &str,
    producer: ProducerIdAndEpoch,
    partitions: &BTreeSet<TopicPartition>,
) -> Request {
    let mut topics: BTreeMap<&TopicName, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition);
    }
    let topics = topics.into_iter().map(|(name, indexes)| {
        AddPartitionsToTxnTopic::default().with_name(text(name).into()).with_partitions(indexes)
    });
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(text(id).into())
        .with_v3_and_below_producer_id(producer.id.0.into())
        .with_v3_and_below_producer_epoch(producer.epoch.0)
        .with_v3_and_below_topics(topics.collect());
    Request::AddPartitions(request)
}

pub(super) fn add_offsets(id: &str, producer: ProducerIdAndEpoch, group: &str) -> Request {
    let request = AddOffsetsToTxnRequest::default()
        .with_transactional_id(text(id).into())
        .with_producer_id(producer.id.0.into())
        .with_producer_epoch(producer.epoch.0)
        .with_group_id(text(group).into());
    Request::AddOffsets(request)
}

pub(super) fn commit_offsets(
    id: &str,
    producer: ProducerIdAndEpoch,
    offsets: &GroupOffsets,
) -> Request {
    let mut topics: BTreeMap<&TopicName, Vec<TxnOffsetCommitRequestPartition>> = BTreeMap::new();
    for (partition, at) in &offsets.offsets {
        let committed = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition)
            .with_committed_offset(at.offset.0)
            .with_committed_leader_epoch(at.leader_epoch.0)
            .with_committed_metadata(Some(text(&at.metadata)));
        topics.entry(&partition.topic).or_default().push(committed);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        TxnOffsetCommitRequestTopic::default()
            .with_name(text(name).into())
            .with_partitions(partitions)
    });
    let member = offsets.member.as_ref();
    let request = TxnOffsetCommitRequest::default()
        .with_transactional_id(text(id).into())
        .with_producer_id(producer.id.0.into())
        .with_producer_epoch(producer.epoch.0)
        .with_group_id(text(&offsets.group).into())
        .with_generation_id_or_member_epoch(member.map_or(-1, |member| member.generation))
        .with_member_id(member.map(|member| text(&member.member_id)).unwrap_or_default())
        .with_group_instance_id(member.and_then(|member| member.instance_id.as_deref()).map(text))
        .with_topics(topics.collect());
    Request::CommitOffsets(request)
}

pub(super) fn end(id: &str, producer: ProducerIdAndEpoch, commit: bool) -> Request {
    let request = EndTxnRequest::default()
        .with_transactional_id(text(id).into())
        .with_producer_id(producer.id.0.into())
        .with_producer_epoch(producer.epoch.0)
        .with_committed(commit);
    Request::End(request)
}
