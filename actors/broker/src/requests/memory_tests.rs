//! Tests that no request exceeds the memory budget or fills an actor's mailbox, however often it
//! repeats an entry.

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    self as wire, DeleteGroupsRequest, DescribeGroupsRequest, FindCoordinatorRequest, GroupId,
    JoinGroupRequest, ListGroupsRequest, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest,
    SyncGroupRequest,
};
use kafka_protocol::protocol::Request;
use ottla_runtime::{MemoryGrant, MemoryPermit, Purpose};

use super::*;
use crate::partition::testing::{idempotent, until};

const BUDGET: u64 = 32 << 20;

/// A small budget, and one coordinator for all groups.
const SETTINGS: &[(&str, &str)] = &[
    ("queued.max.request.bytes", "33554432"),
    ("socket.request.max.bytes", "33554432"),
    ("offsets.topic.num.partitions", "1"),
];

fn group(id: &str) -> GroupId {
    StrBytes::from_string(id.to_owned()).into()
}

fn describe(groups: Vec<GroupId>) -> DescribeGroupsRequest {
    DescribeGroupsRequest::default().with_groups(groups)
}

/// Repeats a default entry.
fn many<T: Clone + Default>() -> Vec<T> {
    vec![T::default(); 2_000]
}

impl Client {
    async fn ask<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.call(ApiKey::try_from(R::KEY).unwrap(), version, request).await
    }

    /// Commits partition 0 of the test topic, and returns the error code.
    async fn commit(&mut self, id: &str, metadata: &str) -> i16 {
        let partition = OffsetCommitRequestPartition::default()
            .with_committed_metadata(Some(StrBytes::from_string(metadata.to_owned())));
        let topic = OffsetCommitRequestTopic::default().with_name(name("t"));
        let request = OffsetCommitRequest::default()
            .with_group_id(group(id))
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        self.ask(8, &request).await.topics[0].partitions[0].error_code
    }

    /// Creates the offsets topic and waits for its coordinator.
    async fn await_coordinator(&mut self) {
        self.ask(0, &FindCoordinatorRequest::default()).await;
        while self.commit("other", "").await != 0 {}
    }

    /// Makes a stable group whose only member has an assignment of `bytes` bytes. Returns the
    /// request that gets this assignment.
    async fn form_group(&mut self, id: &str, bytes: usize) -> SyncGroupRequest {
        let protocol = JoinGroupRequestProtocol::default().with_name("range".into());
        let join = JoinGroupRequest::default()
            .with_group_id(group(id))
            .with_session_timeout_ms(60_000)
            .with_rebalance_timeout_ms(60_000)
            .with_protocol_type("connect".into())
            .with_protocols(vec![protocol]);
        let joined = self.ask(3, &join).await;
        let sync = SyncGroupRequest::default()
            .with_group_id(group(id))
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id.clone());
        let assignment = SyncGroupRequestAssignment::default()
            .with_member_id(joined.member_id)
            .with_assignment(vec![7; bytes].into());
        let synced = self.ask(3, &sync.clone().with_assignments(vec![assignment])).await;
        assert_eq!((synced.error_code, synced.assignment.len()), (0, bytes));
        sync
    }
}

/// The memory that a test holds, so that none is left for responses.
struct Exhausted {
    _shared: MemoryPermit,
    _reserve: [MemoryGrant; 3],
}

impl Internals {
    async fn exhaust_memory(&self) -> Exhausted {
        let budget = &self.node.budget;
        until(async || budget.used() < 1 << 20).await;
        let mut shared = budget.permit();
        shared.hold(usize::try_from(BUDGET / 2).unwrap());
        let grant = |bytes| budget.request_grant(Purpose::Response, bytes);
        let reserve = [BUDGET / 8, BUDGET / 8, BUDGET].map(grant);
        until(async || budget.waiting() == 0).await;
        Exhausted { _shared: shared, _reserve: reserve }
    }

