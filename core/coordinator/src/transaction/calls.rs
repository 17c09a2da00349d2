//! The inputs and outputs of the transaction coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{ProducerId, TopicPartition};

use super::{
    CommitRange, MarkerBound, Periods, Producer, Transaction, TransactionState, TransactionVersion,
    TransactionalId,
};

/// InitProducerId with a transactional id.
#[derive(Clone, Debug)]
pub struct InitProducer {
    /// The transactional id.
    pub transactional_id: TransactionalId,
    /// How long the producer's transactions may stay open.
    pub timeout_ms: i32,
    /// The caller's id and epoch if it continues after an error (KIP-360); `None` for a new
    /// instance, which fences all others.
    pub current: Option<Producer>,
}

/// What to do with partitions that are not part of the transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddMode {
    /// Report them.
    Verify,
    /// Add them, starting a transaction if none is open.
    Add(TransactionVersion),
}

/// AddPartitionsToTxn for one transaction.
#[derive(Clone, Debug)]
pub struct AddPartitions {
    /// The transactional id.
    pub transactional_id: TransactionalId,
    /// The producer that wants to write.
    pub producer: Producer,
    /// The partitions, which must exist.
    pub partitions: Vec<TopicPartition>,
    /// Whether to add or only to verify them.
    pub mode: AddMode,
}

/// EndTxn.
#[derive(Clone, Debug)]
pub struct EndTransaction {
    /// The transactional id.
    pub transactional_id: TransactionalId,
    /// The producer of the transaction.
    pub producer: Producer,
    /// Whether to commit or to abort.
    pub commit: bool,
    /// Whether the epoch is bumped.
    pub version: TransactionVersion,
}

/// The conditions of ListTransactions; `None` accepts everything.
#[derive(Clone, Debug, Default)]
pub struct ListFilter {
    /// The accepted states.
    pub states: Option<Vec<TransactionState>>,
    /// The accepted producer ids.
    pub producer_ids: Option<BTreeSet<ProducerId>>,
    /// Accepts transactions that started more than this many milliseconds ago.
    pub older_than_ms: Option<i64>,
    /// Whether an id is also listed under the replaced producer ids that it remembers, and each of
    /// `producer_ids` that may have been forgotten under [`FORGOTTEN_ID`](super::FORGOTTEN_ID).
    pub includes_replaced: bool,
}

/// A request to the coordinator.
#[derive(Clone, Debug)]
pub enum Request {
    /// Gets [`Response::Producer`].
    Init(InitProducer),
    /// Gets [`Response::Added`].
    Add(AddPartitions),
    /// Gets [`Response::Producer`], once the decision is committed.
    End(EndTransaction),
    /// Gets [`Response::Described`].
    Describe(TransactionalId),
    /// Gets [`Response::Committed`].
    Committed {
        /// The transactional id.
        transactional_id: TransactionalId,
        /// One of its producers, which may have been replaced.
        producer: Producer,
        /// A partition that the producer has written to.
        partition: TopicPartition,
    },
    /// Gets [`Response::Listed`].
    List {
        /// Which ids to list.
        filter: Arc<ListFilter>,
        /// [`ListPage::resume_after`] of the previous page.
        after: Option<TransactionalId>,
    },
}

impl Request {
    /// The id that the request is about; `None` if it is about all.
    #[must_use]
    pub fn transactional_id(&self) -> Option<&TransactionalId> {
        match self {
            Self::Init(InitProducer { transactional_id: id, .. })
            | Self::Add(AddPartitions { transactional_id: id, .. })
            | Self::End(EndTransaction { transactional_id: id, .. })
            | Self::Committed { transactional_id: id, .. }
            | Self::Describe(id) => Some(id),
            Self::List { .. } => None,
        }
    }
}

/// A request, with a producer id if an earlier attempt asked for one.
#[derive(Clone, Debug)]
pub struct Call {
    /// The request.
    pub request: Request,
    /// A producer id that has never been used.
    pub fresh_id: Option<ProducerId>,
    /// The serial number of the connection, if the producer itself has sent the request.
    pub connection: Option<u64>,
}

impl From<Request> for Call {
    fn from(request: Request) -> Self {
        Self { request, fresh_id: None, connection: None }
    }
}

/// The coordinator's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The request failed.
    Failed(ResponseError),
    /// Nothing has changed: repeat the request with [`Call::fresh_id`].
    NeedsProducerId,
    /// The id and epoch for the producer's next transaction.
    Producer(Producer),
    /// The partitions are part of the transaction, with these exceptions.
    Added {
        /// The positions in the request of partitions that failed verification, ascending.
        missing: Vec<usize>,
    },
    /// The state of one id.
    Described(Transaction),
    /// What a producer is known to have committed in a partition.
    Committed(Option<Committed>),
    /// Some of the coordinator's ids.
    Listed(ListPage),
}

/// One part of a listing. Listing in parts keeps each call short however many ids there are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListPage {
    /// The ids that passed the filter, sorted.
    pub listings: Vec<Listing>,
    /// Where the next page starts; `None` after the last.
    pub resume_after: Option<TransactionalId>,
}

/// One transactional id in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// The transactional id.
    pub transactional_id: TransactionalId,
    /// Its producer id.
    pub producer_id: ProducerId,
    /// The state of its latest transaction.
    pub state: TransactionState,
}

/// The order to write the markers of a committed decision. It must be answered with exactly one
/// [`MarkersDone`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Markers {
    /// The transactional id.
    pub transactional_id: TransactionalId,
    /// The producer id and epoch of the markers.
    pub producer: Producer,
    /// Whether they are commit or abort markers.
    pub commit: bool,
    /// With `V2`, the producer's next transaction has the epoch of these markers.
    pub version: TransactionVersion,
    /// The partitions that need a marker; may be empty.
    pub partitions: Arc<[TopicPartition]>,
    /// The time of the decision, if the transaction began under Kafka or version 0.1.0 and before
    /// transaction version 2. A partition may then have another transaction of the producer open.
    pub legacy_decision_ms: Option<i64>,
}

/// The end of the work on one [`Markers`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkersDone {
    /// The transactional id.
    pub transactional_id: TransactionalId,
    /// How the work ended.
    pub outcome: MarkerOutcome,
}

/// How the work on the markers of a transaction ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MarkerOutcome {
    /// The marker is committed in every partition that still exists. Before version 2, with the
    /// bounds that their leaders have reported.
    Written(Vec<(TopicPartition, MarkerBound)>),
    /// The sender has stopped, and some markers may be missing.
    Dropped,
}

/// What the coordinator follows of the cluster's metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterState {
    /// See [`TransactionSettings::max_batch_bytes`](super::TransactionSettings::max_batch_bytes).
    pub max_batch_bytes: usize,
    /// Set if partitions may have lost markers under Kafka or version 0.1.0: the lowest producer id
    /// that is not retired. Only such a loss retires ids without a new load of the coordinator.
    pub legacy_loss_below: Option<ProducerId>,
}

/// Which records of one producer id and epoch are committed in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Committed {
    /// One decision for all of them. In version 2 they are one transaction.
    Epoch(super::Decision),
    /// Those in a range.
    Range(CommitRange),
    /// Those of some periods. That is all that Kafka's records show before version 2.
    Periods(Periods),
}
