//! Finds the coordinator of a transactional id, and calls those of this broker.

use std::sync::{Arc, Once};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_coordinator::transaction::{
    AddMode, Call, ClusterState, EndTransaction, InitProducer, ListFilter, Listing, Producer,
    Request, Response, TransactionVersion,
};
use ottla_metadata::{ImageDelta, MetadataImage, TRANSACTION_STATE};
use ottla_runtime::{ReplyPort, tell};
use ottla_wire::base::{BrokerId, Bug, HashMap, ProducerId, TopicPartition};
use parking_lot::Mutex;

use super::service::TransactionService;
use super::writes::RemoteAdds;
use super::{TransactionHost, markers, shares_syncs, sweeper};
use crate::controller::ProducerIds;
use crate::coordinator::{CoordinatorHost, Coordinators};
use crate::partition::messages::SyncReplica;

const V1_ADD: AddMode = AddMode::Add(TransactionVersion::V1);

/// The transaction metrics of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionsView {
    /// The transactions committed since the process started.
    pub committed: u64,
    /// The transactions aborted since the process started, for any reason.
    pub aborted: u64,
    /// Those of them that timed out.
    pub timed_out: u64,
    /// The transactional ids that this broker coordinates.
    pub ids: u64,
    /// Those of them whose transaction is ongoing or waits for markers.
    pub open: u64,
    /// The estimated memory of those ids.
    pub id_bytes: u64,
    /// The budget for it.
    pub max_id_bytes: u64,
    /// The markers that are not committed yet.
    pub pending_markers: u64,
    /// How long the oldest of them has been pending.
    pub oldest_pending_marker: Duration,
}

/// The transaction coordinators of this broker, and the way to those of others.
#[derive(Clone)]
pub struct TransactionsHandle(pub(super) Arc<Shared>);

pub(super) struct Shared {
    pub(super) host: Arc<TransactionHost>,
    pub(super) remote_adds: RemoteAdds,
    coordinators: Coordinators<TransactionService>,
    producer_ids: ProducerIds,
    actors_started: Once,
    /// The transactions that wait for the operator, and whether each has since the last sweep.
    pub(super) doubts: Mutex<HashMap<(Producer, TopicPartition), bool>>,
    /// What the coordinators were last told.
    published: Mutex<ClusterState>,
}

impl TransactionsHandle {
    pub(crate) fn new(host: TransactionHost) -> Self {
        Self(Arc::new(Shared {
            coordinators: Coordinators::new(TransactionService::new(&host)),
            host: Arc::new(host),
            remote_adds: RemoteAdds::default(),
            producer_ids: ProducerIds::default(),
            actors_started: Once::new(),
            doubts: Mutex::default(),
            published: Mutex::default(),
        }))
    }

    /// Starts and stops coordinators to match `image`, after the partitions have been updated.
    /// Without a delta, everything may have changed.
    pub(crate) fn on_image(
        &self,
        host: &CoordinatorHost,
        image: &MetadataImage,
        delta: Option<&ImageDelta>,
    ) {
        let Shared { coordinators, actors_started, .. } = &*self.0;
        if image.topic(TRANSACTION_STATE).is_some() {
            actors_started.call_once(|| {
                markers::start(self, &coordinators.service().sender);
                sweeper::start(self);
            });
        }
        coordinators.on_image(host, image, delta);
        let max_batch_bytes = coordinators.service().max_batch_bytes(image);
        let legacy_loss_below = image.has_legacy_loss().then(|| image.min_producer_id());
        let state = ClusterState { max_batch_bytes, legacy_loss_below };
        if std::mem::replace(&mut *self.0.published.lock(), state) != state {
            coordinators.publish(state);
        }
    }

    /// Reads the metrics, without waiting for any actor.
    #[must_use]
    pub fn view(&self) -> TransactionsView {
        let service = self.0.coordinators.service();
        let counts = service.stats.read();
        TransactionsView {
            committed: counts.committed,
            aborted: counts.aborted,
            timed_out: counts.timed_out,
            ids: counts.ids,
            open: counts.open,
            id_bytes: counts.id_bytes,
            max_id_bytes: counts.max_id_bytes,
            pending_markers: service.backlog.markers(),
            oldest_pending_marker: service.backlog.oldest(),
        }
    }

    /// Returns a producer id that has never been used.
    pub(crate) async fn new_producer_id(&self) -> Result<ProducerId, ResponseError> {
        let Shared { producer_ids, host, .. } = &*self.0;
        let min = host.image.load().min_unrotated_producer_id();
        producer_ids.next(&host.controller, min).await.map_err(|error| match error.code() {
            // Kafka's clients retry on this error.
            code if code.is_retriable() => ResponseError::CoordinatorNotAvailable,
            code => code,
        })
    }