    /// Checks that a request waits while there is no memory for responses, and is then served.
    async fn waits_for_memory<R: Request>(&self, version: i16, request: &R) -> R::Response {
        let key = ApiKey::try_from(R::KEY).unwrap();
        let mut client = self.client().await;
        let exhausted = self.exhaust_memory().await;
        client.send(key, version, request).await;
        let mut first_byte = [0];
        tokio::select! {
            () = until(async || self.node.budget.waiting() > 0) => {}
            _ = client.0.peek(&mut first_byte) => panic!("{key:?} responded without memory"),
        }
        drop(exhausted);
        client.receive(key, version).await
    }
}

/// Produce requests with acks=all hold their memory until the followers have fetched.
#[test]
fn a_large_follower_fetch_is_served_while_clients_hold_all_memory() {
    with_internals(SETTINGS, |internals, _, _| async move {
        let address = internals.client().await.0.peer_addr().unwrap();
        let _responses = internals.exhaust_memory().await;
        let budget = &internals.node.budget;
        let mut produces = budget.permit();
        produces.hold(usize::try_from(BUDGET).unwrap());
        let _frames =
            [BUDGET / 8, BUDGET / 8, BUDGET].map(|it| budget.request_grant(Purpose::Request, it));

        let (host, limit) = (address.ip().to_string(), std::time::Duration::from_secs(20));
        let id = format!("{}0", crate::replica::FETCHER_CLIENT_ID);
        let tcp = ottla_client::Tcp;
        let follower = ottla_client::Connection::connect(&tcp, &host, address.port(), &id, limit);
        let partition =
            |index| wire::fetch_request::FetchPartition::default().with_partition(index);
        let topic = wire::fetch_request::FetchTopic::default()
            .with_partitions((0..1_000).map(partition).collect());
        let replica = wire::fetch_request::ReplicaState::default().with_replica_id(2.into());
        let fetch =
            wire::FetchRequest::default().with_replica_state(replica).with_topics(vec![topic]);
        let response = follower.await.unwrap().call(15, &fetch, limit).await.unwrap();
        assert_eq!(response.responses[0].partitions.len(), 1_000);
    });
}

#[test]
fn idle_fetches_of_many_partitions_make_nobody_queue_for_memory() {
    let settings = [("queued.max.request.bytes", "1048576"), ("socket.request.max.bytes", "65536")];
    with_internals(&settings, |internals, mut client, _| async move {
        let wide = Topic { name: "wide", id: client.create("wide", 130).await };
        let from: Vec<_> = (0..130).map(|partition| (partition, 0)).collect();
        let is_ready =
            |it: &FetchResponse| it.responses[0].partitions.iter().all(|it| it.error_code == 0);
        while !is_ready(&client.fetch(12, &fetch(12, &wide, &from)).await) {}
        let (budget, idle) =
            (&internals.node.budget, fetch(12, &wide, &from).with_max_wait_ms(600_000));
        // Five fetches fit into the part of the budget that may idle.
        let mut waiting = Vec::new();
        for count in 1..=5 {
            let mut consumer = internals.client().await;
            consumer.send(ApiKey::Fetch, 12, &idle).await;
            until(async || budget.used() >= count * 130 * 512).await;
            waiting.push(consumer);
        }
        // A further one is answered without a wait, and gets its records from a later fetch.
        for _ in 0..3 {
            assert!(offsets(&client.fetch(12, &idle).await).is_empty());
        }
        assert!(budget.has_capacity(0));
        assert_eq!(client.produce(9, &wide, 7).await, (0, 0));
        assert_eq!(offsets(&client.fetch(12, &idle).await), [0]);
        for mut consumer in waiting {
            assert_eq!(offsets(&consumer.receive(ApiKey::Fetch, 12).await), [0]);
        }
    });
}

