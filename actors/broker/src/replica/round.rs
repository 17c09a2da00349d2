//! The rounds of a replica fetcher: what it asks its leader for, and what it does with the answers.
//!
//! A partition is named when this broker has something new to say of it: where its log ends now,
//! or a new epoch. That tells the leader what is here. What is at rest is not spoken of, and costs
//! neither of them anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    BrokerId as WireId, FetchRequest, FetchResponse, ListOffsetsRequest, TopicName as WireName,
};
use kafka_protocol::protocol::StrBytes;
use ottla_client::{ClientError, Connection};
use ottla_log::partition::PartitionError;
use ottla_runtime::{ReplyFuture, ReplyPort, monotonic_ms, sleep, timeout};
use ottla_wire::base::{HashMap, LeaderEpoch, Offset, TopicId, TopicName, TopicPartition};

use super::fetcher::{FetcherHandles, Order, Orders, Source};
use crate::partition::Replicate;
use crate::storage::FollowerAction;
use crate::storage::replies::{LogPosition, ReplicateReply};
use crate::throttle::{Limit, Throttle};

/// The version of Fetch that names topics by id and says who asks in a field of its own.
const FETCH: (i16, i16) = (15, 17);

/// How long a connection may take to be made.
const CONNECT: Duration = Duration::from_secs(1);

/// How much longer than it may wait an answer may take.
const ANSWER: Duration = Duration::from_secs(2);

/// How soon a partition that was refused is asked for again: its leader may have changed, which
/// this broker hears by itself.
const AGAIN_MS: u64 = 100;

/// How soon a broker that is not registered looks again: writes may wait for it.
const UNREGISTERED: Duration = Duration::from_millis(20);

/// The offsets that a leader reports in a fetch response; -1 where they are unknown.
#[derive(Clone, Copy)]
struct LeaderOffsets {
    high_watermark: Offset,
    log_start: Offset,
}

/// What is known of one partition.
#[derive(Clone, Copy, Debug)]
struct Followed {
    order: Order,
    /// Where it stands; not known at first, and after an error.
    standing: Option<LogPosition>,
    /// It is left alone until then.
    rests_until_ms: u64,
}

/// The session with the leader: what it was told and has not changed, is not said again.
#[derive(Debug, Default)]
struct Session {
    id: i32,
    /// That of the next request; 0 opens a new session.
    epoch: i32,
    /// What the next request names.
    unsaid: BTreeSet<TopicPartition>,
    /// What the next request takes out.
    forgotten: Vec<(TopicId, i32)>,
}

/// Fetches, round by round.
pub(super) struct Round {
    handles: Arc<FetcherHandles>,
    source: Source,
    orders: Arc<Orders>,
    followed: BTreeMap<TopicPartition, Followed>,
    /// Those whose standing is not known.
    unknown: BTreeSet<TopicPartition>,
    /// Those that are to be in sync: the leader judges that when they are named.
    behind: BTreeSet<TopicPartition>,
    names: HashMap<TopicId, TopicName>,
    session: Session,
    throttle: Arc<Throttle>,
    connection: Option<Connection>,
    /// What was logged last, so that it is not said with each try.
    said: String,
}

impl Round {
    pub(super) fn new(
        handles: Arc<FetcherHandles>,
        source: Source,
        orders: Arc<Orders>,
        throttle: Arc<Throttle>,
    ) -> Self {
        let mut round = Self {
            handles,
            source,
            followed: BTreeMap::new(),
            unknown: BTreeSet::new(),
            behind: BTreeSet::new(),
            names: HashMap::default(),
            session: Session::default(),
            throttle,
            connection: None,
            said: String::new(),
            orders: Arc::clone(&orders),
        };
        round.take_orders(orders.all());
        round
    }

    pub(super) async fn run(mut self) {
        loop {
            self.take_orders(self.orders.take_changes());
            if self.followed.is_empty() {
                self.connection = None;
                self.orders.changed.notified().await;
                continue;
            }
            self.look().await;
            let Some(broker_epoch) = self.broker_epoch() else {
                sleep(UNREGISTERED).await;
                continue;
            };
            let fetched = self.fetch(broker_epoch).await;
            self.say(fetched.as_ref().err());
            match fetched {
                Ok(true) => {}
                Ok(false) => self.rest().await,
                Err(error) => {
                    let has_ended = self.connection.take().is_some_and(|it| it.is_closed());
                    if has_ended && !matches!(error, ClientError::TimedOut) {
                        self.set_connected(false);
                    }
                    // everything is said anew
                    self.session.epoch = 0;
                    self.rest().await;
                }
            }
        }
    }

