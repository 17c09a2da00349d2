//! Reads and writes the state of share partitions, wherever their coordinators are.

use std::sync::{Arc, Once};

use actix::Addr;
use arc_swap::ArcSwapOption;
use futures_util::{FutureExt, StreamExt, stream};
use kafka_protocol::error::ResponseError;
use ottla_coordinator::share_state::{
    Call, IF_ABSENT, Operation, PAGE_RANGES, Progress, Response, ShareKey, ShareState, StateChange,
    StateSummary, StateWrite, Stored, TopicsDeleted,
};
use ottla_metadata::{ImageDelta, MetadataImage, SHARE_GROUP_STATE};
use ottla_runtime::{Join, Reply, ReplyPort, monotonic_ms, tell};
use ottla_wire::base::{LeaderEpoch, Offset};

use super::PersisterHost;
use super::sender::{self, StateSender, StateWork};
use super::service::{Reminder, ShareService};
use crate::coordinator::{CoordinatorHost, Coordinators, coordinator_of};

/// How long a call is repeated. It covers the failover and the load of a coordinator.
const RETRY_MS: u64 = 10_000;

/// The most share partitions of one group that are changed at once.
const CHANGES_IN_FLIGHT: usize = 256;

pub(super) const UNAVAILABLE: ResponseError = ResponseError::CoordinatorNotAvailable;

type Outcome<T = ()> = Result<T, ResponseError>;

/// The share coordinators of this broker, and the way to those of others.
///
/// Each `done` is called once, on any thread. After `CoordinatorNotAvailable` the outcome of a
/// write is unknown, and it may be sent again.
#[derive(Clone)]
pub struct Persister {
    shared: Arc<Shared>,
    /// Whether the caller's calls may still be sent.
    is_current: Option<Arc<dyn Fn() -> bool + Send + Sync>>,
}

struct Shared {
    host: PersisterHost,
    coordinators: Coordinators<ShareService>,
    started: Once,
    sender: Arc<ArcSwapOption<Addr<StateSender>>>,
}

/// A call on its way. Dropping it reports that the coordinator is not available.
pub(super) struct Attempt {
    pub(super) persister: Persister,
    pub(super) call: Call,
    deadline_ms: u64,
    reply: ReplyPort<Option<Response>>,
}

impl Persister {
    pub(crate) fn new(host: PersisterHost) -> Self {
        let (partitions, remind) = (Arc::clone(&host.partitions), Arc::default());
        let coordinators = Coordinators::new(ShareService { partitions, remind });
        let shared = Shared { host, coordinators, started: Once::new(), sender: Arc::default() };
        Self { shared: Arc::new(shared), is_current: None }
    }

    pub(crate) fn host(&self) -> &PersisterHost {
        &self.shared.host
    }

    /// Sets what the coordinators call for a share partition with unwritten dead letters.
    pub(crate) fn remind_through(&self, remind: Reminder) {
        self.shared.coordinators.service().remind.get_or_init(|| remind);
    }

    /// Starts and stops coordinators to match `image`, after the partitions have been updated.
    /// Without a delta, everything may have changed.
    pub(crate) fn on_image(
        &self,
        host: &CoordinatorHost,
        image: &MetadataImage,
        delta: Option<&ImageDelta>,
    ) {
        self.shared.coordinators.on_image(host, image, delta);
        if delta.is_none_or(|it| !it.deleted_topics.is_empty()) && host.knows_all_topics() {
            self.shared.coordinators.publish(TopicsDeleted);
        }
    }

    /// Reads the whole state, and fences the writes of earlier leader epochs. Waits a while for a
    /// state that does not exist, and then fails with `UnknownTopicOrPartition`.
    pub fn read(
        &self,
        key: &ShareKey,
        leader_epoch: LeaderEpoch,
        done: impl FnOnce(Outcome<ShareState>) + Send + 'static,
    ) {
        let (this, key) = (self.clone(), key.clone());
        self.spawn(async move { Some(this.read_pages(&key, leader_epoch).await) }, port(done));
    }

    async fn read_pages(&self, key: &ShareKey, leader_epoch: LeaderEpoch) -> Outcome<ShareState> {
        let page = |from| self.ask(key, Operation::Read { leader_epoch, from: Some(from) });
        let Stored { summary, mut ranges } = page(Offset::ZERO).await?;
        let StateSummary { state_epoch, start_offset, .. } = summary;
        let mut count = ranges.len();
        while count == PAGE_RANGES {
            let next = page(ranges[ranges.len() - 1].last.plus(1)).await?;
            if (next.summary.state_epoch, next.summary.start_offset) != (state_epoch, start_offset)
            {
                return Err(UNAVAILABLE);
            }
            count = next.ranges.len();
            ranges.extend(next.ranges);
        }
        Ok(ShareState { state_epoch, start_offset, ranges })
    }

