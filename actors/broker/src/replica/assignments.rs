//! Assigns the partitions that this broker follows to replica fetchers, and starts those fetchers.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use actix::{Addr, Message};
use arc_swap::ArcSwapOption;
use ottla_config::Layer;
use ottla_log::follower::{Assignment, PartitionId};
use ottla_metadata::MetadataImage;
use ottla_runtime::{Child, LastResort, Registry, tell};
use ottla_wire::base::{BrokerId, TopicPartition};
use parking_lot::Mutex;

use super::claims::{Change, Siblings};
use super::fetcher::{AssignPartitions, FetcherHandles, FetcherId, ReplicaFetcher};
use super::layout::{FETCHERS_PER_CORE, Layout, Pace};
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
    /// `num.replica.fetchers` at its first use, if it was set.
    per_leader: OnceLock<Option<u32>>,
    siblings: Mutex<BTreeMap<BrokerId, Arc<Siblings>>>,
    throttle: Arc<Throttle>,
    reassignment_rate: Arc<ReassignmentRate>,
}

impl Default for Fetchers {
    fn default() -> Self {
        Self {
            routes: Registry::new(),
            manager: ArcSwapOption::empty(),
            per_leader: OnceLock::new(),
            siblings: Mutex::default(),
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
    pace: Pace,
    assignment: Assignment,
}

/// The replica manager's record of which fetcher replicates which partition.
pub(super) struct Assignments {
    assigned: BTreeMap<TopicPartition, Assigned>,
    layout: Layout,
}

impl Assignments {
    pub(super) fn new(handles: &ReplicaHandles) -> Self {
        let cores = handles.supervisor.cores();
        Self { assigned: BTreeMap::new(), layout: Layout::new(cores.count(), cores.active()) }
    }

    /// Applies a plan that was made from `image`.
    pub(super) fn apply(
        &mut self,
        handles: &ReplicaHandles,
        image: &MetadataImage,
        plan: &Plan,
    ) -> Updates {
        let mut updates = Updates::default();
        if plan.is_complete {
            self.assigned.clear();
            for (id, _) in handles.fetchers.routes.all() {
                updates.of(id).is_complete = true;
            }
        }
        let others = image.brokers().filter(|it| it.has_broker_role()).map(|it| it.id);
        if self.layout.set_leaders(others.filter(|id| *id != handles.broker_id).collect()) {
            self.rearrange(handles, &mut updates);
        }
        for partition in plan.delete.iter().chain(&plan.close) {
            self.set(partition, None, &mut updates);
        }
        for spec in plan.host.iter().map(|hosted| &hosted.spec) {
            self.set(&spec.partition, assign(handles, &self.layout, image, spec), &mut updates);
        }
        updates
    }

    /// Adds or removes fetchers if the number of active threads asks for that.
    pub(super) fn follow_load(&mut self, handles: &ReplicaHandles) -> Updates {
        let mut updates = Updates::default();
        if self.layout.on_check(handles.supervisor.cores().active()) {
            self.rearrange(handles, &mut updates);
        }
        updates
    }

    /// Moves the partitions that a new layout gives to other fetchers.
    fn rearrange(&mut self, handles: &ReplicaHandles, updates: &mut Updates) {
        let moved = self.assigned.iter().filter_map(|(partition, old)| {
            let (leader, pace) = (old.fetcher.leader, old.pace);
            let fetcher = choose_fetcher(handles, &self.layout, leader, old.id, partition, pace);
            (fetcher != old.fetcher).then(|| Assigned {
                fetcher,
                id: old.id,
                pace,
                assignment: old.assignment.clone(),
            })
        });
        for new in moved.collect::<Vec<_>>() {
            self.set(&new.assignment.partition.clone(), Some(new), updates);
        }
    }

    fn set(&mut self, partition: &TopicPartition, new: Option<Assigned>, updates: &mut Updates) {
        if self.assigned.get(partition) == new.as_ref() {
            return;
        }
        if let Some(old) = self.assigned.remove(partition) {
            let awaited = new.as_ref().filter(|new| {
                new.assignment.in_sync
                    && (new.id, new.fetcher.leader) == (old.id, old.fetcher.leader)
            });
            let change =
                awaited.map_or(Change::Remove, |it| Change::HandOver(it.assignment.clone()));
            // If the same fetcher keeps the partition, the next change replaces this one.
            updates.of(old.fetcher).changes.push((old.id, change));
        }
        if let Some(new) = new {
            updates.of(new.fetcher).changes.push((new.id, Change::Assign(new.assignment.clone())));
            self.assigned.insert(partition.clone(), new);
        }
    }

    /// All partitions of one fetcher.
    pub(super) fn all_of(&self, fetcher: FetcherId) -> Updates {
        let assigned = self.assigned.values().filter(|it| it.fetcher == fetcher);
        let changes = assigned.map(|it| (it.id, Change::Assign(it.assignment.clone()))).collect();
        Updates(BTreeMap::from([(fetcher, AssignPartitions { is_complete: true, changes })]))
    }
}

/// Chooses the fetcher of a partition; `None` unless another broker leads it.
fn assign(
    handles: &ReplicaHandles,
    layout: &Layout,
    image: &MetadataImage,
    spec: &PartitionSpec,
) -> Option<Assigned> {
    let (me, leadership) = (handles.broker_id, &spec.leadership);
    let leader = Some(leadership.leader).filter(|leader| leader.0 >= 0 && *leader != me)?;
    let id = PartitionId { topic_id: spec.topic_id, index: spec.partition.partition };
    let in_sync = leadership.isr.contains(&me);
    let throttled = !in_sync && Side::Follower.covers(image, me, &spec.partition);
    let rate_limited =
        ReassignmentRate::covers(&handles.dynamic.load(), image, &spec.partition, me);
    let pace = if in_sync {
        Pace::InSync
    } else if throttled || rate_limited || Side::Leader.covers(image, leader, &spec.partition) {
        Pace::Throttled
    } else {
        Pace::Lagging
    };
    let fetcher = choose_fetcher(handles, layout, leader, id, &spec.partition, pace);
    let large_fetches = fetcher.is_catch_up
        && pace == Pace::Lagging
        && handles.settings.layer("replica.fetch.max.bytes") == Layer::Default;
    let others = leadership.isr.iter().copied().filter(|id| ![me, leader].contains(id));
    let assignment = Assignment {
        partition: spec.partition.clone(),
        epoch: leadership.epoch,
        in_sync,
        throttled,
        rate_limited,
        large_fetches,
        other_followers: others.collect(),
    };
    Some(Assigned { fetcher, id, pace, assignment })
}

/// The number of fetchers per leader, if the user has chosen one.
fn configured_count(handles: &ReplicaHandles) -> Option<u32> {
    *handles.fetchers.per_leader.get_or_init(|| {
        let settings = handles.dynamic.load();
        let count = settings.num_replica_fetchers.unsigned_abs().clamp(1, MAX_FETCHERS_PER_LEADER);
        (settings.layer("num.replica.fetchers") != Layer::Default).then_some(count)
    })
}

fn choose_fetcher(
    handles: &ReplicaHandles,
    layout: &Layout,
    leader: BrokerId,
    id: PartitionId,
    partition: &TopicPartition,
    pace: Pace,
) -> FetcherId {
    let Some(count) = configured_count(handles) else {
        return layout.fetcher(leader, handles.supervisor.cores().core_of(partition), pace);
    };
    // Leaders are assigned round-robin, so the index modulo the count could give all partitions of
    // a leader to one fetcher.
    let seed = id.topic_id.as_u64_pair().1 ^ u64::from(id.index.unsigned_abs());
    let index = fastrand::Rng::with_seed(seed).u32(..count) as usize;
    FetcherId { leader, index, is_catch_up: false }
}

fn start_fetcher(handles: &ReplicaHandles, id: FetcherId) -> Arc<Addr<ReplicaFetcher>> {
    let FetcherId { leader, index, is_catch_up } = id;
    let cores = handles.supervisor.cores().count();
    // A fetcher's connection cannot change threads, so its core is fixed. The fetchers that a user
    // has asked for are independent of each other, as in Kafka.
    let (core, watched) = match configured_count(handles) {
        Some(_) => ((handles.fetchers.routes.len() / FETCHERS_PER_CORE + index) % cores, 0),
        None => (index, cores),
    };
    let new_siblings = || Arc::new(Siblings::new(watched));
    let siblings =
        Arc::clone(handles.fetchers.siblings.lock().entry(leader).or_insert_with(new_siblings));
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
        siblings,
    };
    let (fetchers, published) = (Arc::clone(&handles.fetchers), Arc::clone(&handles.fetchers));
    let kind = if is_catch_up { " for lagging replicas" } else { "" };
    let name = format!("fetcher {index} from broker {leader}{kind}");
    let child = Child::new(name, core, LastResort::KeepTrying, move |_, exit_notice| {
        // If the manager is restarting too, its successor sends every fetcher its partitions.
        if let Some(manager) = &*fetchers.manager.load() {
            tell(manager, FetcherStarted(id));
        }
        ReplicaFetcher::new(id, fetcher_handles.clone(), exit_notice)
    });
    handles.supervisor.start(child.publish(move |route| published.routes.publish(id, route)))
}
