//! The paths and the JSON of Kafka's znodes, and of Ottla's own under `/ottla_bridge`. Every parser
//! returns `None` for data that is not valid.

use std::collections::BTreeMap;

use ottla_metadata::{BrokerEndpoint, PartitionImage, TopicImage};
use ottla_wire::base::{BrokerId, host_and_port};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The cluster id.
pub const CLUSTER_ID: &str = "/cluster/id";
/// The parent of one ephemeral znode for each serving broker.
pub const BROKER_IDS: &str = "/brokers/ids";
/// The parent of the topics' assignments.
pub const TOPICS: &str = "/brokers/topics";
/// The ephemeral znode of the broker that runs the bridge.
pub const CONTROLLER: &str = "/controller";
pub(crate) const CONTROLLER_EPOCH: &str = "/controller_epoch";
pub(crate) const TOPIC_CONFIGS: &str = "/config/topics";
pub(crate) const BROKER_CONFIGS: &str = "/config/brokers";
pub(crate) const CONFIG_CHANGES: &str = "/config/changes";
pub(crate) const ADMIN: &str = "/admin";
pub(crate) const DELETIONS: &str = "/admin/delete_topics";
pub(crate) const REASSIGNMENT: &str = "/admin/reassign_partitions";
pub(crate) const ELECTION: &str = "/admin/preferred_replica_election";
/// The parents of the notifications that Kafka's tools create after they have changed an ACL.
pub const ACL_CHANGES: [&str; 2] = ["/kafka-acl-changes", "/kafka-acl-extended-changes"];
/// The znode whose version counts the generated broker ids.
pub(crate) const BROKER_SEQUENCE: &str = "/brokers/seqid";
/// The name of the cluster-wide settings under [`BROKER_CONFIGS`].
pub(crate) const DEFAULT_ENTITY: &str = "<default>";

/// Holds the id of the Ottla cluster that owns the tree.
pub const OWNER: &str = "/ottla_bridge";
/// Names the node that may form the cluster, until it has.
pub(crate) const FOUNDER: &str = "/ottla_bridge/founder";
/// The parent of ephemeral znodes with the addresses of the controller listeners.
pub(crate) const PEERS: &str = "/ottla_bridge/controllers";
/// The parent of the topics' receipts. A receipt is written in one multi with the znodes that it
/// stands for, so any of them with a higher mzxid was written by a tool.
pub(crate) const TOPIC_RECEIPTS: &str = "/ottla_bridge/topics";
pub(crate) const BROKER_RECEIPTS: &str = "/ottla_bridge/brokers";
pub(crate) const REASSIGNMENT_RECEIPT: &str = "/ottla_bridge/reassignment";

/// The znodes that must always exist, parents first.
pub(crate) const SKELETON: [&str; 15] = [
    "/cluster",
    "/brokers",
    BROKER_IDS,
    TOPICS,
    "/config",
    TOPIC_CONFIGS,
    BROKER_CONFIGS,
    "/config/clients",
    CONFIG_CHANGES,
    ADMIN,
    DELETIONS,
    "/consumers",
    PEERS,
    TOPIC_RECEIPTS,
    BROKER_RECEIPTS,
];

/// The dynamic settings of a topic or a broker.
pub(crate) type Config = BTreeMap<String, String>;

/// The path of a child.
pub fn child(parent: &str, name: impl std::fmt::Display) -> String {
    format!("{parent}/{name}")
}

pub(crate) fn parse(data: &[u8]) -> Option<Value> {
    serde_json::from_slice(data).ok()
}

pub(crate) fn int(value: &Value) -> Option<i32> {
    value.as_i64()?.try_into().ok()
}

pub(crate) fn ids(value: &Value) -> Option<Vec<BrokerId>> {
    value.as_array()?.iter().map(|id| int(id).map(BrokerId)).collect()
}

fn id_list(ids: &[BrokerId]) -> Value {
    ids.iter().map(|id| id.0).collect()
}

pub(crate) fn cluster_id(id: &str) -> String {
    format!(r#"{{"version":"1","id":{}}}"#, json!(id))
}

pub(crate) fn parse_cluster_id(data: &[u8]) -> Option<String> {
    Some(parse(data)?.get("id")?.as_str()?.to_owned())
}

/// The contents of a broker's znode.
pub(crate) struct Registration<'a> {
    pub(crate) endpoints: &'a [BrokerEndpoint],
    pub(crate) rack: Option<&'a str>,
    /// The broker epoch, a field that Kafka lacks.
    pub(crate) epoch: i64,
    pub(crate) started_ms: i64,
}

