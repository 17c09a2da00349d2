//! The handle through which the rest of the broker sends commands to the controller.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::Recipient;
use arc_swap::ArcSwapOption;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse,
};
use ottla_cluster::lifecycle::Lifecycle;
use ottla_metadata::acl::{Acl, AclFilter};
use ottla_metadata::mirror::{MirrorChange, MirrorOutcome};
use ottla_metadata::{
    ApiError, ClientQuotaRecord, FeatureUpdates, KafkaCluster, LossReport, MetadataImport,
    PRODUCER_ID_BLOCK, PartitionAlteration, RegisterBrokerRecord, ResourceAlteration, ScramChange,
    TopicDefaults,
};
use ottla_runtime::{FatalError, OfferError, now, offer_to, sleep, tell_to, timeout};
use ottla_wire::base::{BrokerId, ProducerId, TopicName};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use uuid::Uuid;

use super::BrokerRequest;
use super::cluster::Cluster;
use super::commands::Command;
use super::encoding::{Encoded, Kafka};
use super::messages::{AutoCreated, ControllerRequest, DeletedAcls, ProducerIdBlock, Reply};
use super::refusals::CreationFailureLog;

/// How long a stop waits for the controller of a cluster's node to close the metadata log.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a controlled shutdown may take. It takes a few round trips.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(6);

/// How often a controlled shutdown checks that there is still a quorum to wait for.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a client's read waits for this broker to catch up with the metadata.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a change of a mirror waits for the controller.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before a failed command is retried.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// How often a creation is repeated while the controller waits for brokers, which it does for a
/// limited time.
const BROKER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why the controller did not complete a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ControllerError {
    /// The controller is starting, stopping or being rebuilt.
    Unavailable,
    /// The controller's mailbox is full.
    Busy,
    /// The controller died, or lost its leadership, before the change was committed.
    Lost,
    /// The metadata log has failed: there is no controller until the broker is started again.
    StorageFailed,
    /// The active controller did not respond, so the change may or may not take effect.
    TimedOut,
}

impl ControllerError {
    /// The code a client sees; all but that of a failed log are retriable.
    #[must_use]
    pub fn code(self) -> ResponseError {
        match self {
            Self::Unavailable | Self::Lost => ResponseError::NotController,
            Self::TimedOut => ResponseError::RequestTimedOut,
            Self::Busy => ResponseError::ThrottlingQuotaExceeded,
            Self::StorageFailed => ResponseError::UnknownServerError,
        }
    }
}

impl fmt::Display for ControllerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unavailable => "the controller is not available",
            Self::TimedOut => "the controller did not respond; the change may still take effect",
            Self::Busy => "the controller is overloaded",
            Self::Lost => "the controller stopped before the change was committed",
            Self::StorageFailed => {
                "the metadata log has failed: see the earlier errors, then restart the broker"
            }
        })
    }
}

impl std::error::Error for ControllerError {}

/// Why the metadata log cannot be used, once that is known.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failure(Arc<OnceLock<Arc<str>>>);

impl Failure {
    /// Keeps only the first reason, which causes the later ones.
    pub(crate) fn note(&self, why: &dyn fmt::Display) {
        self.0.get_or_init(|| why.to_string().into());
    }
}

/// A handle on the controller that stays valid when the supervisor restarts its actor.
///
/// Each method returns when the change is committed, visible in the node's image, and applied on
/// this broker: a produce right after `create_topics` finds its partition.
#[derive(Clone, Debug, Default)]
pub struct ControllerHandle {
    inbox: Arc<ArcSwapOption<Recipient<ControllerRequest>>>,
    cluster: Arc<OnceLock<Arc<Cluster>>>,
    /// The broker that was last seen to hold `/controller` in ZooKeeper.
    elected: Arc<ArcSwapOption<BrokerId>>,
    fatal_error: FatalError,
    creation_failures: Arc<Mutex<CreationFailureLog>>,
    pub(crate) failure: Failure,
    pub(crate) event_counts: Arc<super::event_counts::EventCounts>,
}

impl ControllerHandle {
    /// A handle whose calls fail for good once `fatal_error` is reported.
    #[must_use]
    pub(crate) fn new(fatal_error: FatalError) -> Self {
        Self { fatal_error, ..Self::default() }
    }

    /// Makes this node a member of `cluster`.
    pub(crate) fn join(&self, cluster: Arc<Cluster>) {
        // This is called once, before the controller starts.
        drop(self.cluster.set(cluster));
    }

