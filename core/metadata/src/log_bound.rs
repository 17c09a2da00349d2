//! Records how far the log of a fenced replica can reach, so that a later election need not wait
//! for that replica.
//!
//! A fenced broker cannot fetch until it registers again. So each committed record that it has is
//! below the end of the leader's log at any later moment, and the leader writes that end to the
//! metadata. If the other replicas then lose power, a log that still reaches the bound proves that
//! the fenced replica has nothing more.

use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, Offset, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::image::{BrokerImage, MetadataImage};
use super::log_extent::LogExtent;
use super::partition_ref::PartitionRef;
use super::record::MetadataRecord;

/// The end of the leader's log after a replica was fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBound {
    /// The fenced replica's broker.
    pub replica: BrokerId,
    /// The epoch of its fenced registration. The next registration voids the bound.
    pub broker_epoch: i64,
    /// The leader epoch of the last record; none if the log was empty.
    pub last_epoch: LeaderEpoch,
    /// The log end offset.
    pub end: Offset,
}

impl LogBound {
    /// Whether `log` has the committed records below the bound. Its length alone does not tell,
    /// because it may have diverged: after an unclean election, even below its high watermark.
    fn is_reached_by(&self, log: &LogExtent) -> bool {
        let has_reached_epoch = log.last_epoch().unwrap_or(LeaderEpoch::NONE) >= self.last_epoch;
        self.end <= log.start
            || has_reached_epoch && self.end <= log.high_watermark
            || log.ranges().any(|it| it.epoch == self.last_epoch && self.end <= it.end)
    }
}

/// A fenced replica whose [`LogBound`] the leader has yet to record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundRequest {
    /// The partition.
    pub partition: TopicPartition,
    /// The leader epoch in which the leader's log must be read.
    pub leader_epoch: LeaderEpoch,
    topic_id: TopicId,
    replica: BrokerId,
    broker_epoch: i64,
}

/// A leader's response to a [`BoundRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundReport {
    /// The request.
    pub request: BoundRequest,
    /// The leader's log.
    pub log: LogExtent,
}

impl MetadataImage {
    /// The bounds that `leader` has to record.
    #[must_use]
    pub fn bound_requests(&self, leader: BrokerId) -> Vec<BoundRequest> {
        let led = self.replicas_on(leader).filter(|it| it.leader == leader);
        led.flat_map(|it| it.bound_requests()).collect()
    }

    /// Whether the leader of a partition has to record a bound.
    #[must_use]
    pub fn lacks_log_bound(&self, topic_id: TopicId, partition: i32) -> bool {
        self.partition_ref(topic_id, partition).is_some_and(|it| !it.bound_requests().is_empty())
    }
}

/// Returns the records for the bounds in `reports`. Stale reports are ignored.
#[must_use]
pub fn record_log_bounds(image: &MetadataImage, reports: &[BoundReport]) -> Vec<MetadataRecord> {
    let record = |BoundReport { request, log }: &BoundReport| {
        let partition = image.partition_ref(request.topic_id, request.partition.partition)?;
        let mut record =
            partition.bound_requests().contains(request).then(|| partition.change())?;
        record.log_bound = Some(LogBound {
            replica: request.replica,
            broker_epoch: request.broker_epoch,
            last_epoch: log.last_epoch().unwrap_or(LeaderEpoch::NONE),
            end: log.end,
        });
        Some(MetadataRecord::PartitionChange(record))
    };
    reports.iter().filter_map(record).collect()
}

impl PartitionRef<'_> {
    fn bound_requests(&self) -> Vec<BoundRequest> {
        if self.isr.len() == self.replicas.len()
            || !self.image.is_online(self.topic.id, self.index, self)
        {
            return Vec::new();
        }
        let request = |broker: &BrokerImage| BoundRequest {
            partition: TopicPartition::new(&*self.topic.name, self.index),
            leader_epoch: self.leader_epoch,
            topic_id: self.topic.id,
            replica: broker.id,
            broker_epoch: broker.epoch,
        };
        let brokers = self.replicas.iter().filter_map(|id| self.image.broker(*id));
        let unbounded = brokers.filter(|it| it.fenced && self.log_bound(it.id).is_none());
        unbounded.map(|it| request(it)).collect()
    }

    /// The bound of `replica`, if its broker has been fenced ever since.
    pub(super) fn log_bound(&self, replica: BrokerId) -> Option<&LogBound> {
        let broker = self.image.broker(replica).filter(|it| it.fenced)?;
        self.log_bounds.iter().find(|it| it.replica == replica && it.broker_epoch == broker.epoch)
    }

    /// Whether an available replica has reported every committed record that `absent` can have,
    /// and an election without `absent` would keep them.
    pub(super) fn has_nothing_more(&self, absent: BrokerId) -> bool {
        let Some(bound) = self.log_bound(absent) else { return false };
        let available: Vec<_> =
            self.replicas.iter().copied().filter(|id| self.is_available(*id)).collect();
        let best = self.most_recent(&available);
        let is_kept =
            |log: &LogExtent| best.iter().any(|id| !self.would_overwrite(*id, log, bound));
        let mut logs = available.iter().filter_map(|id| self.report_of(*id));
        logs.any(|log| bound.is_reached_by(log) && is_kept(log))
            && !Bug::WaitsForStaleReplica.is_planted()
    }

    /// Whether `candidate` would replace records of `log` below `bound` with uncommitted ones,
    /// which a report of the fenced replica could prevent because that was in the ISR later.
    fn would_overwrite(&self, candidate: BrokerId, log: &LogExtent, bound: &LogBound) -> bool {
        let own = self.report_of(candidate).map(LogExtent::with_pending);
        let divergence = own.and_then(|own| own.uncommitted_divergence(log));
        divergence.is_some_and(|offset| offset < bound.end)
            && self.evidence(candidate) < self.evidence(bound.replica)
    }
}
