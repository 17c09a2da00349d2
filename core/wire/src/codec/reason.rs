//! Human-readable descriptions of Kafka's error codes.

use std::borrow::Cow;

use kafka_protocol::error::ResponseError as E;

/// A short description of why a broker rejected a request, with advice where there is any. Used
/// when the broker sends no error message.
pub fn reason(error: E) -> Cow<'static, str> {
    match REASONS.iter().find(|(known, _)| *known == error) {
        Some((_, reason)) => Cow::Borrowed(reason),
        None => Cow::Owned(format!("error {} ({error:?})", error.code())),
    }
}

/// The errors that clients see. Errors between brokers and controllers are only shown by name.
const REASONS: &[(E, &str)] = &[
    (E::UnknownServerError, "the broker failed; its log says why"),
    (E::OffsetOutOfRange, "the offset is out of range for the partition"),
    (E::CorruptMessage, "the records are corrupt, or lack the key that compaction needs"),
    (E::UnknownTopicOrPartition, "the topic or partition does not exist"),
    (E::UnknownTopicId, "no topic has this id"),
    (E::LeaderNotAvailable, "the partition has no leader right now; try again"),
    (E::NotLeaderOrFollower, "the partition has a different leader now; try again"),
    (E::RequestTimedOut, "the request timed out on the broker"),
    (
        E::MismatchedEndpointType,
        "a controller's address was given where a broker's is needed, or the reverse",
    ),
    (E::BrokerNotAvailable, "the broker is down"),
    (E::ReplicaNotAvailable, "the replica is down"),
    (E::MessageTooLarge, "the records are larger than the topic's max.message.bytes"),
    (E::RecordListTooLarge, "the batch is larger than the topic's segment.bytes"),
    (E::OffsetMetadataTooLarge, "the metadata of the committed offset is too long"),
    (E::NetworkException, "the connection was lost before the response arrived"),
    (E::CoordinatorLoadInProgress, "the group is still being loaded; try again"),
    (E::CoordinatorNotAvailable, "the group has no coordinator right now; try again"),
    (E::NotCoordinator, "the group has a different coordinator now; try again"),
    (E::InvalidTopicException, "the topic name is invalid, or the topic is internal"),
    (E::NotEnoughReplicas, "not written: too few replicas are in sync (min.insync.replicas)"),
    (E::NotEnoughReplicasAfterAppend, "written, but by too few replicas (min.insync.replicas)"),
    (E::InvalidRequiredAcks, "acks has to be all, 1 or 0"),
    (E::IllegalGeneration, "the generation is stale: the group has rebalanced"),
    (E::RebalanceInProgress, "the group is rebalancing; try again"),
    (E::InconsistentGroupProtocol, "the members of the group have no assignor in common"),
    (E::InvalidGroupId, "the group id is invalid"),
    (E::UnknownMemberId, "the member id is unknown to the group"),
    (E::InvalidSessionTimeout, "session.timeout.ms is outside the broker's allowed range"),
    (E::GroupMaxSizeReached, "the group is full (group.max.size)"),
    (E::FencedInstanceId, "another member has joined with the same group.instance.id"),
    (E::NonEmptyGroup, "the group still has members; stop them first"),
    (E::GroupIdNotFound, "the group does not exist"),
    (E::GroupSubscribedToTopic, "the group is subscribed to the topic; stop its members first"),
    (E::FencedMemberEpoch, "the member was fenced, and has to join the group again"),
    (E::StaleMemberEpoch, "the member's epoch is stale: its assignment has changed"),
    (E::UnreleasedInstanceId, "another member still uses the same group.instance.id"),
    (E::UnsupportedAssignor, "the assignor is not in the brokers' group.consumer.assignors"),
    (E::InvalidRegularExpression, "the topic pattern is not a valid regular expression"),
    (E::InvalidRecordState, "this member does not hold the record's lock; it may have expired"),
    (E::ShareSessionNotFound, "the share session has ended, and its records were released"),
    (E::InvalidShareSessionEpoch, "a request of the share session was lost or repeated"),
    (E::ShareSessionLimitReached, "too many share sessions (group.share.max.share.sessions)"),
    (E::UnstableOffsetCommit, "a transaction of the group is still open; try again"),
    (E::TopicAuthorizationFailed, "access to the topic is denied"),
    (E::GroupAuthorizationFailed, "access to the group is denied"),
    (E::ClusterAuthorizationFailed, "access to the cluster resource is denied"),
    (E::TransactionalIdAuthorizationFailed, "access to the transactional.id is denied"),
    (E::SaslAuthenticationFailed, "the user or password is wrong, or the OAuth token is rejected"),
    (E::IllegalSaslState, "the listener has another security.protocol than this client"),
    (E::UnacceptableCredential, "the user name or the iteration count is not acceptable"),
    (E::UnsupportedSaslMechanism, "the broker does not offer this sasl.mechanism"),
    (E::SecurityDisabled, "the brokers run without access control"),
    (E::InvalidTimestamp, "a timestamp is too far from the broker's clock"),
    (E::InvalidRecord, "a record is malformed, or breaks a rule of the topic"),
    (E::UnsupportedVersion, "the broker is too old or too new for this request"),
    (E::InvalidRequest, "the request is invalid"),
    (E::TopicAlreadyExists, "the topic already exists"),
    (E::InvalidPartitions, "a topic needs at least one partition"),
    (E::InvalidReplicationFactor, "there are too few brokers for the replication factor"),
    (E::InvalidReplicaAssignment, "the replica assignment is invalid"),
    (E::InvalidConfig, "a config name or value is invalid"),
    (E::PolicyViolation, "the cluster's policy forbids it"),
    (E::TopicDeletionDisabled, "the brokers have delete.topic.enable=false"),
    (E::ReassignmentInProgress, "the partition is being reassigned"),
    (E::NoReassignmentInProgress, "the partition is not being reassigned"),
    (E::ThrottlingQuotaExceeded, "throttled: too many changes at once; try again later"),
    (E::NotController, "another broker is the controller now; try again"),
    (E::OutOfOrderSequenceNumber, "out of order sequence: earlier records are missing"),
    (E::DuplicateSequenceNumber, "duplicate sequence: the records are already written"),
    (E::UnknownProducerId, "the producer id is unknown to the broker"),
    (E::InvalidProducerEpoch, "the producer was fenced by a newer epoch"),
    (E::ProducerFenced, "fenced by a newer producer with the same transactional.id"),
    (E::InvalidTransactionTimeout, "transaction.timeout.ms is above the broker's maximum"),
    (E::ConcurrentTransactions, "the previous transaction is still completing; try again"),
    (E::KafkaStorageError, "the broker's disk is full or has failed"),
    (E::LogDirNotFound, "the broker has no such log directory"),
    (E::FencedLeaderEpoch, "the partition has a newer leader; try again"),
    (E::UnknownLeaderEpoch, "the broker does not know the newest leader yet; try again"),
    (E::UnsupportedCompressionType, "zstd needs a newer client"),
    (E::ResourceNotFound, "the resource does not exist"),
    (E::DuplicateResource, "the resource appears twice in the request"),
    (E::BrokerIdNotRegistered, "the broker id is not registered"),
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
