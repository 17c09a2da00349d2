//! Serves fetches from followers.
//!
//! Only changed partitions are read: those that the follower lists, and those whose watchers fired.
//! An idle partition keeps its watcher from one request to the next.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_log::partition::{FetchRequestPartition, Finding, SessionError, SessionRequest};
use ottla_runtime::{monotonic_ms, sleep, timeout};
use ottla_wire::base::{BrokerId, Offset};

use super::super::targets;
use super::answer::{count, partition_answer, state};
use super::budget::Budget;
use super::closest::may_differ;
use super::encode::{FetchAnswer, PartitionAnswer};
use super::read::Reading;
use super::{Limits, Request, refuse};
use crate::node::Node;
use crate::partition::{FollowerWatch, FollowerWatcher, OpenSession};
use crate::throttle::Limit;

/// The maximum time before an idle partition is read again.
const REST_MS: u64 = 60 * 60 * 1_000;

/// Serves one fetch from the follower `replica`.
pub(super) async fn serve(
    request: Request,
    asked: SessionRequest,
    limits: Limits,
    replica: BrokerId,
) {
    let node = Arc::clone(&request.node);
    // Reject a stale broker epoch: data fetched by a replaced process does not count for the
    // replica (KIP-903).
    let registered = node.image.load().broker(replica).map(|broker| broker.epoch);
    if limits.broker_epoch.zip(registered).is_some_and(|(said, registered)| said < registered) {
        return refuse(request, ResponseError::StaleBrokerEpoch);
    }
    let sessions = &node.fetch_sessions.followers;
    let fetcher = request.header.client_id.as_deref().unwrap_or_default();
    let mut open = match sessions.open((replica, fetcher), asked) {
        Ok(open) => open,
        Err(error) => return refuse(request, error.code()),
    };
    let deadline_ms = monotonic_ms().saturating_add(limits.max_wait_ms);
    let version = request.header.version;
    let mut budget = Budget::new(limits.max_bytes);
    let mut partitions = Vec::new();
    // Consumers that fetch from the follower wait for the high watermark, so propagate it promptly.
    let tells_soon = may_differ(&node);
    let mut pause_ms = 1;
    loop {
        if !sessions.is_current(&open) {
            return refuse(request, SessionError::NotFound.code());
        }
        for (number, watcher) in open.news.take() {
            open.session.on_news(number, watcher);
        }
        let read = read(&node, &mut open, limits, version, (replica, &mut budget)).await;
        // The broker is stopping.
        let Some(found) = read else { return };
        partitions.extend(found);
        if tells_soon {
            partitions.extend(settle(&node, &mut open));
        }
        let left_ms = deadline_ms.saturating_sub(monotonic_ms());
        if !partitions.is_empty() || open.session.has_due() || left_ms == 0 {
            break;
        }
        let is_over = async {
            tokio::select! {
                biased;
                () = open.news.changed() => false,
                () = request.reply.hung_up() => true,
            }
        };
        let mut wait_ms = left_ms;
        if tells_soon && open.session.is_unsettled() {
            wait_ms = left_ms.min(pause_ms);
            pause_ms *= 2;
        }
        match timeout(Duration::from_millis(wait_ms), is_over).await {
            Some(true) => {
                open.hung_up = true;
                break;
            }
            None if wait_ms == left_ms => break,
            Some(false) | None => {}
        }
    }
    partitions.extend(settle(&node, &mut open));
    let answer = FetchAnswer { session_id: open.id, partitions, ..FetchAnswer::default() };
    let segments = answer.encode(version, request.header.correlation_id);
    // Return the session first: the next request may arrive before `send` returns.
    sessions.give_back(open);
    request.reply.send(segments);
}

/// Returns the high watermark updates that the follower has not seen yet.
fn settle(node: &Node, open: &mut OpenSession) -> Vec<PartitionAnswer> {
    let image = node.image.load_full();
    let committed = |asked: &FetchRequestPartition| {
        let target = targets::by_ref(&image, &asked.topic, asked.partition).ok()?;
        node.partitions.high_watermark(&target.partition)
    };
    let settled = open.session.settle(committed).into_iter();
    let answers = settled.map(|(asked, high_watermark, log_start)| PartitionAnswer {
        topic: Some(asked.topic),
        index: asked.partition,
        high_watermark,
        last_stable_offset: Offset::NONE,
        log_start,
        ..PartitionAnswer::default()
    });
    answers.collect()
}

/// Reads the partitions that are due and returns their responses. Unchanged partitions get a
/// watcher.
async fn read(
    node: &Node,
    open: &mut OpenSession,
    limits: Limits,
    version: i16,
    (replica, budget): (BrokerId, &mut Budget),
) -> Option<Vec<PartitionAnswer>> {
    let mut due = open.session.take_due();
    if due.is_empty() {
        return Some(Vec::new());
    }
    let image = node.image.load_full();
    let limit = node.fetch_sessions.throttle.limit(&image, node.broker_id);
    // Never throttle ISR members: producers wait for them.
    let is_held = |limit: &Limit<'_>, asked: &FetchRequestPartition| {
        targets::by_ref(&image, &asked.topic, asked.partition).is_ok_and(|target| {
            let known = image.partition(&target.partition.topic, target.partition.partition);
            known.is_some_and(|it| !it.isr.contains(&replica)) && limit.covers(&target.partition)
        })
    };
    if let Some(limit) = &limit
        && let Some(pause) = limit.wait()
    {
        let held = due.extract_if(.., |(_, asked)| is_held(limit, asked));
        let watchers: Vec<_> = held
            .filter_map(|(number, _)| {
                let serial = open.session.hold(number)?;
                Some(FollowerWatcher { news: Arc::clone(&open.news), number, serial })
            })
            .collect();
        if !watchers.is_empty() {
            actix::spawn(async move {
                sleep(pause).await;
                // Dropping the watchers fires them.
                drop(watchers);
            });
        }
        if due.is_empty() {
            return Some(Vec::new());
        }
    }
    let (numbers, asked): (Vec<u32>, Vec<_>) = due.into_iter().unzip();
    let mut reading = Reading::begin(node, &image, &asked, limits).await?;
    let found = std::mem::take(&mut reading.found);
    let mut told = Vec::new();
    for (((number, asked), target), found) in
        numbers.into_iter().zip(&asked).zip(reading.targets()).zip(found)
    {
        let (end, more) = found.as_ref().map_or((Offset::NONE, false), |it| (it.limit, it.more));
        let mut answer = partition_answer(found, version, false);
        answer.topic = Some(asked.topic.clone());
        answer.index = asked.partition;
        let had_records = answer.records.is_some();
        answer.records =
            answer.records.take().and_then(|slice| budget.take(slice, asked.max_bytes));
        if answer.records.is_none() && (had_records || more) {
            open.session.put_off(number);
            continue;
        }
        count(node, target, &answer, true);
        if let Some(limit) = limit.as_ref().filter(|limit| is_held(limit, asked)) {
            limit.spend(answer.records.as_ref().map_or(0, |records| records.length as usize));
        }
        match open.session.on_found(number, &state(&answer), end) {
            Some(Finding::Tell) => told.push(answer),
            Some(Finding::Watch(serial)) => {
                let ends_ms = if open.id == 0 { limits.max_wait_ms } else { REST_MS };
                let watcher = FollowerWatcher { news: Arc::clone(&open.news), number, serial };
                let deadline_ms = monotonic_ms().saturating_add(ends_ms);
                let watch = FollowerWatch { seen: end, deadline_ms, watcher };
                targets::deliver(node, target, watch);
            }
            None => {}
        }
    }
    Some(told)
}
