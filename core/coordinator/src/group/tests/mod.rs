//! Tests of the group protocol, in virtual time.

mod admin;
pub(super) mod cluster;
mod compaction;
mod consumer;
mod expiry;
mod failures;
mod joining;
mod loading;
mod member_memory;
mod offset_memory;
mod offsets;
mod partitioning;
mod pauses;
mod records;
mod recovery;
mod responses;
mod share;
mod statics;
mod streams;
mod syncing;
mod transactions;

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    OffsetCommitRequest, SyncGroupRequest, SyncGroupResponse,
};
pub(super) use ottla_wire::codec::text;
use uuid::Uuid;

use self::cluster::FakeCluster;
use super::*;
use crate::runtime::RuntimeSettings;
use crate::runtime::testing::Driver;

pub(super) const GROUP: &str = "g";

/// A group coordinator with its log, its clock and all its responses.
pub(super) struct Harness {
    driver: Driver<GroupCoordinator>,
    pub(super) version: i16,
    pub(super) cluster: Arc<FakeCluster>,
}

impl Deref for Harness {
    type Target = Driver<GroupCoordinator>;

    fn deref(&self) -> &Self::Target {
        &self.driver
    }
}

impl DerefMut for Harness {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.driver
    }
}

/// A consumer's subscription to `topics`.
pub(super) fn subscription(topics: &[&str]) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(0);
    out.put_i32(i32::try_from(topics.len()).unwrap());
    for topic in topics {
        out.put_i16(i16::try_from(topic.len()).unwrap());
        out.put_slice(topic.as_bytes());
    }
    out.put_i32(-1);
    out.freeze()
}

impl Harness {
    pub(super) fn new() -> Self {
        Self::with_batches_of(RuntimeSettings::default().append_max_bytes)
    }

    pub(super) fn with(settings: GroupSettings) -> Self {
        Self::start(settings, RuntimeSettings::default())
    }

    pub(super) fn with_batches_of(append_max_bytes: usize) -> Self {
        let settings = RuntimeSettings { append_max_bytes, ..RuntimeSettings::default() };
        Self::start(GroupSettings::default(), settings)
    }

    fn start(settings: GroupSettings, runtime: RuntimeSettings) -> Self {
        let cluster = Arc::new(FakeCluster::default());
        let shared: Arc<dyn Cluster> = cluster.clone();
        let machine = move || GroupCoordinator::new(settings).with_cluster(Arc::clone(&shared));
        Self { driver: Driver::with(runtime, machine), version: 9, cluster }
    }

    /// Creates a new coordinator that has loaded this one's log.
    pub(super) fn reloaded(&self) -> Self {
        Self { driver: self.driver.reloaded(), version: 9, cluster: Arc::clone(&self.cluster) }
    }

    /// Replaces the coordinator with one that cannot load until [`Self::read_log`].
    pub(super) fn restart_loading(&mut self) {
        self.read_error = Some(ResponseError::NotLeaderOrFollower);
        self.reload();
    }

    /// Lets the next read of the log succeed.
    pub(super) fn read_log(&mut self) {
        self.read_error = None;
        self.advance(100);
    }

    /// Deletes the topic of this name, whose id is 1.
    pub(super) fn delete_topic(&mut self, topic: &str) {
        let id = ottla_wire::base::TopicId::from_u128(1);
        self.image(TopicChange::Deleted(Arc::from([DeletedTopic { id, name: Arc::from(topic) }])));
    }

    pub(super) fn call(&mut self, client: &str, request: Request) -> Waiter {
        let caller = Caller {
            client_id: Arc::from(client),
            client_host: Arc::from("/127.0.0.1"),
            version: self.version,
            fresh_id: Uuid::from_u128(u128::from(self.waiters + 1)),
            engine: None,
            library: ClientLibrary::Java,
        };
        self.driver.call(Call { caller, request })
    }

    pub(super) fn joined(&self, waiter: Waiter) -> Option<JoinGroupResponse> {
        match self.responses.get(&waiter)? {
            Response::Join(response) => Some(response.clone()),
            other => panic!("not a join: {other:?}"),
        }
    }

    pub(super) fn synced(&self, waiter: Waiter) -> Option<SyncGroupResponse> {
        match self.responses.get(&waiter)? {
            Response::Sync(response) => Some(response.clone()),
            other => panic!("not a sync: {other:?}"),
        }
    }

    pub(super) fn join(&mut self, request: JoinGroupRequest) -> Waiter {
        self.call("c", Request::Join(request))
    }

