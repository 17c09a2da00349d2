//! The controller actor: one metadata log, one image.
//!
//! A command is decided by core on the newest state, written to the metadata log as one entry with
//! whatever else was decided meanwhile, and answered when the entry is committed, visible in the
//! node's image and carried out by this broker's replica manager.
//!
//! An entry that contradicts earlier ones changes nothing on any node, and its proposer gets an
//! error.

mod broker_request;
pub(crate) mod cluster;
mod commands;
pub(crate) mod config_entries;
mod event_counts;
mod events;
mod handle;
mod handlers;
mod liveness;
mod maintenance;
mod messages;
mod outputs;
mod producer_ids;
mod refusals;
mod rules;
mod shared_address;

use std::sync::Arc;

use actix::prelude::*;
pub(crate) use broker_request::BrokerRequest;
pub(crate) use cluster::is_heard;
pub use config_entries::topic_settings;
pub(crate) use event_counts::EventTotals;
pub use handle::{ControllerError, ControllerHandle};
pub use messages::AutoCreated;
#[cfg(test)]
pub(crate) use messages::Command;
pub(crate) use messages::{ApplyImage, Carried};
use ottla_metadata::{
    ConfigRules, MetadataImage, MetadataRecord, Pipeline, RandomSource, TopicDefaults,
};
use ottla_quorum::{Consensus, ConsensusError, RaftConsensus, RaftSettings};
use ottla_runtime::{ExitNotice, ExitReason, new_id, now, random};
use ottla_wire::base::{BrokerId, TopicName};
pub use producer_ids::ProducerIds;
pub(crate) use rules::{SettingsRules, settings_under};
use tokio::sync::mpsc;
use uuid::Uuid;

use self::cluster::Cluster;
use self::messages::Next;

/// The core of the actors that serve no data.
pub(crate) const CONTROL_CORE: usize = 0;

/// Committed entries on their way to the controller.
const COMMITTED_QUEUE: usize = 64;

/// How a topic is created when nobody says how: partitions, replication factor, settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AutoTopic {
    /// Its number of partitions.
    pub partitions: i32,
    /// Its replication factor.
    pub replication_factor: i16,
    /// Its settings.
    pub configs: Vec<(String, String)>,
}

/// What the controller looks up outside the metadata: settings and their definitions.
pub(crate) trait ControllerRules: ConfigRules + Send + Sync {
    /// What topics get when a request does not say.
    fn topic_defaults(&self, image: &MetadataImage) -> TopicDefaults;
    /// How `name` is created automatically.
    fn auto_topic(&self, image: &MetadataImage, name: &TopicName) -> AutoTopic;
    /// `min.insync.replicas` of a new cluster.
    fn min_insync_replicas(&self) -> i32;
    /// `ottla.metadata.level.auto.upgrade`.
    fn auto_upgrades_level(&self) -> bool;
    /// `offsets.topic.replication.factor`.
    fn offsets_replication_factor(&self) -> usize;
    /// The name of the controller listener; `None` on a standalone node.
    fn controller_listener(&self) -> Option<&str>;
    /// `unclean.leader.election.enable` of a new cluster.
    fn unclean_election_enabled(&self) -> bool {
        false
    }
}

/// What the controller is started with.
#[derive(Clone)]
pub(crate) struct ControllerContext {
    /// This broker.
    pub broker: BrokerId,
    /// Where and how it takes part in the metadata quorum.
    pub raft: RaftSettings,
    /// Settings and their definitions.
    pub rules: Arc<dyn ControllerRules>,
    /// Publishes the newest image.
    pub publish: Arc<dyn Fn(Arc<MetadataImage>) + Send + Sync>,
    /// The way to who carries images out on this broker, whichever incarnation that is.
    pub replicas: Arc<dyn Fn(ApplyImage) + Send + Sync>,
}

/// The controller: decides, writes and answers.
///
/// Lives on the control core, owned by the guardian, which rebuilds it from the metadata log when
/// it panics or its consensus ends, and ends the broker where that does not help. Mailbox:
/// commands, bounded. It blocks on nothing: syncs run on other threads. While it is rebuilt,
/// commands are refused as retriable.
pub(crate) struct ControllerActor {
    context: ControllerContext,
    exit_notice: ExitNotice,
    consensus: Option<Arc<dyn Consensus>>,
    pipeline: Pipeline<outputs::Waiter>,
    /// The image that this broker's replica manager was given last.
    given: Arc<MetadataImage>,
    /// Whether it will be given again, as the manager died over it.
    is_retrying_apply: bool,
    dice: RandomDice,
    creation_failures: refusals::CreationFailureLog,
    /// The others that decide, if there are any.
    cluster: Option<Arc<Cluster>>,
    /// Since when no decision was in time.
    stale_since_ms: Option<u64>,
    /// Whether this broker is registering again, after others took it for dead.
    returning: bool,
    /// Is told why the metadata log cannot be opened.
    failure: handle::Failure,
    event_counts: Arc<event_counts::EventCounts>,
}

