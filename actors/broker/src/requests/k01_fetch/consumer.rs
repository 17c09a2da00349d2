//! Builds the response to a consumer fetch from the read results.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_log::partition::{FetchContext, FetchedState, Isolation, PartitionError};
use ottla_metadata::MetadataImage;
use ottla_runtime::{monotonic_ms, sleep};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use ottla_wire::codec::ApiKey;

use super::super::targets::Target;
use super::super::{advertise, targets};
use super::budget::Budget;
use super::deadline::aligned_deadline_ms;
use super::encode::{FetchResponseData, NodeEndpoint, PartitionResponse};
use super::read::{FetchRead, consumer_targets, repair_targets};
use super::replica_selector::ReplicaSelector;
use super::{LOW_MEMORY_WAIT_MS, Limits, Request, empty_batches, pacing, reject, send_to_consumer};
use crate::node::Node;
use crate::replica::FETCHER_CLIENT_ID;
use crate::storage::replies::ReadReply;

/// The first version whose response names the current leader.
const LEADERS: i16 = 16;
/// The first version whose clients know KAFKA_STORAGE_ERROR.
const STORAGE_ERROR: i16 = 6;
/// The fetch of an idle consumer ends up to a fiftieth early.
const IDLE_WAIT_STEPS: u64 = 50;
/// The first pause after a fetch that had no memory to wait with.
const MIN_BACKOFF_MS: u64 = 8;

/// Serves one fetch.
pub(super) async fn serve(
    mut request: Request,
    context: FetchContext,
    mut limits: Limits,
    rack: String,
) {
    if let due_ms @ 1.. = request.session.next_fetch_ms.swap(0, Ordering::Relaxed)
        && let pause_ms @ 1.. = due_ms.saturating_sub(monotonic_ms()).min(limits.max_wait_ms)
        && limits.min_bytes > 0
    {
        sleep(Duration::from_millis(pause_ms)).await;
        limits.max_wait_ms -= pause_ms;
    }
    if request.session.was_fetch_empty.load(Ordering::Relaxed) {
        let now_ms = monotonic_ms();
        limits.max_wait_ms =
            aligned_deadline_ms(now_ms, limits.max_wait_ms, IDLE_WAIT_STEPS) - now_ms;
    }
    let node = std::sync::Arc::clone(&request.node);
    let image = node.image.load();
    let version = request.header.version;
    let preferred = match ReplicaSelector::for_rack(&node, &image, &rack) {
        Some(selector) => selector.select(&context.partitions).await,
        None => vec![None; context.partitions.len()],
    };
    if preferred.iter().any(Option::is_some) {
        // Do not make the consumer wait for data that it should fetch from another replica.
        limits.max_wait_ms = 0;
    }
    let targets = match limits.is_repair() {
        true => repair_targets(&node, &image, &context.partitions),
        false => consumer_targets(&request, &image, &context.partitions),
    };
    // A thread has only a few guards that leave the image's shared reference count alone, so a
    // waiting fetch holds none.
    drop(image);
    let Some(mut reading) = FetchRead::begin(&node, &context.partitions, targets, limits).await
    else {
        return;
    };
    if let Some(thread) = reading.thread() {
        request.reply.served_by(thread);
    }
    let backs_off = !request.reply.may_idle() && reading.missing().is_some();
    if backs_off {
        back_off(&request, limits.max_wait_ms);
    } else if reading.wait(request.reply.hung_up()).await.is_none() {
        return;
    }
    if limits.is_repair() {
        reading.adapt_for_repair();
    }
    let image = node.image.load();
    let mut found = std::mem::take(&mut reading.found);
    if let pause_ms @ 1.. = pacing::pause_ms(&context.partitions, &found, limits.max_bytes) {
        let pause_ms = pacing::under_load(pause_ms, node.cores.runnable_percent());
        request.session.next_fetch_ms.store(monotonic_ms() + pause_ms, Ordering::Relaxed);
    }
    let is_trimmed = |it: &Target| {
        version <= empty_batches::LAST_VERSION
            && node.partitions.spec(&it.partition).is_some_and(|it| it.log.compact)
    };
    for ((wanted, found), target) in
        context.partitions.iter().zip(&mut found).zip(reading.targets())
    {
        if let Some(slice) = found.as_ref().ok().and_then(|it| it.records.as_ref())
            && (empty_batches::is_one(slice) && !limits.is_repair()
                || target.as_ref().is_ok_and(is_trimmed))
            && Box::pin(empty_batches::skip(&request, &image, wanted, limits, found))
                .await
                .is_none()
        {
            return;
        }
    }
    let mut budget = Budget::new(limits.max_bytes);
    let responses: Vec<PartitionResponse> = context
        .partitions
        .iter()
        .zip(found)
        .zip(reading.targets())
        .zip(preferred)
        .map(|(((requested, found), target), preferred)| {
            let aborted = limits.isolation == Isolation::ReadCommitted;
            let mut response = partition_response(found, version, aborted);
            response.topic = Some(requested.topic.clone());
            response.index = requested.partition;
            response.expired =
                response.expired.filter(|_| limits.is_repair() || knows_own_tags(&request));
            if response.dropped_end > Offset::ZERO
                && !limits.asks_dropped_ends
                && !knows_own_tags(&request)
            {
                response.dropped_end = Offset::ZERO;
            }
            if response.error == 0
                && let Some(replica) = preferred
            {
                (response.preferred, response.records) = (Some(replica), None);
            }
            let records = response.records.take().filter(|_| !limits.is_throttled);
            response.records = records.and_then(|slice| budget.take(slice, requested.max_bytes));
            if let (None, Some(aborted)) = (&response.records, &mut response.aborted) {
                aborted.clear();
            }
            record_metrics(&node, targets::name(target), &response, false);
            response
        })
        .collect();
    let is_empty = responses.iter().all(|it| it.records.is_none());
    request.session.was_fetch_empty.store(is_empty, Ordering::Relaxed);
    if !is_empty && !backs_off {
        request.session.fetch_backoff_ms.store(0, Ordering::Relaxed);
    }
    conclude(request, &image, &context, responses);
}