pub(crate) fn broker(it: &Registration<'_>) -> String {
    let protocol = |endpoint: &BrokerEndpoint| match endpoint.security_protocol {
        0 => "PLAINTEXT",
        1 => "SSL",
        2 => "SASL_PLAINTEXT",
        _ => "SASL_SSL",
    };
    let all = || it.endpoints.iter();
    let protocols: BTreeMap<_, _> = all().map(|one| (&one.name, protocol(one))).collect();
    let uri =
        |one: &BrokerEndpoint| format!("{}://{}", one.name, host_and_port(&one.host, one.port));
    let plain = all().find(|one| one.security_protocol == 0);
    let mut fields = json!({
        "listener_security_protocol_map": protocols,
        "endpoints": all().map(uri).collect::<Vec<_>>(),
        "jmx_port": -1,
        "host": plain.map(|one| &one.host),
        "timestamp": it.started_ms.to_string(),
        "port": plain.map_or(-1, |one| i32::from(one.port)),
        "version": 4,
        "ottla_epoch": it.epoch,
    });
    if let Some(rack) = it.rack {
        fields["rack"] = rack.into();
    }
    fields.to_string()
}

/// Which of a broker's listeners are wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listeners {
    /// Those that need neither TLS nor a login.
    Plaintext,
    /// Those of any security protocol.
    All,
}

/// The `host:port` of each wanted listener in a child of [`BROKER_IDS`].
#[must_use]
pub fn parse_broker(data: &[u8], wanted: Listeners) -> Option<Vec<String>> {
    let fields = parse(data)?;
    let Some(endpoints) = fields["endpoints"].as_array() else {
        let port = u16::try_from(fields["port"].as_u64()?).ok()?;
        return Some(vec![host_and_port(fields["host"].as_str()?, port)]);
    };
    let address = |endpoint: &Value| {
        let (name, address) = endpoint.as_str()?.split_once("://")?;
        let protocol = fields["listener_security_protocol_map"][name].as_str().unwrap_or(name);
        (wanted == Listeners::All || protocol == "PLAINTEXT").then(|| address.to_owned())
    };
    Some(endpoints.iter().filter_map(address).collect())
}

pub(crate) fn parse_broker_epoch(data: &[u8]) -> Option<i64> {
    parse(data)?.get("ottla_epoch")?.as_i64()
}

pub(crate) fn controller(id: BrokerId, now_ms: i64) -> String {
    format!(r#"{{"version":1,"brokerid":{id},"timestamp":"{now_ms}"}}"#)
}

pub(crate) fn parse_controller(data: &[u8]) -> Option<BrokerId> {
    int(parse(data)?.get("brokerid")?).map(BrokerId)
}

pub(crate) fn parse_number(data: &[u8]) -> Option<i32> {
    int(&parse(data)?)
}

pub(crate) fn assignment(topic: &TopicImage) -> String {
    let each = topic.partitions.iter().enumerate();
    let each = each.map(|(index, it)| format!(r#""{index}":{}"#, id_list(&it.replicas)));
    format!(r#"{{"version":1,"partitions":{{{}}}}}"#, each.collect::<Vec<_>>().join(","))
}

/// The replicas of each partition, if there are partitions, numbered from 0 without gaps.
pub(crate) fn parse_assignment(data: &[u8]) -> Option<Vec<Vec<BrokerId>>> {
    let fields = parse(data)?;
    let partitions = fields.get("partitions")?.as_object().filter(|it| !it.is_empty())?;
    (0..partitions.len()).map(|index| ids(partitions.get(&index.to_string())?)).collect()
}

pub(crate) fn state(partition: &PartitionImage, controller_epoch: i32) -> String {
    format!(r#"{{"controller_epoch":{controller_epoch},{}"#, state_tail(partition))
}

/// The end of a partition's state: all but the epoch of the controller that wrote it.
pub(crate) fn state_tail(partition: &PartitionImage) -> String {
    let (leader, epoch) = (partition.leader, partition.leader_epoch.0);
    let isr = id_list(&partition.isr);
    format!(r#""leader":{leader},"version":1,"leader_epoch":{epoch},"isr":{isr}}}"#)
}

pub(crate) fn config(config: &Config) -> String {
    format!(r#"{{"version":1,"config":{}}}"#, json!(config))
}

pub(crate) fn parse_config(data: &[u8]) -> Option<Config> {
    let entry = |(key, value): (&String, &Value)| Some((key.clone(), value.as_str()?.to_owned()));
    parse(data)?.get("config")?.as_object()?.iter().map(entry).collect()
}

/// The entity of a notification under [`CONFIG_CHANGES`], such as `topics/orders`.
pub(crate) fn parse_change(data: &[u8]) -> Option<String> {
    let fields = parse(data)?;
    let text = |key: &str| fields.get(key)?.as_str();
    let joined = || Some(child(text("entity_type")?, text("entity_name")?));
    text("entity_path").map(str::to_owned).or_else(joined)
}

/// One partition of a reassignment or an election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) replicas: Option<Vec<BrokerId>>,
}

pub(crate) fn parse_partitions(data: &[u8]) -> Option<Vec<Listed>> {
    let one = |it: &Value| {
        let topic = it.get("topic")?.as_str()?.to_owned();
        Some(Listed { topic, partition: int(&it["partition"])?, replicas: ids(&it["replicas"]) })
    };
    parse(data)?.get("partitions")?.as_array()?.iter().map(one).collect()
}
