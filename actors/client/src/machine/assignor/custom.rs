//! Assignors that an application supplies, and their place beside the built-in ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::{TopicName, TopicPartition};

use super::protocol::encode_assignment_with;
use super::{Assignor, Member, PartitionCounts, ProtocolError, Subscription};

/// Distributes partitions among the members of a group (Kafka's `ConsumerPartitionAssignor`).
///
/// Its methods run on the consumer's thread and must not block.
pub trait PartitionAssignor: Send + Sync {
    /// The protocol name, which every member of the group must offer.
    fn name(&self) -> &str;

    /// Whether members keep their partitions during a rebalance (KIP-429). If so,
    /// [`assign`](Self::assign) must give a partition that changes its owner to nobody; another
    /// rebalance follows once it is revoked.
    fn is_cooperative(&self) -> bool {
        false
    }

    /// The data that this member sends to the group leader. Called at each join.
    fn user_data(&self) -> Option<Bytes> {
        None
    }

    /// Computes the assignment by member id. Called on the group leader only.
    fn assign(
        &self,
        partitions: &PartitionCounts,
        members: &[MemberSubscription],
    ) -> BTreeMap<String, MemberAssignment>;

    /// Called on every member with its assignment, before that takes effect.
    fn on_assignment(&self, assignment: &MemberAssignment, generation: i32) {
        _ = (assignment, generation);
    }
}

/// What a member has sent to the group leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberSubscription {
    /// The member id.
    pub id: String,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The subscribed topics.
    pub topics: BTreeSet<TopicName>,
    /// The partitions that the member owns, if the assignor is cooperative.
    pub owned: Vec<TopicPartition>,
    /// The generation of the member's last assignment, or -1.
    pub generation: i32,
    /// The member's rack (`client.rack`).
    pub rack: Option<String>,
    /// The result of the member's [`PartitionAssignor::user_data`].
    pub user_data: Option<Bytes>,
}

/// What the group leader sends to a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberAssignment {
    /// The partitions to consume.
    pub partitions: Vec<TopicPartition>,
    /// Data for the member's [`PartitionAssignor::on_assignment`].
    pub user_data: Option<Bytes>,
}

impl MemberAssignment {
    /// An assignment without user data.
    #[must_use]
    pub fn new(partitions: Vec<TopicPartition>) -> Self {
        Self { partitions, user_data: None }
    }
}

/// An assignor that a member offers.
#[derive(Clone)]
pub(crate) enum AnyAssignor {
    BuiltIn(Assignor),
    Custom(Arc<dyn PartitionAssignor>),
}

impl AnyAssignor {
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::BuiltIn(assignor) => assignor.name(),
            Self::Custom(assignor) => assignor.name(),
        }
    }

    pub(crate) fn is_cooperative(&self) -> bool {
        match self {
            Self::BuiltIn(assignor) => assignor.is_cooperative(),
            Self::Custom(assignor) => assignor.is_cooperative(),
        }
    }

    /// Encodes this member's JoinGroup metadata.
    pub(crate) fn encode(&self, subscription: &Subscription) -> Bytes {
        match self {
            Self::BuiltIn(assignor) => subscription.encode(*assignor),
            Self::Custom(it) => subscription.encode_with(it.is_cooperative(), it.user_data()),
        }
    }

    /// Decodes a member's JoinGroup metadata.
    pub(crate) fn decode(
        &self,
        id: String,
        instance_id: Option<String>,
        metadata: &Bytes,
    ) -> Result<MemberSubscription, ProtocolError> {
        let (Subscription { topics, owned, generation, rack }, user_data) = match self {
            Self::BuiltIn(assignor) => (Subscription::decode(metadata, *assignor)?, None),
            Self::Custom(_) => Subscription::decode_with_user_data(metadata)?,
        };
        let topics = topics.into_iter().collect();
        Ok(MemberSubscription { id, instance_id, topics, owned, generation, rack, user_data })
    }

    /// Computes each member's assignment, encoded for SyncGroup.
    pub(crate) fn assign(
        &self,
        counts: &PartitionCounts,
        members: &[MemberSubscription],
    ) -> Vec<(String, Bytes)> {
        match self {
            Self::BuiltIn(assignor) => {
                let members = members.iter().cloned().map(|member| {
                    let MemberSubscription { id, instance_id, topics, owned, generation, .. } =
                        member;
                    Member { id, instance_id, topics, owned, generation }
                });
                let all = assignor.assign(counts, &members.collect::<Vec<_>>()).into_iter();
                all.map(|(id, it)| (id, encode_assignment_with(&it, None))).collect()
            }
            Self::Custom(assignor) => {
                let all = assignor.assign(counts, members).into_iter();
                all.map(|(id, it)| (id, encode_assignment_with(&it.partitions, it.user_data)))
                    .collect()
            }
        }
    }

    pub(crate) fn on_assignment(&self, assignment: &MemberAssignment, generation: i32) {
        if let Self::Custom(assignor) = self {
            assignor.on_assignment(assignment, generation);
        }
    }
}

impl fmt::Debug for AnyAssignor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