#[test]
fn only_a_peer_that_may_replicate_gets_the_replication_budget() {
    let users = "org.apache.kafka.common.security.plain.PlainLoginModule required user_a=b;";
    let sasl = [
        ("listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.sasl_plaintext.plain.sasl.jaas.config", users),
    ];
    let authorizer = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS;User:node"),
    ];
    for (settings, admits_all) in
        [(sasl.to_vec(), true), ([&sasl[..], &authorizer].concat(), false)]
    {
        with_internals(&settings, |Internals { node, bound, .. }, _, _| async move {
            let listeners = node.listeners.get().unwrap();
            let listener = listeners.iter().find(|it| it.name == "SASL_PLAINTEXT").unwrap();
            let is_granted = |user: Option<&str>| {
                let peer = crate::protocol::ConnectionInfo::new(bound, Arc::clone(listener));
                let principal = user.map(ottla_wire::base::Principal::user);
                assert!(principal.is_none_or(|principal| peer.authenticate(&principal)));
                let id = Some(crate::replica::FETCHER_CLIENT_ID);
                crate::requests::memory::select_budget(&node, &peer, id);
                !Arc::ptr_eq(peer.budget_or(&node.budget), &node.budget)
            };
            assert_eq!([None, Some("a"), Some("node")].map(is_granted), [false, admits_all, true]);
        });
    }
}

#[test]
fn clients_that_name_a_large_group_often_and_read_nothing_stay_within_the_budget() {
    with_internals(SETTINGS, |internals, mut client, _| async move {
        client.await_coordinator().await;
        client.form_group("large", 100_000).await;
        let mut silent = Vec::new();
        for _ in 0..3 {
            let mut other = internals.client().await;
            other.send(ApiKey::DescribeGroups, 5, &describe(vec![group("large"); 3_000])).await;
            other.0.peek(&mut [0]).await.unwrap();
            silent.push(other);
        }
        assert!(internals.node.budget.used() < BUDGET / 4);
        assert_eq!(client.commit("other", "").await, 0);
        for mut other in silent {
            let response: wire::DescribeGroupsResponse =
                other.receive(ApiKey::DescribeGroups, 5).await;
            assert_eq!(response.groups.len(), 1);
            assert_eq!(response.groups[0].members[0].member_assignment.len(), 100_000);
        }
    });
}

#[test]
fn commits_succeed_while_another_client_names_tens_of_thousands_of_groups() {
    with_internals(SETTINGS, |internals, mut client, _| async move {
        client.await_coordinator().await;
        let mut flooder = internals.client().await;
        let flood = async {
            let distinct: Vec<_> = (0..40_000).map(|index| group(&index.to_string())).collect();
            for (ids, expected) in [(vec![group("same"); 40_000], 1), (distinct, 40_000)] {
                let described = flooder.ask(5, &describe(ids.clone())).await.groups;
                assert_eq!(described.iter().filter(|it| it.error_code == 0).count(), expected);
                let all = OffsetFetchRequestGroup::default().with_topics(None);
                let groups = ids.iter().map(|id| all.clone().with_group_id(id.clone())).collect();
                let fetch = OffsetFetchRequest::default().with_groups(groups);
                let fetched = flooder.ask(8, &fetch).await.groups;
                assert_eq!(fetched.iter().filter(|it| it.error_code == 0).count(), expected);
                let delete = DeleteGroupsRequest::default().with_groups_names(ids);
                let results = flooder.ask(2, &delete).await.results;
                let unknown = ResponseError::GroupIdNotFound.code();
                assert_eq!(results.iter().filter(|it| it.error_code == unknown).count(), expected);
            }
        };
        let commits = async {
            loop {
                assert_eq!(client.commit("other", "").await, 0);
            }
        };
        tokio::select! { () = flood => {}, () = commits => {} }
    });
}

#[test]
fn a_partition_that_is_named_more_often_than_its_mailbox_holds_is_never_busy() {
    with_internals(SETTINGS, |_, mut client, topic| async move {
        let epochs = OffsetForLeaderTopic::default()
            .with_topic(name("t"))
            .with_partitions(vec![OffsetForLeaderPartition::default(); 40_000]);
        let request = OffsetForLeaderEpochRequest::default().with_topics(vec![epochs]);
        let ends = client.ask(4, &request).await.topics.remove(0).partitions;
        assert_eq!(ends.iter().filter(|end| end.error_code == 0).count(), 40_000);

        let mut request = produce(9, &topic, 0, 1, batch(1));
        let batches = &mut request.topic_data[0].partition_data;
        *batches = vec![batches[0].clone(); 40_000];
        client.send(ApiKey::Produce, 9, &request).await;
        client.send(ApiKey::Produce, 9, &produce(9, &topic, 0, 1, batch(1))).await;
        let mut offsets = Vec::new();
        for _ in 0..2 {
            let response: ProduceResponse = client.receive(ApiKey::Produce, 9).await;
            let partitions = &response.responses[0].partition_responses;
            offsets.extend(partitions.iter().map(|partition| partition.base_offset));
        }
        assert!(offsets.into_iter().eq(0..=40_000), "appends failed or were reordered");
    });
}

