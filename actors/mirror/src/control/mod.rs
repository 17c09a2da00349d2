//! The actor that polls the sources of all mirrors, and serves the admin requests about them.
//!
//! A broker starts it for the first mirror, under the supervisor. It works only on the broker that
//! clients know as the controller, and never blocks. All that must last is in the metadata, so
//! after a panic or an election the next one just polls again.

mod adopt;
mod compare;
mod create;
mod local;
mod offsets;
mod poll;
mod promote;
mod queues;
mod schemas;
mod status;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwapOption;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join};
use kafka_protocol::error::ResponseError;
use ottla_client::Transport;
use ottla_metadata::mirror::{
    AdoptionPlan, Effect, MirrorChange, MirrorOutcome, MirrorPlan, MirrorRequest, MirrorStatus,
    PartitionProgress, Promotion, TruncatedReplica,
};
use ottla_metadata::{ApiError, MetadataImage};
use ottla_runtime::{
    Child, ExitNotice, LastResort, ReplyPort, Supervisor, monotonic_ms, run_interval, tell, timeout,
};
use ottla_wire::base::{BrokerId, TopicPartition};
use parking_lot::Mutex;
use serde::Serialize;
use uuid::Uuid;

use self::local::Local;
use self::poll::Poller;
use self::promote::Attempt;
use crate::refusal;

/// How often the actor looks for new mirrors, and for a change of the controller.
const TICK: Duration = Duration::from_millis(250);
/// The limit for one admin request; less than a client's default `request.timeout.ms`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);

/// What the actor needs from its broker.
pub trait Host: Send + Sync {
    /// The id of this cluster.
    fn cluster_id(&self) -> &str;

    /// The current metadata.
    fn image(&self) -> Arc<MetadataImage>;

    /// Whether clients know this broker as the controller.
    fn is_controller(&self) -> bool;

    /// Whether the metadata is recent enough to act on.
    fn has_lease(&self) -> bool;

    /// Whether the broker enforces ACLs.
    fn has_authorizer(&self) -> bool;

    /// Checks that ACLs may be added.
    ///
    /// # Errors
    /// The cluster has none yet, and a node that runs would have to stop because of them.
    fn check_first_acl(&self) -> Result<(), ApiError>;

    /// The in-sync replica of `partition` with the least room for copies, and that room in bytes.
    fn least_room<'a>(
        &'a self,
        partition: &'a TopicPartition,
    ) -> LocalBoxFuture<'a, Option<(BrokerId, u64)>>;

    /// Changes the metadata, and returns once the image shows the result.
    fn change(&self, change: MirrorChange) -> LocalBoxFuture<'_, Result<MirrorOutcome, ApiError>>;
}

/// The ways to both clusters.
#[derive(Clone)]
pub struct Transports {
    /// Reaches this cluster with a node's rights.
    pub local: Arc<dyn Transport>,
    /// Opens plain connections to other machines.
    pub network: Arc<dyn Transport>,
}

/// The response to a [`MirrorRequest`].
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum MirrorResponse {
    /// The mirror was changed.
    Updated,
    /// What a new mirror copies.
    Plan(MirrorPlan),
    /// The local topics that it takes over.
    Adoption(AdoptionPlan),
    /// The replicas that one broker has truncated.
    Truncated(Vec<TruncatedReplica>),
    /// The described mirrors.
    Status(Vec<MirrorStatus>),
    /// Whether topics have become writable.
    Promotion(Promotion),
    /// The partitions that one broker fetches.
    Progress(Vec<PartitionProgress>),
}

/// The handle on a broker's actor, which stays valid when that is restarted.
#[derive(Clone, Default)]
pub struct ControlHandle(Arc<OnceLock<Attached>>);

/// The metrics of a mirror that only its controller knows.
#[derive(Clone, Debug)]
pub struct Health {
    /// The mirror's name.
    pub name: String,
    /// The age of its group offsets, or for how long none were copied. `None` once it is promoted.
    pub offsets_age_ms: Option<u64>,
    /// The number of differences from its source that need attention.
    pub problems: i64,
}

type SharedHealth = Arc<Mutex<Vec<Health>>>;

