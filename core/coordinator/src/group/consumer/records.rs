//! Converts the members of a consumer group to and from their records.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_wire::messages::field::Explicit;

use super::kind::{Classic, Details, Subscription};
use crate::group::RecordError;
use crate::group::layouts::{
    ClassicMemberMetadata, ClassicProtocol, ConsumerCurrentValue, ConsumerMemberValue,
    TopicPartitions,
};
use crate::group::modern::{Current, MemberState, Partition, Profile, decode, write_partitions};
use crate::group::state::Protocol;

pub(super) fn write_member(profile: &Profile<Details>) -> ConsumerMemberValue {
    let Details { subscription, assignor, classic } = &profile.details;
    let protocol = |Protocol { name, metadata }| ClassicProtocol { name, metadata };
    let classic = classic.clone().map(|classic| ClassicMemberMetadata {
        session_timeout_ms: classic.session_timeout_ms,
        supported_protocols: classic.protocols.into_iter().map(protocol).collect(),
    });
    ConsumerMemberValue {
        instance_id: profile.instance_id.clone(),
        rack_id: profile.rack_id.clone(),
        client_id: Arc::clone(&profile.client_id),
        client_host: Arc::clone(&profile.client_host),
        subscribed_topic_names: subscription.topics.iter().cloned().collect(),
        subscribed_topic_regex: Some(subscription.pattern.clone().unwrap_or_default()),
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        server_assignor: assignor.clone(),
        classic_member_metadata: Explicit(Some(classic)),
    }
}

pub(super) fn read_member(body: &[u8]) -> Result<Profile<Details>, RecordError> {
    let value: ConsumerMemberValue = decode(body)?;
    let subscription = Subscription {
        topics: Arc::new(value.subscribed_topic_names.into_iter().collect()),
        pattern: value.subscribed_topic_regex.filter(|pattern| !pattern.is_empty()),
    };
    let protocol = |ClassicProtocol { name, metadata }| Protocol { name, metadata };
    let classic = value.classic_member_metadata.0.flatten().map(|classic| Classic {
        session_timeout_ms: classic.session_timeout_ms,
        protocols: classic.supported_protocols.into_iter().map(protocol).collect(),
    });
    Ok(Profile {
        instance_id: value.instance_id,
        rack_id: value.rack_id,
        client_id: value.client_id,
        client_host: value.client_host,
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        details: Details { subscription, assignor: value.server_assignor, classic },
    })
}

pub(super) fn write_current(current: &Current<Partition>) -> ConsumerCurrentValue {
    ConsumerCurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: current.state as i8,
        assigned_partitions: write_with_epochs(&current.assigned),
        partitions_pending_revocation: write_with_epochs(&current.revoking),
    }
}

fn write_with_epochs(partitions: &BTreeMap<Partition, i32>) -> Vec<TopicPartitions> {
    let mut topics = write_partitions(partitions.keys());
    let mut epochs = partitions.values().copied();
    for topic in &mut topics {
        topic.assignment_epochs = Some(epochs.by_ref().take(topic.partitions.len()).collect());
    }
    topics
}

pub(super) fn read_current(body: &[u8]) -> Result<Current<Partition>, RecordError> {
    let value: ConsumerCurrentValue = decode(body)?;
    let default_epoch = value.member_epoch.max(0);
    Ok(Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: MemberState::from_code(value.state),
        assigned: read_with_epochs(value.assigned_partitions, default_epoch),
        revoking: read_with_epochs(value.partitions_pending_revocation, default_epoch),
    })
}

/// Records from before Kafka 4.3 have no assignment epochs, and get `default`.
fn read_with_epochs(topics: Vec<TopicPartitions>, default: i32) -> BTreeMap<Partition, i32> {
    let mut held = BTreeMap::new();
    for TopicPartitions { topic_id, partitions, assignment_epochs } in topics {
        let epochs = assignment_epochs.into_iter().flatten().chain(std::iter::repeat(default));
        held.extend(partitions.into_iter().map(|index| (topic_id, index)).zip(epochs));
    }
    held
}
