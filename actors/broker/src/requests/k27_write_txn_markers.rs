//! WriteTxnMarkers (key 27), versions 0–2: ends transactions in the partitions that this broker
//! leads.
//!
//! Transaction coordinators send it, and so does an administrator who aborts a hanging transaction
//! (KIP-664). Both get the same checks of the producer epoch and the coordinator epoch, but only a
//! coordinator may commit: nobody else knows that the transaction is complete.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ottla_metadata::MetadataImage;
use ottla_metadata::acl::{Operation, Resource};
use ottla_runtime::ReplyPort;
use ottla_wire::base::fields::Writer;
use ottla_wire::base::{ProducerEpoch, ProducerId};
use ottla_wire::record::Marker;

use super::{Request, targets};
use crate::interbroker;
use crate::node::Node;
use crate::transaction::{BOUND_TAG, TRANSACTION_VERSION_TAG, Written, write_local};

/// The maximum markers that one request has in flight. They may all go to one partition, so this
/// is a fraction of its mailbox.
const WINDOW: usize = 1_024;

/// Responds once every marker is committed or has failed.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<WriteTxnMarkersRequest>() else { return };
    ottla_runtime::spawn(serve(request, body));
}

/// One marker for one partition.
#[derive(Clone, Copy)]
struct Entry<'a> {
    marker: &'a WritableTxnMarker,
    topic: &'a str,
    partition: i32,
}

async fn serve(request: Request, body: WriteTxnMarkersRequest) {
    let mut entries = Vec::new();
    for marker in &body.markers {
        for topic in &marker.topics {
            let (partitions, topic) = (topic.partition_indexes.iter(), topic.name.as_str());
            entries.extend(partitions.map(|&partition| Entry { marker, topic, partition }));
        }
    }
    let is_broker = request.header.client_id.as_deref() == Some(interbroker::CLIENT_ID);
    let allowed = match request.may(Operation::ClusterAction, Resource::CLUSTER) {
        true => Ok(()),
        false if is_broker => request.check(Operation::ClusterAction, Resource::CLUSTER),
        false => request.authorize(Resource::CLUSTER),
    };
    if let Err(denied) = allowed {
        return request.respond(&response(&body, vec![Err(denied); entries.len()]));
    }
    if !is_broker && body.markers.iter().any(|marker| marker.transaction_result) {
        request.warn_once(format_args!(
            "only a transaction coordinator may write commit markers: commit with EndTxn"
        ));
        let rejected = vec![Err(ResponseError::ClusterAuthorizationFailed); entries.len()];
        return request.respond(&response(&body, rejected));
    }
    let mut results: Vec<Written> = Vec::with_capacity(entries.len());
    for window in entries.chunks(WINDOW) {
        let image = request.node.image.load_full();
        let (ports, replies) = targets::gather(window.len());
        window.iter().zip(ports).for_each(|(it, reply)| write(&request.node, &image, *it, reply));
        let Ok(replies) = replies.await else { return };
        results.extend(replies);
    }
    if !is_broker || !request.is_from_node() {
        log_manual_markers(&request, &entries, &results);
    }
    request.respond(&response(&body, results));
}

fn write(node: &Node, image: &MetadataImage, entry: Entry<'_>, reply: ReplyPort<Written>) {
    let marker = Marker {
        producer_id: ProducerId(entry.marker.producer_id.0),
        producer_epoch: ProducerEpoch(entry.marker.producer_epoch),
        coordinator_epoch: entry.marker.coordinator_epoch,
        commit: entry.marker.transaction_result,
    };
    if marker.producer_id.0 < 0 || marker.producer_epoch.0 < 0 {
        return reply.send(Err(ResponseError::InvalidRequest));
    }
    let tagged = entry.marker.unknown_tagged_fields.get(&TRANSACTION_VERSION_TAG);
    let bumps_epoch = entry.marker.transaction_version >= 2
        || tagged.and_then(|bytes| bytes.first()).is_some_and(|it| *it >= 2);
    match targets::by_name(image, entry.topic, entry.partition) {
        Ok(target) => {
            let done = |written| reply.send(written);
            write_local(
                &node.partitions,
                &node.groups,
                &target.partition,
                marker,
                bumps_epoch,
                None,
                done,
            );
        }
        Err(error) => reply.send(Err(error.code())),
    }
}

/// Logs that a client has ended transactions behind their coordinator's back.
fn log_manual_markers(request: &Request, entries: &[Entry<'_>], results: &[Written]) {
    let mut written = entries.iter().zip(results).filter(|(_, result)| result.is_ok());
    let Some((Entry { marker, topic, partition }, _)) = written.next() else { return };
    tracing::info!(
        peer = %request.peer,
        partition = %format_args!("{topic}-{partition}"),
        producer_id = marker.producer_id.0,
        more_markers = written.count(),
        "a client wrote {} marker",
        if marker.transaction_result { "a commit" } else { "an abort" }
    );
}

fn response(body: &WriteTxnMarkersRequest, results: Vec<Written>) -> WriteTxnMarkersResponse {
    let mut results = results.into_iter();
    let markers = body.markers.iter().map(|marker| {
        let topics = marker.topics.iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().zip(&mut results);
            let partitions = partitions.map(|(index, result)| {
                let mut entry = WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(*index)
                    .with_error_code(result.err().map_or(0, |error| error.code()));
                if let Ok(Some(bound)) = result {
                    let mut field = Writer::default();
                    bound.write(&mut field);
                    entry.unknown_tagged_fields.insert(BOUND_TAG, field.into());
                }
                entry
            });
            WritableTxnMarkerTopicResult::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        WritableTxnMarkerResult::default()
            .with_producer_id(marker.producer_id)
            .with_topics(topics.collect())
    });
    WriteTxnMarkersResponse::default().with_markers(markers.collect())
}
