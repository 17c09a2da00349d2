//! What each type of group defines for itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{TopicId, TopicName};
use ottla_wire::messages::field::Field;

use super::{Context, Current, Group, Member, Profile};
use crate::group::{GroupType, MemberId, RecordError};

/// A topic id and a partition index.
pub(crate) type Partition = (TopicId, i32);

/// The units that each member should hold. A member without an entry gets none.
pub(crate) type Target<U> = BTreeMap<MemberId, BTreeSet<U>>;

/// The key types of a kind's records.
pub(crate) struct Keys {
    pub(crate) epoch: i16,
    pub(crate) member: i16,
    pub(crate) target_epoch: i16,
    pub(crate) target: i16,
    pub(crate) current: i16,
    /// The records of [`Group::store`] and [`Kind::read_other`].
    pub(crate) others: &'static [i16],
}

impl Keys {
    pub(super) fn contains(&self, key: i16) -> bool {
        [self.epoch, self.member, self.target_epoch, self.target, self.current].contains(&key)
            || self.others.contains(&key)
    }
}

/// A type of group. The value is the state that only groups of this type have.
///
/// The `write_` functions return a record's value, and the `read_` functions get its bytes after
/// the version.
pub(crate) trait Kind: Default + Debug + Send + Sized + 'static {
    /// What is assigned: a partition or a task.
    type Unit: Ord + Clone + Debug + Send;
    /// The fields that only members of this type have. Cloned for each heartbeat.
    type Details: Clone + Default + PartialEq + Debug + Send;

    const TYPE: GroupType;
    const KEYS: Keys;

    fn write_epoch(group: &Group<Self>) -> impl Field;
    fn read_epoch(group: &mut Group<Self>, body: &[u8]) -> Result<(), RecordError>;
    fn write_member(profile: &Profile<Self::Details>) -> impl Field;
    fn read_member(body: &[u8]) -> Result<Profile<Self::Details>, RecordError>;
    fn write_target(units: &BTreeSet<Self::Unit>) -> impl Field;
    fn read_target(body: &[u8]) -> Result<BTreeSet<Self::Unit>, RecordError>;
    fn write_current(current: &Current<Self::Unit>) -> impl Field;
    fn read_current(body: &[u8]) -> Result<Current<Self::Unit>, RecordError>;

    /// Loads a record of [`Keys::others`]; one without a value is a tombstone.
    fn read_other(
        &mut self,
        key: i16,
        name: Option<&str>,
        value: Option<&[u8]>,
    ) -> Result<(), RecordError>;

    /// The estimated memory of what other coordinators keep for the group.
    fn state_bytes(&self) -> usize {
        0
    }

    /// The topics whose creation, deletion or growth calls for a new assignment.
    fn subscribed_topics(group: &Group<Self>) -> BTreeSet<TopicName>;

    /// Computes the target assignment. After `None`, the next heartbeat asks again.
    fn assign(group: &Group<Self>, cx: &Context<'_>) -> Option<Target<Self::Unit>>;

    /// Runs after [`Group::topics`] has been resolved. Returns whether to raise the group epoch.
    fn refresh(_group: &mut Group<Self>, _cx: &mut Context<'_>) -> bool {
        false
    }

    /// Whether this change of a member raises the group epoch.
    fn affects_assignment(old: &Profile<Self::Details>, new: &Profile<Self::Details>) -> bool {
        old.details != new.details
    }

    /// Whether the member still subscribes to a unit of its target, which may be outdated.
    fn wants(_group: &Group<Self>, _member: &Member<Self>, _unit: &Self::Unit) -> bool {
        true
    }

    /// Whether the member may take a unit now.
    fn is_free(group: &Group<Self>, member: &Member<Self>, unit: &Self::Unit) -> bool {
        Self::TYPE == GroupType::Share || group.holders(unit).all(|holder| holder.id == member.id)
    }

    /// The unit whose holder commits the offsets of a partition.
    fn unit_of(_group: &Group<Self>, _topic: &str, _partition: Partition) -> Option<Self::Unit> {
        None
    }

    /// Whether everything exists that the assignment needs.
    fn is_ready(_group: &Group<Self>) -> bool {
        true
    }

    /// Whether a group without members may be deleted.
    fn check_delete(_group: &Group<Self>) -> Result<(), ResponseError> {
        Ok(())
    }

    /// Runs after the load and whenever the group's timer fires. Deadlines that are still ahead
    /// must be given to [`Context::wake_at`] again.
    fn on_time(_group: &mut Group<Self>, _cx: &mut Context<'_>) {}

    /// The session timeout of a member that uses the classic protocol; `None` for other members.
    fn classic_session_ms(_details: &Self::Details) -> Option<i32> {
        None
    }
}
