//! One request for each API, in every version, with the rights that it needs.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Request, StrBytes};
use ottla_integration::raw::{RawClient, batch};
use ottla_wire::codec::ApiKey;
use ottla_wire::codec::api::Api;

use crate::old::wire::{body, call, one_partition};

/// Sends a request in one version; returns the response as text, and its error codes.
type Exchange = dyn Fn(&mut RawClient, i16) -> (String, Vec<i16>);

/// A request type, or one use of it.
pub(super) struct Case {
    pub(super) key: ApiKey,
    pub(super) versions: std::ops::RangeInclusive<i16>,
    /// Each right as `Operation Type name`, with the code for its absence; 0 where a listing just
    /// omits what is hidden.
    pub(super) rights: Vec<(&'static str, i16)>,
    pub(super) send: Box<Exchange>,
}

impl Case {
    pub(super) fn only(mut self, versions: std::ops::RangeInclusive<i16>) -> Self {
        self.versions = *versions.start()..=*versions.end().min(self.versions.end());
        self
    }
}

pub(super) fn case<R: Request + 'static>(
    rights: &[(&'static str, i16)],
    build: impl Fn(i16) -> R + 'static,
) -> Case
where
    R::Response: std::fmt::Debug,
{
    let api = Api::find(ApiKey::try_from(R::KEY).unwrap()).unwrap();
    let send = move |client: &mut RawClient, version| {
        if version < api.min {
            return send_old(client, api.key, version, build(api.min));
        }
        with_codes(&client.call(version, &build(version)).unwrap())
    };
    Case {
        key: api.key,
        versions: api.oldest()..=api.max,
        rights: rights.to_vec(),
        send: Box::new(send),
    }
}

fn with_codes(response: &dyn std::fmt::Debug) -> (String, Vec<i16>) {
    let text = format!("{response:?}");
    let codes = text.split("error_code: ").skip(1);
    let codes = codes.map(|rest| rest.split([',', ' ']).next().unwrap().parse().unwrap());
    (text.clone(), codes.collect())
}

/// Sends an old version that `kafka-protocol` lacks. `current` is the request in its oldest one.
fn send_old<R: Request>(
    client: &mut RawClient,
    key: ApiKey,
    version: i16,
    current: R,
) -> (String, Vec<i16>) {
    let t = one_partition("t");
    let since = |first: i16, bytes: Vec<u8>| if version >= first { bytes } else { Vec::new() };
    let mut unchanged = BytesMut::new();
    current.encode(&mut unchanged, R::VERSIONS.min).unwrap();
    let acl = body![i8(2), string("t"), string("User:victim"), string("*"), i8(3), i8(3)];
    // The parts of the request, and the position of the error code in the response.
    let (request, position) = match key {
        ApiKey::Produce => (vec![unchanged[2..].to_vec()], t.len()),
        ApiKey::Fetch => {
            let limits = [body![i32(-1), i32(0), i32(0)], since(3, body![i32(999)])].concat();
            let throttle_time = since(1, body![i32(0)]).len();
            (vec![limits, t.clone(), body![i64(0), i32(999)]], throttle_time + t.len())
        }
        ApiKey::ListOffsets => (vec![body![i32(-1)], t.clone(), body![i64(-1), i32(1)]], t.len()),
        ApiKey::OffsetCommit => {
            let front = [body![string("g")], since(1, body![i32(-1), string("")])].concat();
            let offset = [body![i64(1)], since(1, body![i64(-1)]), body![string("")]].concat();
            (vec![front, t.clone(), offset], t.len())
        }
        ApiKey::OffsetFetch => (vec![unchanged.to_vec()], usize::MAX),
        ApiKey::CreateTopics => {
            (vec![unchanged[..unchanged.len() - usize::from(version == 0)].to_vec()], 7)
        }
        ApiKey::DeleteTopics => (vec![unchanged.to_vec()], 7),
        ApiKey::OffsetForLeaderEpoch => (vec![t.clone(), body![i32(0)]], t.len() - 4),
        ApiKey::WriteTxnMarkers => {
            let front = body![length(1), i64(7), i16(0), bool(false)];
            (vec![front, t.clone(), body![i32(0)]], 12 + t.len())
        }
        ApiKey::DescribeAcls => (vec![acl], 4),
        ApiKey::CreateAcls | ApiKey::DeleteAcls => (vec![body![length(1)], acl], 8),
        ApiKey::DescribeConfigs => (vec![unchanged[..unchanged.len() - 1].to_vec()], 8),
        ApiKey::AlterReplicaLogDirs => (vec![unchanged.to_vec()], 4 + t.len()),
        ApiKey::DescribeLogDirs => {
            let response = call(client, key, version, &unchanged);
            let response = DescribeLogDirsResponse::decode(&mut Bytes::from(response), 1);
            return (format!("{:?}", response.unwrap()), Vec::new());
        }
        _ => panic!("no layout for version {version} of {key:?}"),
    };
    let response = call(client, key, version, &request.concat());
    let position = position.min(response.len() - 2);
    let code = i16::from_be_bytes([response[position], response[position + 1]]);
    (String::from_utf8_lossy(&response).into_owned(), vec![code])
}

pub(super) fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

pub(super) const READ_T: (&str, i16) = ("Read Topic t", 29);
const WRITE_T: (&str, i16) = ("Write Topic t", 29);
pub(super) const DESCRIBE_T: (&str, i16) = ("Describe Topic t", 29);
const READ_G: (&str, i16) = ("Read Group g", 30);
const DESCRIBE_G: (&str, i16) = ("Describe Group g", 30);
const DELETE_G: (&str, i16) = ("Delete Group g", 30);
const WRITE_X: (&str, i16) = ("Write TransactionalId x", 53);
const DESCRIBE_X: (&str, i16) = ("Describe TransactionalId x", 53);
const DESCRIBE: (&str, i16) = ("Describe Cluster kafka-cluster", 31);
const ALTER: (&str, i16) = ("Alter Cluster kafka-cluster", 31);
pub(super) const CLUSTER_ACTION: (&str, i16) = ("ClusterAction Cluster kafka-cluster", 31);
const DESCRIBE_CONFIGS: (&str, i16) = ("DescribeConfigs Cluster kafka-cluster", 31);
const ALTER_CONFIGS: (&str, i16) = ("AlterConfigs Cluster kafka-cluster", 31);

/// All cases. `t` describes the topic of that name.
pub(super) fn all(t: &metadata_response::MetadataResponseTopic) -> Vec<Case> {
    let areas =
        [records(t), topics(t), groups(t), transactions(t), settings(), cluster(), access()];
    super::group_cases::all(t).into_iter().chain(areas.into_iter().flatten()).collect()
}

fn records(t: &metadata_response::MetadataResponseTopic) -> Vec<Case> {
    use fetch_request::{FetchPartition, FetchTopic, ReplicaState};
    use produce_request::{PartitionProduceData, TopicProduceData};
    let id = t.topic_id;
    let produce = move |attributes: u8| {
        let mut records = batch(None, &[Bytes::from_static(b"v")]).to_vec();
        records[22] |= attributes;
        let data = PartitionProduceData::default().with_records(Some(records.into()));
        let topic = TopicProduceData::default().with_name(text("t")).with_topic_id(id);
        let topics = vec![topic.with_partition_data(vec![data])];
        ProduceRequest::default().with_acks(1).with_timeout_ms(9_000).with_topic_data(topics)
    };
    let fetch = move |_| {
        let topic = FetchTopic::default().with_topic(text("t")).with_topic_id(id);
        let partition = FetchPartition::default().with_partition_max_bytes(999);
        FetchRequest::default().with_topics(vec![topic.with_partitions(vec![partition])])
    };
    vec![
        case(&[WRITE_T], move |_| produce(0)),
        case(&[WRITE_X, WRITE_T], move |_| produce(0x10).with_transactional_id(Some(text("x"))))
            .only(3..=99),
        case(&[READ_T], fetch),
        case(&[(CLUSTER_ACTION.0, 29)], move |version| match version {
            ..15 => fetch(version).with_replica_id(2.into()),
            _ => {
                fetch(version).with_replica_state(ReplicaState::default().with_replica_id(2.into()))
            }
        })
        .only(4..=99),
        case(&[DESCRIBE_T], |_| {
            let topic = list_offsets_request::ListOffsetsTopic::default().with_name(text("t"));
            ListOffsetsRequest::default().with_topics(vec![topic.with_partitions(one())])
        }),
        case(&[DESCRIBE_T], |_| {
            let topic = offset_for_leader_epoch_request::OffsetForLeaderTopic::default();
            let topic = topic.with_topic(text("t")).with_partitions(one());
            OffsetForLeaderEpochRequest::default().with_topics(vec![topic])
        }),
        case(&[("Delete Topic t", 29)], |_| {
            let partition =
                delete_records_request::DeleteRecordsPartition::default().with_offset(1);
            let topic = delete_records_request::DeleteRecordsTopic::default().with_name(text("t"));
            DeleteRecordsRequest::default()
                .with_topics(vec![topic.with_partitions(vec![partition])])
        }),
        case(&[READ_T], |_| {
            let topic = describe_producers_request::TopicRequest::default().with_name(text("t"));
            DescribeProducersRequest::default()
                .with_topics(vec![topic.with_partition_indexes(one())])
        }),
    ]
}

/// A list of one default entry, which as a partition is partition 0.
pub(super) fn one<T: Default>() -> Vec<T> {
    vec![T::default()]
}

fn topics(t: &metadata_response::MetadataResponseTopic) -> Vec<Case> {
    use metadata_request::MetadataRequestTopic;
    let id = t.topic_id;
    let named = |name: &'static str| {
        let topic = MetadataRequestTopic::default().with_name(Some(text(name)));
        move |_| MetadataRequest::default().with_topics(Some(vec![topic.clone()]))
    };
    let create = |_| {
        let topic = create_topics_request::CreatableTopic::default().with_name(text("n"));
        let topic = topic.with_num_partitions(1).with_replication_factor(1);
        CreateTopicsRequest::default().with_topics(vec![topic])
    };
    vec![
        case(&[DESCRIBE_T], named("t")),
        case(&[("Describe Topic a", 29), ("Create Topic a", 29)], named("a")),
        case(&[(DESCRIBE_T.0, 0)], |version| {
            MetadataRequest::default().with_topics((version == 0).then(Vec::new))
        }),
        case(&[DESCRIBE_T], move |_| {
            let topic = MetadataRequestTopic::default().with_name(None).with_topic_id(id);
            MetadataRequest::default().with_topics(Some(vec![topic]))
        })
        .only(12..=99),
        case(&[DESCRIBE_T], |_| {
            let topic = describe_topic_partitions_request::TopicRequest::default();
            DescribeTopicPartitionsRequest::default().with_topics(vec![topic.with_name(text("t"))])
        }),
        case(&[(DESCRIBE_T.0, 0)], |_| DescribeTopicPartitionsRequest::default()),
        case(&[("Create Topic n", 29), ("DescribeConfigs Topic n", 0)], create),
        case(&[("Create Cluster kafka-cluster", 29)], create),
        case(&[("Delete Topic d", 29)], |version| {
            let request = DeleteTopicsRequest::default().with_timeout_ms(60_000);
            let topic = delete_topics_request::DeleteTopicState::default();
            match version {
                ..6 => request.with_topic_names(vec![text("d")]),
                _ => request.with_topics(vec![topic.with_name(Some(text("d")))]),
            }
        }),
        case(&[("Alter Topic t", 29)], |_| {
            let topic = create_partitions_request::CreatePartitionsTopic::default();
            let topic = topic.with_name(text("t")).with_count(2).with_assignments(None);
            CreatePartitionsRequest::default().with_timeout_ms(60_000).with_topics(vec![topic])
        }),
    ]
}

pub(super) fn find_coordinator(
    key_type: i8,
    key: &'static str,
) -> impl Fn(i16) -> FindCoordinatorRequest {
    move |version| match FindCoordinatorRequest::default().with_key_type(key_type) {
        request if version < 4 => request.with_key(text(key)),
        request => request.with_coordinator_keys(vec![text(key)]),
    }
}

fn groups(t: &metadata_response::MetadataResponseTopic) -> Vec<Case> {
    use offset_fetch_request as fetch;
    let id = t.topic_id;
    vec![
        case(&[DESCRIBE_G], find_coordinator(0, "g")),
        case(&[DESCRIBE_X], find_coordinator(1, "x")).only(1..=99),
        case(&[READ_G], |_| JoinGroupRequest::default().with_group_id(text("g"))),
        case(&[READ_G], |version| {
            let protocol = (version >= 5).then(|| text::<StrBytes>("p"));
            let request = SyncGroupRequest::default().with_group_id(text("g"));
            request.with_protocol_type(protocol.clone()).with_protocol_name(protocol)
        }),
        case(&[READ_G], |_| HeartbeatRequest::default().with_group_id(text("g"))),
        case(&[READ_G], |_| LeaveGroupRequest::default().with_group_id(text("g"))),
        case(&[READ_G, READ_T], move |_| {
            let topic =
                offset_commit_request::OffsetCommitRequestTopic::default().with_topic_id(id);
            let topic = topic.with_name(text("t")).with_partitions(one());
            OffsetCommitRequest::default().with_group_id(text("g")).with_topics(vec![topic])
        }),
        case(&[DESCRIBE_G, DESCRIBE_T], move |version| {
            if version < 8 {
                let topic = fetch::OffsetFetchRequestTopic::default().with_name(text("t"));
                let topics = Some(vec![topic.with_partition_indexes(one())]);
                return OffsetFetchRequest::default().with_group_id(text("g")).with_topics(topics);
            }
            let topic =
                fetch::OffsetFetchRequestTopics::default().with_name(text("t")).with_topic_id(id);
            let group = fetch::OffsetFetchRequestGroup::default().with_group_id(text("g"));
            let group = group.with_topics(Some(vec![topic.with_partition_indexes(one())]));
            OffsetFetchRequest::default().with_groups(vec![group])
        }),
        case(&[DESCRIBE_G], |_| {
            OffsetFetchRequest::default().with_group_id(text("g")).with_topics(None)
        })
        .only(2..=7),
        case(&[DESCRIBE_G], |_| DescribeGroupsRequest::default().with_groups(vec![text("g")])),
        case(&[(DESCRIBE_G.0, 0)], |_| ListGroupsRequest::default()),
        case(&[DELETE_G, READ_T], |_| {
            let topic = offset_delete_request::OffsetDeleteRequestTopic::default();
            let topic = topic.with_name(text("t")).with_partitions(one());
            OffsetDeleteRequest::default().with_group_id(text("g")).with_topics(vec![topic])
        }),
        case(&[DELETE_G], |_| DeleteGroupsRequest::default().with_groups_names(vec![text("g")])),
    ]
}

fn transactions(t: &metadata_response::MetadataResponseTopic) -> Vec<Case> {
    let id = t.topic_id;
    use add_partitions_to_txn_request::AddPartitionsToTxnTopic;
    use write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
    let idempotent = |_| InitProducerIdRequest::default().with_transactional_id(None);
    let abort = |_| {
        let topic = WritableTxnMarkerTopic::default().with_name(text("t"));
        let topics = vec![topic.with_partition_indexes(one())];
        let marker = WritableTxnMarker::default().with_producer_id(7.into()).with_topics(topics);
        WriteTxnMarkersRequest::default().with_markers(vec![marker])
    };
    vec![
        case(&[(WRITE_T.0, 31)], idempotent),
        case(&[("IdempotentWrite Cluster kafka-cluster", 31)], idempotent),
        case(&[WRITE_X], |_| {
            let request = InitProducerIdRequest::default().with_transaction_timeout_ms(9_000);
            request.with_transactional_id(Some(text("x")))
        }),
        case(&[WRITE_X, WRITE_T], |_| {
            let topic = AddPartitionsToTxnTopic::default().with_name(text("t"));
            AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(text("x"))
                .with_v3_and_below_topics(vec![topic.with_partitions(one())])
        })
        .only(0..=3),
        case(&[CLUSTER_ACTION], |_| AddPartitionsToTxnRequest::default()).only(4..=99),
        case(&[WRITE_X, READ_G], |_| {
            AddOffsetsToTxnRequest::default()
                .with_transactional_id(text("x"))
                .with_group_id(text("g"))
        }),
        case(&[WRITE_X], |_| EndTxnRequest::default().with_transactional_id(text("x"))),
        case(&[ALTER], abort),
        case(&[CLUSTER_ACTION], abort),
        case(&[WRITE_X, READ_G, READ_T], move |_| {
            let topic =
                txn_offset_commit_request::TxnOffsetCommitRequestTopic::default().with_topic_id(id);
            TxnOffsetCommitRequest::default()
                .with_transactional_id(text("x"))
                .with_group_id(text("g"))
                .with_topics(vec![topic.with_name(text("t")).with_partitions(one())])
        }),
        case(&[DESCRIBE_X], |_| {
            DescribeTransactionsRequest::default().with_transactional_ids(vec![text("x")])
        }),
        case(&[(DESCRIBE_X.0, 0)], |_| ListTransactionsRequest::default()),
    ]
}

fn settings() -> Vec<Case> {
    let mut cases = vec![case(&[DESCRIBE_CONFIGS], |_| ListConfigResourcesRequest::default())];
    for (kind, name, describe, alter) in [
        (2, "t", ("DescribeConfigs Topic t", 29), ("AlterConfigs Topic t", 29)),
        (32, "g", ("DescribeConfigs Group g", 30), ("AlterConfigs Group g", 30)),
        (4, "1", DESCRIBE_CONFIGS, ALTER_CONFIGS),
        (8, "1", DESCRIBE_CONFIGS, ALTER_CONFIGS),
    ] {
        cases.push(case(&[describe], move |_| {
            let resource = describe_configs_request::DescribeConfigsResource::default();
            let resource = resource.with_resource_type(kind).with_resource_name(text(name));
            DescribeConfigsRequest::default().with_resources(vec![resource])
        }));
        cases.push(case(&[alter], move |_| {
            let setting = alter_configs_request::AlterableConfig::default();
            let setting = setting.with_name(text("compression.type")).with_value(Some(text("lz4")));
            let resource = alter_configs_request::AlterConfigsResource::default();
            let resource = resource.with_resource_type(kind).with_resource_name(text(name));
            AlterConfigsRequest::default()
                .with_resources(vec![resource.with_configs(vec![setting])])
        }));
        cases.push(case(&[alter], move |_| {
            use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
            let setting = AlterableConfig::default().with_name(text("compression.type"));
            let resource = AlterConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(text(name))
                .with_configs(vec![setting.with_value(Some(text("gzip")))]);
            IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
        }));
    }
    cases
}

fn cluster() -> Vec<Case> {
    use alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
    let log_dirs = |_| DescribeLogDirsRequest::default().with_topics(None);
    vec![
        case(&[], |_| DescribeClusterRequest::default()),
        case(&[(DESCRIBE.0, 0)], log_dirs).only(0..=2),
        case(&[DESCRIBE], log_dirs).only(3..=99),
        case(&[ALTER], |_| {
            let topic = AlterReplicaLogDirTopic::default().with_name(text("t"));
            let dir = AlterReplicaLogDir::default().with_topics(vec![topic.with_partitions(one())]);
            AlterReplicaLogDirsRequest::default().with_dirs(vec![dir])
        }),
        case(&[ALTER], |_| {
            let topic = elect_leaders_request::TopicPartitions::default().with_topic(text("t"));
            let topics = Some(vec![topic.with_partitions(one())]);
            ElectLeadersRequest::default().with_topic_partitions(topics)
        }),
        case(&[ALTER], |_| AlterPartitionReassignmentsRequest::default()),
        case(&[DESCRIBE], |_| ListPartitionReassignmentsRequest::default()),
        case(&[DESCRIBE], |_| DescribeQuorumRequest::default()),
        case(&[ALTER], |_| UpdateFeaturesRequest::default()),
        case(&[ALTER], |_| UnregisterBrokerRequest::default().with_broker_id(9.into())),
        case(&[ALTER], |_| UnregisterControllerRequest::default().with_controller_id(9)),
        case(&[ALTER], |_| AddRaftVoterRequest::default()),
        case(&[ALTER], |_| RemoveRaftVoterRequest::default()),
    ]
}

fn access() -> Vec<Case> {
    use alter_client_quotas_request::{EntityData, EntryData, OpData};
    use alter_user_scram_credentials_request::ScramCredentialUpsertion;
    vec![
        case(&[DESCRIBE], |_| {
            let request = DescribeAclsRequest::default().with_resource_type_filter(1);
            request.with_operation(1).with_permission_type(1)
        }),
        case(&[ALTER], |_| {
            let acl = super::creation("Read Topic other", "*").with_principal(text("User:victim"));
            CreateAclsRequest::default().with_creations(vec![acl])
        }),
        case(&[ALTER], |_| {
            let filter = delete_acls_request::DeleteAclsFilter::default()
                .with_resource_type_filter(1)
                .with_resource_name_filter(None)
                .with_principal_filter(Some(text("User:victim")))
                .with_host_filter(None);
            let filters = vec![filter.with_operation(1).with_permission_type(1)];
            DeleteAclsRequest::default().with_filters(filters)
        }),
        case(&[DESCRIBE], |_| DescribeUserScramCredentialsRequest::default().with_users(None)),
        case(&[ALTER], |_| {
            let credential = ScramCredentialUpsertion::default()
                .with_name(text("victim"))
                .with_mechanism(1)
                .with_iterations(4_096)
                .with_salt(Bytes::from_static(b"salt"))
                .with_salted_password(Bytes::from_static(&[1; 32]));
            AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential])
        }),
        case(&[DESCRIBE_CONFIGS], |_| DescribeClientQuotasRequest::default()),
        case(&[ALTER_CONFIGS], |_| {
            let user = EntityData::default().with_entity_type(text("user"));
            let quota = OpData::default().with_key(text("producer_byte_rate")).with_value(1.0);
            let entity = vec![user.with_entity_name(Some(text("victim")))];
            let entry = EntryData::default().with_entity(entity).with_ops(vec![quota]);
            AlterClientQuotasRequest::default().with_entries(vec![entry])
        }),
    ]
}
