//! The responses to a client that lacks the right on the cluster that its request needs. They have
//! the error where Kafka's have it, and repeat nothing but the request.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{self as wire};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::ApiError;
use ottla_wire::codec::reason;

use super::Request;

const ERROR: ResponseError = ResponseError::ClusterAuthorizationFailed;

/// The rejection for denied access, with the description of its code as the message.
pub(super) fn error(code: ResponseError) -> ApiError {
    ApiError::new(code, reason(code))
}

fn message() -> Option<StrBytes> {
    super::admin::message(Some(error(ERROR)))
}

macro_rules! top_level {
    ($($name:ident: $response:ident $(. $with_message:ident)?;)+) => {$(
        pub(super) fn $name(request: Request) {
            let response = wire::$response::default().with_error_code(ERROR.code());
            request.respond(&response$(.$with_message(message()))?);
        }
    )+};
}

top_level! {
    add_raft_voter: AddRaftVoterResponse.with_error_message;
    describe_acls: DescribeAclsResponse.with_error_message;
    describe_cluster: DescribeClusterResponse.with_error_message;
    describe_quorum: DescribeQuorumResponse;
    describe_scram_credentials: DescribeUserScramCredentialsResponse.with_error_message;
    envelope: EnvelopeResponse;
    list_config_resources: ListConfigResourcesResponse;
    list_reassignments: ListPartitionReassignmentsResponse.with_error_message;
    remove_raft_voter: RemoveRaftVoterResponse.with_error_message;
    unregister_broker: UnregisterBrokerResponse.with_error_message;
    unregister_controller: UnregisterControllerResponse.with_error_message;
    update_features: UpdateFeaturesResponse.with_error_message;
}

pub(super) fn create_acls(request: Request) {
    super::k30_create_acls::reject(request, &error(ERROR));
}

pub(super) fn delete_acls(request: Request) {
    super::k31_delete_acls::reject(request, &error(ERROR));
}

pub(super) fn describe_client_quotas(request: Request) {
    super::k48_describe_client_quotas::reject(request, error(ERROR));
}

pub(super) fn alter_client_quotas(mut request: Request) {
    let Ok(body) = request.decode::<wire::AlterClientQuotasRequest>() else { return };
    super::k49_alter_client_quotas::respond(request, body, std::iter::repeat(Some(error(ERROR))));
}

pub(super) fn alter_scram_credentials(mut request: Request) {
    use wire::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
    let Ok(body) = request.decode::<wire::AlterUserScramCredentialsRequest>() else { return };
    let users = body.deletions.into_iter().map(|it| it.name);
    let users: BTreeSet<_> = users.chain(body.upsertions.into_iter().map(|it| it.name)).collect();
    let failed = AlterUserScramCredentialsResult::default()
        .with_error_code(ERROR.code())
        .with_error_message(message());
    let results = users.into_iter().map(|user| failed.clone().with_user(user)).collect();
    request.respond(&wire::AlterUserScramCredentialsResponse::default().with_results(results));
}

/// Before version 3 the response has no error code, and lists no directory.
pub(super) fn describe_log_dirs(request: Request) {
    let code = if request.header.version >= 3 { ERROR.code() } else { 0 };
    request.respond(&wire::DescribeLogDirsResponse::default().with_error_code(code));
}

pub(super) fn alter_replica_log_dirs(mut request: Request) {
    let Ok(body) = request.decode::<wire::AlterReplicaLogDirsRequest>() else { return };
    let topics = body.dirs.into_iter().flat_map(|dir| dir.topics).map(|topic| {
        let failed = AlterReplicaLogDirPartitionResult::default().with_error_code(ERROR.code());
        let partitions = topic.partitions.iter().map(|it| failed.clone().with_partition_index(*it));
        AlterReplicaLogDirTopicResult::default()
            .with_partitions(partitions.collect())
            .with_topic_name(topic.name)
    });
    request.respond(&wire::AlterReplicaLogDirsResponse::default().with_results(topics.collect()));
}

pub(super) fn elect_leaders(mut request: Request) {
    let Ok(body) = request.decode::<wire::ElectLeadersRequest>() else { return };
    let failed =
        PartitionResult::default().with_error_code(ERROR.code()).with_error_message(message());
    let topics = body.topic_partitions.into_iter().flatten().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| failed.clone().with_partition_id(*it));
        ReplicaElectionResult::default()
            .with_partition_result(partitions.collect())
            .with_topic(topic.topic)
    });
    let code = if request.header.version > 0 { ERROR.code() } else { 0 };
    let response = wire::ElectLeadersResponse::default().with_error_code(code);
    request.respond(&response.with_replica_election_results(topics.collect()));
}

pub(super) fn alter_reassignments(mut request: Request) {
    let Ok(body) = request.decode::<wire::AlterPartitionReassignmentsRequest>() else { return };
    let failed = ReassignablePartitionResponse::default()
        .with_error_code(ERROR.code())
        .with_error_message(message());
    let topics = body.topics.into_iter().map(|topic| {
        let indexes = topic.partitions.iter().map(|it| it.partition_index);
        ReassignableTopicResponse::default()
            .with_partitions(indexes.map(|it| failed.clone().with_partition_index(it)).collect())
            .with_name(topic.name)
    });
    let response = wire::AlterPartitionReassignmentsResponse::default()
        .with_error_code(ERROR.code())
        .with_error_message(message())
        .with_responses(topics.collect());
    request.respond(&response);
}
