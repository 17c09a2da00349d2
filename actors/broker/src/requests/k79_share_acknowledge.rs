//! ShareAcknowledge (key 79), versions 1–2: settles acquired records, and closes share sessions.
//!
//! | version | added |
//! |---|---|
//! | 2 | renewal (KIP-1222) |

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse as TopicData,
};
use kafka_protocol::messages::share_fetch_request::AcknowledgementBatch;
use kafka_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use ottla_coordinator::share_partition::{BACKLOG_EPOCH, EXCLUSIVE_EPOCH, OPEN_EPOCH};
use ottla_metadata::acl::{Operation, Resource};

use super::Request;
use super::share_session::{Confirmations, Named, Redirects, Turn, identify};

/// Responds when the new state of every partition is committed.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<ShareAcknowledgeRequest>() else { return };
    let key = identify(&request, body.group_id.as_ref(), body.member_id.as_ref());
    let response = ShareAcknowledgeResponse::default();
    // These two epochs are announcements between brokers. For a client they are invalid.
    let is_broker = || request.may(Operation::ClusterAction, Resource::CLUSTER);
    if body.share_session_epoch == BACKLOG_EPOCH
        && is_broker()
        && let Ok(key) = &key
    {
        if let Some(member) = request.node.shares.sessions().member(key) {
            member.on_backlog_elsewhere(ottla_runtime::monotonic_ms());
        }
        return request.respond(&response);
    }
    if body.share_session_epoch == EXCLUSIVE_EPOCH
        && is_broker()
        && let Ok(key) = &key
        && let Ok(address) = key.member.parse()
    {
        if let Some(host) = request.node.shares.sessions().host(&key.group, address) {
            host.on_exclusive_elsewhere(ottla_runtime::monotonic_ms());
        }
        return request.respond(&response);
    }
    let turn = key.and_then(|key| match body.share_session_epoch {
        OPEN_EPOCH => Err(ResponseError::InvalidShareSessionEpoch),
        epoch => Turn::begin(&request, key, epoch),
    });
    let turn = match turn {
        Ok(turn) => turn,
        Err(error) => return request.respond(&response.with_error_code(error.code())),
    };
    let mut named = Named::new();
    for topic in body.topics {
        for it in topic.partitions {
            let id = (topic.topic_id, it.partition_index);
            let batches = it.acknowledgement_batches.into_iter().map(|batch| {
                AcknowledgementBatch::default()
                    .with_first_offset(batch.first_offset)
                    .with_last_offset(batch.last_offset)
                    .with_acknowledge_types(batch.acknowledge_types)
            });
            named.entry(id).or_default().extend(batches);
        }
    }
    let confirmations = turn.acknowledge(&request, &named, body.is_renew_ack);
    let lock_ms = if request.header.version >= 2 { turn.lock_ms } else { 0 };
    ottla_runtime::spawn(respond(
        request,
        response.with_acquisition_lock_timeout_ms(lock_ms),
        confirmations,
    ));
}

async fn respond(request: Request, mut response: ShareAcknowledgeResponse, all: Confirmations) {
    let mut redirects = Redirects::default();
    for (id @ (topic_id, partition_index), confirmation) in all {
        let error_code = confirmation.await.err().map_or(0, |error| error.code());
        let leader = redirects.leader(&request, id, &[error_code]);
        let leader = LeaderIdAndEpoch::default()
            .with_leader_id(leader.leader_id)
            .with_leader_epoch(leader.leader_epoch);
        let data = PartitionData::default()
            .with_partition_index(partition_index)
            .with_error_code(error_code)
            .with_current_leader(leader);
        match response.responses.last_mut() {
            Some(topic) if topic.topic_id == topic_id => topic.partitions.push(data),
            _ => {
                let topic = TopicData::default().with_topic_id(topic_id);
                response.responses.push(topic.with_partitions(vec![data]));
            }
        }
    }
    let endpoints = redirects.0.into_values().map(|node| {
        NodeEndpoint::default()
            .with_node_id(node.node_id)
            .with_host(node.host)
            .with_port(node.port)
            .with_rack(node.rack)
    });
    request.respond(&response.with_node_endpoints(endpoints.collect()));
}
