//! Share groups as a kind of group, with Kafka's records 10 to 14.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::base::{TopicId, TopicName};
use ottla_wire::messages::field::Field;

use super::assignor;
use super::topics::{self, Job, TopicState};
use crate::group::layouts::{
    SHARE_KEYS, ShareCurrentValue, ShareEpochValue, ShareMemberValue, TargetValue,
};
use crate::group::modern::{
    Context, Current, Group, Keys, Kind, Member, MemberState, Partition, Profile, Target, decode,
    read_partitions, write_partitions,
};
use crate::group::{GroupType, RecordError};

/// What a share group has besides its members.
#[derive(Debug, Default)]
pub(crate) struct Share {
    /// The topics in which the group may have state.
    pub(super) topics: BTreeMap<TopicId, TopicState>,
    /// The deleted topics in which it had state. Their successors start at the first record.
    pub(super) deleted: BTreeMap<TopicId, TopicName>,
    /// The names that were subscribed to when the topics were last resolved.
    pub(super) subscribed: BTreeSet<TopicName>,
    /// The changes that the share coordinators are making.
    pub(super) job: Option<Job>,
    /// The monotonic time before which failed changes are not repeated.
    pub(super) retry_at: u64,
}

impl Kind for Share {
    type Unit = Partition;
    /// The subscribed topics.
    type Details = Arc<BTreeSet<TopicName>>;

    const TYPE: GroupType = GroupType::Share;
    const KEYS: Keys = SHARE_KEYS;

    fn state_bytes(&self) -> usize {
        self.topics.values().map(TopicState::bytes).sum()
    }

    fn write_epoch(group: &Group<Self>) -> impl Field {
        ShareEpochValue { epoch: group.epoch, metadata_hash: group.metadata_hash }
    }

    fn read_epoch(group: &mut Group<Self>, body: &[u8]) -> Result<(), RecordError> {
        let value: ShareEpochValue = decode(body)?;
        group.epoch = value.epoch;
        group.metadata_hash = value.metadata_hash;
        Ok(())
    }

    fn write_member(profile: &Profile<Self::Details>) -> impl Field {
        ShareMemberValue {
            rack_id: profile.rack_id.clone(),
            client_id: Arc::clone(&profile.client_id),
            client_host: Arc::clone(&profile.client_host),
            subscribed_topic_names: profile.details.iter().cloned().collect(),
        }
    }

    fn read_member(body: &[u8]) -> Result<Profile<Self::Details>, RecordError> {
        let value: ShareMemberValue = decode(body)?;
        Ok(Profile {
            rack_id: value.rack_id,
            client_id: value.client_id,
            client_host: value.client_host,
            details: Arc::new(value.subscribed_topic_names.into_iter().collect()),
            ..Profile::default()
        })
    }

    fn write_target(units: &BTreeSet<Partition>) -> impl Field {
        TargetValue { topic_partitions: write_partitions(units) }
    }

    fn read_target(body: &[u8]) -> Result<BTreeSet<Partition>, RecordError> {
        Ok(read_partitions(decode::<TargetValue>(body)?.topic_partitions).collect())
    }

    fn write_current(current: &Current<Partition>) -> impl Field {
        ShareCurrentValue {
            member_epoch: current.epoch,
            previous_member_epoch: current.previous_epoch,
            state: MemberState::Stable as i8,
            assigned_partitions: write_partitions(current.assigned.keys()),
        }
    }

    fn read_current(body: &[u8]) -> Result<Current<Partition>, RecordError> {
        let value: ShareCurrentValue = decode(body)?;
        let assigned = read_partitions(value.assigned_partitions);
        Ok(Current {
            epoch: value.member_epoch,
            previous_epoch: value.previous_member_epoch,
            assigned: assigned.map(|unit| (unit, value.member_epoch)).collect(),
            ..Current::default()
        })
    }

    fn read_other(
        &mut self,
        _: i16,
        _: Option<&str>,
        value: Option<&[u8]>,
    ) -> Result<(), RecordError> {
        self.topics = value.map(topics::read).transpose()?.unwrap_or_default();
        Ok(())
    }

    fn subscribed_topics(group: &Group<Self>) -> BTreeSet<TopicName> {
        group.members.values().flat_map(|it| it.profile.details.iter().cloned()).collect()
    }

    fn assign(group: &Group<Self>, _: &Context<'_>) -> Option<Target<Partition>> {
        Some(assignor::assign(group))
    }

    fn refresh(group: &mut Group<Self>, cx: &mut Context<'_>) -> bool {
        group.track_subscription(cx);
        false
    }

    fn wants(group: &Group<Self>, member: &Member<Self>, (topic, _): &Partition) -> bool {
        group.kind.topics.get(topic).is_some_and(|it| member.profile.details.contains(&it.name))
    }

    fn on_time(group: &mut Group<Self>, cx: &mut Context<'_>) {
        group.start_due_changes(cx);
    }
}
