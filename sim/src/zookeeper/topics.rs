//! Commands on one topic, and the check that each takes effect exactly once.
//!
//! In each round, tools write up to three commands without waiting. As soon as the metadata shows
//! their effect, a Kafka client may undo it: it deletes the topic, creates it again or changes it.
//! The metadata must then stay as it is until the znodes have caught up. A command that is lost
//! never shows its effect, and one that is repeated overwrites the client's change.

use std::time::Duration;

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{AlterConfigsRequest, CreateTopicsRequest, DeleteTopicsRequest};
use kafka_protocol::protocol::{Request, StrBytes};
use ottla_client::Connection;
use ottla_metadata::{MetadataImage, ResourceType};
use ottla_runtime::{random, serial};
use ottla_wire::base::BrokerId;
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::mirror::{check_topic, newest_image};
use super::tools::{INVALID, Tool, unique_value};
use super::{one_of, pause, until};
use crate::names::address;
use crate::topology::CLIENT_PORT;

/// The setting whose value tells which command or request has written last.
const KEY: &str = "retention.ms";
const REASSIGNMENT: &str = "/admin/reassign_partitions";
const ELECTION: &str = "/admin/preferred_replica_election";
const MAX_PARTITIONS: usize = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// What the metadata must say about an existing topic.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Expected {
    partitions: usize,
    value: Option<String>,
}

/// A reassignment that a tool has asked for.
struct Move {
    partition: i32,
    target: Vec<BrokerId>,
}

struct Topic<'a> {
    tool: Tool<'a>,
    name: String,
    expected: Option<Expected>,
    /// The replicas of the partitions that this round creates.
    placed: Vec<Vec<BrokerId>>,
    moved: Option<Move>,
    /// The number of commands of this round.
    commands: usize,
}

/// Runs rounds until `end`. A topic whose state is no longer certain is left for a new one.
pub(super) async fn run(tool: Tool<'_>, end: Instant) -> Result<(), String> {
    let mut known = None;
    while Instant::now() < end {
        pause(1_500).await;
        let _pending = tool.zookeeper.tools.read().await;
        let (name, expected) = known.take().unwrap_or_else(|| (format!("z{}", serial()), None));
        let mut topic =
            Topic { tool, name, expected, placed: Vec::new(), moved: None, commands: 0 };
        if topic.run_round().await? {
            known = Some((topic.name, topic.expected));
        }
    }
    Ok(())
}

