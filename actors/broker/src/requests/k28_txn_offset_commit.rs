//! TxnOffsetCommit (key 28), versions 0–6: commits offsets that count once their transaction does.
//!
//! | version | added |
//! |---|---|
//! | 2 | leader epochs (KIP-320) |
//! | 3 | member id, generation and instance id (KIP-447); flexible |
//! | 4 | TRANSACTION_ABORTABLE (KIP-890) |
//! | 5 | adds the group's partition to the transaction, in place of AddOffsetsToTxn (KIP-890) |
//! | 6 | topic ids instead of names; GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH (KIP-1319) |

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use ottla_coordinator::group::{self, Caller, OFFSETS_TOPIC, Response, partition_for};
use ottla_coordinator::runtime::Transaction;
use ottla_coordinator::transaction::{
    AddMode, AddPartitions, Producer, TransactionVersion, TransactionalId,
};
use ottla_metadata::MetadataImage;
use ottla_metadata::acl::Resource;
use ottla_runtime::new_id;
use ottla_wire::base::{ProducerEpoch, ProducerId, TopicPartition};
use uuid::Uuid;

use super::k08_offset_commit::{merge, split_unknown};
use super::topic_ids::TopicIds;
use super::{Request, group_call};
use crate::node::Node;

/// The first version whose clients all retry on COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296).
const KNOWS_LOAD_IN_PROGRESS: i16 = 2;

/// The first version that may return TRANSACTION_ABORTABLE.
const KNOWS_ABORTABLE: i16 = 4;

/// The first version that adds the partition of the offsets topic to the transaction.
const ADDS_PARTITION: i16 = 5;

/// How often one request is verified before the client must retry. A verification is repeated only
/// if a marker of the same producer overtook it.
const MAX_VERIFICATIONS: u32 = 3;

pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<TxnOffsetCommitRequest>() else { return };
    let ids = TopicIds::of(&request);
    ids.resolve(body.topics.iter_mut().map(|topic| (&mut topic.name, topic.topic_id)));
    let denied = split_denied(&request, &ids, &mut body);
    let caller = group_call::caller(&request, Uuid::nil());
    let (node, image) = (Arc::<Node>::clone(&request.node), Arc::clone(&ids.image));
    commit(node, &image, caller, body, move |mut response| {
        response.topics.extend(denied);
        for topic in response.topics.iter_mut().filter(|_| ids.is_by_id) {
            topic.topic_id = ids.id_of(&topic.name).unwrap_or_default();
        }
        request.respond(&response);
    });
}

/// Removes the topics that have unknown ids or are denied, and returns their error entries.
fn split_denied(
    request: &Request,
    ids: &TopicIds,
    body: &mut TxnOffsetCommitRequest,
) -> Vec<TxnOffsetCommitResponseTopic> {
    let used =
        [Resource::transactional_id(&body.transactional_id), Resource::group(&body.group_id)];
    let allowed = used.into_iter().try_for_each(|it| request.authorize(it));
    let mut denied = Vec::new();
    body.topics.retain(|topic| {
        let allowed = allowed.and_then(|()| ids.check(request, &topic.name));
        let Err(error) = allowed else { return true };
        let failed = TxnOffsetCommitResponsePartition::default().with_error_code(error.code());
        let indexes = topic.partitions.iter().map(|it| it.partition_index);
        let partitions = indexes.map(|index| failed.clone().with_partition_index(index)).collect();
        let topic = TxnOffsetCommitResponseTopic::default().with_name(topic.name.clone());
        denied.push(topic.with_partitions(partitions));
        false
    });
    denied
}

/// Commits the offsets with the ids that their topics have in `image`. `done` gets the response, on
/// any thread.
fn commit(
    node: Arc<Node>,
    image: &MetadataImage,
    caller: Caller,
    request: TxnOffsetCommitRequest,
    done: impl FnOnce(TxnOffsetCommitResponse) + Send + 'static,
) {
    let version = caller.version;
    let transactional_id = Arc::from(request.transactional_id.as_str());
    let transaction = Transaction {
        producer_id: ProducerId(request.producer_id.0),
        producer_epoch: ProducerEpoch(request.producer_epoch),
    };
    let mut request = as_offset_commit(request);
    let unknown = split_unknown(&mut request, image, |_| Ok(()));
    let done = Box::new(move |response| done(as_response(merge(response, unknown), version)));
    let commit =
        Commit { node, caller, transactional_id, transaction, request, verifications: 0, done };
    if commit.request.topics.is_empty() {
        (commit.done)(OffsetCommitResponse::default());
    } else if transaction.producer_id.0 < 0 || transaction.producer_epoch.0 < 0 {
        // No marker could ever end such a transaction, and verification may be disabled.
        commit.reject(ResponseError::InvalidProducerIdMapping);
    } else {
        commit.send(None);
    }
}