    /// InitProducerId at a coordinator of this broker.
    pub(crate) async fn init(&self, init: InitProducer) -> Result<Producer, ResponseError> {
        self.next_producer(Request::Init(init).into()).await
    }

    /// EndTxn at a coordinator of this broker. After `NetworkException`, the producer's
    /// `connection` must be closed without a response.
    pub(crate) async fn end(
        &self,
        end: EndTransaction,
        connection: Option<u64>,
    ) -> Result<Producer, ResponseError> {
        self.next_producer(Call { request: Request::End(end), fresh_id: None, connection }).await
    }

    async fn next_producer(&self, call: Call) -> Result<Producer, ResponseError> {
        let mut response = self.ask(call.clone()).await;
        if response == Response::NeedsProducerId {
            let fresh_id = Some(self.new_producer_id().await?);
            response = self.ask(Call { fresh_id, ..call }).await;
        }
        match response {
            Response::Producer(producer) => Ok(producer),
            other => Err(error_of(&other)),
        }
    }

    /// Sends a call about one id to its coordinator, which must be on this broker.
    pub(crate) fn call(&self, call: Call, done: impl FnOnce(Response) + Send + 'static) {
        let image = self.0.host.image.load();
        let id = call.request.transactional_id().filter(|id| !id.is_empty()).cloned();
        let Some(id) = id else { return done(Response::Failed(ResponseError::InvalidRequest)) };
        if !self.0.host.has_lease() {
            return done(Response::Failed(ResponseError::NotCoordinator));
        }
        let index = self.0.coordinators.index_of(&image, &id);
        if !must_sync(&call.request) {
            return self.0.coordinators.call_index(index, call, done);
        }
        if shares_syncs(&image)
            && let Some(sender) = &*self.0.coordinators.service().sender.load()
        {
            let adding = match &call.request {
                Request::Add(add) => Some(add.producer.id),
                _ => None,
            };
            tell(sender, markers::SyncRequested { coordinator: index, adding });
        }
        let partitions = Arc::clone(&self.0.host.partitions);
        self.0.coordinators.call_index(index, call, move |response| {
            if !matches!(response, Response::Added { .. } | Response::Producer(_)) {
                return done(response);
            }
            let reply = ReplyPort::new(|synced: Option<()>| {
                done(synced.map_or(Response::Failed(ResponseError::NotCoordinator), |()| response));
            });
            partitions.send(&TopicPartition::new(TRANSACTION_STATE, index), SyncReplica(reply));
        });
    }

    pub(super) async fn ask(&self, call: Call) -> Response {
        let (reply, response) = ReplyPort::oneshot();
        self.call(call, |response| reply.send(Some(response)));
        response.await.unwrap_or(Response::Failed(ResponseError::NotCoordinator))
    }

    /// The partitions of the transaction topic that the ListTransactions response of `broker` must
    /// cover.
    pub(crate) fn indexes_to_list(image: &MetadataImage, broker: BrokerId) -> Vec<i32> {
        Coordinators::<TransactionService>::indexes_to_list(image, broker)
    }

    /// Passes the ids of one coordinator of this broker to `each`, a page at a time.
    pub(crate) async fn list(
        &self,
        index: i32,
        filter: &Arc<ListFilter>,
        mut each: impl FnMut(Vec<Listing>),
    ) -> Result<(), ResponseError> {
        let mut after = None;
        loop {
            if !self.0.host.has_lease() {
                return Err(ResponseError::NotCoordinator);
            }
            let (reply, response) = ReplyPort::oneshot();
            let call = Request::List { filter: Arc::clone(filter), after }.into();
            self.0.coordinators.call_index(index, call, |response| reply.send(Some(response)));
            let page = match response.await.ok_or(ResponseError::NotCoordinator)? {
                Response::Listed(page) => page,
                other => return Err(error_of(&other)),
            };
            each(page.listings);
            after = page.resume_after;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}

/// Whether the coordinator's log is fsynced before `request` succeeds. This lets a producer of
/// version 1, whose requests and markers do not name their transaction, go on after a power loss.
fn must_sync(request: &Request) -> bool {
    match request {
        // Without the new epoch, the fenced instance could go on.
        Request::Init(_) => true,
        // Without the partitions, the commit would be taken for a retry, or the markers of the
        // previous transaction would end this one.
        Request::Add(add) => add.mode == V1_ADD && !Bug::AddedPartitionsNotSynced.is_planted(),
        // Without the abort, the next transaction would extend this one and commit its records.
        Request::End(end) => end.version == TransactionVersion::V1 && !end.commit,
        Request::Describe(_) | Request::Committed { .. } | Request::List { .. } => false,
    }
}

/// The error in a response that is not of the kind that its request calls for.
pub(crate) fn error_of(response: &Response) -> ResponseError {
    match response {
        Response::Failed(error) => *error,
        _ => ResponseError::UnknownServerError,
    }
}
