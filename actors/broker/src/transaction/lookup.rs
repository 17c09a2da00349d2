//! The requests about hanging transactions and those in doubt, to this broker or to others.
//!
//! Each returns `None` if it got no valid response; the caller tries again later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest,
    ListTransactionsRequest,
};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::transaction::{
    ANY_TIME, CommitRange, Committed, Decision, FORGOTTEN_ID, InitProducer, ListFilter, Listing,
    MarkerBound, Producer, Request, Response, TransactionState, TransactionalId,
};
use ottla_metadata::TRANSACTION_STATE;
use ottla_wire::base::fields::{FieldError, Reader, Writer};
use ottla_wire::base::{BrokerId, Offset, ProducerId, TopicPartition};

use super::{TransactionsHandle, wire_id, wire_topic};
use crate::coordinator::coordinator_of;

/// The tagged field of ListTransactions that names the partitions of the transaction topic to list,
/// as 32-bit numbers. Without it, a coordinator that is moving between brokers is silently missed.
const COORDINATORS_TAG: i32 = 1_000;

/// The tagged field of DescribeTransactions that asks what a producer has [`Committed`] in a
/// partition, and that holds it in the response: a range, or an index into [`DECISIONS`] for the
/// whole epoch.
pub(crate) const COMMITTED_TAG: i32 = 1_001;

const DECISIONS: [Decision; 5] =
    [Decision::Commit, Decision::Abort, Decision::Absent, Decision::Ambiguous, Decision::Forgotten];

/// The most producers that one request to the coordinators asks about.
pub(super) const PRODUCERS_PER_LOOKUP: usize = 1_000;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The partitions of the transaction topic that a request must cover, if it names any.
pub(crate) fn requested_coordinators(request: &ListTransactionsRequest) -> Option<Vec<i32>> {
    let (numbers, _) = request.unknown_tagged_fields.get(&COORDINATORS_TAG)?.as_chunks();
    let mut indexes: Vec<i32> = numbers.iter().copied().map(i32::from_be_bytes).collect();
    indexes.sort_unstable();
    indexes.dedup();
    Some(indexes)
}

/// The producer and the partition whose commits a request asks for, if it does.
pub(crate) fn requested_commits(
    request: &DescribeTransactionsRequest,
) -> Option<(Producer, TopicPartition)> {
    let mut field = Reader::<FieldError>::new(request.unknown_tagged_fields.get(&COMMITTED_TAG)?);
    let producer = Producer::new(field.i64().ok()?, field.i16().ok()?);
    Some((producer, TopicPartition::new(field.text().ok()??, field.i32().ok()?)))
}

/// Drops the times, which mean nothing by the clock of another broker.
pub(crate) fn encode_committed(committed: &Committed) -> Bytes {
    let Committed::Range(range) = committed else {
        let decision = committed.decision(&ANY_TIME);
        return (0..).zip(DECISIONS).filter(|it| it.1 == decision).map(|it| it.0).collect();
    };
    let mut field = Writer::default();
    field.i64(range.start.0);
    range.end.write(&mut field);
    field.into()
}

fn decode_committed(field: &[u8]) -> Result<Committed, FieldError> {
    if let [index] = field
        && let Some(decision) = DECISIONS.get(usize::from(*index))
    {
        return Ok(Committed::Epoch(*decision));
    }
    let mut field = Reader::<FieldError>::new(field);
    let start = Offset(field.i64()?);
    Ok(Committed::Range(CommitRange { start, end: MarkerBound::read(&mut field)? }))
}

/// What the leader of a partition says about an open transaction.
pub(super) struct OpenAtLeader {
    pub(super) leader: BrokerId,
    pub(super) producer: Producer,
}

/// What the coordinator of an id says about it.
pub(super) struct Description {
    pub(super) producer: Producer,
    pub(super) timeout_ms: i32,
    state: TransactionState,
    /// Whether the latest transaction includes the partition in question.
    has_partition: bool,
}

impl Description {
    /// Whether a marker is still to be sent for what `writer` has written to the partition.
    pub(super) fn owes_marker(&self, writer: Producer) -> bool {
        // The decision may have bumped the epoch. Any later epoch is that of another transaction.
        let bumps = i16::from(self.state != TransactionState::Ongoing);
        self.state.is_open()
            && self.has_partition
            && self.producer.id == writer.id
            && self.producer.epoch.0 <= writer.epoch.0.saturating_add(bumps)
    }
}