    fn set_connected(&self, is_connected: bool) {
        if let Some(cluster) = self.handles.controller.cluster() {
            cluster.set_connected(self.source.leader, is_connected);
        }
    }

    /// Waits a little, unless there is something new to do.
    async fn rest(&self) {
        let pause = Duration::from_millis(AGAIN_MS);
        _ = timeout(pause, self.orders.changed.notified()).await;
    }

    fn say(&mut self, error: Option<&ClientError>) {
        let text = error.map(ToString::to_string).unwrap_or_default();
        if text != self.said {
            let leader = self.source.leader;
            match error {
                Some(error) => {
                    tracing::warn!(%leader, %error, "replica fetcher cannot fetch from the leader")
                }
                None => {
                    tracing::info!(%leader, "replica fetcher is fetching from the leader again")
                }
            }
            self.said = text;
        }
    }

    fn take_orders(&mut self, orders: Vec<(TopicPartition, Option<Order>)>) {
        for (partition, order) in orders {
            let known = self.followed.get_mut(&partition);
            let is_same = |known: &Order, new: &Order| {
                (known.topic_id, known.epoch) == (new.topic_id, new.epoch)
            };
            match (known, order) {
                (Some(known), Some(order)) if is_same(&known.order, &order) => {
                    // it may have stepped back, as its disk is full: it says where it stands when
                    // that is over, and the leader counts on it again
                    if known.order.in_sync && !order.in_sync {
                        known.standing = None;
                        self.unknown.insert(partition.clone());
                    }
                    known.order = order;
                }
                (known, order) => {
                    if let Some(old) = known {
                        let gone = (old.order.topic_id, partition.partition);
                        self.session.forgotten.push(gone);
                    }
                    self.forget(&partition);
                    if let Some(order) = order {
                        self.names.insert(order.topic_id, Arc::clone(&partition.topic));
                        let followed = Followed { order, standing: None, rests_until_ms: 0 };
                        self.followed.insert(partition.clone(), followed);
                        self.unknown.insert(partition.clone());
                    }
                }
            }
            match order {
                Some(Order { in_sync: false, .. }) => self.behind.insert(partition),
                _ => self.behind.remove(&partition),
            };
        }
    }

    fn forget(&mut self, partition: &TopicPartition) {
        self.followed.remove(partition);
        self.unknown.remove(partition);
        self.session.unsaid.remove(partition);
    }

    fn step(
        &self,
        partition: &TopicPartition,
        epoch: LeaderEpoch,
        action: FollowerAction,
        leader: LeaderOffsets,
    ) -> ReplyFuture<ReplicateReply> {
        let LeaderOffsets { high_watermark: committed, log_start: leader_start } = leader;
        let (reply, answer) = ReplyPort::oneshot();
        let replicate = Replicate { epoch, action, committed, leader_start, reply };
        self.handles.partitions.send(partition, replicate);
        answer
    }

    /// Asks the partitions where they stand, if that is not known.
    async fn look(&mut self) {
        let now_ms = monotonic_ms();
        let unknown = self.unknown.iter().filter_map(|partition| {
            let followed = self.followed.get(partition)?;
            (followed.rests_until_ms <= now_ms).then_some((partition, followed.order.epoch))
        });
        let asked = unknown.map(|(partition, epoch)| {
            let none = LeaderOffsets { high_watermark: Offset::NONE, log_start: Offset::NONE };
            let answer = self.step(partition, epoch, FollowerAction::ReportPosition, none);
            let partition = partition.clone();
            async move { (partition, answer.await) }
        });
        for (partition, standing) in join_all(asked.collect::<Vec<_>>()).await {
            self.stands(partition, standing);
        }
    }

    /// A partition says where it stands, which the leader is to know.
    fn stands(&mut self, partition: TopicPartition, standing: ReplicateReply) {
        let Some(followed) = self.followed.get_mut(&partition) else { return };
        followed.standing = standing.ok();
        if followed.standing.is_some() {
            self.unknown.remove(&partition);
            self.session.unsaid.insert(partition);
        } else {
            followed.rests_until_ms = monotonic_ms() + AGAIN_MS;
            self.session.unsaid.remove(&partition);
            self.unknown.insert(partition);
        }
    }

