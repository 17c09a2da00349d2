//! Share groups as a kind of group, with Kafka's records 10 to 14.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::base::fields::Writer;
use ottla_wire::base::{TopicId, TopicName};

use super::assignor;
use super::topics::{self, Job, TOPICS_KEY, TopicState};
use crate::group::modern::{
    Context, Current, Group, Keys, Kind, Member, MemberState, Partition, Profile, Reader, Target,
    read_nullable_text, read_partitions, read_text, write_partitions,
};
use crate::group::{GroupType, RecordError};

/// What a share group has besides its members.
#[derive(Debug, Default)]
pub(crate) struct Share {
    /// The topics in which the group may have state.
    pub(super) topics: BTreeMap<TopicId, TopicState>,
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
    const KEYS: Keys = Keys {
        epoch: 11,
        member: 10,
        target_epoch: 12,
        target: 13,
        current: 14,
        others: &[TOPICS_KEY],
    };

    fn write_epoch(group: &Group<Self>, out: &mut Writer) {
        out.i32(group.epoch);
        out.i64(group.metadata_hash);
        out.no_tagged();
    }

    fn read_epoch(group: &mut Group<Self>, from: &mut Reader<'_>) -> Result<(), RecordError> {
        (group.epoch, group.metadata_hash) = (from.i32()?, from.i64()?);
        Ok(())
    }

    fn write_member(profile: &Profile<Self::Details>, out: &mut Writer) {
        out.nullable_string(profile.rack_id.as_deref());
        out.string(&profile.client_id);
        out.string(&profile.client_host);
        out.length(profile.details.len());
        profile.details.iter().for_each(|topic| out.string(topic));
        out.no_tagged();
    }

    fn read_member(from: &mut Reader<'_>) -> Result<Profile<Self::Details>, RecordError> {
        Ok(Profile {
            rack_id: read_nullable_text(from)?,
            client_id: read_text(from)?,
            client_host: read_text(from)?,
            details: Arc::new(from.list(read_text)?.into_iter().collect()),
            ..Profile::default()
        })
    }

    fn write_target(units: &BTreeSet<Partition>, out: &mut Writer) {
        write_partitions(out, units);
        out.no_tagged();
    }

    fn read_target(from: &mut Reader<'_>) -> Result<BTreeSet<Partition>, RecordError> {
        read_partitions(from)
    }

    fn write_current(current: &Current<Partition>, out: &mut Writer) {
        out.i32(current.epoch);
        out.i32(current.previous_epoch);
        out.i8(MemberState::Stable as i8);
        write_partitions(out, current.assigned.keys());
        out.no_tagged();
    }

    fn read_current(from: &mut Reader<'_>) -> Result<Current<Partition>, RecordError> {
        let (epoch, previous_epoch, _state) = (from.i32()?, from.i32()?, from.i8()?);
        let assigned = read_partitions(from)?.into_iter().map(|unit| (unit, epoch)).collect();
        Ok(Current { epoch, previous_epoch, assigned, ..Current::default() })
    }

    fn read_other(
        &mut self,
        _: i16,
        _: Option<&str>,
        value: Option<&mut Reader<'_>>,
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
