//! This broker's share sessions and share partitions: starts their actors, and routes to them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_share_group_offsets_request as describe;
use kafka_protocol::messages::{GroupId, ShareAcknowledgeRequest, TopicName};
use ottla_coordinator::share_partition::{
    BACKLOG_EPOCH, EXCLUSIVE_ANNOUNCE_MS, EXCLUSIVE_EPOCH, Holder, Member, QueueStatistics,
    SessionEnd, SessionKey, Sessions,
};
use ottla_coordinator::share_state::ShareKey;
use ottla_metadata::MetadataImage;
use ottla_runtime::{
    Child, LastResort, OfferError, Registry, ReplyPort, Route, Supervisor, offer, tell, timeout,
};
use ottla_wire::base::{BrokerId, TopicPartition};
use ottla_wire::messages::share_offset_tags::{Flag, flagged_request};
use parking_lot::{Mutex, MutexGuard};

use super::messages::{Acknowledge, Inspect, SessionChanged};
use super::{Claim, DemandHandle, MemoryShare, NOT_LEADER, SharePartitionActor};
use crate::dead_letters::DeadLetterWriter;
use crate::share_state::{Persister, PersisterHost};

/// The most share partitions that are active on a broker.
const MAX_ACTORS: usize = 100_000;
/// A session has one request in flight, which sends a partition at most three messages.
const MAILBOX: usize = 16_384;
/// How long statistics wait for a share partition to load.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(1);
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(3);

/// The brokers that may lead partitions.
pub(super) fn live_brokers(image: &MetadataImage) -> impl Iterator<Item = BrokerId> {
    image.brokers().filter(|it| !it.fenced).map(|it| it.id)
}

#[derive(Clone)]
pub(crate) struct Shares(Arc<Shared>);

struct Shared {
    host: DeadLetterWriter,
    persister: Persister,
    supervisor: Supervisor,
    routes: Arc<Registry<ShareKey, SharePartitionActor>>,
    /// Held while an actor is started, so that a share partition never has two.
    starting: Mutex<()>,
    sessions: Mutex<Sessions<DemandHandle>>,
    /// The memory of all share partitions.
    memory: Arc<AtomicUsize>,
}

impl Shares {
    pub(crate) fn new(
        persister: &Persister,
        settings: &Arc<arc_swap::ArcSwap<ottla_config::Settings>>,
    ) -> Self {
        let PersisterHost { broker_id, image, supervisor, controller, partitions, brokers } =
            persister.host();
        let host = DeadLetterWriter {
            broker_id: *broker_id,
            settings: Arc::clone(settings),
            image: Arc::clone(image),
            partitions: Arc::clone(partitions),
            controller: controller.clone(),
            brokers: brokers.clone(),
        };
        let (persister, supervisor) = (persister.clone(), supervisor.clone());
        let (routes, starting, sessions, memory) = Default::default();
        let shared =
            Arc::new(Shared { host, persister, supervisor, routes, starting, sessions, memory });
        let weak = Arc::downgrade(&shared);
        shared.persister.remind_through(Box::new(move |key| {
            weak.upgrade().and_then(|shared| Self(shared).load_on_leader(key));
        }));
        Self(shared)
    }

    /// Has a share partition loaded, wherever it is led. Another broker does that to describe it.
    fn load_on_leader(&self, key: &ShareKey) -> Option<()> {
        let image = self.host().image.load();
        let topic = &image.topic_by_id(key.topic_id)?.name;
        let leader = image.partition(topic, key.partition).filter(|it| it.has_leader())?.leader;
        if leader == self.host().broker_id {
            self.route_without_member(key, &TopicPartition::new(topic.clone(), key.partition));
            return Some(());
        }
        let query = describe::DescribeShareGroupOffsetsRequestTopic::default()
            .with_topic_name(TopicName(topic.to_string().into()))
            .with_partitions(vec![key.partition]);
        let request = flagged_request(&key.group, Some(vec![query]), &[Flag::Forwarded]);
        self.host().brokers.send(leader, 1..=1, request, 2 * INSPECT_TIMEOUT, drop);
        Some(())
    }

    /// The dead-letter writer, which has all handles of the broker that the actors use.
    pub(super) fn host(&self) -> &DeadLetterWriter {
        &self.0.host
    }

    pub(super) fn persister(&self) -> &Persister {
        &self.0.persister
    }