    /// Reads the state without disturbing its leader, which may advance it between two pages.
    pub(crate) async fn progress(&self, key: &ShareKey) -> Outcome<Progress> {
        let leader_epoch = LeaderEpoch::NONE;
        let page = |from| self.ask(key, Operation::Read { leader_epoch, from: Some(from) });
        let Stored { mut summary, mut ranges } = page(Offset::ZERO).await?;
        let mut count = ranges.len();
        while count == PAGE_RANGES {
            let next = page(ranges[ranges.len() - 1].last.plus(1)).await?;
            if next.summary.state_epoch != summary.state_epoch {
                return Err(UNAVAILABLE);
            }
            summary = next.summary;
            count = next.ranges.len();
            ranges.extend(next.ranges);
        }
        Ok(Progress::new(summary.start_offset, ranges))
    }

    /// Replaces the state by `wanted`. Unless that undoes progress, the old ranges stay meanwhile,
    /// so an interruption makes no finished record available again.
    async fn import(&self, key: &ShareKey, wanted: &Progress) -> Outcome {
        let old = self.ask(key, Operation::Summary).await?.summary;
        let exists = old != StateSummary::default();
        let start_offset = wanted.start_offset();
        let initialize = Operation::Initialize {
            state_epoch: if exists { old.state_epoch.saturating_add(1) } else { IF_ABSENT },
            start_offset,
            keeps_progress: exists && wanted.covers(&self.progress(key).await?),
        };
        self.ask(key, initialize).await?;
        let state_epoch = self.ask(key, Operation::Summary).await?.summary.state_epoch;
        for part in wanted.changes_since(&self.progress(key).await?).chunks(PAGE_RANGES) {
            let leader_epoch = LeaderEpoch::NONE;
            let write =
                StateWrite { state_epoch, leader_epoch, start_offset, ranges: part.to_vec() };
            self.ask(key, Operation::Write(Arc::new(write))).await?;
        }
        // A leader may have loaded the state before the last write.
        let state_epoch = state_epoch.saturating_add(1);
        let reload = Operation::Initialize { state_epoch, start_offset, keeps_progress: true };
        self.ask(key, reload).await.map(drop)
    }

    /// Merges a delta of any size, and succeeds once it is committed. `FencedStateEpoch` means that
    /// the state was reset or deleted, and `FencedLeaderEpoch` that a newer leader has read it.
    pub fn write(
        &self,
        key: &ShareKey,
        write: StateWrite,
        done: impl FnOnce(Outcome) + Send + 'static,
    ) {
        if write.ranges.len() <= PAGE_RANGES {
            let reply = port(|response: Response| done(response.map(drop)));
            return self.send(key, Operation::Write(Arc::new(write)), reply);
        }
        let parts = write.ranges.chunks(PAGE_RANGES);
        let ports = Join::ports(parts.len(), |responses: Vec<Option<Response>>| {
            done(responses.into_iter().try_for_each(|it| it.ok_or(UNAVAILABLE)?.map(drop)));
        });
        for (part, reply) in parts.zip(ports) {
            let part = StateWrite { ranges: part.to_vec(), ..write };
            self.send(key, Operation::Write(Arc::new(part)), reply);
        }
    }

    /// Reads the state without its ranges.
    pub fn summary(
        &self,
        key: &ShareKey,
        done: impl FnOnce(Outcome<StateSummary>) + Send + 'static,
    ) {
        self.send(key, Operation::Summary, port(|it: Response| done(it.map(|it| it.summary))));
    }

    /// Executes the changes of a group coordinator while it `is_current`: a late one could undo the
    /// work of its successor. One that fails does not stop the others.
    pub fn change(
        &self,
        changes: Vec<(ShareKey, StateChange)>,
        is_current: impl Fn() -> bool + Send + Sync + 'static,
        done: impl FnOnce(Outcome) + Send + 'static,
    ) {
        let this = Self { is_current: Some(Arc::new(is_current)), ..self.clone() };
        let each = stream::iter(changes).map(move |(key, it)| this.clone().change_one(key, it));
        let results = each.buffer_unordered(CHANGES_IN_FLIGHT).collect::<Vec<Outcome>>();
        self.spawn(results.map(|all| Some(all.into_iter().collect::<Outcome>())), port(done));
    }

    /// Whether the image is recent. A broker without the lease may have been replaced.
    fn has_lease(&self) -> bool {
        self.host().controller.cluster().is_none_or(|cluster| cluster.has_lease())
    }