impl TransactionsHandle {
    /// Returns the ids that pass `filter` at all coordinators of the cluster, by producer id. A
    /// producer id gets [`FORGOTTEN_ID`] only if no coordinator has a better answer.
    pub(super) async fn list_everywhere(
        &self,
        filter: ListFilter,
    ) -> Option<BTreeMap<ProducerId, TransactionalId>> {
        let (host, filter) = (&self.0.host, Arc::new(filter));
        let mut by_leader: BTreeMap<BrokerId, Vec<i32>> = BTreeMap::new();
        for (state, index) in host.image.load().topic(TRANSACTION_STATE)?.partitions.iter().zip(0..)
        {
            by_leader.entry(state.has_leader().then_some(state.leader)?).or_default().push(index);
        }
        let mut found = BTreeMap::new();
        let mut add = |producer_id, id: TransactionalId| {
            if *id != *FORGOTTEN_ID || !found.contains_key(&producer_id) {
                found.insert(producer_id, id);
            }
        };
        for index in by_leader.remove(&host.broker_id).unwrap_or_default() {
            let keep = |page: Vec<Listing>| {
                page.into_iter().for_each(|it| add(it.producer_id, it.transactional_id));
            };
            self.list(index, &filter, keep).await.ok()?;
        }
        for (broker, indexes) in by_leader {
            let request = list_request(&filter, &indexes);
            let response = host.brokers.call(broker, 0..=0, request, REQUEST_TIMEOUT).await;
            for it in response.ok().filter(|it| it.error_code == 0)?.transaction_states {
                add(ProducerId(it.producer_id.0), it.transactional_id.as_str().into());
            }
        }
        Some(found)
    }

    pub(super) async fn describe_anywhere(
        &self,
        id: &TransactionalId,
        partition: &TopicPartition,
    ) -> Option<Description> {
        let host = &self.0.host;
        let broker = coordinator_of(&host.image.load(), TRANSACTION_STATE, id)?;
        if broker == host.broker_id {
            let response = self.ask(Request::Describe(Arc::clone(id)).into()).await;
            let Response::Described(it) = response else { return None };
            return Some(Description {
                producer: it.producer,
                timeout_ms: it.timeout_ms,
                state: it.state,
                has_partition: it.partitions.contains(partition),
            });
        }
        let request =
            DescribeTransactionsRequest::default().with_transactional_ids(vec![wire_id(id)]);
        let mut response = host.brokers.call(broker, 0..=0, request, REQUEST_TIMEOUT).await.ok()?;
        let it = response.transaction_states.pop().filter(|it| it.error_code == 0)?;
        let has_partition = it.topics.iter().any(|topic| {
            topic.topic.as_str() == &*partition.topic
                && topic.partitions.contains(&partition.partition)
        });
        Some(Description {
            producer: Producer::new(it.producer_id.0, it.producer_epoch),
            timeout_ms: it.transaction_timeout_ms,
            state: TransactionState::from_name(&it.transaction_state)?,
            has_partition,
        })
    }

    /// Returns what `producer` is known to have committed in `partition`, if anything.
    pub(super) async fn committed_anywhere(
        &self,
        id: &TransactionalId,
        producer: Producer,
        partition: &TopicPartition,
    ) -> Option<Option<Committed>> {
        let host = &self.0.host;
        let broker = coordinator_of(&host.image.load(), TRANSACTION_STATE, id)?;
        if broker == host.broker_id {
            let (transactional_id, at) = (Arc::clone(id), partition.clone());
            let request = Request::Committed { transactional_id, producer, partition: at };
            let Response::Committed(it) = self.ask(request.into()).await else { return None };
            return Some(if self.has_one_clock(partition) {
                it
            } else {
                it.map(Committed::untimed)
            });
        }
        let mut field = Writer::default();
        field.i64(producer.id.0);
        field.i16(producer.epoch.0);
        field.string(&partition.topic);
        field.i32(partition.partition);
        let request = DescribeTransactionsRequest::default()
            .with_transactional_ids(vec![wire_id(id)])
            .with_unknown_tagged_field(COMMITTED_TAG, field.into());
        let mut response = host.brokers.call(broker, 0..=0, request, REQUEST_TIMEOUT).await.ok()?;
        let it = response.transaction_states.pop().filter(|it| it.error_code == 0)?;
        it.unknown_tagged_fields.get(&COMMITTED_TAG).map(|it| decode_committed(it)).transpose().ok()
    }