/// Replaces the wait of a fetch whose memory others may need. The fetch is answered at once, and
/// its connection pauses before the next request, which takes no memory. The pause doubles while
/// the consumer finds too little, so a busy one is hardly delayed and an idle one does not spin.
fn back_off(request: &Request, max_wait_ms: u64) {
    let last_ms = &request.session.fetch_backoff_ms;
    let pause_ms = (2 * last_ms.load(Ordering::Relaxed)).clamp(MIN_BACKOFF_MS, LOW_MEMORY_WAIT_MS);
    last_ms.store(pause_ms, Ordering::Relaxed);
    request.session.throttle(pause_ms.min(max_wait_ms) as u32);
}

/// Whether the client is a replica that reads from another follower. This grants no rights.
fn knows_own_tags(request: &Request) -> bool {
    request.header.client_id.as_deref().is_some_and(|id| id.starts_with(FETCHER_CLIENT_ID))
}

/// Records a partition's response in the metrics, if they are enabled.
pub(super) fn record_metrics(
    node: &Node,
    partition: Option<&TopicPartition>,
    response: &PartitionResponse,
    follows: bool,
) {
    let Some(counts) = &node.requests else { return };
    counts.record_error(ApiKey::Fetch, response.error);
    if let Some(partition) = partition {
        node.partitions.note_fetch(partition, response.error);
    }
    let converted = || u32::try_from(response.messages.as_ref()?.len()).ok();
    let sent = response.records.as_ref().map(|slice| slice.length).or_else(converted);
    if let (Some(bytes), Some(partition)) = (sent, partition) {
        node.partitions.note_sent(partition, bytes, follows);
    }
}

/// Omits what the client's fetch session already knows, and sends the rest.
fn conclude(
    request: Request,
    image: &MetadataImage,
    context: &FetchContext,
    mut partitions: Vec<PartitionResponse>,
) {
    let states: Vec<FetchedState> = partitions.iter().map(state).collect();
    let concluded = match request.node.fetch_sessions.conclude(context, &states) {
        Ok(concluded) => concluded,
        Err(error) => return reject(request, error.code()),
    };
    let mut told = concluded.included.iter();
    partitions.retain(|_| told.next().copied().unwrap_or(true));
    let leaders = targets::leaders(partitions.iter().map(|partition| partition.leader));
    let nodes = leaders.into_iter().filter_map(|id| node_endpoint(&request, image, id)).collect();
    let session_id = concluded.session_id;
    let response = FetchResponseData { session_id, partitions, nodes, ..Default::default() };
    send_to_consumer(request, response);
}

pub(super) fn state(response: &PartitionResponse) -> FetchedState {
    FetchedState {
        failed: response.error != 0,
        has_records: response.records.is_some(),
        diverging: response.diverging.is_some() || response.preferred.is_some(),
        high_watermark: response.high_watermark,
        log_start: response.log_start,
    }
}

fn node_endpoint(request: &Request, image: &MetadataImage, id: BrokerId) -> Option<NodeEndpoint> {
    let (endpoint, rack) = targets::leader_endpoint(image, request, id)?;
    Some(NodeEndpoint {
        id,
        host: advertise::host(&request.node, request.peer, id, endpoint).to_owned(),
        port: endpoint.port,
        rack: rack.map(str::to_owned),
    })
}

pub(super) fn partition_response(
    found: ReadReply,
    version: i16,
    read_committed: bool,
) -> PartitionResponse {
    match found {
        Ok(outcome) => PartitionResponse {
            high_watermark: outcome.high_watermark,
            last_stable_offset: outcome.last_stable_offset,
            log_start: outcome.log_start,
            diverging: outcome.diverging,
            expired: outcome.expired,
            dropped_end: outcome.dropped_end,
            aborted: read_committed.then_some(outcome.aborted),
            records: outcome.records,
            ..PartitionResponse::default()
        },
        Err(refusal) => PartitionResponse {
            error: match refusal.code() {
                ResponseError::KafkaStorageError if version < STORAGE_ERROR => {
                    ResponseError::NotLeaderOrFollower.code()
                }
                code => code.code(),
            },
            high_watermark: Offset::NONE,
            last_stable_offset: Offset::NONE,
            // With an error, this offset tells a follower that it need not keep its records.
            log_start: match refusal {
                PartitionError::FollowerStartsLate { log_start } => log_start,
                _ => Offset::NONE,
            },
            aborted: Some(Vec::new()),
            leader: leader_of(refusal, version),
            ..PartitionResponse::default()
        },
    }
}

fn leader_of(refusal: PartitionError, version: i16) -> Option<(BrokerId, LeaderEpoch)> {
    let moved = refusal.code() == ResponseError::NotLeaderOrFollower;
    refusal.current_leader().filter(|(leader, _)| version >= LEADERS && moved && leader.0 >= 0)
}
