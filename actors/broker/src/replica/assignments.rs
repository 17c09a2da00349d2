//! Assigns the partitions that this broker follows to replica fetchers, and starts those fetchers.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use actix::{Addr, Message};
use arc_swap::ArcSwapOption;
use ottla_log::follower::{Assignment, PartitionId};
use ottla_metadata::MetadataImage;
use ottla_runtime::{Child, LastResort, Registry, tell};
use ottla_wire::base::TopicPartition;

use super::fetcher::{AssignPartitions, FetcherHandles, FetcherId, ReplicaFetcher};
use super::plan::Plan;
use super::{ReplicaHandles, ReplicaManager};
use crate::partition::PartitionSpec;
use crate::throttle::{ReassignmentRate, Side, Throttle};

/// The limit on `num.replica.fetchers`; more would only add connections.
const MAX_FETCHERS_PER_LEADER: u32 = 64;

/// Sent by a replica fetcher to the replica manager: it has started, and has no partitions.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct FetcherStarted(pub(super) FetcherId);

/// The addresses of a broker's fetchers and of its replica manager, each of which outlives a
/// restart of the others.
pub(crate) struct Fetchers {
    routes: Registry<FetcherId, ReplicaFetcher>,
    manager: ArcSwapOption<Addr<ReplicaManager>>,
    /// The number of fetchers per leader. It is fixed at first use, because two fetchers must never
    /// replicate one partition in the same leader epoch.
    per_leader: OnceLock<u32>,
    throttle: Arc<Throttle>,
    reassignment_rate: Arc<ReassignmentRate>,
}

impl Default for Fetchers {
    fn default() -> Self {
        Self {
            routes: Registry::new(),
            manager: ArcSwapOption::empty(),
            per_leader: OnceLock::new(),
            throttle: Arc::new(Throttle::new(Side::Follower)),
            reassignment_rate: Arc::default(),
        }
    }
}

impl Fetchers {
    /// Sets the manager that starting fetchers report to.
    pub(super) fn set_manager(&self, manager: Addr<ReplicaManager>) {
        self.manager.store(Some(Arc::new(manager)));
    }
}

/// The messages that bring fetchers up to date.
#[derive(Default)]
pub(super) struct Updates(BTreeMap<FetcherId, AssignPartitions>);

impl Updates {
    fn of(&mut self, fetcher: FetcherId) -> &mut AssignPartitions {
        self.0.entry(fetcher).or_default()
    }

    /// Sends the messages, starting fetchers as needed. A fetcher that is restarting loses its
    /// message, and gets all its partitions when it reports [`FetcherStarted`].
    pub(super) fn send(self, handles: &ReplicaHandles) {
        for (id, message) in self.0 {
            let running = handles.fetchers.routes.get(&id).map(|route| Arc::clone(&route.addr));
            tell(&running.unwrap_or_else(|| start_fetcher(handles, id)), message);
        }
    }
}

/// A partition that a fetcher replicates.
#[derive(PartialEq, Eq)]
struct Assigned {
    fetcher: FetcherId,
    id: PartitionId,
    assignment: Assignment,
}

/// The replica manager's record of which fetcher replicates which partition.
#[derive(Default)]
pub(super) struct Assignments(BTreeMap<TopicPartition, Assigned>);

impl Assignments {
    /// Applies a plan that was made from `image`.
    pub(super) fn apply(
        &mut self,
        handles: &ReplicaHandles,
        image: &MetadataImage,
        plan: &Plan,
    ) -> Updates {
        let mut updates = Updates::default();
        if plan.is_complete {
            self.0.clear();
            for (id, _) in handles.fetchers.routes.all() {
                updates.of(id).is_complete = true;
            }
        }
        for partition in plan.delete.iter().chain(&plan.close) {
            self.set(partition, None, &mut updates);
        }
        for spec in plan.host.iter().map(|hosted| &hosted.spec) {
            self.set(&spec.partition, assign(handles, image, spec), &mut updates);
        }
        updates
    }

