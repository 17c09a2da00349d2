//! Tests of the plans for Kafka's trees.

use std::collections::{BTreeMap, BTreeSet};

use ottla_log::storage::start::UnknownLogsPolicy::{Refuse, SetAside};
use ottla_metadata::{KafkaCluster, KafkaPartition};
use ottla_wire::base::{BrokerId, LeaderEpoch, ProducerId, TopicId, TopicPartition};

use super::*;
use crate::test_kit::TopicRules;
use crate::znode::{Op, Read, Value, Znode};

const STATE: &str = "/brokers/topics/t/partitions/0/state";

/// The tree of a stopped Kafka 1.0 with one partition, and its broker 1.
struct Kafka {
    znodes: BTreeMap<String, String>,
    broker: KafkaBroker,
}

impl Kafka {
    fn new() -> Self {
        let broker = KafkaBroker {
            id: BrokerId(1),
            name: "broker 1".to_owned(),
            cluster_id: None,
            logs: [(TopicPartition::new("t", 0), KafkaLog::default())].into(),
            may_delete_topics: true,
            unknown_logs: Refuse,
            default_quotas: BTreeMap::new(),
            connect: String::new(),
            allows_missing_logs: false,
            has_authorizer: false,
            has_sasl: false,
            rules: Box::new(TopicRules),
            new_id: ottla_runtime::new_id,
        };
        Self { znodes: BTreeMap::new(), broker }
            .with("/cluster/id", r#"{"version":"1","id":"kafka"}"#)
            .with("/latest_producer_id_block", r#"{"block_start":"2000","block_end":"2999"}"#)
            .with("/brokers/topics/t", r#"{"version":1,"partitions":{"0":[2,1]}}"#)
            .with(STATE, r#"{"leader":-1,"leader_epoch":4,"isr":[1]}"#)
            .with("/config/topics/t", r#"{"version":1,"config":{}}"#)
            .with("/kafka-acl/Topic", "")
            .with("/migration", "")
    }

    fn with(mut self, path: &str, data: &str) -> Self {
        self.znodes.insert(path.to_owned(), data.to_owned());
        self
    }

    fn value(&self, read: &Read) -> Value {
        match read {
            Read::Data(path) => self.znodes.get(path).map_or(Value::Missing, |data| {
                Value::Data(Znode { data: data.clone().into_bytes(), ..Znode::default() })
            }),
            Read::Children(path) => {
                let below =
                    self.znodes.keys().filter_map(|it| it.strip_prefix(&format!("{path}/")));
                let names: BTreeSet<_> = below.filter_map(|it| it.split('/').next()).collect();
                Value::Children(names.into_iter().map(str::to_owned).collect())
            }
        }
    }

    fn plan(&self) -> Takeover {
        let mut tree = Snapshot::default();
        while let Some(read) = tree.unread().pop() {
            tree.0.insert(read.clone(), self.value(&read));
        }
        plan::plan(&tree, &self.broker)
    }

    #[track_caller]
    fn import(&self) -> KafkaCluster {
        let plan = self.plan();
        assert_eq!(plan.refusals, [""; 0]);
        let Role::Founder(cluster) = plan.role else { panic!("{plan:?}") };
        cluster
    }

    #[track_caller]
    fn assert_refused(&self, part: &str) {
        let refusals = self.plan().refusals;
        assert!(matches!(&refusals[..], [only] if only.contains(part)), "{part}: {refusals:?}");
    }

    fn claimed(mut self) -> Self {
        for op in self.plan().claim.concat() {
            if let Op::Create { path, data, .. } = op {
                assert!(path.starts_with("/ottla_bridge"), "{path}");
                assert_eq!(self.znodes.insert(path, data), None);
            }
        }
        self
    }
}

fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

#[test]
fn topics_keep_their_ids_states_and_reassignments() {
    let assignment = r#"{"partitions":{"0":[3,1,2]},"topic_id":"AAAAAAAAAAAAAAAAAAAABw",
        "adding_replicas":{"0":[3]},"removing_replicas":{"0":[2]},"version":3}"#;
    let moved = r#"{"partitions":[{"topic":"t","partition":0,"replicas":[3,1]}]}"#;
    let expected = [KafkaPartition {
        replicas: ids(&[3, 1, 2]),
        adding: ids(&[3]),
        removing: ids(&[2]),
        isr: ids(&[1]),
        leader_epoch: LeaderEpoch(4),
    }];
    let new = Kafka::new().with("/brokers/topics/t", assignment).import();
    assert_eq!((new.topics[0].id.as_u128(), new.next_producer_id), (7, ProducerId(3_000)));
    assert_eq!(new.topics[0].partitions, expected);
    let old = Kafka::new().with("/admin/reassign_partitions", moved).import();
    assert_eq!(old.topics[0].partitions, expected);
}

#[test]
fn an_original_replica_outside_the_isr_is_not_taken_for_a_new_one() {
    let moved = r#"{"partitions":[{"topic":"t","partition":0,"replicas":[2,3]}]}"#;
    let since_2_4 = r#"{"partitions":{"0":[2,3,1]},"adding_replicas":{"0":[3]},
        "removing_replicas":{"0":[1]}}"#;
    let before_2_4 = r#"{"partitions":{"0":[2,3,1]}}"#;
    let not_started = r#"{"partitions":{"0":[2,1]}}"#;
    for (assignment, adding) in [(since_2_4, &[3][..]), (before_2_4, &[]), (not_started, &[3])] {
        let kafka = Kafka::new().with("/brokers/topics/t", assignment);
        let cluster = kafka.with("/admin/reassign_partitions", moved).import();
        let partition = &cluster.topics[0].partitions[0];
        assert_eq!((&partition.replicas, &partition.removing), (&ids(&[2, 3, 1]), &ids(&[1])));
        assert_eq!(partition.adding, ids(adding), "{assignment}");
    }
}

#[test]
fn a_pending_deletion_is_completed_only_if_deletion_is_enabled() {
    let mut kafka = Kafka::new().with("/admin/delete_topics/t", "");
    assert_eq!(kafka.import().topics, []);
    kafka.broker.may_delete_topics = false;
    assert_eq!(kafka.import().topics.len(), 1);
}

#[test]
fn settings_are_translated_and_emptied_znodes_delete_nothing() {
    let settings = |kafka: Kafka| {
        let configs = kafka.import().configs.into_values().flatten();
        configs.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
    };
    let old = r#"{"config":{"message.format.version":"0.10.0","segment.bytes":"100",
        "message.timestamp.difference.max.ms":"5"}}"#;
    assert_eq!(
        settings(Kafka::new().with("/config/topics/t", old)),
        "message.timestamp.after.max.ms=5 message.timestamp.before.max.ms=5 segment.bytes=1048576"
    );
    let secret = r#"{"config":{"log.retention.ms":"-1","plugin.password":"encoded"}}"#;
    assert_eq!(
        settings(Kafka::new().with("/config/brokers/<default>", secret)),
        "log.retention.ms=-1"
    );
    assert_eq!(
        settings(Kafka::new().with("/config/topics/t", "")),
        "cleanup.policy=delete retention.bytes=-1 retention.ms=-1"
    );
    let cluster = Kafka::new().with(STATE, "").with("/latest_producer_id_block", "").import();
    let partition = &cluster.topics[0].partitions[0];
    assert!(partition.isr.is_empty() && partition.leader_epoch > LeaderEpoch(4));
    assert!(cluster.next_producer_id > ProducerId(3_000));
}

#[test]
fn what_cannot_be_taken_over_safely_is_refused() {
    for (path, data, part) in [
        ("/brokers/ids/2", "{}", "still registered"),
        ("/migration", "{}", "migration to KRaft"),
        ("/kafka-acl/Topic/t", "{}", "ACLs in /kafka-acl/Topic/t"),
        ("/kafka-acl-extended/prefixed/Group/g", "{}", "ACLs"),
        ("/config/users/u", r#"{"config":{"SCRAM-SHA-256":"salt=1"}}"#, "SCRAM"),
        ("/delegation_token/tokens/1", "{}", "delegation tokens"),
        ("/brokers/topics/t", "", "not describe a valid topic"),
        ("/brokers/topics/t", r#"{"partitions":{"0":[1,1]}}"#, "not describe a valid topic"),
        ("/config/topics/t", r#"{"config":{"retention.ms":"-2"}}"#, "retention.ms"),
        ("/config/topics/t", r#"{"config":{"remote.storage.enable":"true"}}"#, "tiered"),
        ("/config/brokers/1", "", "retention settings"),
        ("/config/brokers/2", r#"{"config":{"listener.name.a.ssl.client.auth":"x"}}"#, ".auth"),
        ("/config/brokers/1", r#"{"config":{"sasl.jaas.config":"x"}}"#, "sasl.jaas.config"),
        ("/config/brokers/1", r#"{"config":{"listeners":"SSL://:1"}}"#, "with listeners"),
        ("/config/brokers/1", r#"{"config":{"principal.builder.class":"A"}}"#, "principal"),
        ("/config/users/u", r#"{"config":{"SCRAM"#, "/config/users/u: invalid"),
        ("/config/users/u/clients/c", "[]", "/config/users/u/clients/c: invalid"),
    ] {
        Kafka::new().with(path, data).assert_refused(part);
    }
}

#[test]
fn a_broker_with_an_authorizer_imports_every_acl_or_is_refused() {
    let entry = |operation: &str| {
        let who = r#""principal":"User:a","host":"*","permissionType":"Deny""#;
        format!(r#"{{"version":1,"acls":[{{{who},"operation":"{operation}"}}]}}"#)
    };
    let mut kafka = Kafka::new()
        .with("/kafka-acl/Topic/t", &entry("DescribeConfigs"))
        .with("/kafka-acl-extended/prefixed/TransactionalId/x", &entry("Write"));
    kafka.broker.has_authorizer = true;
    let acls: BTreeSet<_> = kafka.import().acls.values().map(ToString::to_string).collect();
    let expected = ["DescribeConfigs Topic t", "Write TransactionalId prefix x"];
    assert_eq!(acls, expected.map(|it| format!("Deny User:a from host * to {it}")).into());
    kafka.with("/kafka-acl/Group/g", &entry("Fly")).assert_refused("/kafka-acl/Group/g");
}

#[test]
fn a_broker_with_sasl_imports_every_scram_user_or_is_refused() {
    let credential = "salt=AQ==,stored_key=Ag==,server_key=Aw==,iterations=8192";
    let znode = format!(r#"{{"version":1,"config":{{"SCRAM-SHA-512":"{credential}"}}}}"#);
    let mut kafka = Kafka::new().with("/config/users/a%40b%20%C3%BC", &znode);
    kafka.assert_refused("would not enforce Kafka's SCRAM credentials");
    kafka.broker.has_sasl = true;
    let [user] = kafka.import().scram_users.try_into().unwrap();
    assert_eq!((user.user.as_str(), user.mechanism), ("a@b ü", 2));
    let it = user.credential.unwrap();
    assert_eq!([it.salt, it.stored_key, it.server_key].concat(), [1, 2, 3]);
    assert_eq!((it.iterations, kafka.plan().warnings.len()), (8192, 0));
    kafka.with("/config/users/u", &znode.replace("AQ==", "?")).assert_refused("/config/users/u");
}

#[test]
fn quotas_are_imported_and_those_without_effect_are_named() {
    let znode = |key: &str, value: &str| format!(r#"{{"config":{{"{key}":"{value}"}}}}"#);
    let mut kafka = Kafka::new()
        .with("/config/users/CN%3Da", &znode("producer_byte_rate", "1024"))
        .with("/config/users/<default>/clients/c", &znode("request_percentage", "1.5"))
        .with("/config/clients/<default>", &znode("consumer_byte_rate", "2.0E7"));
    kafka.broker.default_quotas =
        ["producer_byte_rate", "consumer_byte_rate"].map(|key| (key.into(), "7".into())).into();
    let found = kafka.import().quotas.into_iter().map(|it| format!("{:?} {}", it.entity, it.value));
    let expected = [
        r#"[("user", Some("CN=a"))] 1024"#,
        r#"[("client-id", None)] 20000000"#,
        r#"[("user", None), ("client-id", Some("c"))] 1.5"#,
        r#"[("client-id", None)] 7"#,
    ];
    assert_eq!(Vec::from_iter(found), expected);
    kafka
        .with("/config/clients/zero", &znode("consumer_byte_rate", "0"))
        .with("/config/ips/10.0.0.1", &znode("connection_creation_rate", "5"))
        .assert_refused("/config/clients/zero, connection_creation_rate in /config/ips/10.0.0.1");
}

#[test]
fn the_logs_of_another_cluster_are_refused() {
    let mut kafka = Kafka::new();
    kafka.broker.cluster_id = Some("other".to_owned());
    kafka.assert_refused("belong to the cluster other");

    let mut kafka = Kafka::new();
    kafka.broker.logs.values_mut().for_each(|log| log.hints.epoch = LeaderEpoch(5));
    kafka.assert_refused("later leader epoch");
    kafka.with(STATE, "").import();

    let mut kafka = Kafka::new();
    kafka.broker.logs.clear();
    kafka.assert_refused("only in-sync replica of t-0");
    kafka.broker.allows_missing_logs = true;
    kafka.broker.logs.insert(TopicPartition::new("u", 0), KafkaLog::default());
    kafka.assert_refused("do not know u-0");
    kafka.broker.unknown_logs = SetAside;
    kafka.import();

    let mut kafka = Kafka::new();
    kafka.znodes.clear();
    kafka.assert_refused("not in ZooKeeper");
    kafka.broker.unknown_logs = SetAside;
    kafka.assert_refused("not in ZooKeeper");
}

#[test]
fn the_founder_may_try_again_and_the_others_join_with_its_topic_ids() {
    let mut kafka = Kafka::new().claimed().claimed();
    kafka.import();
    kafka.broker.name = "broker 2".to_owned();
    assert!(matches!(kafka.plan().role, Role::Waiting(_)));

    // The topic is deleted before a late broker starts.
    kafka.znodes.retain(|path, _| !path.ends_with("founder") && !path.starts_with("/brokers"));
    let plan = kafka.plan();
    assert_eq!((plan.role, plan.refusals), (Role::Member, vec![]));
    assert_eq!(plan.topic_ids["t"].to_string(), kafka.znodes["/ottla_bridge/topics/t"]);
    kafka.broker.logs.insert(TopicPartition::new("u", 0), KafkaLog::default());
    kafka.assert_refused("do not know u-0");
}

#[test]
fn a_member_does_not_give_up_a_log_with_another_topic_id_by_itself() {
    let mut kafka = Kafka::new().claimed();
    kafka.znodes.retain(|path, _| !path.ends_with("founder"));
    let (own, other) = (kafka.plan().topic_ids["t"], TopicId::from_u128(9));
    for (topic_id, allows_unknown_logs) in [(Some(own), false), (None, false), (Some(other), true)]
    {
        kafka.broker.logs.values_mut().for_each(|log| log.topic_id = topic_id);
        kafka.broker.unknown_logs = if allows_unknown_logs { SetAside } else { Refuse };
        let plan = kafka.plan();
        assert_eq!((plan.role, plan.refusals), (Role::Member, vec![]));
    }
    kafka.broker.unknown_logs = Refuse;
    kafka.assert_refused("the topic id in the log(s) of t-0 differs");
}