    /// Fetches once and hands out what came; false if there was nothing to ask for.
    async fn fetch(&mut self, broker_epoch: i64) -> Result<bool, ClientError> {
        if self.followed.len() == self.unknown.len() {
            return Ok(false);
        }
        if self.session.epoch == 0 {
            self.session.unsaid.extend(self.followed.keys().cloned());
            self.session.forgotten.clear();
        } else {
            self.session.unsaid.extend(self.behind.iter().cloned());
        }
        let settings = &self.handles.settings;
        let mut wait_ms = settings.replica_fetch_wait_max_ms.max(0);
        if !self.unknown.is_empty() {
            // There will soon be more to say.
            wait_ms = wait_ms.min(AGAIN_MS as i32);
        }
        let state = ReplicaState::default()
            .with_replica_id(WireId(self.handles.broker_id.0))
            .with_replica_epoch(broker_epoch);
        let mut unsaid = std::mem::take(&mut self.session.unsaid);
        if let Some(pause) = self.hold_back(&mut unsaid) {
            wait_ms = wait_ms.min(i32::try_from(pause.as_millis()).unwrap_or(i32::MAX));
        }
        let forgotten = std::mem::take(&mut self.session.forgotten).into_iter();
        let forgotten = forgotten.map(|(topic_id, partition)| {
            ForgottenTopic::default().with_topic_id(topic_id).with_partitions(vec![partition])
        });
        let request = FetchRequest::default()
            .with_replica_id(WireId(-1))
            .with_replica_state(state)
            .with_max_wait_ms(wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(settings.replica_fetch_response_max_bytes)
            .with_session_id(self.session.id)
            .with_session_epoch(self.session.epoch)
            .with_topics(self.asked(&unsaid))
            .with_forgotten_topics_data(forgotten.collect());
        let within = Duration::from_millis(u64::from(wait_ms.unsigned_abs())) + ANSWER;
        let connection = self.connected().await?;
        let version = connection.version_within::<FetchRequest>(FETCH.0, FETCH.1)?;
        let answer = connection.call(version, &request, within).await?;
        ClientError::check(answer.error_code)?;
        self.session.id = answer.session_id;
        self.session.epoch = match answer.session_id {
            0 => 0,
            _ => self.session.epoch.checked_add(1).unwrap_or(1),
        };
        self.hand_out(answer).await?;
        Ok(true)
    }

    /// The epoch under which this process is registered. Without one it does not fetch: the leader
    /// would take its progress for that of whichever process has the id.
    fn broker_epoch(&self) -> Option<i64> {
        let (cluster, image) = (self.handles.controller.cluster()?, self.handles.image.load());
        cluster.own_registration(&image).filter(|me| !me.fenced).map(|me| me.epoch)
    }

    /// Takes out what has to wait, as more was copied than may be: for how long. What is not named
    /// again is not sent, and what is behind is named with each request.
    fn hold_back(&self, unsaid: &mut BTreeSet<TopicPartition>) -> Option<Duration> {
        if self.behind.is_empty() {
            return None;
        }
        let image = self.handles.image.load();
        let limit = self.throttle.limit(&image, self.handles.broker_id)?;
        let pause = limit.wait()?;
        let before = unsaid.len();
        unsaid.retain(|partition| !self.behind.contains(partition) || !limit.covers(partition));
        (unsaid.len() < before).then_some(pause)
    }

    /// What is asked of these partitions, as far as their standing is known.
    fn asked(&self, partitions: &BTreeSet<TopicPartition>) -> Vec<FetchTopic> {
        let mut topics: Vec<FetchTopic> = Vec::new();
        let most = self.handles.settings.replica_fetch_max_bytes;
        for partition in partitions {
            let Some(followed) = self.followed.get(partition) else { continue };
            let Some(standing) = followed.standing else { continue };
            let asked = FetchPartition::default()
                .with_partition(partition.partition)
                .with_current_leader_epoch(followed.order.epoch.0)
                .with_fetch_offset(standing.end.0)
                .with_last_fetched_epoch(standing.last_epoch.0)
                .with_partition_max_bytes(most);
            let topic_id = followed.order.topic_id;
            match topics.last_mut().filter(|topic| topic.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(asked),
                None => {
                    let topic = FetchTopic::default().with_topic_id(topic_id);
                    topics.push(topic.with_partitions(vec![asked]));
                }
            }
        }
        topics
    }

    async fn connected(&mut self) -> Result<&Connection, ClientError> {
        let open = match self.connection.take_if(|connection| !connection.is_closed()) {
            Some(open) => open,
            None => self.connect().await.inspect(|_| self.set_connected(true))?,
        };
        Ok(self.connection.insert(open))
    }

    async fn connect(&self) -> Result<Connection, ClientError> {
        let image = self.handles.image.load_full();
        let listener = &self.handles.settings.inter_broker_listener_name;
        let endpoint =
            image.broker(self.source.leader).and_then(|broker| broker.endpoint(listener));
        let endpoint = endpoint.ok_or(ClientError::Disconnected)?;
        let (host, port) = (endpoint.host.as_str(), endpoint.port);
        let cluster = self.handles.controller.cluster().ok_or(ClientError::Disconnected)?;
        // The leader keeps one session for each name.
        let name = format!("ottla-replica-{}", self.source.lane);
        let opened = Connection::connect(cluster.transport(), host, port, &name, CONNECT);
        timeout(CONNECT, opened).await.unwrap_or(Err(ClientError::TimedOut))
    }

    /// Gives each partition what came for it, and hears where it stands then.
    async fn hand_out(&mut self, answer: FetchResponse) -> Result<(), ClientError> {
        let mut taken = Vec::new();
        let image = self.handles.image.load_full();
        let throttle = Arc::clone(&self.throttle);
        let limit = match self.behind.is_empty() {
            true => None,
            false => throttle.limit(&image, self.handles.broker_id),
        };
        for topic in answer.responses {
            let Some(name) = self.names.get(&topic.topic_id).cloned() else { continue };
            for data in topic.partitions {
                let partition = TopicPartition::new(Arc::clone(&name), data.partition_index);
                let Some(followed) = self.followed.get(&partition).copied() else { continue };
                let bounds = LeaderOffsets {
                    high_watermark: Offset(data.high_watermark),
                    log_start: Offset(data.log_start_offset),
                };
                let is_held = |limit: &&Limit<'_>| {
                    self.behind.contains(&partition) && limit.covers(&partition)
                };
                if let Some(limit) = limit.as_ref().filter(is_held) {
                    limit.spend(data.records.as_ref().map_or(0, Bytes::len));
                }
                let Some(step) = self.next_step(&partition, &followed, data).await? else {
                    continue;
                };
                // the leader only says what is committed
                let is_at_rest =
                    matches!(&step, FollowerAction::Append(records) if records.is_empty());
                let standing = self.step(&partition, followed.order.epoch, step, bounds);
                taken.push(async move { (partition, is_at_rest, standing.await) });
            }
        }
        for (partition, is_at_rest, standing) in join_all(taken).await {
            let before = self.followed.get(&partition).and_then(|followed| followed.standing);
            if !is_at_rest || standing.as_ref().ok() != before.as_ref() {
                self.stands(partition, standing);
            }
        }
        Ok(())
    }