#[test]
fn a_request_without_a_timeout_does_not_leave_its_command_with_the_controller() {
    use kafka_protocol::messages::alter_partition_reassignments_request::{
        ReassignablePartition, ReassignableTopic,
    };
    with_internals(SETTINGS, |internals, mut client, _| async move {
        let replicas = Some(vec![internals.node.broker_id.0.into()]);
        let partitions = vec![ReassignablePartition::default().with_replicas(replicas); 2_000];
        let topic = ReassignableTopic::default().with_name(name("t")).with_partitions(partitions);
        let request = wire::AlterPartitionReassignmentsRequest::default().with_timeout_ms(0);
        assert_eq!(client.ask(0, &request.with_topics(vec![topic])).await.error_code, 0);
    });
}

#[test]
fn an_offset_that_is_named_often_is_returned_once() {
    with_internals(SETTINGS, |_, mut client, _| async move {
        client.await_coordinator().await;
        assert_eq!(client.commit("g", &"m".repeat(4_000)).await, 0);
        let entry = |partitions: Vec<i32>| {
            let topic = OffsetFetchRequestTopics::default().with_name(name("t"));
            let topics = vec![topic.with_partition_indexes(partitions); 2];
            OffsetFetchRequestGroup::default().with_group_id(group("g")).with_topics(Some(topics))
        };
        let groups = vec![entry(vec![0; 1_000]), entry(vec![0, 1])];
        let response = client.ask(8, &OffsetFetchRequest::default().with_groups(groups)).await;
        let [group] = &response.groups[..] else { panic!("the group is repeated") };
        let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
        let found: Vec<_> =
            partitions.map(|it| (it.partition_index, it.committed_offset)).collect();
        assert_eq!(found, [(0, 0), (1, -1)]);
    });
}

#[test]
fn responses_that_grow_with_the_state_wait_for_memory() {
    with_internals(SETTINGS, |internals, mut client, topic| async move {
        client.await_coordinator().await;
        let sync = client.form_group("large", 100_000).await;
        assert_eq!(internals.waits_for_memory(3, &sync).await.assignment.len(), 100_000);
        let described = internals.waits_for_memory(5, &describe(vec![group("large")])).await;
        assert_eq!(described.groups[0].members[0].member_assignment.len(), 100_000);

        let ids: Vec<String> = (0..20).map(|index| index.to_string()).collect();
        for id in &ids {
            assert_eq!(client.commit(id, &"m".repeat(4_000)).await, 0);
            assert_eq!(client.commit(&format!("{id:x>4000}"), "").await, 0);
        }
        let all = OffsetFetchRequestGroup::default().with_topics(None);
        let groups = ids.iter().map(|id| all.clone().with_group_id(group(id))).collect();
        let fetch = OffsetFetchRequest::default().with_groups(groups);
        assert_eq!(internals.waits_for_memory(8, &fetch).await.groups.len(), 20);
        let listed = internals.waits_for_memory(4, &ListGroupsRequest::default()).await;
        assert_eq!(listed.groups.len(), 42);

        for producer in 0..500 {
            client.ask(9, &produce(9, &topic, 0, 1, idempotent(1, producer, 0, 0))).await;
        }
        let topic = TopicRequest::default().with_name(name("t")).with_partition_indexes(vec![0]);
        let producers = DescribeProducersRequest::default().with_topics(vec![topic]);
        let response = internals.waits_for_memory(0, &producers).await;
        assert_eq!(response.topics[0].partitions[0].active_producers.len(), 500);

        // Requests with small responses are served even while the memory budget is exhausted.
        let _exhausted = internals.exhaust_memory().await;
        assert_eq!(client.commit("other", "").await, 0);
        assert_eq!(client.ask(5, &describe(vec![group("other")])).await.groups.len(), 1);
    });
}

