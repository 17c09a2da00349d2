//! Writes znodes as Kafka's old tools do, and damages those that the bridge must restore.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{try_join_all, try_join3};
use ottla_bridge::{Ensemble, Op, ZkError};
use ottla_metadata::ConfigResource;
use ottla_runtime::{random, serial};
use ottla_wire::base::BrokerId;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::mirror::{newest_image, wait_for_znodes};
use super::{SESSION_TIMEOUT_MS, ZooKeeper, connect_string, one_of, pause, topics, until};
use crate::cluster::Cluster;
use crate::topics::TOPIC;

/// The number of topics that receive commands at the same time.
const TOPICS: usize = 2;
/// Data that no znode may hold.
pub(super) const INVALID: [&str; 4] = ["", "{", "[]", r#"{"version":1,"partitions":{"7":[1]}}"#];
/// Far more metadata records than lie between two commands while no broker fails.
const MAX_RECORDS_PER_COMMAND: i64 = 200;
const THROTTLE: &str = "leader.replication.throttled.rate";

/// Runs the tools until `end`, and then until their last commands have been checked.
///
/// # Errors
/// A violation that ends the run.
pub(crate) async fn run_tools(cluster: &Cluster, end: Instant) -> Result<(), String> {
    let Some(zookeeper) = &cluster.env.zookeeper else { return Ok(()) };
    wait_for_znodes(cluster, zookeeper).await?;
    let tool = Tool { cluster, zookeeper };
    let topics = try_join_all((0..TOPICS).map(|_| topics::run(tool, end)));
    let all = try_join3(topics, tool.damage_znodes(end), tool.configure_brokers(end));
    tokio::select! {
        biased;
        ended = all => ended.map(drop),
        violation = tool.watch_for_loop(), if cluster.clients.is_fault_free => Err(violation),
    }
}

/// Returns a value for a setting that no other command has, and that is too large to matter.
pub(super) fn unique_value() -> String {
    (1_000_000_000_000 + serial()).to_string()
}

/// A client of ZooKeeper. It writes over the network, but reads the server's tree directly.
#[derive(Clone, Copy)]
pub(super) struct Tool<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) zookeeper: &'a ZooKeeper,
}

