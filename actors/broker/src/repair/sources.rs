//! The other replicas of a damaged log, and the requests to them.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use kafka_protocol::protocol::StrBytes;
use ottla_log::storage::{Expired, Supply, Wanted};
use ottla_metadata::reports::DamageReport;
use ottla_metadata::{Handover, PartitionImage};
use ottla_wire::base::{BrokerId, Offset, TopicId, TopicPartition};

use super::RepairHandles;

/// The replica id of a repair's fetches. As in Kafka, it reads any replica up to its log end offset
/// and reports no progress.
pub(crate) const REPAIR_REPLICA_ID: i32 = -3;

/// The first version of Fetch with a replica state.
const FETCH_VERSION: i16 = 15;
const FETCH_BYTES: i32 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);

/// What other replicas say about a range.
pub(super) enum Answer {
    Supplied(Supply),
    /// None has it intact.
    Lacking,
    /// This one may have it, and has not answered.
    Unknown(BrokerId),
}

/// The other replicas of one partition.
pub(super) struct Sources<'a> {
    handles: &'a RepairHandles,
    partition: TopicPartition,
    topic_id: TopicId,
    /// In the order in which they are asked: the ISR first, until one has supplied something.
    brokers: Vec<BrokerId>,
    /// Whether the last [`Self::fetch`] was out of range on the leader.
    is_deleted_on_leader: bool,
}

impl<'a> Sources<'a> {
    /// `None` if the partition no longer exists.
    pub(super) fn of(handles: &'a RepairHandles, partition: &TopicPartition) -> Option<Self> {
        let image = handles.image.load();
        let state = image.partition(&partition.topic, partition.partition)?;
        let others = state.replicas.iter().copied().filter(|id| *id != handles.broker_id);
        let mut brokers: Vec<_> = others.collect();
        brokers.sort_by_key(|id| !state.isr.contains(id));
        let topic_id = image.topic(&partition.topic)?.id;
        Some(Self {
            handles,
            partition: partition.clone(),
            topic_id,
            brokers,
            is_deleted_on_leader: false,
        })
    }

    pub(super) fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// The replica that is asked first.
    pub(super) fn preferred(&self) -> Option<BrokerId> {
        self.brokers.first().copied()
    }

    /// The replicas with which to begin a rewrite: the preferred one, and the others that run.
    pub(super) fn candidates(&self) -> Vec<BrokerId> {
        let image = self.handles.image.load();
        let others = self.brokers.iter().copied().skip(1).filter(|id| image.is_alive(*id));
        self.preferred().into_iter().chain(others).collect()
    }

    /// Asks `broker` first, until another one supplies what it lacks.
    pub(super) fn prefer(&mut self, broker: BrokerId) {
        self.brokers.sort_by_key(|id| *id != broker);
    }

    /// Whether the leader has deleted the offset that was fetched last. This replica is then about
    /// to learn of a new log start offset.
    pub(super) fn is_deleted_on_leader(&self) -> bool {
        self.is_deleted_on_leader
    }

    pub(super) fn is_this_replica_in_sync(&self) -> bool {
        self.state().is_some_and(|state| state.isr.contains(&self.handles.broker_id))
    }

    fn state(&self) -> Option<PartitionImage> {
        self.handles
            .image
            .load()
            .partition(&self.partition.topic, self.partition.partition)
            .cloned()
    }

    /// Fetches the start of `wanted` or, if no replica has it, the first part that one has. That is
    /// found with steps that double until one succeeds, and then by bisection.
    pub(super) async fn fetch(&mut self, wanted: &Wanted) -> Answer {
        self.is_deleted_on_leader = false;
        let mut best = self.fetch_start(wanted).await;
        if !matches!(best, Answer::Lacking) {
            return best;
        }
        let (mut lacking, mut limit) = (0_i64, wanted.max_skip() + 1);
        while lacking + 1 < limit {
            let count = match best {
                Answer::Supplied(_) => lacking.midpoint(limit),
                Answer::Lacking | Answer::Unknown(_) => (2 * lacking + 1).min(limit - 1),
            };
            match self.fetch_start(&wanted.skip(count)).await {
                Answer::Supplied(supply) => (best, limit) = (Answer::Supplied(supply), count),
                Answer::Lacking => lacking = count,
                unknown @ Answer::Unknown(_) => return unknown,
            }
        }
        best
    }