    /// This node's cluster; `None` if it is standalone.
    pub(crate) fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.cluster.get()
    }

    /// Why the controller has not started, if that is known.
    pub(crate) fn failure(&self) -> Option<Arc<str>> {
        self.failure.0.get().cloned().or_else(|| self.fatal_error.reason())
    }

    /// Makes a request of this broker and gives up after a few attempts; returns whether it
    /// is known to be applied. After `false` it may still have been written.
    pub(crate) async fn try_request(&self, request: BrokerRequest) -> bool {
        let response =
            self.tell(|reply| ControllerRequest::Decide(Command::Broker(request), reply));
        response.await.and_then(|it| it.decode::<()>()).is_some()
    }

    /// Bypasses the mailbox limit: load from clients must not hold up ISR changes or reads.
    async fn tell(&self, request: impl FnOnce(Reply) -> ControllerRequest) -> Option<Encoded> {
        let (reply, response) = oneshot::channel();
        tell_to(&*self.inbox.load_full()?, request(reply));
        response.await.ok()?.ok()
    }

    /// Repeats a request of this broker until it is applied; `false` after a fatal error.
    pub(crate) async fn request(&self, request: BrokerRequest) -> bool {
        while !self.try_request(request.clone()).await {
            if self.fatal_error.reason().is_some() {
                return false;
            }
            sleep(RETRY_BACKOFF).await;
        }
        true
    }

    /// Waits until this broker has applied all metadata that was committed before the call; returns
    /// whether it did so in time. The lease alone allows a broker to be seconds behind.
    pub(crate) async fn catch_up(&self) -> bool {
        timeout(CATCH_UP_TIMEOUT, self.await_catch_up()).await == Some(true)
    }

    /// As [`catch_up`](Self::catch_up), without a time limit; `false` after a fatal error.
    pub(crate) async fn await_catch_up(&self) -> bool {
        while self.tell(ControllerRequest::CatchUp).await.is_none() {
            if self.fatal_error.reason().is_some() {
                return false;
            }
            sleep(RETRY_BACKOFF).await;
        }
        true
    }

    /// Transfers this broker's leaderships before it stops.
    pub(crate) async fn controlled_shutdown(&self) {
        let Some(cluster) = self.cluster() else { return };
        cluster.status.update(Lifecycle::on_stop);
        // The registration is that of the process that has replaced this one.
        if cluster.status.duplicate().is_some() {
            return;
        }
        tracing::info!("controlled shutdown started: transferring partition leadership");
        let transfer = async {
            let mut request = std::pin::pin!(self.request(BrokerRequest::ControlledShutdown));
            loop {
                match timeout(QUORUM_CHECK_INTERVAL, &mut request).await {
                    None if cluster.leader().is_some() => {}
                    done => return done == Some(true),
                }
            }
        };
        if timeout(CONTROLLED_SHUTDOWN_TIMEOUT, transfer).await == Some(true) {
            tracing::info!("controlled shutdown completed");
        } else {
            tracing::warn!(
                "controlled shutdown failed: no response from the active controller; \
                 stopping without transferring partition leadership"
            );
        }
    }

    /// Sends further commands to `inbox`; `None` while there is no controller.
    pub(crate) fn direct_to(&self, inbox: Option<Recipient<ControllerRequest>>) {
        self.inbox.store(inbox.map(Arc::new));
    }

    /// Has `command` decided. `T` must be the type of the response that its decision gives.
    async fn ask<T: DeserializeOwned>(&self, command: Command) -> Result<T, ControllerError> {
        let response = tokio::select! {
            biased;
            response = self.offer(|reply| ControllerRequest::Decide(command, reply)) => response,
            _ = self.fatal_error.wait() => Err(ControllerError::StorageFailed),
        };
        let response = response.and_then(|it| it.decode().ok_or(ControllerError::Lost));
        response.map_err(|error| match error {
            // The controller will not be restarted.
            ControllerError::Unavailable | ControllerError::Lost
                if self.fatal_error.reason().is_some() =>
            {
                ControllerError::StorageFailed
            }
            passing => passing,
        })
    }

    /// Repeats a command while it is certain to have had no effect, for at most `limit`.
    async fn ask_within<T: DeserializeOwned>(
        &self,
        limit: Duration,
        command: impl Fn() -> Command,
    ) -> Result<T, ApiError> {
        let attempts = async {
            loop {
                match self.ask(command()).await {
                    Ok(response) => return Ok(response),
                    Err(ControllerError::Unavailable | ControllerError::Busy) => {
                        sleep(RETRY_BACKOFF).await;
                    }
                    Err(error) => return Err(ApiError::new(error.code(), error.to_string())),
                }
            }
        };
        let response = timeout(limit, attempts).await;
        response.unwrap_or_else(|| Err(ApiError::bare(ResponseError::RequestTimedOut)))
    }

    async fn offer(
        &self,
        request: impl FnOnce(Reply) -> ControllerRequest,
    ) -> Result<Encoded, ControllerError> {
        let (reply, response) = oneshot::channel();
        {
            let inbox = self.inbox.load();
            let inbox = inbox.as_ref().ok_or(ControllerError::Unavailable)?;
            offer_to(inbox, request(reply)).map_err(|refused| match refused {
                OfferError::Full(_) => ControllerError::Busy,
                OfferError::Closed(_) => ControllerError::Unavailable,
            })?;
        }
        response.await.map_err(|_| ControllerError::Lost)?
    }

    /// Creates topics, or with validate-only only reports the outcome. The results lack the topics'
    /// settings.
    pub async fn create_topics(
        &self,
        request: CreateTopicsRequest,
    ) -> Result<CreateTopicsResponse, ControllerError> {
        loop {
            let Kafka::<CreateTopicsResponse>(response) =
                self.ask(Command::CreateTopics(Kafka(request.clone()))).await?;
            if response.topics.iter().all(|it| it.error_code != TopicDefaults::TOO_EARLY.code()) {
                return Ok(response);
            }
            sleep(BROKER_POLL_INTERVAL).await;
        }
    }

    /// Creates the topics that do not exist, with the broker's defaults (internal topics: with
    /// the settings of their coordinator).
    pub async fn auto_create(
        &self,
        topics: Vec<TopicName>,
    ) -> Result<Vec<AutoCreated>, ControllerError> {
        let is_early = |error: &ApiError| error.code == TopicDefaults::TOO_EARLY;
        loop {
            let created: Vec<AutoCreated> = self.ask(Command::AutoCreate(topics.clone())).await?;
            if !created.iter().any(|(_, outcome)| outcome.as_ref().is_err_and(is_early)) {
                self.creation_failures.lock().log(&created, now());
                return Ok(created);
            }
            sleep(BROKER_POLL_INTERVAL).await;
        }
    }

    /// Creates a coordinator's topic, and logs a failure. One that may pass is reported as
    /// `CoordinatorNotAvailable`.
    pub(crate) async fn create_internal_topic(&self, topic: &str) -> Result<(), ApiError> {
        let refusal = match self.auto_create(vec![Arc::from(topic)]).await {
            Ok(outcomes) => outcomes.into_iter().find_map(|(_, outcome)| outcome.err()),
            Err(error) => Some(ApiError::new(error.code(), error.to_string())),
        };
        let Some(mut refusal) = refusal else { return Ok(()) };
        tracing::warn!(code = ?refusal.code, reason = %refusal, "cannot create {topic}");
        // Too few brokers for the replication factor is temporary too: more may still register.
        if refusal.code.is_retriable() || refusal.code == ResponseError::InvalidReplicationFactor {
            refusal.code = ResponseError::CoordinatorNotAvailable;
        }
        Err(refusal)
    }

    /// Deletes topics by name or id.
    pub async fn delete_topics(
        &self,
        mut request: DeleteTopicsRequest,
    ) -> Result<DeleteTopicsResponse, ControllerError> {
        // The latest version has only one list.
        let by_name = std::mem::take(&mut request.topic_names).into_iter();
        request.topics.extend(by_name.map(|it| DeleteTopicState::default().with_name(Some(it))));
        self.ask(Command::DeleteTopics(Kafka(request))).await.map(|Kafka(response)| response)
    }

    /// Adds partitions to topics.
    pub async fn create_partitions(
        &self,
        request: CreatePartitionsRequest,
    ) -> Result<CreatePartitionsResponse, ControllerError> {
        self.ask(Command::CreatePartitions(Kafka(request))).await.map(|Kafka(response)| response)
    }

    /// Changes dynamic settings; the results are in the order of `resources`.
    pub async fn alter_configs(
        &self,
        resources: Vec<ResourceAlteration>,
        validate_only: bool,
    ) -> Result<Vec<Result<(), ApiError>>, ControllerError> {
        self.ask(Command::AlterConfigs { resources, validate_only }).await
    }

    /// Elects leaders or reassigns partitions; the results are in the order of `alterations`.
    pub(crate) async fn alter_partitions(
        &self,
        alterations: &Arc<[PartitionAlteration]>,
        limit: Duration,
    ) -> Result<Vec<Result<(), ApiError>>, ApiError> {
        self.ask_within(limit, || Command::AlterPartitions(Arc::clone(alterations))).await
    }

    /// Sets and removes SCRAM credentials; the results are in the order of `changes`.
    pub(crate) async fn alter_scram(
        &self,
        changes: &Arc<[ScramChange]>,
        limit: Duration,
    ) -> Result<Vec<Result<(), ApiError>>, ApiError> {
        self.ask_within(limit, || Command::AlterScram(Arc::clone(changes))).await
    }

    /// Changes the finalized levels of features.
    pub(crate) async fn update_features(
        &self,
        updates: FeatureUpdates,
        limit: Duration,
    ) -> Result<(), ApiError> {
        self.ask_within(limit, || Command::UpdateFeatures(updates.clone())).await?
    }

    /// Creates the ACLs that do not exist.
    pub(crate) async fn create_acls(
        &self,
        acls: &Arc<[Acl]>,
        limit: Duration,
    ) -> Result<(), ApiError> {
        self.ask_within(limit, || Command::CreateAcls(Arc::clone(acls))).await?
    }

    /// Deletes the ACLs that the filters select.
    pub(crate) async fn delete_acls(
        &self,
        filters: &Arc<[AclFilter]>,
        limit: Duration,
    ) -> Result<DeletedAcls, ApiError> {
        self.ask_within(limit, || Command::DeleteAcls(Arc::clone(filters))).await?
    }

    /// Sets or removes client quotas.
    pub(crate) async fn alter_quotas(
        &self,
        changes: &Arc<[ClientQuotaRecord]>,
        validate_only: bool,
        limit: Duration,
    ) -> Result<(), ApiError> {
        let command = || Command::AlterQuotas { changes: Arc::clone(changes), validate_only };
        self.ask_within(limit, command).await?
    }

    /// Removes the registration of a decommissioned broker.
    pub(crate) async fn unregister_broker(
        &self,
        broker: BrokerId,
        limit: Duration,
    ) -> Result<(), ApiError> {
        self.ask_within(limit, || Command::UnregisterBroker(broker)).await?
    }

    /// Changes a mirror or its topics.
    pub(crate) async fn change_mirror(
        &self,
        change: MirrorChange,
    ) -> Result<MirrorOutcome, ApiError> {
        let change = Arc::new(change);
        self.ask_within(MIRROR_TIMEOUT, || Command::Mirror(Arc::clone(&change))).await?
    }

    /// Records the broker that holds `/controller` in ZooKeeper.
    pub(crate) fn set_elected(&self, id: BrokerId) {
        self.elected.store(Some(Arc::new(id)));
    }

    /// The controller id for clients; -1 without an unfenced broker. Any of them serves controller
    /// requests, but tools that also read ZooKeeper expect the holder of `/controller`.
    pub(crate) fn reported_id(&self, image: &ottla_metadata::MetadataImage) -> BrokerId {
        let elected = self.elected.load().as_deref().and_then(|id| image.broker(*id));
        let mut candidates = elected.into_iter().chain(image.brokers());
        candidates.find(|it| !it.fenced).map_or(BrokerId(-1), |it| it.id)
    }

    /// Executes what a tool has written to ZooKeeper; see [`ottla_bridge::Command::decide`].
    pub(crate) async fn execute_bridged(
        &self,
        command: ottla_bridge::Command,
    ) -> Result<Option<Vec<String>>, ControllerError> {
        self.ask(Command::Bridge(Box::new(command))).await
    }

    /// Registers a starting broker, and demotes its replicas that may have lost records.
    pub(crate) async fn register_broker(
        &self,
        record: RegisterBrokerRecord,
        losses: LossReport,
    ) -> Result<(), ControllerError> {
        self.ask(Command::RegisterBroker { record: record.into(), losses: losses.into() }).await
    }

    /// Imports state that was found on disk but is missing from the metadata.
    pub(crate) async fn take_in(&self, found: MetadataImport) -> Result<(), ControllerError> {
        self.ask(Command::TakeIn(Box::new(found))).await
    }

    /// Initializes a new cluster with the metadata of a Kafka cluster.
    pub(crate) async fn take_over(&self, kafka: KafkaCluster) -> Result<(), ControllerError> {
        self.ask(Command::TakeOver(Box::new(kafka))).await
    }

    /// Reports failed log directories; `usable` are the ids of the remaining ones.
    pub(crate) async fn log_dirs_failed(
        &self,
        broker: BrokerId,
        usable: Vec<Uuid>,
    ) -> Result<(), ControllerError> {
        self.ask(Command::LogDirsFailed(broker, usable)).await
    }

    /// Allocates a block of producer ids.
    pub(crate) async fn allocate_producer_ids(&self) -> Result<ProducerIdBlock, ControllerError> {
        let first = ProducerId(self.ask(Command::AllocateProducerIds).await?);
        Ok(ProducerIdBlock { first, count: PRODUCER_ID_BLOCK })
    }

    /// Closes the metadata log; the controller has stopped when this returns.
    pub(crate) async fn shutdown(&self) -> Result<(), ControllerError> {
        // This must work after a fatal error too.
        let closed = self.offer(ControllerRequest::Shutdown);
        // A controller that restarts takes no message until it has found a quorum.
        let closed = match self.cluster() {
            Some(_) => timeout(SHUTDOWN_TIMEOUT, closed).await,
            None => Some(closed.await),
        };
        self.direct_to(None);
        closed.unwrap_or(Err(ControllerError::Unavailable)).map(drop)
    }
}