struct Attached {
    supervisor: Supervisor,
    host: Arc<dyn Host>,
    transports: Transports,
    started: Once,
    actor: Arc<ArcSwapOption<Addr<MirrorControlActor>>>,
    health: SharedHealth,
}

impl ControlHandle {
    /// Connects the handle to a broker that has begun to serve.
    pub fn attach(&self, supervisor: Supervisor, host: Arc<dyn Host>, transports: Transports) {
        let attached = self.0.get_or_init(|| Attached {
            supervisor,
            host,
            transports,
            started: Once::new(),
            actor: Arc::default(),
            health: SharedHealth::default(),
        });
        self.on_image(&attached.host.image());
    }

    /// Starts the actor if `image` is the first with a mirror.
    pub fn on_image(&self, image: &MetadataImage) {
        if let Some(attached) = self.0.get().filter(|_| image.mirrors().next().is_some()) {
            attached.start();
        }
    }

    /// Serves an admin request.
    ///
    /// # Errors
    /// The request is rejected, or with a retriable code, this broker cannot serve it now.
    pub async fn call(&self, request: MirrorRequest) -> Result<MirrorResponse, ApiError> {
        let elsewhere = || ApiError::bare(ResponseError::NotController);
        let attached = self.0.get().ok_or_else(elsewhere)?;
        let is_listing = matches!(request, MirrorRequest::Describe { name: None });
        if is_listing && attached.host.image().mirrors().next().is_none() {
            return Ok(MirrorResponse::Status(Vec::new()));
        }
        attached.start();
        let (reply, response) = ReplyPort::oneshot();
        let actor = attached.actor.load_full().ok_or_else(elsewhere)?;
        tell(&*actor, ControlMirror { request, reply });
        response.await.ok_or_else(elsewhere)?
    }

    /// The health of each mirror that this broker controls.
    #[must_use]
    pub fn health(&self) -> Vec<Health> {
        self.0.get().map(|attached| attached.health.lock().clone()).unwrap_or_default()
    }
}

impl Attached {
    fn start(&self) {
        self.started.call_once(|| {
            let host = Arc::clone(&self.host);
            let transports = self.transports.clone();
            let health = Arc::clone(&self.health);
            let factory =
                move |_: &mut Context<MirrorControlActor>, exit_notice| MirrorControlActor {
                    local: Rc::new(Local::new(Arc::clone(&host), transports.clone())),
                    polling: BTreeMap::new(),
                    health: Arc::clone(&health),
                    _exit_notice: exit_notice,
                };
            let core = self.supervisor.cores().count() - 1;
            let child = Child::new("mirror-control", core, LastResort::KeepTrying, factory);
            let actor = Arc::clone(&self.actor);
            self.supervisor.start(child.publish(move |route| actor.store(Some(route.addr))));
        });
    }
}

/// Sent by a [`ControlHandle`] to its actor; replies through the port. A connection has one such
/// request at a time, which bounds them.
#[derive(Message)]
#[rtype(result = "()")]
struct ControlMirror {
    request: MirrorRequest,
    reply: ReplyPort<Option<Result<MirrorResponse, ApiError>>>,
}

struct Polling {
    poller: Rc<Poller>,
    task: SpawnHandle,
}

struct MirrorControlActor {
    local: Rc<Local>,
    /// By the id of the mirror.
    polling: BTreeMap<Uuid, Polling>,
    health: SharedHealth,
    _exit_notice: ExitNotice,
}

impl Actor for MirrorControlActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        run_interval(ctx, TICK, Self::reconcile);
    }
}

impl MirrorControlActor {
    /// Runs a poller for each mirror while this broker is the controller, and none otherwise.
    fn reconcile(&mut self, ctx: &mut Context<Self>) {
        let image = self.local.host.image();
        let mut obsolete = std::mem::take(&mut self.polling);
        let is_controller = self.local.host.is_controller();
        for mirror in image.mirrors().filter(|_| is_controller) {
            let polling = obsolete.remove(&mirror.id).unwrap_or_else(|| {
                let poller = Rc::new(Poller::new(&self.local, &mirror.name));
                let adoptions = Rc::clone(&self.local).finish_adoptions(mirror.name.clone());
                let both = join(Rc::clone(&poller).run(), adoptions).map(drop);
                let task = ctx.spawn(actix::fut::wrap_future(both));
                Polling { poller, task }
            });
            self.polling.insert(mirror.id, polling);
        }
        for polling in obsolete.into_values() {
            ctx.cancel_future(polling.task);
        }
        let now_ms = monotonic_ms();
        *self.health.lock() = self.polling.values().map(|it| it.poller.health(now_ms)).collect();
    }
}

