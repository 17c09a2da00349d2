//! Fetch (key 1), versions 0–18: reads record batches, waiting for them if there are none.
//!
//! | version | added |
//! |---|---|
//! | 1 | throttle time |
//! | 2 | message format 1 |
//! | 3 | a size limit for the response (KIP-74) |
//! | 4 | record batches; isolation level |
//! | 5 | log start offset |
//! | 6 | KAFKA_STORAGE_ERROR (KIP-112) |
//! | 7 | incremental sessions (KIP-227) |
//! | 9 | leader epochs are checked (KIP-320) |
//! | 11 | preferred read replica (KIP-392) |
//! | 12 | flexible; last fetched epoch (KIP-595) |
//! | 13 | topics by id (KIP-516) |
//! | 15, 17, 18 | fields for replicas |
//! | 16 | leader and endpoints on NOT_LEADER_OR_FOLLOWER (KIP-951) |
//!
//! As many partitions as fit into the response are read concurrently (`rounds.rs`), and each
//! returns a range of a log file. If that is less than `min_bytes`, the fetch asks each partition
//! to notify it of changes, and reads only the changed ones again. At the end of a log, neither
//! step needs a message (`partition/tail.rs`).
//! Followers (`follower.rs`), versions 0 to 3 (`old_consumer.rs`) and fetches of pending
//! batches (`salvage.rs`) are served separately.

mod budget;
mod consumer;
mod deadline;
mod decode;
mod empty_batches;
mod encode;
mod follower;
mod follower_read;
mod old_consumer;
mod pacing;
mod read;
mod replica_selector;
mod rounds;
mod salvage;

pub(super) use deadline::aligned_deadline_ms;
use decode::{Parameters, decode};
pub(super) use encode::Out;
use encode::{FetchResponseData, PartitionResponse};
use kafka_protocol::error::ResponseError;
use ottla_log::partition::{FetchRequestPartition, Isolation, PartitionError};
use ottla_metadata::acl::Resource;
use ottla_metadata::quota::QuotaKind;
use ottla_wire::base::BrokerId;

use super::Request;
use crate::partition::SALVAGE_REPLICA_ID;
use crate::repair::REPAIR_REPLICA_ID;

/// The first version whose clients read record batches.
const BATCHES: i16 = 4;

/// The first version that identifies topics by id.
const TOPIC_IDS: i16 = 13;

/// The first version in which consumers can be redirected to a follower and fetch from it.
const FOLLOWER_FETCHING: i16 = 11;

/// The maximum wait of any fetch. A fetch that asks to wait longer gets an empty response after
/// this time, and the client fetches again.
pub(super) const MAX_WAIT_MS: u64 = 10 * 60 * 1_000;

/// The memory that a fetch needs per partition to read it, wait for its new records and build its
/// response, excluding the records.
pub(super) const PARTITION_BYTES: usize = 512;
/// The longest time between the reads of a fetch of many partitions while memory is low, because
/// other requests may be queued for its memory.
pub(super) const LOW_MEMORY_WAIT_MS: u64 = 500;

/// The parameters of a fetch other than its partitions.
#[derive(Clone, Copy, Debug)]
struct Limits {
    max_wait_ms: u64,
    min_bytes: u64,
    max_bytes: u32,
    isolation: Isolation,
    /// The fetching broker, if this is a follower fetch. A follower reads up to the log end offset.
    replica: Option<BrokerId>,
    /// That follower's broker epoch, if it sent one.
    broker_epoch: Option<i64>,
    /// Whether the consumer may fetch from a follower.
    allows_follower: bool,
    /// Whether the consumer is over its quota, and gets no records.
    is_throttled: bool,
    /// Whether the consumer asks for [dropped ends](ottla_wire::dropped_jobs).
    asks_dropped_ends: bool,
}

impl Limits {
    /// Whether another replica fetches to repair its log. It is served like a consumer, but has the
    /// rights and the isolation of a follower.
    fn is_repair(&self) -> bool {
        self.replica.is_none() && self.isolation == Isolation::LogEnd
    }
}

