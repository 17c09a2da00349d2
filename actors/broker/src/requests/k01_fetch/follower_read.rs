//! Reads the changed partitions of a follower's fetch session.
//!
//! A follower in the ISR mostly wants the batch that was just written, which the partition's tail
//! serves without a message. All other reads go to the partitions' actors, and may be throttled.

use std::sync::Arc;

use ottla_log::partition::{FetchRequestPartition, ReadAction};
use ottla_metadata::MetadataImage;
use ottla_runtime::{monotonic_ms, sleep};
use ottla_wire::base::{BrokerId, Offset, TopicPartition};

use super::super::targets::{self, Target};
use super::Limits;
use super::budget::Budget;
use super::consumer::{partition_response, record_metrics, state};
use super::encode::PartitionResponse;
use super::read::{FetchRead, follower_targets, read_request};
use crate::node::Node;
use crate::partition::{
    FollowedPartition, FollowerFetched, FollowerWatch, FollowerWatcher, OpenSession, TailRead,
};
use crate::storage::replies::ReadReply;
use crate::throttle::ReassignmentRate;

/// How long a partition's actor keeps the watcher of a follower's fetch session, which may have
/// been abandoned.
const MAX_IDLE_MS: u64 = 60 * 60 * 1_000;

/// A partition that is due to be read, with its number in the session.
type Due = (u32, FetchRequestPartition);

/// The reads for one request of the follower `replica`.
pub(super) struct FollowerReads<'a> {
    pub(super) node: &'a Node,
    pub(super) replica: BrokerId,
    pub(super) version: i16,
    pub(super) limits: Limits,
    pub(super) budget: Budget,
    pub(super) responses: Vec<PartitionResponse>,
}

