//! Encodes a ShareFetch response around ranges of log files, which are sent without a copy.

use std::collections::BTreeMap;

use bytes::BufMut;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_fetch_response::{LeaderIdAndEpoch, NodeEndpoint};
use ottla_coordinator::share_partition::PartitionId;
use ottla_metadata::quota::QuotaKind;

use super::super::Request;
use super::super::k01_fetch::Out;
use super::super::share_session::{Redirects, Turn};
use crate::protocol::Segment;
use crate::share::Delivery;

/// A version of Fetch with the same encoding of strings, arrays and tags.
const FLEXIBLE: i16 = 12;

/// Charges the records to the client's quota, and sends them. `refusals` are the errors of
/// acknowledgements.
pub(super) fn respond(
    request: Request,
    turn: &Turn,
    deliveries: &BTreeMap<PartitionId, Delivery>,
    refusals: &BTreeMap<PartitionId, ResponseError>,
) {
    let bytes = deliveries.values().flat_map(|it| &it.batches).map(Segment::len).sum();
    request.charge_fetched(bytes);
    let mut out = Out::response(FLEXIBLE, 64 + 64 * deliveries.len());
    let mut redirects = Redirects::default();
    out.bytes.put_i32(request.header.correlation_id);
    out.no_tags();
    let throttle_ms = request.throttle(QuotaKind::Fetch, bytes as f64);
    if let Ok(pause_ms @ 1..) = u64::try_from(throttle_ms) {
        turn.member.on_throttled(ottla_runtime::monotonic_ms() + pause_ms);
    }
    out.bytes.put_i32(throttle_ms);
    put_error(&mut out, 0);
    out.bytes.put_i32(turn.lock_ms);
    let ids: Vec<_> = deliveries.keys().copied().collect();
    let topics = ids.chunk_by(|one, next| one.0 == next.0);
    out.array(topics.clone().count());
    for topic in topics {
        out.bytes.put_slice(topic[0].0.as_bytes());
        out.array(topic.len());
        for id in topic {
            let errors = [deliveries[id].error, refusals.get(id).copied()];
            let codes = errors.map(|error| error.map_or(0, |it| it.code()));
            out.bytes.put_i32(id.1);
            for code in codes {
                put_error(&mut out, code);
                if let Some(counts) = request.node.requests.as_ref().filter(|_| code != 0) {
                    counts.record_error(request.header.api_key, code);
                }
            }
            put_delivery(&mut out, &redirects.leader(&request, *id, &codes), &deliveries[id]);
        }
        out.no_tags();
    }
    out.array(redirects.0.len());
    redirects.0.values().for_each(|node| put_endpoint(&mut out, node));
    out.no_tags();
    request.reply.send(out.finish());
}

/// An error code, and its null message.
fn put_error(out: &mut Out, code: i16) {
    out.bytes.put_i16(code);
    out.varint(0);
}

fn put_delivery(out: &mut Out, leader: &LeaderIdAndEpoch, delivery: &Delivery) {
    out.bytes.put_i32(leader.leader_id);
    out.bytes.put_i32(leader.leader_epoch);
    out.no_tags();
    out.array(delivery.batches.iter().map(Segment::len).sum());
    delivery.batches.iter().for_each(|it| out.segment(it.clone()));
    out.array(delivery.records.len());
    for range in &delivery.records {
        out.bytes.put_i64(range.first_offset);
        out.bytes.put_i64(range.last_offset);
        out.bytes.put_i16(range.delivery_count);
        out.no_tags();
    }
    out.no_tags();
}

fn put_endpoint(out: &mut Out, node: &NodeEndpoint) {
    out.bytes.put_i32(node.node_id.0);
    out.string(&node.host);
    out.bytes.put_i32(node.port);
    match &node.rack {
        Some(rack) => out.string(rack),
        None => out.varint(0),
    }
    out.no_tags();
}