/// A commit on its way between the group coordinator and the transaction coordinator.
struct Commit {
    node: Arc<Node>,
    caller: Caller,
    transactional_id: TransactionalId,
    transaction: Transaction,
    request: OffsetCommitRequest,
    verifications: u32,
    done: Box<dyn FnOnce(OffsetCommitResponse) + Send>,
}

impl Commit {
    fn call(&self, guard: Option<Uuid>) -> group::Request {
        let (request, transaction) = (self.request.clone(), self.transaction);
        group::Request::TxnCommit { request, transaction, guard }
    }

    fn send(self, guard: Option<Uuid>) {
        let (node, group) = (Arc::clone(&self.node), self.request.group_id.clone());
        let caller = Caller { fresh_id: new_id(), ..self.caller.clone() };
        let call = self.call(guard);
        node.call_group(&group, caller, call, move |response| self.on_response(response));
    }

    fn on_response(self, response: Response) {
        match response {
            Response::Commit(response) => (self.done)(response),
            Response::Unverified(guard) if self.verifications < MAX_VERIFICATIONS => {
                self.verify(guard);
            }
            _ => self.reject(ResponseError::CoordinatorLoadInProgress),
        }
    }

    fn verify(mut self, guard: Uuid) {
        use ResponseError as E;
        self.verifications += 1;
        let node = Arc::clone(&self.node);
        let count = node.image.load().topic(OFFSETS_TOPIC).map_or(0, |it| it.partitions.len());
        let index = partition_for(&self.request.group_id, i32::try_from(count).unwrap_or(0));
        let Transaction { producer_id: id, producer_epoch: epoch } = self.transaction;
        let add = AddPartitions {
            transactional_id: Arc::clone(&self.transactional_id),
            producer: Producer { id, epoch },
            partitions: vec![TopicPartition::new(OFFSETS_TOPIC, index)],
            mode: match self.caller.version >= ADDS_PARTITION {
                true => AddMode::Add(TransactionVersion::V2),
                false => AddMode::Verify,
            },
        };
        node.transactions.add_for_write(add, move |mut results| {
            match results.pop().unwrap_or(Err(E::CoordinatorNotAvailable)) {
                Ok(()) => self.send(Some(guard)),
                // These concern the transaction coordinator. The client would take NOT_COORDINATOR
                // to mean the group's, and may not expect the other; it should just retry here.
                Err(E::NotCoordinator | E::ConcurrentTransactions) => {
                    self.reject(E::CoordinatorLoadInProgress);
                }
                Err(error) => self.reject(error),
            }
        });
    }

    fn reject(self, error: ResponseError) {
        let response = self.call(None).error_response(error);
        self.on_response(response);
    }
}

fn as_offset_commit(request: TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_committed_leader_epoch(partition.committed_leader_epoch)
                .with_committed_metadata(partition.committed_metadata)
        });
        OffsetCommitRequestTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    OffsetCommitRequest::default()
        .with_group_id(request.group_id)
        .with_member_id(request.member_id)
        .with_group_instance_id(request.group_instance_id)
        .with_generation_id_or_member_epoch(request.generation_id_or_member_epoch)
        .with_topics(topics.collect())
}

/// Converts a response, and replaces the error codes that `version` does not know.
fn as_response(response: OffsetCommitResponse, version: i16) -> TxnOffsetCommitResponse {
    use ResponseError as E;
    let known = |code: i16| match E::try_from_code(code) {
        Some(E::CoordinatorLoadInProgress) if version < KNOWS_LOAD_IN_PROGRESS => {
            E::CoordinatorNotAvailable.code()
        }
        Some(E::TransactionAbortable) if version < KNOWS_ABORTABLE => E::InvalidTxnState.code(),
        _ => code,
    };
    let topics = response.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(known(partition.error_code))
        });
        let partitions = partitions.collect();
        TxnOffsetCommitResponseTopic::default().with_name(topic.name).with_partitions(partitions)
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}