    /// What a partition does with what came for it.
    async fn next_step(
        &mut self,
        partition: &TopicPartition,
        followed: &Followed,
        data: PartitionData,
    ) -> Result<Option<FollowerAction>, ClientError> {
        let error = ResponseError::try_from_code(data.error_code);
        let diverging = &data.diverging_epoch;
        match error {
            None if diverging.end_offset >= 0 => Ok(Some(FollowerAction::Truncate(
                LeaderEpoch(diverging.epoch),
                Offset(diverging.end_offset),
            ))),
            None => Ok(Some(FollowerAction::Append(data.records.unwrap_or_default()))),
            Some(ResponseError::OffsetOutOfRange) => {
                let start = self.leader_start(partition, followed.order.epoch).await?;
                if start.is_none() {
                    self.stands(partition.clone(), Err(PartitionError::LEADER_UNKNOWN));
                }
                Ok(start.map(FollowerAction::TruncateFullyAndStartAt))
            }
            Some(error) => {
                tracing::debug!(%partition, ?error, "replica fetcher: fetch rejected");
                self.stands(partition.clone(), Err(PartitionError::LEADER_UNKNOWN));
                Ok(None)
            }
        }
    }

    /// Where the leader's log begins.
    async fn leader_start(
        &mut self,
        partition: &TopicPartition,
        epoch: LeaderEpoch,
    ) -> Result<Option<Offset>, ClientError> {
        const EARLIEST: i64 = -2;
        let asked = ListOffsetsPartition::default()
            .with_partition_index(partition.partition)
            .with_current_leader_epoch(epoch.0)
            .with_timestamp(EARLIEST);
        let name = WireName(StrBytes::from_string(partition.topic.to_string()));
        let topic = ListOffsetsTopic::default().with_name(name).with_partitions(vec![asked]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(WireId(self.handles.broker_id.0))
            .with_topics(vec![topic]);
        let connection = self.connected().await?;
        let version = connection.version_within::<ListOffsetsRequest>(4, 7)?;
        let answer = connection.call(version, &request, ANSWER).await?;
        let found = answer.topics.first().and_then(|topic| topic.partitions.first());
        Ok(found.filter(|found| found.error_code == 0).map(|found| Offset(found.offset)))
    }
}