impl ControllerActor {
    /// A controller that opens its log when it starts.
    #[must_use]
    pub(crate) fn new(context: ControllerContext, exit_notice: ExitNotice) -> Self {
        let given = Arc::new(MetadataImage::default());
        let pipeline = Pipeline::new(Arc::clone(&given));
        let (consensus, is_retrying_apply, dice) = (None, false, RandomDice);
        let creation_failures = refusals::CreationFailureLog::default();
        Self {
            context,
            exit_notice,
            consensus,
            pipeline,
            given,
            is_retrying_apply,
            dice,
            creation_failures,
            cluster: None,
            stale_since_ms: None,
            returning: false,
            failure: handle::Failure::default(),
            event_counts: Arc::default(),
        }
    }

    /// As [`new`](Self::new), for the controller behind `handle`, which may be one of several.
    pub(crate) fn behind(
        handle: &ControllerHandle,
        context: ControllerContext,
        exit_notice: ExitNotice,
    ) -> Self {
        let mut one = Self::new(context, exit_notice);
        (one.cluster, one.failure) = (handle.cluster().cloned(), handle.failure.clone());
        one.event_counts = Arc::clone(&handle.event_counts);
        one
    }

    fn give_up(&mut self, reason: ExitReason, ctx: &mut Context<Self>) {
        self.exit_notice.set_reason(reason);
        ctx.stop();
    }
}

impl Actor for ControllerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let (sender, receiver) = mpsc::channel(COMMITTED_QUEUE);
        let start = open(self.context.raft.clone(), self.cluster.clone(), sender);
        let start = start.into_actor(self).map(move |started, controller, ctx| match started {
            Ok((consensus, image)) => {
                controller.on_log_applied(consensus, image, ctx);
                ctx.add_stream(Arrivals(receiver));
            }
            Err(error) => {
                tracing::error!(%error, "the controller failed to start");
                controller.failure.note(&error);
                // what is damaged stays so; anything else may be had a little later
                let health = &controller.context.raft.env.health;
                let damaged =
                    matches!(error, ottla_quorum::ConsensusError::Entry(_)) || health.is_offline();
                if let ConsensusError::Storage(error) = error
                    && error.may_pass()
                {
                    health.handle_error(error);
                }
                let reason =
                    if damaged { ExitReason::DiskFailed } else { ExitReason::UpstreamGone };
                controller.give_up(reason, ctx);
            }
        });
        ctx.wait(start);
    }

    fn stopping(&mut self, _ctx: &mut Self::Context) -> Running {
        // a panic leaves the log to whoever is built next
        if let Some(consensus) = self.consensus.take()
            && !std::thread::panicking()
        {
            actix::spawn(consensus.shutdown());
        }
        Running::Stop
    }
}

impl Drop for ControllerActor {
    fn drop(&mut self) {
        // whoever is built next opens the log, which no other part of this process may have open
        if let Some(cluster) = &self.cluster {
            cluster.publish(None);
        }
    }
}

/// Opens the metadata log, and waits until it is applied. One of several voters answers the others
/// from before that: without it they may have no leader.
async fn open(
    settings: RaftSettings,
    cluster: Option<Arc<Cluster>>,
    committed: mpsc::Sender<ottla_quorum::Committed>,
) -> Result<(Arc<dyn Consensus>, Arc<MetadataImage>), ConsensusError> {
    let Some(cluster) = cluster else {
        let started = RaftConsensus::start(settings, committed, now()).await?;
        return Ok((Arc::new(started.consensus), started.image));
    };
    let opened = RaftConsensus::open(settings, cluster.quorum(), committed, now()).await?;
    let consensus = Arc::new(opened);
    cluster.publish(Some(Arc::clone(&consensus)));
    if consensus.may_bootstrap() {
        match cluster.bootstrap.should_form().await {
            true => consensus.bootstrap().await?,
            false => consensus.skip_bootstrap(),
        }
    }
    let image = consensus.catch_up().await?;
    Ok((consensus, image))
}

/// Committed entries as a stream.
struct Arrivals(mpsc::Receiver<ottla_quorum::Committed>);

impl futures_util::Stream for Arrivals {
    type Item = Next;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Next>> {
        self.0.poll_recv(cx).map(|next| next.map(Next))
    }
}

/// Chance and ids from the operating system.
#[derive(Clone, Copy, Debug, Default)]
struct RandomDice;

impl RandomSource for RandomDice {
    fn below(&mut self, n: usize) -> usize {
        usize::try_from(random() % n.max(1) as u64).unwrap_or(0)
    }

    /// Kafka's `Uuid.randomUuid`: none that starts with a dash in its text form.
    fn topic_id(&mut self) -> Uuid {
        loop {
            let id = new_id();
            // 62 is the value of `-` in the URL-safe alphabet
            if id.as_bytes()[0] >> 2 != 62 {
                return id;
            }
        }
    }
}

/// Records that the controller itself decided, with nobody waiting.
type OwnRecords = Vec<MetadataRecord>;

#[cfg(test)]
#[path = "controller_tests.rs"]
mod tests;

#[cfg(test)]
mod ends_tests;