/// Starts the fetch, once the memory budget allows.
pub(crate) fn handle(mut request: Request) {
    let decoded = request.decode_with(|body, version| decode(&body, version));
    let Ok((parameters, requested)) = decoded else { return };
    let (version, limits) = (request.header.version, limits(&request, &parameters));
    if limits.replica.is_none() && !limits.is_repair() {
        request.dismiss_if_outdated();
    }
    let rack = parameters.rack;
    if version < BATCHES {
        let bytes = PARTITION_BYTES * requested.partitions.len();
        return request.with_memory(bytes, move |request| {
            ottla_runtime::spawn(old_consumer::serve(request, requested.partitions, limits));
        });
    }
    let is_salvage = parameters.replica_id == SALVAGE_REPLICA_ID && version >= TOPIC_IDS;
    let is_broker = limits.replica.is_some() || is_salvage || limits.is_repair();
    let bytes = PARTITION_BYTES * requested.partitions.len();
    if is_broker && request.authorize(Resource::CLUSTER).is_err() {
        return request.with_memory(bytes, move |it| deny_follower(it, requested.partitions));
    }
    if let Some(replica) = limits.replica {
        return request.with_memory(bytes, move |request| {
            ottla_runtime::spawn(follower::serve(request, requested, limits, replica));
        });
    }
    if is_salvage {
        return request.with_memory(bytes, move |request| {
            ottla_runtime::spawn(salvage::serve(request, requested.partitions));
        });
    }
    match request.node.fetch_sessions.begin(requested) {
        Ok(context) => {
            let bytes = PARTITION_BYTES * context.partitions.len();
            request.with_memory(bytes, move |request| {
                ottla_runtime::spawn(consumer::serve(request, context, limits, rack));
            });
        }
        Err(error) => reject(request, error.code()),
    }
}

/// Responds to a client that poses as a follower. As in Kafka, the error is that of each topic.
fn deny_follower(request: Request, partitions: Vec<FetchRequestPartition>) {
    let version = request.header.version;
    let partitions = partitions.into_iter().map(|requested| PartitionResponse {
        topic: Some(requested.topic),
        index: requested.partition,
        ..consumer::partition_response(Err(PartitionError::NotAuthorized), version, false)
    });
    let response = FetchResponseData { partitions: partitions.collect(), ..Default::default() };
    send_to_consumer(request, response);
}

/// Charges the records of `response` to the consumer's quota, and sends it.
fn send_to_consumer(request: Request, mut response: FetchResponseData) {
    if request.is_metered {
        let bytes: usize = response.partitions.iter().map(PartitionResponse::record_bytes).sum();
        request.charge_fetched(bytes);
        response.throttle_time_ms = request.throttle(QuotaKind::Fetch, bytes as f64);
    }
    let segments = response.encode(request.header.version, request.header.correlation_id);
    request.reply.send(segments);
}

fn reject(request: Request, error: ResponseError) {
    if let Some(counts) = &request.node.requests {
        counts.record_error(request.header.api_key, error.code());
    }
    let response = FetchResponseData { error: error.code(), ..FetchResponseData::default() };
    let segments = response.encode(request.header.version, request.header.correlation_id);
    request.reply.send(segments);
}

fn limits(request: &Request, body: &Parameters) -> Limits {
    let positive = |value: i32| u64::try_from(value).unwrap_or(0);
    // Cap the wait at the idle timeout: a connection that is silent for longer counts as unused.
    let idle_ms = u64::try_from(request.node.settings.connections_max_idle_ms);
    let longest_ms = idle_ms.unwrap_or(MAX_WAIT_MS).min(MAX_WAIT_MS);
    let replica = body.replica_id;
    let is_repair = replica == REPAIR_REPLICA_ID && request.header.version >= TOPIC_IDS;
    // No follower uses an old version, whatever replica id the client has put there.
    let replica = (replica >= 0 && request.header.version >= BATCHES).then_some(BrokerId(replica));
    let is_throttled = replica.is_none() && request.exceeds_fetch_quota();
    let (granted, longest_ms) = match replica {
        Some(_) => (i32::MAX, longest_ms),
        None if is_throttled => (0, 0),
        None => (request.max_fetch_bytes(), longest_ms),
    };
    let max = request.node.settings.fetch_max_bytes.min(body.max_bytes).min(granted).max(0);
    Limits {
        is_throttled,
        asks_dropped_ends: body.asks_dropped_ends,
        max_wait_ms: positive(body.max_wait_ms).min(longest_ms),
        min_bytes: positive(body.min_bytes.min(max)),
        max_bytes: u32::try_from(max).unwrap_or(0),
        isolation: match replica {
            Some(_) => Isolation::LogEnd,
            None if is_repair => Isolation::LogEnd,
            None => Isolation::from_wire(body.isolation_level),
        },
        replica,
        broker_epoch: Some(body.replica_epoch).filter(|epoch| *epoch >= 0),
        allows_follower: request.header.version >= FOLLOWER_FETCHING,
    }
}
