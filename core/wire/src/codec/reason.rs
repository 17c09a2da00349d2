//! What the error codes of Kafka's protocol mean to whoever reads them.

use std::borrow::Cow;

use kafka_protocol::error::ResponseError as E;

/// Why a broker refused a request, in a few words, and what helps where something does. Used where
/// the broker itself gives no reason.
pub fn reason(error: E) -> Cow<'static, str> {
    match REASONS.iter().find(|(known, _)| *known == error) {
        Some((_, reason)) => Cow::Borrowed(reason),
        None => Cow::Owned(format!("error {} ({error:?})", error.code())),
    }
}

/// The errors that clients of a broker meet. Those among brokers and controllers have their names
/// only.
const REASONS: &[(E, &str)] = &[
    (E::UnknownServerError, "the broker failed; its log says why"),
    (E::OffsetOutOfRange, "the partition has no such offset"),
    (E::CorruptMessage, "the records arrived damaged, or lack the key that compaction needs"),
    (E::UnknownTopicOrPartition, "the topic or partition does not exist"),
    (E::UnknownTopicId, "no topic has this id"),
    (E::LeaderNotAvailable, "the partition has no leader right now; try again"),
    (E::NotLeaderOrFollower, "the partition has moved to another broker; try again"),
    (E::RequestTimedOut, "the broker did not finish in time"),
    (E::BrokerNotAvailable, "the broker is down"),
    (E::ReplicaNotAvailable, "the replica is down"),
    (E::MessageTooLarge, "the records are larger than the topic's max.message.bytes"),
    (E::RecordListTooLarge, "the batch is larger than the topic's segment.bytes"),
    (E::OffsetMetadataTooLarge, "the text beside the offset is too long"),
    (E::NetworkException, "the connection broke before the answer came"),
    (E::CoordinatorLoadInProgress, "the group is still being loaded; try again"),
    (E::CoordinatorNotAvailable, "the group has no coordinator right now; try again"),
    (E::NotCoordinator, "the group has moved to another broker; try again"),
    (E::InvalidTopicException, "a topic cannot have this name, or only brokers may write to it"),
    (E::NotEnoughReplicas, "not written: too few replicas are in sync (min.insync.replicas)"),
    (E::NotEnoughReplicasAfterAppend, "written, but by too few replicas (min.insync.replicas)"),
    (E::InvalidRequiredAcks, "acks has to be all, 1 or 0"),
    (E::IllegalGeneration, "the group has rebalanced since"),
    (E::RebalanceInProgress, "the group is rebalancing; try again"),
    (E::InconsistentGroupProtocol, "the members of the group have no assignor in common"),
    (E::InvalidGroupId, "a group cannot have this id"),
    (E::UnknownMemberId, "the group does not know this member (any more)"),
    (E::InvalidSessionTimeout, "the broker allows another range for session.timeout.ms"),
    (E::GroupMaxSizeReached, "the group is full (group.max.size)"),
    (E::FencedInstanceId, "another member has joined with the same group.instance.id"),
    (E::NonEmptyGroup, "the group still has members; stop them first"),
    (E::GroupIdNotFound, "the group does not exist"),
    (E::GroupSubscribedToTopic, "the group still reads the topic; stop its members first"),
    (E::UnstableOffsetCommit, "a transaction of the group is still open; try again"),
    (E::TopicAuthorizationFailed, "access to the topic is denied"),
    (E::GroupAuthorizationFailed, "access to the group is denied"),
    (E::ClusterAuthorizationFailed, "this needs rights on the whole cluster"),
    (E::TransactionalIdAuthorizationFailed, "access to the transactional.id is denied"),
    (E::SaslAuthenticationFailed, "user or password is wrong"),
    (E::UnsupportedSaslMechanism, "the broker does not offer this sasl.mechanism"),
    (E::SecurityDisabled, "the brokers run without access control"),
    (E::InvalidTimestamp, "a timestamp is too far from the broker's clock"),
    (E::InvalidRecord, "the topic does not take these records"),
    (E::UnsupportedVersion, "the broker is too old or too new for this request"),
    (E::InvalidRequest, "the broker cannot make sense of the request"),
    (E::TopicAlreadyExists, "the topic already exists"),
    (E::InvalidPartitions, "a topic has at least one partition"),
    (E::InvalidReplicationFactor, "there are too few brokers for so many replicas"),
    (E::InvalidReplicaAssignment, "the partitions cannot lie on these brokers"),
    (E::InvalidConfig, "a setting has a wrong name or value"),
    (E::PolicyViolation, "the cluster's policy forbids it"),
    (E::TopicDeletionDisabled, "the brokers have delete.topic.enable=false"),
    (E::ReassignmentInProgress, "the partition is on its way to other brokers"),
    (E::NoReassignmentInProgress, "the partition is not on its way anywhere"),
    (E::ThrottlingQuotaExceeded, "too many changes at once; try again later"),
    (E::NotController, "another broker is the controller now; try again"),
    (E::OutOfOrderSequenceNumber, "earlier records of this producer are missing"),
    (E::DuplicateSequenceNumber, "the broker has these records already"),
    (E::UnknownProducerId, "the broker has forgotten this producer"),
    (E::InvalidProducerEpoch, "a newer producer has taken over"),
    (E::ProducerFenced, "a newer producer has taken over its transactional.id"),
    (E::InvalidTransactionTimeout, "the broker allows less for transaction.timeout.ms"),
    (E::ConcurrentTransactions, "the last transaction is still ending; try again"),
    (E::KafkaStorageError, "the broker's disk is full or has failed"),
    (E::LogDirNotFound, "the broker has no such log directory"),
    (E::FencedLeaderEpoch, "the partition has a newer leader; try again"),
    (E::UnknownLeaderEpoch, "the broker does not know the newest leader yet; try again"),
    (E::UnsupportedCompressionType, "zstd needs a newer client"),
    (E::ResourceNotFound, "it does not exist"),
    (E::DuplicateResource, "it is named twice"),
    (E::BrokerIdNotRegistered, "no broker has this id"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_error_has_a_reason_or_its_name() {
        assert_eq!(reason(E::GroupIdNotFound), "the group does not exist");
        assert_eq!(reason(E::SnapshotNotFound), "error 98 (SnapshotNotFound)");
        let codes: BTreeSet<i16> = REASONS.iter().map(|(error, _)| error.code()).collect();
        assert_eq!(codes.len(), REASONS.len(), "an error has two reasons");
    }
}