impl Topic<'_> {
    fn path(&self, parent: &str) -> String {
        format!("{parent}/{}", self.name)
    }

    /// Returns whether the topic's state is still certain.
    async fn run_round(&mut self) -> Result<bool, String> {
        self.check(&newest_image(self.tool.cluster)).map_err(|why| format!("unasked, {why}"))?;
        let existed = self.expected.is_some();
        match random() % 8 {
            0 => self.write_invalid().await?,
            1 if existed => self.elect().await?,
            _ if self.write_commands().await? => {}
            _ => return Ok(false),
        }
        if !self.wait_for_effect(existed).await? {
            return Ok(false);
        }
        self.tool.zookeeper.commands.update(|count| count + self.commands);
        for _ in 0..random() % 3 {
            if !self.change_by_client().await {
                return Ok(false);
            }
        }
        let stayed = until(|| {
            let image = newest_image(self.tool.cluster);
            match self.check(&image) {
                Ok(()) => self.check_znodes(&image).map(Ok),
                changed => Ok(changed),
            }
        });
        let stayed = stayed.await.map_err(|why| format!("the znodes do not converge: {why}"))?;
        stayed
            .map(|()| true)
            .map_err(|why| format!("a command is repeated, or an invalid one has an effect: {why}"))
    }

    fn check(&self, image: &MetadataImage) -> Result<(), String> {
        let Self { name, expected, .. } = self;
        let found = image.topic(name).map(|topic| Expected {
            partitions: topic.partitions.len(),
            value: image.topic_config(name).get(KEY).cloned(),
        });
        if found != *expected {
            return Err(format!("topic {name} is {found:?}, not {expected:?}"));
        }
        let Some(Move { partition, target }) = &self.moved else { return Ok(()) };
        match image.partition(name, *partition).map(|it| it.target_replicas()) {
            Some(found) if found == *target => Ok(()),
            found => Err(format!("{name}-{partition} is assigned to {found:?}, not {target:?}")),
        }
    }

    fn check_znodes(&self, image: &MetadataImage) -> Result<(), String> {
        let server = &self.tool.zookeeper.server;
        if server.json(REASSIGNMENT)["partitions"][0]["topic"] == self.name {
            return Err(format!("{REASSIGNMENT} is not removed"));
        }
        check_topic(server, image, &self.name)
    }

    /// Waits until the commands have taken effect. Returns false if one was rightly refused,
    /// because all brokers of a new partition were down.
    async fn wait_for_effect(&self, existed: bool) -> Result<bool, String> {
        let mut may_be_refused = false;
        let waited = until(|| {
            let image = newest_image(self.tool.cluster);
            let is_down = |id: &BrokerId| !image.broker(*id).is_some_and(|it| it.is_active());
            may_be_refused |= self.placed.iter().any(|replicas| replicas.iter().all(is_down));
            match self.check(&image) {
                // only the znodes tell a topic that is deleted again from one not yet created
                Ok(()) if self.expected.is_none() && !existed && self.commands > 0 => {
                    self.check_znodes(&image).map(|()| true)
                }
                Err(_) if may_be_refused => self.check_znodes(&image).map(|()| false),
                checked => checked.map(|()| true),
            }
        });
        waited.await.map_err(|why| format!("a command is lost: {why}"))
    }

    /// Picks the replicas of a partition.
    fn place(&self) -> Vec<BrokerId> {
        let mut brokers = self.tool.cluster.brokers();
        fastrand::Rng::with_seed(random()).shuffle(&mut brokers);
        brokers.truncate(self.replication_factor().into());
        brokers.into_iter().map(|id| BrokerId(id.into())).collect()
    }

    fn replication_factor(&self) -> u8 {
        self.tool.cluster.env.topology.brokers.min(3)
    }

    /// Returns whether the topic's state is still certain.
    async fn write_commands(&mut self) -> Result<bool, String> {
        for _ in 0..=random() % 3 {
            match (self.expected.clone(), random() % 4) {
                (None, _) if self.create().await? => {}
                (None, _) => return Ok(false),
                (Some(it), 0) if it.partitions < MAX_PARTITIONS => self.add_partition(it).await?,
                (Some(it), 1) if self.moved.is_none() => self.reassign(it.partitions).await?,
                (Some(_), 2) if self.moved.is_none() => {
                    self.tool.create(&self.path("/admin/delete_topics"), "").await?;
                    // a tool creates no topic whose znode is still there
                    (self.expected, self.commands) = (None, self.commands + 1);
                    return Ok(true);
                }
                (Some(it), _) => {
                    let value = unique_value();
                    self.tool.alter_config(&self.path("topics"), KEY, &value).await?;
                    self.expected = Some(Expected { value: Some(value), ..it });
                }
            }
            self.commands += 1;
            pause(one_of(&[1, 30, 300])).await;
        }
        Ok(true)
    }

    /// Returns false if the bridge was still busy with the znodes of an earlier topic of this name.
    async fn create(&mut self) -> Result<bool, String> {
        if random().is_multiple_of(4) {
            // a script repeats the deletion of the previous topic
            self.tool.create(&self.path("/admin/delete_topics"), "").await?;
        }
        let (value, replicas) = (unique_value(), self.place());
        self.tool.put_config(&self.path("topics"), KEY, &value).await?;
        let data = json!({"version": 1, "partitions": {"0": ids(&replicas)}}).to_string();
        let is_created = self.tool.create(&self.path("/brokers/topics"), &data).await?;
        let config = self.tool.zookeeper.server.json(&self.path("/config/topics"));
        if !is_created || config["config"][KEY] != value {
            return Ok(false);
        }
        self.placed.push(replicas);
        self.expected = Some(Expected { partitions: 1, value: Some(value) });
        // a deletion can follow only when the stale request is gone
        let path = self.path("/admin/delete_topics");
        until(|| match self.tool.zookeeper.server.exists(&path) {
            true => Err(format!("{path} is not removed")),
            false => Ok(true),
        })
        .await
    }

    async fn add_partition(&mut self, before: Expected) -> Result<(), String> {
        let (path, replicas) = (self.path("/brokers/topics"), self.place());
        let mut data = self.tool.zookeeper.server.json(&path);
        data["partitions"][before.partitions.to_string()] = json!(ids(&replicas));
        self.tool.set(&path, &data.to_string()).await?;
        self.placed.push(replicas);
        self.expected = Some(Expected { partitions: before.partitions + 1, ..before });
        Ok(())
    }

    /// Reassigns the last partition, unless another reassignment is pending.
    async fn reassign(&mut self, partitions: usize) -> Result<(), String> {
        let (partition, target) = (i32::try_from(partitions).unwrap_or(1) - 1, self.place());
        let listed = json!({"topic": self.name, "partition": partition, "replicas": ids(&target)});
        let data = json!({"version": 1, "partitions": [listed]}).to_string();
        if self.tool.create(REASSIGNMENT, &data).await? {
            self.moved = Some(Move { partition, target });
        }
        Ok(())
    }

    /// Asks for the preferred leader, which must lead afterwards unless a fault interferes.
    async fn elect(&mut self) -> Result<(), String> {
        let Tool { cluster, zookeeper } = self.tool;
        let partition = || newest_image(cluster).partition(&self.name, 0).cloned();
        let Some(before) = partition() else { return Ok(()) };
        let data = json!({"version": 1, "partitions": [{"topic": self.name, "partition": 0}]});
        if !self.tool.create(ELECTION, &data.to_string()).await? {
            return Ok(());
        }
        until(|| match zookeeper.server.json(ELECTION) == data {
            true => Err(format!("{ELECTION} is not removed")),
            false => Ok(()),
        })
        .await?;
        let preferred = before.replicas.first().copied();
        let is_certain =
            cluster.clients.is_fault_free && preferred.is_some_and(|id| before.isr.contains(&id));
        if is_certain && partition().map(|it| it.leader) != preferred {
            return Err(format!("the preferred leader of {}-0 is not elected", self.name));
        }
        self.commands += 1;
        Ok(())
    }

    /// Writes something that must have no effect.
    async fn write_invalid(&self) -> Result<(), String> {
        let (tool, invalid) = (self.tool, one_of(&INVALID));
        let assignment = self.path("/brokers/topics");
        let either = one_of(&[assignment.clone(), self.path("/config/topics")]);
        let unknown_broker = r#"{"version":1,"partitions":{"0":[77]}}"#;
        match (self.expected.is_some(), random() % 3) {
            (_, 0) => tool.create(one_of(&[REASSIGNMENT, ELECTION]), invalid).await.map(drop),
            (true, 1) => tool.set(&either, invalid).await.map(drop),
            (true, _) => tool.remove_all(&either).await,
            (false, _) => {
                tool.create(&assignment, one_of(&[invalid, unknown_broker])).await.map(drop)
            }
        }
    }

    /// Creates, deletes or configures the topic through the Kafka protocol. Returns whether that
    /// was acknowledged.
    async fn change_by_client(&mut self) -> bool {
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let (name, value) = (text(&self.name), unique_value());
        let timeout_ms = REQUEST_TIMEOUT.as_millis().try_into().unwrap_or(i32::MAX);
        let (code, partitions) = match &self.expected {
            None => {
                let config = CreatableTopicConfig::default().with_name(text(KEY));
                let topic = CreatableTopic::default()
                    .with_name(name.into())
                    .with_num_partitions(1)
                    .with_replication_factor(self.replication_factor().into())
                    .with_configs(vec![config.with_value(Some(text(&value)))]);
                let request = CreateTopicsRequest::default().with_topics(vec![topic]);
                let response = self.call(5, &request.with_timeout_ms(timeout_ms)).await;
                (response.and_then(|it| Some(it.topics.first()?.error_code)), Some(1))
            }
            Some(_) if self.moved.is_none() && random().is_multiple_of(2) => {
                let request = DeleteTopicsRequest::default().with_topic_names(vec![name.into()]);
                let response = self.call(5, &request.with_timeout_ms(timeout_ms)).await;
                (response.and_then(|it| Some(it.responses.first()?.error_code)), None)
            }
            Some(before) => {
                let config = AlterableConfig::default().with_name(text(KEY));
                let resource = AlterConfigsResource::default()
                    .with_resource_type(ResourceType::Topic.code())
                    .with_resource_name(name)
                    .with_configs(vec![config.with_value(Some(text(&value)))]);
                let request = AlterConfigsRequest::default().with_resources(vec![resource]);
                let response = self.call(2, &request).await;
                let code = response.and_then(|it| Some(it.responses.first()?.error_code));
                (code, Some(before.partitions))
            }
        };
        self.expected = partitions.map(|partitions| Expected { partitions, value: Some(value) });
        let Self { name, expected, .. } = &*self;
        self.tool.cluster.env.log(format!("a client makes {name} {expected:?}: error {code:?}"));
        code == Some(0)
    }

    /// Sends one request. There are no retries, because a delayed first attempt could undo a later
    /// command.
    async fn call<R: Request>(&self, version: i16, request: &R) -> Option<R::Response> {
        let cluster = self.tool.cluster;
        let running: Vec<_> = cluster.env.observer.borrow().running.keys().copied().collect();
        let brokers = cluster.brokers();
        let broker = one_of(if running.is_empty() { &brokers } else { &running });
        let host = address(broker);
        let call = async {
            let net = &cluster.clients.net;
            let connecting = Connection::connect(net, &host, CLIENT_PORT, "tool", REQUEST_TIMEOUT);
            connecting.await?.call(version, request, REQUEST_TIMEOUT).await
        };
        let response = timeout(REQUEST_TIMEOUT, call).await.ok()?.ok()?;
        // the checks do not see the metadata of a broker that serves before its start has returned
        cluster.env.observer.borrow().running.contains_key(&broker).then_some(response)
    }
}

fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}