#[test]
fn responses_that_grow_with_the_request_wait_for_memory() {
    with_internals(SETTINGS, |broker, mut client, _| async move {
        client.await_coordinator().await;
        // Checks that a request waits for memory if its `$list` is long, or if that list has one
        // entry whose `$inner` list is long.
        macro_rules! check {
            ($request:ident, $version:expr, $list:ident $(. $inner:ident)?) => {{
                let mut request = wire::$request::default();
                check!(@fill request.$list, $($inner)?);
                broker.waits_for_memory($version, &request).await;
            }};
            (@fill $list:expr,) => { $list = many().into() };
            (@fill $list:expr, $inner:ident) => {{
                $list.push(Default::default());
                $list[0].$inner = many();
            }};
        }
        let topics = Some(vec![MetadataRequestTopic::default().with_name(Some(name("t"))); 2_000]);
        let metadata = MetadataRequest::default().with_topics(topics);
        assert_eq!(broker.waits_for_memory(9, &metadata).await.topics.len(), 1);
        let mut produce = ProduceRequest::default().with_acks(1);
        produce.topic_data.push(TopicProduceData::default().with_partition_data(many()));
        broker.waits_for_memory(9, &produce).await;
        check!(ListOffsetsRequest, 6, topics.partitions);
        check!(OffsetCommitRequest, 8, topics.partitions);
        check!(OffsetFetchRequest, 8, groups);
        check!(FindCoordinatorRequest, 4, coordinator_keys);
        check!(LeaveGroupRequest, 4, members);
        check!(DescribeGroupsRequest, 5, groups);
        check!(CreateTopicsRequest, 7, topics);
        check!(DeleteTopicsRequest, 5, topic_names);
        check!(DeleteRecordsRequest, 2, topics.partitions);
        check!(OffsetForLeaderEpochRequest, 4, topics.partitions);
        check!(DescribeConfigsRequest, 4, resources);
        check!(AlterConfigsRequest, 2, resources);
        check!(AlterReplicaLogDirsRequest, 2, dirs.topics);
        check!(DescribeLogDirsRequest, 4, topics);
        check!(CreatePartitionsRequest, 3, topics);
        check!(DeleteGroupsRequest, 2, groups_names);
        check!(ElectLeadersRequest, 2, topic_partitions);
        check!(IncrementalAlterConfigsRequest, 1, resources);
        check!(AlterPartitionReassignmentsRequest, 0, topics.partitions);
        check!(ListPartitionReassignmentsRequest, 0, topics);
        check!(OffsetDeleteRequest, 0, topics.partitions);
        check!(DescribeQuorumRequest, 0, topics.partitions);
        check!(UpdateFeaturesRequest, 1, feature_updates);
        check!(DescribeProducersRequest, 0, topics.partition_indexes);
        check!(DescribeTopicPartitionsRequest, 0, topics);
        until(async || broker.node.budget.used() == 0).await;
    });
}

#[test]
fn a_client_id_and_a_group_id_that_are_not_utf8_are_served() {
    with_internals(SETTINGS, |_, mut client, _| async move {
        client.await_coordinator().await;
        // JoinGroup version 0 from client "caf\xe9" for group "\xffg", with binary metadata.
        let frame = b"\0\x0b\0\0\0\0\0\x07\0\x04caf\xe9\0\x02\xffg\0\0\xea\x60\0\0\0\x01c\
                      \0\0\0\x01\0\x01p\0\0\0\x02\xfe\xff";
        client.0.write_u32(u32::try_from(frame.len()).unwrap()).await.unwrap();
        client.0.write_all(frame).await.unwrap();
        let joined: wire::JoinGroupResponse = client.receive(ApiKey::JoinGroup, 0).await;
        assert_eq!((joined.error_code, &joined.members[0].metadata[..]), (0, &b"\xfe\xff"[..]));
        let described = client.ask(5, &describe(vec![group("\u{fffd}g")])).await;
        assert_eq!(&*described.groups[0].members[0].client_id, "caf\u{fffd}");
    });
}
