//! Serves fetches from followers.
//!
//! Only changed partitions are read: those that the follower lists in its request, and those that
//! have reported a change through a `FollowerWatcher`. An idle partition keeps its watcher from one
//! request to the next.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_log::partition::{
    FetchRequestPartition, PartitionError, ReadAction, SessionError, SessionRequest,
};
use ottla_runtime::{monotonic_ms, now, sleep, timeout};
use ottla_wire::base::{BrokerId, Offset};

use super::super::targets::{self, Target};
use super::budget::Budget;
use super::consumer::{partition_response, record_metrics, state};
use super::encode::{FetchResponseData, PartitionResponse};
use super::read::{FetchRead, follower_targets};
use super::{Limits, Request, reject};
use crate::node::Node;
use crate::partition::{FollowerWatch, FollowerWatcher, OpenSession};
use crate::storage::LeaderClocks;
use crate::throttle::ReassignmentRate;

/// How long a partition's actor keeps the watcher of a follower's fetch session, which may have
/// been abandoned.
const MAX_IDLE_MS: u64 = 60 * 60 * 1_000;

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
    let deadline_ms = monotonic_ms().saturating_add(limits.max_wait_ms);
    let version = request.header.version;
    let mut budget = Budget::new(limits.max_bytes);
    let mut partitions = Vec::new();
    // Consumers that fetch from the follower wait for the high watermark, so propagate it promptly.
    let propagates_promptly = node.is_rack_aware;
    let mut pause_ms = 1;
    loop {
        if !sessions.is_current(&open) {
            return reject(request, SessionError::NotFound.code());
        }
        for (number, watcher) in open.ready.take() {
            open.session.on_new_data(number, watcher);
        }
        let read = read(&node, &mut open, limits, version, replica, &mut budget).await;
        // `read` returns `None` only if the broker is stopping.
        let Some(found) = read else { return };
        partitions.extend(found);
        if propagates_promptly || open.session.has_new_log_start() {
            partitions.extend(high_watermark_updates(&node, &mut open));
        }
        let left_ms = deadline_ms.saturating_sub(monotonic_ms());
        if !partitions.is_empty() || open.session.has_due() || left_ms == 0 {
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
            Some(false) | None => {}
        }
    }
    // The broker may have been fenced while the fetch waited, before these records were appended.
    if is_stale(&node, replica, limits.broker_epoch) {
        sessions.release(open);
        return reject(request, ResponseError::StaleBrokerEpoch);
    }
    partitions.extend(high_watermark_updates(&node, &mut open));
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

/// Leaves a follower's watcher in the partition's tail, or else with its actor.
fn watch(node: &Node, target: &Result<Target, PartitionError>, watch: FollowerWatch) {
    let FollowerWatch { seen, deadline_ms, watcher } = watch;
    let mut unplaced = Some(watcher);
    if let Ok(target) = target {
        node.partitions.with_tail(&target.partition, |tail| {
            unplaced = unplaced.take().and_then(|watcher| tail.watch_end(&seen, watcher).err());
        });
    }
    if let Some(watcher) = unplaced {
        targets::deliver(node, target, FollowerWatch { seen, deadline_ms, watcher });
    }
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

/// Reads the session's partitions that may have changed, and returns their responses. A partition
/// with nothing new gets a `FollowerWatcher`, which reports its next change.
async fn read(
    node: &Node,
    open: &mut OpenSession,
    limits: Limits,
    version: i16,
    replica: BrokerId,
    budget: &mut Budget,
) -> Option<Vec<PartitionResponse>> {
    let mut due = open.session.take_due();
    if due.is_empty() {
        return Some(Vec::new());
    }
    let image = node.image.load();
    let limit = node.fetch_sessions.throttle.limit(&image, node.broker_id);
    let settings = node.dynamic.load();
    let rate = Some(&node.fetch_sessions.reassignment_rate)
        .filter(|_| ReassignmentRate::is_in_use(&settings, &image));
    let is_throttled = |target: &Target| {
        limit.as_ref().is_some_and(|limit| limit.covers_follower(&target.partition, replica))
    };
    let is_rate_limited =
        |target: &Target| ReassignmentRate::covers(&settings, &image, &target.partition, replica);
    let throttle_pause = limit.as_ref().and_then(|limit| limit.wait());
    let rate_pause = rate.and_then(|rate| rate.wait(&settings));
    if let Some(pause) = throttle_pause.into_iter().chain(rate_pause).min() {
        let held = due.extract_if(.., |(_, requested)| {
            targets::by_ref(&image, &requested.topic, requested.partition).is_ok_and(|target| {
                throttle_pause.is_some() && is_throttled(&target)
                    || rate_pause.is_some() && is_rate_limited(&target)
            })
        });
        let watchers: Vec<_> = held
            .filter_map(|(number, _)| {
                let serial = open.session.hold(number)?;
                Some(FollowerWatcher { ready: Arc::clone(&open.ready), number, serial })
            })
            .collect();
        if !watchers.is_empty() {
            ottla_runtime::spawn(async move {
                sleep(pause).await;
                // The throttle pause is over. Dropping a watcher marks its partition as changed, so
                // the throttled partitions are read again.
                drop(watchers);
            });
        }
        if due.is_empty() {
            return Some(Vec::new());
        }
    }
    let (numbers, requested): (Vec<u32>, Vec<_>) = due.into_iter().unzip();
    let found = follower_targets(&image, &requested, replica);
    let is_reported = |index: usize| open.session.is_reported(numbers[index]);
    let mut reading = FetchRead::begin_with(node, &requested, found, limits, is_reported).await?;
    let found = std::mem::take(&mut reading.found);
    let mut responses_due = Vec::new();
    for (((number, requested), target), found) in
        numbers.into_iter().zip(&requested).zip(reading.targets()).zip(found)
    {
        let (end, more) = found.as_ref().map_or((Offset::NONE, false), |it| (it.limit, it.more));
        let late_writes_start = found.as_ref().ok().and_then(|it| it.late_writes_start);
        let mut response = partition_response(found, version, false);
        response.late_writes_start = late_writes_start;
        response.topic = Some(requested.topic.clone());
        response.index = requested.partition;
        let had_records = response.records.is_some();
        response.records =
            response.records.take().and_then(|slice| budget.take(slice, requested.max_bytes));
        if response.records.is_none() && (had_records || more) {
            open.session.defer(number);
            continue;
        }
        record_metrics(node, target, &response, true);
        if let (Ok(target), Some(records)) = (target, &response.records) {
            if let Some(limit) = limit.as_ref().filter(|_| is_throttled(target)) {
                limit.spend(records.length as usize);
            }
            if let Some(rate) = rate.filter(|_| is_rate_limited(target)) {
                rate.spend(&settings, records.length as usize);
            }
        }
        match open.session.on_read(number, &state(&response), end) {
            Some(ReadAction::Respond) => responses_due.push(response),
            Some(ReadAction::Watch(serial)) => {
                let ends_ms = if open.id == 0 { limits.max_wait_ms } else { MAX_IDLE_MS };
                let watcher = FollowerWatcher { ready: Arc::clone(&open.ready), number, serial };
                let deadline_ms = monotonic_ms().saturating_add(ends_ms);
                watch(
                    node,
                    target,
                    FollowerWatch { seen: response.log_start..end, deadline_ms, watcher },
                );
            }
            None => {}
        }
    }
    Some(responses_due)
}