    pub(super) fn sync(&mut self, member: &str, generation: i32, all: &[(&str, &str)]) -> Waiter {
        let assignments = all.iter().map(|(member, assignment)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(text(member))
                .with_assignment(Bytes::copy_from_slice(assignment.as_bytes()))
        });
        let request = SyncGroupRequest::default()
            .with_group_id(text(GROUP).into())
            .with_member_id(text(member))
            .with_generation_id(generation)
            .with_protocol_type(Some(text("consumer")))
            .with_protocol_name(Some(text("range")))
            .with_assignments(assignments.collect());
        self.call("c", Request::Sync(request))
    }

    pub(super) fn heartbeat(&mut self, member: &str, generation: i32) -> i16 {
        let request = HeartbeatRequest::default()
            .with_group_id(text(GROUP).into())
            .with_member_id(text(member))
            .with_generation_id(generation);
        let waiter = self.call("c", Request::Heartbeat(request));
        match &self.responses[&waiter] {
            Response::Heartbeat(response) => response.error_code,
            other => panic!("not a heartbeat: {other:?}"),
        }
    }

    pub(super) fn leave(&mut self, members: &[(&str, Option<&str>)]) -> LeaveGroupResponse {
        let members = members.iter().map(|(member, instance)| {
            MemberIdentity::default()
                .with_member_id(text(member))
                .with_group_instance_id(instance.map(text))
        });
        let request = LeaveGroupRequest::default()
            .with_group_id(text(GROUP).into())
            .with_members(members.collect());
        let waiter = self.call("c", Request::Leave(request));
        match &self.responses[&waiter] {
            Response::Leave(response) => response.clone(),
            other => panic!("not a leave: {other:?}"),
        }
    }

    /// Requests a member id and joins with it. Returns the id and the waiter of that second
    /// JoinGroup, which waits for the rebalance.
    pub(super) fn enter(&mut self) -> (String, Waiter) {
        let asked = self.join(joining(""));
        let response = self.joined(asked).expect("an id");
        assert_eq!(response.error_code, ResponseError::MemberIdRequired.code());
        let id = response.member_id.to_string();
        let waiter = self.join(joining(&id));
        (id, waiter)
    }

    /// Creates a stable group of one member in its first generation.
    pub(super) fn stable_one(&mut self) -> String {
        let (id, waiter) = self.enter();
        self.advance(3_000);
        let response = self.joined(waiter).expect("joined");
        assert_eq!((response.error_code, response.generation_id), (0, 1));
        let synced = self.sync(&id, 1, &[(&id, "all")]);
        assert_eq!(self.synced(synced).expect("synced").assignment, Bytes::from("all"));
        id
    }

    /// Creates a stable group of two members, led by the first.
    pub(super) fn stable_two(&mut self) -> (String, String) {
        let (a, wa) = self.enter();
        let (b, wb) = self.enter();
        self.advance(6_000);
        let (ja, jb) = (self.joined(wa).expect("a"), self.joined(wb).expect("b"));
        assert_eq!(ja.generation_id, jb.generation_id);
        let generation = ja.generation_id;
        let sb = self.sync(&b, generation, &[]);
        assert!(self.synced(sb).is_none(), "waits for the leader");
        let sa = self.sync(&a, generation, &[(&a, "A"), (&b, "B")]);
        assert_eq!(self.synced(sa).expect("a").assignment, Bytes::from("A"));
        assert_eq!(self.synced(sb).expect("b").assignment, Bytes::from("B"));
        (a, b)
    }

    pub(super) fn commit(&mut self, member: &str, generation: i32, topic: &str, at: i64) -> Waiter {
        self.call("c", Request::Commit(committing(GROUP, member, generation, topic, at)))
    }

    pub(super) fn commit_code(&self, waiter: Waiter) -> Option<i16> {
        match self.responses.get(&waiter)? {
            Response::Commit(response) => Some(response.topics[0].partitions[0].error_code),
            other => panic!("not a commit: {other:?}"),
        }
    }

    /// All offsets of the group: topic, partition, offset.
    pub(super) fn fetch_all(&mut self, stable: bool) -> Option<Vec<(String, i32, i64)>> {
        let group =
            OffsetFetchRequestGroup::default().with_group_id(text(GROUP).into()).with_topics(None);
        let waiter = self.call("c", Request::Fetch { group, stable });
        self.fetched(waiter)
    }

    pub(super) fn fetched(&self, waiter: Waiter) -> Option<Vec<(String, i32, i64)>> {
        let Response::Fetch(response) = self.responses.get(&waiter)? else { panic!("not a fetch") };
        assert_eq!(response.error_code, 0);
        let all = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| {
                (topic.name.to_string(), partition.partition_index, partition.committed_offset)
            })
        });
        Some(all.collect())
    }

    pub(super) fn state(&self) -> GroupState {
        let classic = self.machine().groups.get(GROUP).map(|group| group.state);
        let modern = self.machine().modern.get(GROUP).map(|slot| slot.group.group_state());
        classic.or(modern).unwrap_or(GroupState::Dead)
    }
}

pub(super) fn joining(member: &str) -> JoinGroupRequest {
    JoinGroupRequest::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(text(member))
        .with_session_timeout_ms(10_000)
        .with_rebalance_timeout_ms(60_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol("range", &["t"])])
}

pub(super) fn protocol(name: &str, topics: &[&str]) -> JoinGroupRequestProtocol {
    JoinGroupRequestProtocol::default().with_name(text(name)).with_metadata(subscription(topics))
}

pub(super) fn committing(
    group: &str,
    member: &str,
    generation: i32,
    topic: &str,
    at: i64,
) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition::default()
        .with_partition_index(0)
        .with_committed_offset(at)
        .with_committed_metadata(Some(text("note")));
    let topic = OffsetCommitRequestTopic::default()
        .with_name(text(topic).into())
        .with_partitions(vec![partition]);
    OffsetCommitRequest::default()
        .with_group_id(text(group).into())
        .with_member_id(text(member))
        .with_generation_id_or_member_epoch(generation)
        .with_topics(vec![topic])
}