impl FollowerReads<'_> {
    /// Reads the due partitions from their tails, and returns those that need their actors.
    pub(super) fn read_tails(&mut self, open: &mut OpenSession, now_ms: u64) -> Vec<Due> {
        let image = self.node.image.load();
        open.followed.revalidate(&image);
        // Partitions that compete for the response's bytes must be read in the session's order.
        let keeps_order = open.session.has_deferred();
        let mut due = open.session.take_due();
        due.retain(|due| keeps_order || self.read_tail(&image, open, due, now_ms).is_none());
        due
    }

    /// Returns `None` if the tail cannot serve the read. The partition is then looked up again for
    /// the next one, because its actor may be new.
    fn read_tail(
        &mut self,
        image: &MetadataImage,
        open: &mut OpenSession,
        (number, requested): &Due,
        now_ms: u64,
    ) -> Option<()> {
        let known = open.followed.entry(*number).take();
        let partition = known.or_else(|| self.find_in_sync(image, requested))?;
        let (request, max_bytes) = read_request(requested, &self.limits);
        let read = TailRead { request, max_bytes, allows_follower: false, now_ms };
        let outcome = partition.tail().read(&read)?;
        // A follower that was woken without records must report to the partition again, whose actor
        // or leadership may be new.
        if !open.session.is_reported(*number) || outcome.records.is_none() {
            // The tail has checked the epoch and that the logs match, so the report needs no reply.
            let fetched = FollowerFetched {
                replica: self.replica,
                broker_epoch: self.limits.broker_epoch,
                epoch: request.current_leader_epoch,
                log_start: requested.log_start,
                end: request.fetch_offset,
                leader_end: outcome.limit,
            };
            if fetched.epoch.0 < 0 || !partition.report(fetched) {
                return None;
            }
        }
        let name = &partition.name;
        if let Some(watch) =
            self.conclude(open, *number, requested, Some(name), Ok(outcome), now_ms)
            && let Err(watcher) = partition.tail().watch_end(&watch.seen, watch.watcher)
        {
            self.node.partitions.send(name, FollowerWatch { watcher, ..watch });
        }
        *open.followed.entry(*number) = Some(partition);
        Some(())
    }

    /// Looks up a partition that has the follower in its ISR, where no throttle applies.
    fn find_in_sync(
        &self,
        image: &MetadataImage,
        requested: &FetchRequestPartition,
    ) -> Option<FollowedPartition> {
        let Target { topic_id, partition: name, .. } =
            targets::by_ref(image, &requested.topic, requested.partition).ok()?;
        let is_in_sync = image.partition(&name.topic, name.partition)?.isr.contains(&self.replica);
        is_in_sync.then(|| FollowedPartition::find(&self.node.partitions, topic_id, name))?
    }

    /// Reads partitions through their actors. Returns `None` if the broker is stopping.
    pub(super) async fn ask_actors(
        &mut self,
        open: &mut OpenSession,
        mut due: Vec<Due>,
    ) -> Option<()> {
        let Self { node, replica, limits, .. } = *self;
        let image = node.image.load();
        let limit = node.fetch_sessions.throttle.limit(&image, node.broker_id);
        let settings = node.dynamic.load();
        let rate = ReassignmentRate::is_in_use(&settings, &image)
            .then_some(&node.fetch_sessions.reassignment_rate);
        let is_throttled = |target: &Target| {
            limit.as_ref().is_some_and(|limit| limit.covers_follower(&target.partition, replica))
        };
        let is_rate_limited = |target: &Target| {
            ReassignmentRate::covers(&settings, &image, &target.partition, replica)
        };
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
                    // Dropping a watcher marks its partition as changed, so it is read again.
                    drop(watchers);
                });
            }
        }
        let (numbers, requested): (Vec<u32>, Vec<_>) = due.into_iter().unzip();
        let targets = follower_targets(&image, &requested, replica);
        let unreported = numbers.iter().map(|number| !open.session.is_reported(*number)).collect();
        let mut reading =
            FetchRead::for_follower(node, &requested, targets, limits, &self.budget, unreported)
                .await?;
        let found = std::mem::take(&mut reading.found);
        let now_ms = monotonic_ms();
        for (((number, requested), target), found) in
            numbers.into_iter().zip(&requested).zip(reading.targets()).zip(found)
        {
            let index = self.responses.len();
            let name = targets::name(target);
            if let Some(watch) = self.conclude(open, number, requested, name, found, now_ms) {
                targets::deliver(node, target, watch);
            }
            let (Ok(target), Some(response)) = (target, self.responses.get(index)) else {
                continue;
            };
            if let Some(limit) = limit.as_ref().filter(|_| is_throttled(target)) {
                limit.spend(response.record_bytes());
            }
            if let Some(rate) = rate.filter(|_| is_rate_limited(target)) {
                rate.spend(&settings, response.record_bytes());
            }
        }
        Some(())
    }

    /// Adds the result of a read to the responses, or defers it if it does not fit. If it has
    /// nothing new, returns a watcher that reports the partition's next change.
    fn conclude(
        &mut self,
        open: &mut OpenSession,
        number: u32,
        requested: &FetchRequestPartition,
        name: Option<&TopicPartition>,
        found: ReadReply,
        now_ms: u64,
    ) -> Option<FollowerWatch> {
        let (end, more) = found.as_ref().map_or((Offset::NONE, false), |it| (it.limit, it.more));
        let late_writes_start = found.as_ref().ok().and_then(|it| it.late_writes_start);
        let mut response = partition_response(found, self.version, false);
        let had_records = response.records.is_some();
        response.records =
            response.records.take().and_then(|slice| self.budget.take(slice, requested.max_bytes));
        if response.records.is_none() && (had_records || more) {
            open.session.defer(number);
            return None;
        }
        record_metrics(self.node, name, &response, true);
        match open.session.on_read(number, &state(&response), end)? {
            ReadAction::Respond => {
                response.late_writes_start = late_writes_start;
                response.topic = Some(requested.topic.clone());
                response.index = requested.partition;
                self.responses.push(response);
                None
            }
            ReadAction::Watch(serial) => {
                let wait_ms = if open.id == 0 { self.limits.max_wait_ms } else { MAX_IDLE_MS };
                Some(FollowerWatch {
                    seen: response.log_start..end,
                    deadline_ms: now_ms.saturating_add(wait_ms),
                    watcher: FollowerWatcher { ready: Arc::clone(&open.ready), number, serial },
                })
            }
        }
    }
}