    /// The bytes that all share partitions use.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.memory.load(Ordering::Relaxed)
    }

    pub(super) fn memory_share(&self) -> MemoryShare {
        MemoryShare::new(&self.0.memory)
    }

    /// Asks the other brokers not to keep a member waiting, because this one has records for it.
    pub(crate) fn announce_backlog(&self, key: &SessionKey) {
        self.announce(key, BACKLOG_EPOCH);
    }

    /// If a member has just got an exclusive delivery, tells the other brokers until that ends.
    pub(crate) fn announce_exclusive_delivery(&self, group: &Arc<str>, member: &Member) {
        let Some(delivery) = member.exclusive_delivery() else { return };
        let address = member.host.address.to_string();
        let key = SessionKey { group: Arc::clone(group), member: address.into() };
        let shares = self.clone();
        ottla_runtime::spawn(async move {
            loop {
                ottla_runtime::sleep(Duration::from_millis(EXCLUSIVE_ANNOUNCE_MS)).await;
                if delivery.strong_count() == 0 {
                    break;
                }
                shares.announce(&key, EXCLUSIVE_EPOCH);
            }
        });
    }

    fn announce(&self, key: &SessionKey, epoch: i32) {
        let host = self.host();
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(GroupId(key.group.to_string().into())))
            .with_member_id(Some(key.member.to_string().into()))
            .with_share_session_epoch(epoch);
        let image = host.image.load();
        for broker in live_brokers(&image).filter(|id| *id != host.broker_id) {
            host.brokers.send(broker, 1..=1, request.clone(), ANNOUNCE_TIMEOUT, drop);
        }
    }

    /// Whether a share partition has an actor here.
    pub(crate) fn is_active(&self, key: &ShareKey) -> bool {
        self.0.routes.get(key).is_some()
    }

    pub(crate) fn sessions(&self) -> MutexGuard<'_, Sessions<DemandHandle>> {
        self.0.sessions.lock()
    }

    /// Whether this broker leads `partition`, and its topic is still the one that `key` names.
    /// During a recovery the state is ahead of the log, and loading it would truncate it.
    pub(super) fn leads(&self, key: &ShareKey, partition: &TopicPartition) -> bool {
        let spec = self.host().partitions.spec(partition).filter(|it| it.topic_id == key.topic_id);
        spec.is_some_and(|it| it.leadership.leader == self.host().broker_id)
            && !self.host().image.load().is_being_recovered(key.topic_id)
    }

    pub(super) fn forget(&self, key: &ShareKey) {
        self.0.routes.remove(key);
    }

    fn route_or_start(
        &self,
        key: &ShareKey,
        partition: &TopicPartition,
    ) -> Option<Arc<Route<SharePartitionActor>>> {
        let routes = &self.0.routes;
        routes.get(key).or_else(|| {
            let _starting = self.0.starting.lock();
            if routes.get(key).is_none() && self.leads(key, partition) && routes.len() < MAX_ACTORS
            {
                self.start(key.clone(), partition.clone());
                if routes.len() == MAX_ACTORS {
                    tracing::warn!("{MAX_ACTORS} share partitions are active: others must wait");
                }
            }
            routes.get(key)
        })
    }

    /// Only a member starts a share partition of a mirrored topic. Its actor changes the copied
    /// state, and writes the dead letters that the source writes too.
    fn route_without_member(
        &self,
        key: &ShareKey,
        partition: &TopicPartition,
    ) -> Option<Arc<Route<SharePartitionActor>>> {
        match self.host().image.load().mirrored_topic(key.topic_id) {
            Some(_) => self.0.routes.get(key),
            None => self.route_or_start(key, partition),
        }
    }

    fn start(&self, key: ShareKey, partition: TopicPartition) {
        let core = self.0.supervisor.cores().core_of(&partition);
        let name = format!("share-partition {} {partition}", key.group.escape_debug());
        let (shares, routes, published) = (self.clone(), Arc::clone(&self.0.routes), key.clone());
        let child = Child::new(name, core, LastResort::KeepTrying, move |ctx, notice| {
            SharePartitionActor::new(shares.clone(), key.clone(), partition.clone(), ctx, notice)
        });
        #[expect(unsafe_code, reason = "see Child::migrating")]
        // SAFETY: the actor spawns nothing into its context but the runtime's timers.
        let child = unsafe { child.migrating() };
        let publish = move |route| routes.publish(published.clone(), route);
        self.0.supervisor.start(child.mailbox(MAILBOX).publish(publish));
    }

    pub(crate) fn fetch(&self, key: &ShareKey, partition: &TopicPartition, claim: Claim) {
        let Some(route) = self.route_or_start(key, partition) else {
            return claim.fail(NOT_LEADER);
        };
        if let Err(OfferError::Full(claim) | OfferError::Closed(claim)) = offer(&route.addr, claim)
        {
            claim.fail(NOT_LEADER);
        }
    }

    pub(crate) fn acknowledge(&self, key: &ShareKey, partition: &TopicPartition, it: Acknowledge) {
        match self.0.routes.get(key) {
            // A message that is not delivered replies with a retriable error.
            Some(route) => drop(offer(&route.addr, it)),
            None if self.leads(key, partition) => {
                it.reply.send(Err(ResponseError::InvalidRecordState));
            }
            None => it.reply.send(Err(NOT_LEADER)),
        }
    }

    /// Starts a share partition that a fetch passes over. A new group would otherwise miss the
    /// records that arrive until the partition's turn.
    pub(crate) fn prepare(&self, key: &ShareKey, partition: &TopicPartition) {
        self.route_or_start(key, partition);
    }

    /// Reports that a session has added a share partition.
    pub(crate) fn join(&self, key: &ShareKey) {
        if let Some(route) = self.0.routes.get(key) {
            tell(&route.addr, SessionChanged::Joined);
        }
    }

    /// Releases the records of a session that has ended, also in partitions that it had forgotten.
    pub(crate) fn release(&self, group: &str, holder: Holder, end: SessionEnd) {
        for (_, route) in self.0.routes.all().iter().filter(|(key, _)| *key.group == *group) {
            tell(&route.addr, SessionChanged::Ended(holder, end));
        }
    }

    /// Ends the sessions of a connection that has closed.
    pub(crate) fn disconnect(&self, connection: u64, end: SessionEnd) {
        let ended = self.sessions().disconnect(connection);
        ended.into_iter().for_each(|(group, holder)| self.release(&group, holder, end));
    }

    /// The statistics of a share partition that is led here, which is loaded for them if need be.
    pub(crate) async fn statistics(
        &self,
        key: &ShareKey,
        partition: &TopicPartition,
        state_epoch: i32,
    ) -> Option<QueueStatistics> {
        let (reply, statistics) = ReplyPort::oneshot();
        offer(&self.route_without_member(key, partition)?.addr, Inspect { state_epoch, reply })
            .ok()?;
        timeout(INSPECT_TIMEOUT, statistics).await?
    }
}