    /// Whether no other broker can have led `partition` or a coordinator.
    pub(super) fn has_one_clock(&self, partition: &TopicPartition) -> bool {
        let (image, own) = (self.0.host.image.load(), [self.0.host.broker_id]);
        let data = image.partition(&partition.topic, partition.partition);
        data.zip(image.topic(TRANSACTION_STATE)).is_some_and(|(data, topic)| {
            data.replicas == own && topic.partitions.iter().all(|it| it.replicas == own)
        })
    }

    /// The open transaction of a producer in `partition`, if any. While that is merged, its log
    /// lacks the pending batches, and so cannot tell.
    pub(super) async fn open_transaction(
        &self,
        partition: &TopicPartition,
        producer_id: ProducerId,
    ) -> Option<Option<OpenAtLeader>> {
        let (image, TopicPartition { topic, partition: index }) =
            (self.0.host.image.load_full(), partition);
        let topic_id = image.topic(topic)?.id;
        let state =
            image.partition(topic, *index).filter(|it| image.is_online(topic_id, *index, it))?;
        let topic = TopicRequest::default().with_name(wire_topic(topic));
        let request = DescribeProducersRequest::default()
            .with_topics(vec![topic.with_partition_indexes(vec![*index])]);
        let response =
            self.0.host.brokers.call(state.leader, 0..=0, request, REQUEST_TIMEOUT).await;
        let found =
            response.ok()?.topics.pop()?.partitions.pop().filter(|it| it.error_code == 0)?;
        let mut open = found.active_producers.iter().filter(|it| it.current_txn_start_offset >= 0);
        let Some(it) = open.find(|it| it.producer_id.0 == producer_id.0) else { return Some(None) };
        Some(Some(OpenAtLeader {
            leader: state.leader,
            producer: Producer::new(producer_id.0, it.producer_epoch.try_into().ok()?),
        }))
    }

    /// Bumps the epoch of a producer as if it had asked for that, so that it can recover.
    pub(super) async fn bump_anywhere(&self, id: &TransactionalId, it: &Description) -> Option<()> {
        let host = &self.0.host;
        let broker = coordinator_of(&host.image.load(), TRANSACTION_STATE, id)?;
        let Description { producer, timeout_ms, .. } = *it;
        if broker == host.broker_id {
            let transactional_id = Arc::clone(id);
            let init = InitProducer { transactional_id, timeout_ms, current: Some(producer) };
            return self.init(init).await.ok().map(drop);
        }
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(wire_id(id)))
            .with_transaction_timeout_ms(timeout_ms)
            .with_producer_id(producer.id.0.into())
            .with_producer_epoch(producer.epoch.0);
        let response = host.brokers.call(broker, 4..=4, request, REQUEST_TIMEOUT).await.ok()?;
        (response.error_code == 0).then_some(())
    }
}

fn list_request(filter: &ListFilter, indexes: &[i32]) -> ListTransactionsRequest {
    let states = filter.states.iter().flatten().map(|it| StrBytes::from_static_str(it.name()));
    let producer_ids = filter.producer_ids.iter().flatten().map(|id| id.0.into());
    let indexes: Bytes = indexes.iter().flat_map(|index| index.to_be_bytes()).collect();
    ListTransactionsRequest::default()
        .with_state_filters(states.collect())
        .with_producer_id_filters(producer_ids.collect())
        .with_unknown_tagged_field(COORDINATORS_TAG, indexes)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::protocol::Encodable;
    use ottla_wire::codec::decode;

    use super::*;

    #[test]
    fn the_receiver_decodes_the_requested_coordinators() {
        let mut body = BytesMut::new();
        list_request(&ListFilter::default(), &[7, 3]).encode(&mut body, 0).unwrap();
        let request = decode(&mut body.freeze(), 0).unwrap();
        assert_eq!(requested_coordinators(&request), Some(vec![3, 7]));
    }

    #[test]
    fn the_sender_decodes_what_is_committed() {
        for committed in DECISIONS.map(Committed::Epoch) {
            assert_eq!(decode_committed(&encode_committed(&committed)).ok(), Some(committed));
        }
    }
}