impl Tool<'_> {
    /// Writes in a session of its own, once the server is up. Returns false after a conflict.
    async fn write(&self, ops: &[Op]) -> Result<bool, String> {
        let _up = self.zookeeper.uptime.read().await;
        let transport = Arc::new(self.cluster.clients.net.clone());
        let timeout = Duration::from_millis(SESSION_TIMEOUT_MS);
        let failed = |error| format!("a tool cannot write to ZooKeeper: {error}");
        let session = Ensemble::new(&connect_string(), timeout, transport).connect().await;
        let session = session.map_err(failed)?;
        let result = session.write(ops).await;
        self.zookeeper.written.notify_waiters();
        session.close().await;
        match result {
            Err(ZkError::Conflict) => Ok(false),
            result => result.map(|()| true).map_err(failed),
        }
    }

    /// Creates a znode; returns false if it exists.
    pub(super) async fn create(&self, path: &str, data: &str) -> Result<bool, String> {
        let is_created = self.write(&[Op::create(path, data)]).await?;
        if is_created {
            self.cluster.env.log(format!("create {path} {data}"));
        }
        Ok(is_created)
    }

    /// Sets a znode's data, whatever its version; returns false if it is missing.
    pub(super) async fn set(&self, path: &str, data: &str) -> Result<bool, String> {
        let op = Op::Set { path: path.to_owned(), data: data.to_owned(), version: -1 };
        let is_set = self.write(&[op]).await?;
        if is_set {
            self.cluster.env.log(format!("set {path} {data}"));
        }
        Ok(is_set)
    }

    /// Sets one key as the only setting of an entity, such as `topics/orders`.
    pub(super) async fn put_config(
        &self,
        entity: &str,
        key: &str,
        value: &str,
    ) -> Result<(), String> {
        let path = format!("/config/{entity}");
        let data = json!({"version": 1, "config": {key: value}}).to_string();
        // the bridge may create the znode between the first two attempts
        let is_written = self.set(&path, &data).await?
            || self.create(&path, &data).await?
            || self.set(&path, &data).await?;
        is_written.then_some(()).ok_or_else(|| format!("a tool cannot write {path}"))
    }

    /// Like [`Self::put_config`], followed by a notification.
    pub(super) async fn alter_config(
        &self,
        entity: &str,
        key: &str,
        value: &str,
    ) -> Result<(), String> {
        self.put_config(entity, key, value).await?;
        let path = format!("/config/changes/config_change_{:010}", serial());
        let data = json!({"version": 2, "entity_path": entity}).to_string();
        self.write(&[Op::create(&path, data)]).await.map(drop)
    }

    /// Removes a znode and all below it, unless they change meanwhile.
    pub(super) async fn remove_all(&self, path: &str) -> Result<(), String> {
        let (mut paths, mut listed) = (vec![path.to_owned()], 0);
        while let Some(parent) = paths.get(listed).cloned() {
            let children = self.zookeeper.server.children(&parent);
            paths.extend(children.iter().map(|name| format!("{parent}/{name}")));
            listed += 1;
        }
        let ops: Vec<_> =
            paths.into_iter().rev().map(|path| Op::Delete { path, version: -1 }).collect();
        if self.write(&ops).await? {
            self.cluster.env.log(format!("remove {path}"));
        }
        Ok(())
    }

    /// Removes and overwrites the znodes of the brokers and of the plain topic, whose clients would
    /// notice a loss. The topic and its settings must stay as they are.
    async fn damage_znodes(self, end: Instant) -> Result<(), String> {
        let state = || {
            let image = newest_image(self.cluster);
            let topic = image.topic(TOPIC).map(|it| (it.id, it.partitions.len()));
            (topic, image.topic_config(TOPIC).get("segment.ms").cloned())
        };
        let before = state();
        while Instant::now() < end {
            pause(6_000).await;
            let broker = one_of(&self.cluster.brokers());
            let path = one_of(&[
                format!("/brokers/topics/{TOPIC}"),
                format!("/brokers/topics/{TOPIC}/partitions/0/state"),
                format!("/config/topics/{TOPIC}"),
                format!("/ottla_bridge/topics/{TOPIC}"),
                format!("/brokers/ids/{broker}"),
                "/controller".to_owned(),
                "/controller_epoch".to_owned(),
            ]);
            match random().is_multiple_of(2) {
                true => self.remove_all(&path).await?,
                false => drop(self.set(&path, one_of(&INVALID)).await?),
            }
            if state() != before {
                return Err(format!(
                    "damaged znodes changed {TOPIC}: {before:?}, then {:?}",
                    state()
                ));
            }
        }
        Ok(())
    }

    /// Returns when the metadata keeps growing although no command completes. Otherwise a bridge
    /// that repeats one command would be noticed only after a long and costly timeout.
    async fn watch_for_loop(self) -> String {
        let offset = || newest_image(self.cluster).offset().0;
        let (mut commands, mut start) = (self.zookeeper.commands.get(), offset());
        while offset() - start <= MAX_RECORDS_PER_COMMAND {
            sleep(Duration::from_millis(500)).await;
            if commands != self.zookeeper.commands.get() {
                (commands, start) = (self.zookeeper.commands.get(), offset());
            }
        }
        "the bridge writes metadata in a loop".to_owned()
    }

    /// Sets throttles, and checks that each takes effect.
    async fn configure_brokers(self, end: Instant) -> Result<(), String> {
        while Instant::now() < end {
            pause(10_000).await;
            let _pending = self.zookeeper.tools.read().await;
            let (broker, value) = (one_of(&self.cluster.brokers()), unique_value());
            self.alter_config(&format!("brokers/{broker}"), THROTTLE, &value).await?;
            let resource = ConfigResource::broker(BrokerId(broker.into()));
            until(|| {
                let image = newest_image(self.cluster);
                let is_set =
                    image.config(&resource).is_some_and(|it| it.get(THROTTLE) == Some(&value));
                is_set.then_some(()).ok_or_else(|| format!("broker {broker} never gets {value}"))
            })
            .await?;
            self.zookeeper.commands.update(|count| count + 1);
        }
        Ok(())
    }
}
