//! Serves fetches from followers.
//!
//! Only changed partitions are read: those that the follower lists in its request, and those that
//! have reported a change through a `FollowerWatcher`. An idle partition keeps its watcher from one
//! request to the next.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_log::partition::{FetchRequestPartition, SessionError, SessionRequest};
use ottla_runtime::{monotonic_ms, now, timeout};
use ottla_wire::base::{BrokerId, Offset};

use super::super::targets;
use super::budget::Budget;
use super::encode::{FetchResponseData, PartitionResponse};
use super::follower_read::FollowerReads;
use super::{Limits, Request, reject};
use crate::node::Node;
use crate::partition::OpenSession;
use crate::storage::LeaderClocks;

/// The least time between the responses with records that also carry the high watermarks of other
/// partitions. A busy partition sends its own with its next batch, which saves the follower a
/// message. The time is short, because a new leader below the minimum ISR stays at what it knows.
const WATERMARK_INTERVAL_MS: u64 = 20;

/// Serves one fetch from the follower `replica`.
pub(super) async fn serve(
    request: Request,
    requested: SessionRequest,
    limits: Limits,
    replica: BrokerId,
) {
    let node = Arc::clone(&request.node);
    if is_stale(&node, replica, limits.broker_epoch) {
        return reject(request, ResponseError::StaleBrokerEpoch);
    }
    let sessions = &node.fetch_sessions.followers;
    let fetcher = request.header.client_id.as_deref().unwrap_or_default();
    let sends_time = LeaderClocks::is_due(requested.epoch);
    let mut open = match sessions.open(replica, fetcher, requested) {
        Ok(open) => open,
        Err(error) => return reject(request, error.code()),
    };
    let mut now_ms = monotonic_ms();
    let deadline_ms = now_ms.saturating_add(limits.max_wait_ms);
    let version = request.header.version;
    let budget = Budget::new(limits.max_bytes);
    let mut reads =
        FollowerReads { node: &node, replica, version, limits, budget, responses: Vec::new() };
    // Consumers that fetch from the follower wait for the high watermark, so propagate it promptly.
    let propagates_promptly = node.is_rack_aware;
    let mut pause_ms = 1;
    loop {
        open.ready.drain(|number, watcher| open.session.on_new_data(number, watcher));
        let for_actors = reads.read_tails(&mut open, now_ms);
        if !for_actors.is_empty() {
            let Some(()) = Box::pin(reads.ask_actors(&mut open, for_actors)).await else { return };
            now_ms = monotonic_ms();
        }
        if propagates_promptly || open.session.has_new_log_start() {
            reads.responses.extend(high_watermark_updates(&node, &mut open));
        }
        let left_ms = deadline_ms.saturating_sub(now_ms);
        if !reads.responses.is_empty() || open.session.has_due() || left_ms == 0 {
            break;
        }
        let is_over = async {
            tokio::select! {
                biased;
                () = open.ready.changed() => false,
                () = request.reply.hung_up() => true,
            }
        };
        let mut wait_ms = left_ms;
        if propagates_promptly && open.session.has_pending_watermarks() {
            wait_ms = left_ms.min(pause_ms);
            pause_ms *= 2;
        }
        match timeout(Duration::from_millis(wait_ms), is_over).await {
            Some(true) => {
                open.disconnected = true;
                break;
            }
            None if wait_ms == left_ms => break,
            Some(false) | None => now_ms = monotonic_ms(),
        }
        if !sessions.is_current(&open) {
            return reject(request, SessionError::NotFound.code());
        }
    }
    // The broker may have been fenced while the fetch waited, before these records were appended.
    if is_stale(&node, replica, limits.broker_epoch) {
        sessions.release(open);
        return reject(request, ResponseError::StaleBrokerEpoch);
    }
    let mut partitions = reads.responses;
    if partitions.is_empty() || now_ms >= open.watermarks_due_ms {
        open.watermarks_due_ms = now_ms + WATERMARK_INTERVAL_MS;
        partitions.extend(high_watermark_updates(&node, &mut open));
    }
    let records = partitions.iter().filter_map(|partition| partition.records.as_ref());
    let bytes: u64 = records.map(|slice| u64::from(slice.length)).sum();
    open.on_response(bytes, limits.max_bytes);
    request.charge_fetched(bytes as usize);
    let wall_ms = sends_time.then(|| now().wall_ms);
    let response = FetchResponseData {
        session_id: open.id,
        partitions,
        wall_ms,
        ..FetchResponseData::default()
    };
    let segments = response.encode(version, request.header.correlation_id);
    // Release the fetch session before responding: the follower's next request needs it, and may
    // arrive before `send` returns.
    sessions.release(open);
    request.reply.send(segments);
}

/// Whether `broker_epoch` has ended. Data fetched by a replaced process does not count for the
/// replica (KIP-903). Fencing ends an epoch too, so that the replica stays within its log bound.
fn is_stale(node: &Node, replica: BrokerId, broker_epoch: Option<i64>) -> bool {
    let min_epoch =
        node.image.load().broker(replica).map(|it| it.epoch.saturating_add(it.fenced.into()));
    broker_epoch.zip(min_epoch).is_some_and(|(claimed, min_epoch)| claimed < min_epoch)
}

/// Returns the high watermark updates that the follower has not seen yet.
fn high_watermark_updates(node: &Node, open: &mut OpenSession) -> Vec<PartitionResponse> {
    let image = node.image.load();
    let committed = |requested: &FetchRequestPartition| {
        let target = targets::by_ref(&image, &requested.topic, requested.partition).ok()?;
        node.partitions.high_watermark(&target.partition)
    };
    let settled = open.session.take_watermark_updates(committed).into_iter();
    let responses = settled.map(|(requested, high_watermark, log_start)| PartitionResponse {
        topic: Some(requested.topic),
        index: requested.partition,
        high_watermark,
        last_stable_offset: Offset::NONE,
        log_start,
        ..PartitionResponse::default()
    });
    responses.collect()
}
