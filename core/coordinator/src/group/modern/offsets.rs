//! Who may commit and fetch a group's offsets.
//!
//! A member's epoch can rise while its request is on the way. So an older epoch is valid for the
//! partitions that the member has held ever since (KIP-1251). Kafka applies this rule only to
//! commits. Here it covers fetches too, because some clients take a rejected fetch to mean that
//! nothing is committed, and short heartbeat intervals make the race more likely.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::OffsetCommitRequest;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;

use super::{Current, Group, Kind, Member};
use crate::group::GroupType;
use crate::group::offsets::TXN_KNOWS_GROUP_ERRORS;

/// The first version of OffsetCommit that has member epochs.
const HAS_MEMBER_EPOCH: i16 = 9;

impl<K: Kind> Group<K> {
    pub(super) fn check_committer(
        &self,
        request: &OffsetCommitRequest,
        version: i16,
        in_transaction: bool,
    ) -> Result<(), ResponseError> {
        if K::TYPE == GroupType::Share {
            return Err(ResponseError::GroupIdNotFound);
        }
        let epoch = request.generation_id_or_member_epoch;
        // Producers from before KIP-447 do not name the member.
        let is_anonymous = request.member_id.is_empty() && request.group_instance_id.is_none();
        if epoch < 0 && (self.members.is_empty() || in_transaction && is_anonymous) {
            return Ok(());
        }
        let member = self.members.get(request.member_id.as_str());
        let member = member.ok_or(ResponseError::UnknownMemberId)?;
        let since = if in_transaction { TXN_KNOWS_GROUP_ERRORS } else { HAS_MEMBER_EPOCH };
        let knows_epochs = !member.is_classic() && version >= since;
        if !in_transaction && !member.is_classic() && !knows_epochs {
            return Err(ResponseError::UnsupportedVersion);
        }
        let partitions = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| (topic.name.as_str(), it.partition_index))
        });
        self.check_held(member, epoch, partitions, knows_epochs)
    }

    pub(super) fn check_fetcher(
        &self,
        request: &OffsetFetchRequestGroup,
    ) -> Result<(), ResponseError> {
        let id = request.member_id.as_deref().unwrap_or_default();
        if K::TYPE == GroupType::Share || id.is_empty() && request.member_epoch < 0 {
            return Ok(());
        }
        let member = self.members.get(id).ok_or(ResponseError::UnknownMemberId)?;
        let partitions = request.topics.iter().flatten().flat_map(|topic| {
            topic.partition_indexes.iter().map(|index| (topic.name.as_str(), *index))
        });
        self.check_held(member, request.member_epoch, partitions, !member.is_classic())
    }

    fn check_held<'a>(
        &self,
        member: &Member<K>,
        sent: i32,
        partitions: impl Iterator<Item = (&'a str, i32)>,
        knows_epochs: bool,
    ) -> Result<(), ResponseError> {
        let Current { epoch, assigned, revoking, .. } = &member.current;
        let since = |(topic, index): (&str, i32)| {
            let unit = K::unit_of(self, topic, (self.topics.get(topic)?.id, index))?;
            assigned.get(&unit).or_else(|| revoking.get(&unit)).copied()
        };
        let needed = partitions.map(|partition| since(partition).unwrap_or(*epoch));
        if sent == *epoch || (needed.max().unwrap_or(*epoch)..*epoch).contains(&sent) {
            Ok(())
        } else if knows_epochs {
            Err(ResponseError::StaleMemberEpoch)
        } else {
            Err(ResponseError::IllegalGeneration)
        }
    }
}