    fn set(&mut self, partition: &TopicPartition, new: Option<Assigned>, updates: &mut Updates) {
        if self.0.get(partition) == new.as_ref() {
            return;
        }
        if let Some(old) = self.0.remove(partition) {
            // If the same fetcher keeps the partition, the next change replaces this one.
            updates.of(old.fetcher).changes.push((old.id, None));
        }
        if let Some(new) = new {
            updates.of(new.fetcher).changes.push((new.id, Some(new.assignment.clone())));
            self.0.insert(partition.clone(), new);
        }
    }

    /// All partitions of one fetcher.
    pub(super) fn all_of(&self, fetcher: FetcherId) -> Updates {
        let assigned = self.0.values().filter(|it| it.fetcher == fetcher);
        let changes = assigned.map(|it| (it.id, Some(it.assignment.clone()))).collect();
        Updates(BTreeMap::from([(fetcher, AssignPartitions { is_complete: true, changes })]))
    }
}

/// Chooses the fetcher of a partition; `None` unless another broker leads it.
fn assign(
    handles: &ReplicaHandles,
    image: &MetadataImage,
    spec: &PartitionSpec,
) -> Option<Assigned> {
    let (me, leadership) = (handles.broker_id, &spec.leadership);
    let leader = Some(leadership.leader).filter(|leader| leader.0 >= 0 && *leader != me)?;
    let configured = || handles.dynamic.load().num_replica_fetchers.unsigned_abs();
    let count =
        *handles.fetchers.per_leader.get_or_init(|| configured().clamp(1, MAX_FETCHERS_PER_LEADER));
    let id = PartitionId { topic_id: spec.topic_id, index: spec.partition.partition };
    // Leaders are assigned round-robin, so the index modulo the count could give all partitions of
    // a leader to one fetcher.
    let seed = id.topic_id.as_u64_pair().1 ^ u64::from(id.index.unsigned_abs());
    let fetcher = FetcherId { leader, index: fastrand::Rng::with_seed(seed).u32(..count) };
    let in_sync = leadership.isr.contains(&me);
    let others = leadership.isr.iter().copied().filter(|id| ![me, leader].contains(id));
    let assignment = Assignment {
        partition: spec.partition.clone(),
        epoch: leadership.epoch,
        in_sync,
        throttled: !in_sync && Side::Follower.covers(image, me, &spec.partition),
        rate_limited: ReassignmentRate::covers(&handles.dynamic.load(), image, &spec.partition, me),
        other_followers: others.collect(),
    };
    Some(Assigned { fetcher, id, assignment })
}

/// So many fetchers share a core before the next core gets any.
const FETCHERS_PER_CORE: usize = 4;

fn start_fetcher(handles: &ReplicaHandles, id: FetcherId) -> Arc<Addr<ReplicaFetcher>> {
    let fetcher_handles = FetcherHandles {
        leader_clocks: Arc::clone(&handles.storage.leader_clocks),
        broker_id: handles.broker_id,
        settings: Arc::clone(&handles.settings),
        image: Arc::clone(&handles.image),
        partitions: Arc::clone(&handles.partitions),
        controller: handles.controller.clone(),
        throttle: Arc::clone(&handles.fetchers.throttle),
        reassignment_rate: Arc::clone(&handles.fetchers.reassignment_rate),
        dynamic: Arc::clone(&handles.dynamic),
        request_time: Arc::clone(&handles.request_time),
        cores: Arc::clone(handles.supervisor.cores()),
    };
    let FetcherId { leader, index } = id;
    // A fetcher's connection cannot change threads. Starting at the first core, which is always
    // active, keeps a small cluster's replication on the thread of its partitions under low load.
    let core = handles.fetchers.routes.len() / FETCHERS_PER_CORE + index as usize;
    let core = core % handles.supervisor.cores().count();
    let (fetchers, published) = (Arc::clone(&handles.fetchers), Arc::clone(&handles.fetchers));
    let name = format!("fetcher {index} from broker {leader}");
    let child = Child::new(name, core, LastResort::KeepTrying, move |_, exit_notice| {
        // If the manager is restarting too, its successor sends every fetcher its partitions.
        if let Some(manager) = &*fetchers.manager.load() {
            tell(manager, FetcherStarted(id));
        }
        ReplicaFetcher::new(id, fetcher_handles.clone(), exit_notice)
    });
    handles.supervisor.start(child.publish(move |route| published.routes.publish(id, route)))
}
