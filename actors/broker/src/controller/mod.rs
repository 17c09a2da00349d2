//! The controller actor: one metadata log, one image.
//!
//! The active controller validates a command against the newest image, and writes it to the
//! metadata log in one entry with the other commands that arrived meanwhile. The other nodes
//! forward their commands to it. The response is sent when the entry is committed, and the replica
//! manager of the node that has asked has applied the resulting image.
//!
//! An entry that conflicts with earlier ones changes nothing on any node, and its proposer gets an
//! error.

mod backlog;
mod broker_request;
mod catch_up;
pub(crate) mod cluster;
mod cluster_defaults;
mod commands;
pub(crate) mod config_entries;
mod encoding;
mod event_counts;
mod events;
mod forwarding;
mod handle;
mod handlers;
mod images;
mod liveness;
mod maintenance;
mod messages;
mod outputs;
mod producer_ids;
mod profile;
mod refusals;
mod rules;
mod shared_address;
mod submission;

use std::collections::VecDeque;
use std::sync::Arc;

use actix::prelude::*;
pub(crate) use broker_request::BrokerRequest;
pub(crate) use cluster::{Cluster, is_responsive};
pub(crate) use cluster_defaults::imposed_defaults;
#[cfg(test)]
pub(crate) use commands::Command;
pub(crate) use commands::Origin;
pub use config_entries::topic_settings;
#[cfg(test)]
pub(crate) use encoding::Encoded;
pub(crate) use event_counts::EventTotals;
pub use handle::{ControllerError, ControllerHandle};
pub use messages::AutoCreated;
#[cfg(test)]
pub(crate) use messages::ControllerRequest;
pub(crate) use messages::{ApplyImage, ImageApplied};
use ottla_metadata::{MetadataImage, MetadataLevel, Pipeline, RandomSource};
use ottla_quorum::{Consensus, ConsensusError, RaftConsensus, RaftSettings};
use ottla_runtime::{ExitNotice, ExitReason, new_id, now, random};
pub use producer_ids::ProducerIds;
pub(crate) use rules::{
    REPLICATION_FACTOR, SettingsRules, default_replicas, overrides_on, settings_under,
};
use tokio::sync::mpsc;
use uuid::Uuid;

use self::messages::Next;

/// The core of the actors that serve no data.
pub(crate) const CONTROL_CORE: usize = 0;

/// The capacity of the queue of committed entries.
const COMMITTED_QUEUE: usize = 64;

/// The parameters of an automatically created topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AutoTopic {
    /// Its number of partitions.
    pub partitions: i32,
    /// Its replication factor.
    pub replication_factor: i16,
    /// Its settings.
    pub configs: Vec<(String, String)>,
}

/// What the controller is started with.
#[derive(Clone)]
pub(crate) struct ControllerContext {
    /// This node, with its settings.
    pub origin: Origin,
    /// The settings of this node's member of the metadata quorum.
    pub raft: RaftSettings,
    /// The highest metadata level at which a new cluster starts.
    pub first_level: MetadataLevel,
    /// Publishes the newest image.
    pub publish: Arc<dyn Fn(Arc<MetadataImage>) + Send + Sync>,
    /// Sends an image to the current replica manager.
    pub replicas: Arc<dyn Fn(ApplyImage) + Send + Sync>,
}

/// The actor that turns commands into metadata records.
///
/// Runs on the control core and never blocks. If it panics or its quorum stops, the supervisor
/// rebuilds it from the metadata log, and commands fail with a retriable error meanwhile. Its
/// permanent failure stops the broker.
pub(crate) struct ControllerActor {
    context: ControllerContext,
    exit_notice: ExitNotice,
    consensus: Option<Arc<dyn Consensus>>,
    pipeline: Pipeline<outputs::Waiter>,
    images: images::Images,
    readers: catch_up::Readers,
    lanes: forwarding::Lanes,
    senders: forwarding::Senders,
    /// `None` on a standalone node.
    cluster: Option<Arc<Cluster>>,
    /// The time that the decisions for the next entry have taken.
    deciding_ms: u64,
    /// The commands of clients that are not decided yet, the oldest first.
    backlog: VecDeque<backlog::Undecided>,
    /// Until when new topics wait for brokers that are known but have not registered.
    brokers_due_ms: u64,
    /// Whether this broker is registering again, after it was fenced.
    is_registering: bool,
    /// Records why the metadata log cannot be opened.
    failure: handle::Failure,
    event_counts: Arc<event_counts::EventCounts>,
}

impl ControllerActor {
    /// A controller that opens its log when it starts.
    #[must_use]
    pub(crate) fn new(context: ControllerContext, exit_notice: ExitNotice) -> Self {
        Self {
            context,
            exit_notice,
            consensus: None,
            pipeline: Pipeline::new(Arc::default()),
            images: images::Images::default(),
            readers: catch_up::Readers::default(),
            lanes: forwarding::Lanes::default(),
            senders: forwarding::Senders::default(),
            cluster: None,
            deciding_ms: 0,
            backlog: VecDeque::new(),
            brokers_due_ms: 0,
            is_registering: false,
            failure: handle::Failure::default(),
            event_counts: Arc::default(),
        }
    }

    /// As [`new`](Self::new), sharing the cluster and the counters of `handle`.
    pub(crate) fn behind(
        handle: &ControllerHandle,
        context: ControllerContext,
        exit_notice: ExitNotice,
    ) -> Self {
        let mut actor = Self::new(context, exit_notice);
        (actor.cluster, actor.failure) = (handle.cluster().cloned(), handle.failure.clone());
        actor.event_counts = Arc::clone(&handle.event_counts);
        actor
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
                ctx.add_stream(CommittedStream(receiver));
            }
            Err(error) => {
                tracing::error!(%error, "the controller failed to start");
                controller.failure.note(&error);
                // Corruption is permanent; any other cause may pass.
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
        #[expect(clippy::disallowed_methods, reason = "this actor never migrates")]
        ctx.wait(start);
    }

    fn stopping(&mut self, _ctx: &mut Self::Context) -> Running {
        // After a panic, the restarted actor recovers the log.
        if let Some(consensus) = self.consensus.take()
            && !std::thread::panicking()
        {
            ottla_runtime::spawn(consensus.shutdown());
        }
        Running::Stop
    }
}

impl Drop for ControllerActor {
    fn drop(&mut self) {
        // The restarted actor can open the log only when nothing else holds it.
        if let Some(cluster) = &self.cluster {
            cluster.publish(None);
            cluster.direct_commands_to(None);
        }
    }
}

/// Opens the metadata log, and waits until it is applied. A voter responds to the others before
/// that, because they may need it to elect a leader.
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
        if cluster.bootstrap.should_form().await {
            consensus.bootstrap().await?;
            if cluster.bootstrap.may_reuse_id() {
                consensus.leave_first_term().await?;
            }
        } else {
            consensus.skip_bootstrap();
        }
    }
    let image = consensus.catch_up().await?;
    Ok((consensus, image))
}

/// Committed entries as a stream.
struct CommittedStream(mpsc::Receiver<ottla_quorum::Committed>);

impl futures_util::Stream for CommittedStream {
    type Item = Next;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Next>> {
        self.0.poll_recv(cx).map(|next| next.map(Next))
    }
}

/// Random numbers and ids from the runtime.
#[derive(Clone, Copy, Debug, Default)]
struct RuntimeRandom;

impl RandomSource for RuntimeRandom {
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

#[cfg(test)]
#[path = "controller_tests.rs"]
mod tests;

#[cfg(test)]
mod ends_tests;

#[cfg(test)]
mod settings_tests;