    /// Asks the replicas in turn for the start of `wanted`.
    async fn fetch_start(&mut self, wanted: &Wanted) -> Answer {
        let mut with_gaps = Vec::new();
        let mut silent = None;
        for at in 0..self.brokers.len() {
            let broker = self.brokers[at];
            match self.fetch_from(broker, wanted).await.unwrap_or(Answer::Unknown(broker)) {
                Answer::Supplied(supply) if supply.gap > 0 => with_gaps.push(supply),
                Answer::Supplied(supply) => {
                    self.prefer(supply.source);
                    return Answer::Supplied(supply);
                }
                Answer::Unknown(_) => silent = silent.or(Some(broker)),
                Answer::Lacking => {}
            }
        }
        // A gap is genuine only if no replica has records in it.
        match (silent, with_gaps.into_iter().min_by_key(|it| it.gap)) {
            (Some(broker), _) => Answer::Unknown(broker),
            (None, Some(supply)) => Answer::Supplied(supply),
            (None, None) => Answer::Lacking,
        }
    }

    async fn fetch_from(&mut self, broker: BrokerId, wanted: &Wanted) -> Option<Answer> {
        let state = self.state()?;
        let is_in_sync = [broker, self.handles.broker_id].iter().all(|id| state.isr.contains(id));
        // Without a leader epoch, so that a handover does not interrupt the repair.
        let partition = FetchPartition::default()
            .with_partition(self.partition.partition)
            .with_fetch_offset(wanted.fetch_offset().0)
            .with_partition_max_bytes(FETCH_BYTES);
        let topic = FetchTopic::default().with_topic_id(self.topic_id);
        let request = FetchRequest::default()
            .with_replica_state(ReplicaState::default().with_replica_id(REPAIR_REPLICA_ID.into()))
            .with_max_bytes(FETCH_BYTES)
            .with_session_epoch(-1)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let versions = FETCH_VERSION..=FETCH_VERSION;
        let response = self.handles.brokers.call(broker, versions, request, TIMEOUT).await.ok()?;
        let is_throttled = response.throttle_time_ms > 0;
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next()?;
        match ResponseError::try_from_code(data.error_code) {
            None => {}
            Some(ResponseError::OffsetOutOfRange) if broker == state.leader => {
                self.is_deleted_on_leader = true;
                return Some(Answer::Lacking);
            }
            Some(ResponseError::CorruptMessage | ResponseError::OffsetOutOfRange) => {
                return Some(Answer::Lacking);
            }
            Some(_) => return None,
        }
        if !state.isr.contains(&broker) && Offset(data.high_watermark) < wanted.expired_end {
            return Some(Answer::Lacking);
        }
        let expired = Expired::of_response(&data);
        let committed = is_in_sync.then_some(Offset(data.high_watermark));
        match wanted.accept(&data.records.unwrap_or_default(), committed) {
            Some(mut supply) => {
                (supply.expired, supply.source) = (expired, broker);
                Some(Answer::Supplied(supply))
            }
            None => (!is_throttled).then_some(Answer::Lacking),
        }
    }

    /// If this broker leads, finds an ISR member that knows of no damage in its own log.
    pub(super) async fn find_successor(&self) -> Option<Handover> {
        let state = self.state().filter(|it| it.leader == self.handles.broker_id)?;
        let (topic_id, partition) = (self.topic_id, self.partition.partition);
        let topic = DescribableLogDirTopic::default()
            .with_topic(StrBytes::from_string(self.partition.topic.to_string()).into())
            .with_partitions(vec![partition]);
        let request = DamageReport::request().with_topics(Some(vec![topic]));
        for to in self.brokers.iter().copied().filter(|id| state.isr.contains(id)) {
            let response = self.handles.brokers.call(to, 3..=4, request.clone(), TIMEOUT).await;
            let Some(response) = response.ok().filter(|it| it.error_code == 0) else { continue };
            if DamageReport::of_response(&response).is_none_or(|it| it.damage.is_empty()) {
                return Some(Handover {
                    topic_id,
                    partition,
                    leader_epoch: state.leader_epoch,
                    to,
                });
            }
        }
        None
    }
}
