//! Replica fetchers: `num.replica.fetchers` actors for each broker that this one follows.
//!
//! Which partitions those are follows from the metadata; `round.rs` fetches them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use actix::prelude::*;
use arc_swap::ArcSwap;
use ottla_config::Settings;
use ottla_metadata::MetadataImage;
use ottla_runtime::{Child, ExitNotice, LastResort, Supervisor};
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::round::Round;
use crate::controller::ControllerHandle;
use crate::partition::{PartitionSpec, Partitions};
use crate::throttle::{Side, Throttle};

/// More fetchers from one leader would only be more connections.
const MOST_LANES: u32 = 64;

/// The parts of a broker that a replica fetcher uses.
pub(crate) struct FetcherHandles {
    pub(crate) broker_id: BrokerId,
    pub(crate) settings: Arc<Settings>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) controller: ControllerHandle,
}

/// What the fetchers of one broker are to do; kept outside the actors, so that it outlives them.
pub(crate) struct Fetchers {
    handles: Arc<FetcherHandles>,
    supervisor: Supervisor,
    /// The effective settings.
    dynamic: Arc<ArcSwap<Settings>>,
    sources: BTreeMap<Source, Arc<Orders>>,
    /// How many fetch from each leader. It stays as it was at first: two of them must never bring
    /// one partition the records of one epoch.
    lanes: Option<u32>,
    /// How fast they may catch up, all together.
    throttle: Arc<Throttle>,
}

/// A leader, and which of the fetchers from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub(super) leader: BrokerId,
    pub(super) lane: u32,
}

/// The partitions that one fetcher follows.
#[derive(Default)]
pub(super) struct Orders {
    follow: Mutex<BTreeMap<TopicPartition, Order>>,
    /// Those that have changed since they were looked at.
    fresh: Mutex<BTreeSet<TopicPartition>>,
    pub(super) changed: Notify,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Order {
    pub(super) topic_id: TopicId,
    pub(super) epoch: LeaderEpoch,
    /// Whether this broker's replica counts as one that has all.
    pub(super) in_sync: bool,
}

impl Fetchers {
    /// An empty set; fetchers are started under `supervisor` as partitions need them.
    pub(crate) fn new(
        handles: FetcherHandles,
        supervisor: Supervisor,
        dynamic: Arc<ArcSwap<Settings>>,
    ) -> Self {
        let (handles, throttle) = (Arc::new(handles), Arc::new(Throttle::new(Side::Follower)));
        Self { handles, supervisor, dynamic, sources: BTreeMap::new(), lanes: None, throttle }
    }

    /// A partition of this broker is as `spec` says.
    pub(super) fn update(&mut self, spec: &PartitionSpec) {
        let (leader, epoch) = (spec.leadership.leader, spec.leadership.epoch);
        let follows = leader.0 >= 0 && leader != self.handles.broker_id;
        let wanted = || self.dynamic.load().num_replica_fetchers.unsigned_abs().min(MOST_LANES);
        let source = Source { leader, lane: lane_of(spec, *self.lanes.get_or_insert_with(wanted)) };
        for (known, orders) in &self.sources {
            if !follows || *known != source {
                orders.forget(&spec.partition);
            }
        }
        if follows {
            let start = || start(&self.supervisor, &self.handles, source, &self.throttle);
            let orders = self.sources.entry(source).or_insert_with(start);
            let in_sync = spec.leadership.isr.contains(&self.handles.broker_id);
            let order = Order { topic_id: spec.topic_id, epoch, in_sync };
            orders.follow(spec.partition.clone(), order);
        }
    }

    /// This broker has no replica of a partition any more.
    pub(super) fn remove(&mut self, partition: &TopicPartition) {
        self.sources.values().for_each(|orders| orders.forget(partition));
    }
}

/// Which of a leader's fetchers follows a partition. Leaders take turns among the partitions of a
/// topic, so a remainder of the number would give all that one of them leads to the same.
fn lane_of(spec: &PartitionSpec, lanes: u32) -> u32 {
    let seed = spec.topic_id.as_u64_pair().1 ^ u64::from(spec.partition.partition.unsigned_abs());
    fastrand::Rng::with_seed(seed).u32(..lanes)
}

fn start(
    supervisor: &Supervisor,
    handles: &Arc<FetcherHandles>,
    source: Source,
    throttle: &Arc<Throttle>,
) -> Arc<Orders> {
    let orders = Arc::new(Orders::default());
    let (handles_of, orders_of) = (Arc::clone(handles), Arc::clone(&orders));
    let throttle = Arc::clone(throttle);
    let Source { leader, lane } = source;
    let core = (leader.0.unsigned_abs() + lane) as usize % supervisor.cores().count();
    let name = format!("fetcher {lane} from broker {leader}");
    let child =
        Child::new(name, core, LastResort::KeepTrying, move |_, exit_notice| ReplicaFetcher {
            handles: Arc::clone(&handles_of),
            source,
            orders: Arc::clone(&orders_of),
            throttle: Arc::clone(&throttle),
            _exit_notice: exit_notice,
        });
    supervisor.start(child);
    orders
}

impl Orders {
    fn follow(&self, partition: TopicPartition, order: Order) {
        if self.follow.lock().insert(partition.clone(), order) != Some(order) {
            self.fresh.lock().insert(partition);
            self.changed.notify_one();
        }
    }

    fn forget(&self, partition: &TopicPartition) {
        if self.follow.lock().remove(partition).is_some() {
            self.fresh.lock().insert(partition.clone());
            self.changed.notify_one();
        }
    }

    /// What has changed since this was asked last: the order, or none where it is followed no more.
    pub(super) fn take_changes(&self) -> Vec<(TopicPartition, Option<Order>)> {
        let fresh = std::mem::take(&mut *self.fresh.lock());
        let follow = self.follow.lock();
        let order = |partition: &TopicPartition| follow.get(partition).copied();
        fresh.into_iter().map(|partition| (partition.clone(), order(&partition))).collect()
    }

    /// All that is followed.
    pub(super) fn all(&self) -> Vec<(TopicPartition, Option<Order>)> {
        self.fresh.lock().clear();
        let follow = self.follow.lock();
        follow.iter().map(|(partition, order)| (partition.clone(), Some(*order))).collect()
    }
}

/// Follows what one other broker leads, or its share of that.
///
/// Lives on a core that follows from the leader's id, owned by the guardian. It takes no messages:
/// what it is to follow lies in its [`Orders`].
struct ReplicaFetcher {
    handles: Arc<FetcherHandles>,
    source: Source,
    orders: Arc<Orders>,
    throttle: Arc<Throttle>,
    _exit_notice: ExitNotice,
}

impl Actor for ReplicaFetcher {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let (orders, throttle) = (Arc::clone(&self.orders), Arc::clone(&self.throttle));
        let round = Round::new(Arc::clone(&self.handles), self.source, orders, throttle);
        ctx.spawn(round.run().into_actor(self));
    }
}