impl Handler<ControlMirror> for MirrorControlActor {
    type Result = ();

    fn handle(&mut self, ControlMirror { request, reply }: ControlMirror, ctx: &mut Context<Self>) {
        if !self.local.host.is_controller() {
            return reply.send(None);
        }
        self.reconcile(ctx);
        let local = Rc::clone(&self.local);
        let mut pollers: Vec<_> = self.polling.values().map(|it| Rc::clone(&it.poller)).collect();
        pollers.sort_by(|a, b| a.name.cmp(&b.name));
        ctx.spawn(actix::fut::wrap_future(async move {
            reply.send(timeout(REQUEST_TIMEOUT, Box::pin(serve(&local, &pollers, request))).await);
        }));
    }
}

async fn serve(
    local: &Local,
    pollers: &[Rc<Poller>],
    request: MirrorRequest,
) -> Result<MirrorResponse, ApiError> {
    let poller = |name: &str| {
        local.host.image().require_mirror(name)?;
        let found = pollers.iter().find(|it| it.name == name);
        found.ok_or(ApiError::bare(ResponseError::NotController))
    };
    Ok(match request {
        MirrorRequest::Create { name, options, client_settings, acl_choice, dry_run } => {
            let plan = local.create(name, options, client_settings, acl_choice, dry_run, false);
            MirrorResponse::Plan(plan.await?)
        }
        MirrorRequest::Adopt(request) => Box::pin(local.adopt(*request)).await?,
        MirrorRequest::Describe { name: Some(name) } => {
            MirrorResponse::Status(vec![poller(&name)?.status().await?])
        }
        MirrorRequest::Describe { name: None } => {
            let all = futures_util::future::join_all(pollers.iter().map(|it| it.status())).await;
            MirrorResponse::Status(all.into_iter().flatten().collect())
        }
        MirrorRequest::Update { name, update } => {
            local.update(name, update).await?;
            MirrorResponse::Updated
        }
        MirrorRequest::Compare { name } => {
            let poller = poller(&name)?;
            poller.refresh_briefly().await;
            MirrorResponse::Status(vec![poller.status().await?])
        }
        MirrorRequest::Promote { name, topics, ignore } => {
            let attempt = Attempt {
                patterns: &topics,
                ignore: ignore.as_deref().unwrap_or_default(),
                is_dry_run: false,
            };
            let promotion = poller(&name)?.promote(&attempt).await?;
            let lasting = promotion.differences.iter().find(|it| it.effect == Effect::Refuses);
            if let Some(obstacle) = lasting.filter(|_| ignore.is_none()) {
                return Err(refusal(format!("{obstacle}; {}", obstacle.advice)));
            }
            MirrorResponse::Promotion(promotion)
        }
        MirrorRequest::CheckPromotion { name, topics, ignore } => {
            let attempt = Attempt { patterns: &topics, ignore: &ignore, is_dry_run: true };
            MirrorResponse::Promotion(poller(&name)?.promote(&attempt).await?)
        }
        MirrorRequest::Failover { name, topics } => {
            MirrorResponse::Promotion(poller(&name)?.fail_over(&topics).await?)
        }
        MirrorRequest::Delete { name } => {
            let promotion = poller(&name)?.fail_over(&[]).await?;
            if promotion.waiting_for.is_empty() {
                local.host.change(MirrorChange::Remove(name)).await?;
            }
            MirrorResponse::Promotion(promotion)
        }
        MirrorRequest::Truncate { .. } => return Err(refusal("only replicas truncate")),
        MirrorRequest::Progress { .. } => return Err(refusal("only fetchers know their progress")),
    })
}