    async fn change_one(self, key: ShareKey, change: StateChange) -> Outcome {
        let (state_epoch, start_offset, if_fenced) = match change {
            StateChange::Delete => return self.ask(&key, Operation::Delete).await.map(drop),
            StateChange::Import(wanted) => return Box::pin(self.import(&key, &wanted)).await,
            StateChange::Create(start) => (IF_ABSENT, start, Ok(())),
            // Naming the epoch keeps a late copy of the call from resetting the state again.
            StateChange::Reset(start) => match self.ask(&key, Operation::Summary).await?.summary {
                none if none == StateSummary::default() => (IF_ABSENT, start, Err(UNAVAILABLE)),
                old => (old.state_epoch.saturating_add(1), start, Err(UNAVAILABLE)),
            },
        };
        let initialize = Operation::Initialize { state_epoch, start_offset, keeps_progress: false };
        match self.ask(&key, initialize).await {
            Err(ResponseError::FencedStateEpoch) => if_fenced,
            response => response.map(drop),
        }
    }

    /// Sends a call to its coordinator, which must be on this broker.
    pub(crate) fn call_local(&self, call: Call, done: impl FnOnce(Response) + Send + 'static) {
        let Shared { host, coordinators, .. } = &*self.shared;
        if !self.has_lease() {
            return done(Err(ResponseError::NotCoordinator));
        }
        coordinators.call(&host.image.load(), &call.key.to_string(), call, done);
    }

    async fn ask(&self, key: &ShareKey, operation: Operation) -> Response {
        let (reply, response) = ReplyPort::oneshot();
        self.send(key, operation, reply);
        response.await.unwrap_or(Err(UNAVAILABLE))
    }

    fn send(&self, key: &ShareKey, operation: Operation, reply: ReplyPort<Option<Response>>) {
        let (call, deadline_ms) = (Call { key: key.clone(), operation }, monotonic_ms() + RETRY_MS);
        Attempt { persister: self.clone(), call, deadline_ms, reply }.start();
    }

    fn spawn<T: Reply>(&self, work: impl Future<Output = T> + Send + 'static, reply: ReplyPort<T>) {
        self.delegate(StateWork::Run(Box::pin(async { reply.send(work.await) })));
    }

    fn delegate(&self, work: StateWork) {
        let Shared { host, started, sender, .. } = &*self.shared;
        started.call_once(|| sender::start(&host.supervisor, Arc::clone(sender)));
        if let Some(sender) = sender.load_full() {
            tell(&*sender, work);
        }
    }
}

fn port<T: Send + 'static>(
    done: impl FnOnce(Outcome<T>) + Send + 'static,
) -> ReplyPort<Option<Outcome<T>>> {
    ReplyPort::new(|outcome: Option<Outcome<T>>| done(outcome.unwrap_or(Err(UNAVAILABLE))))
}

impl Attempt {
    pub(super) fn start(self) {
        let persister = self.persister.clone();
        if persister.is_current.as_ref().is_some_and(|it| !it() || !persister.has_lease()) {
            return;
        }
        let image = persister.host().image.load();
        match coordinator_of(&image, SHARE_GROUP_STATE, &self.call.key.to_string()) {
            Some(broker) if broker == persister.host().broker_id => {
                persister.call_local(self.call.clone(), |response| self.finish(response));
            }
            Some(broker) => persister.delegate(StateWork::Forward(broker, self)),
            None if image.topic(SHARE_GROUP_STATE).is_some() => self.finish(Err(UNAVAILABLE)),
            None if self.call.operation == Operation::Summary => self.finish(Ok(Stored::default())),
            None => {
                persister.delegate(StateWork::CreateTopic(persister.host().controller.clone()));
                self.finish(Err(UNAVAILABLE));
            }
        }
    }

    pub(super) fn is_overdue(&self) -> bool {
        monotonic_ms() >= self.deadline_ms
    }

    /// Passes the response on, or has the call repeated.
    pub(super) fn finish(self, response: Response) {
        use ResponseError as E;
        let Err(cause) = response else { return self.reply.send(Some(response)) };
        let (Call { key, operation }, image) = (&self.call, self.persister.host().image.load());
        let (error, may_pass) = match (cause, operation) {
            // Members are assigned a partition while its state is being created.
            (E::InvalidRequest, Operation::Read { .. }) => (E::UnknownTopicOrPartition, true),
            (E::InvalidRequest, Operation::Write(_)) => (E::FencedStateEpoch, false),
            // The coordinator's broker may not know a new partition yet.
            (E::UnknownTopicOrPartition, _) => (cause, image.topic_by_id(key.topic_id).is_some()),
            (E::FencedLeaderEpoch | E::FencedStateEpoch | E::InvalidRequest, _) => (cause, false),
            _ => (UNAVAILABLE, true),
        };
        if may_pass && !self.is_overdue() {
            return self.persister.clone().delegate(StateWork::Retry(self));
        }
        if error == UNAVAILABLE {
            self.persister.delegate(StateWork::Report(key.clone(), cause));
        }
        self.reply.send(Some(Err(error)));
    }
}
