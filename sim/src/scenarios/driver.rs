//! The steps that scenarios are made of: writes, faults, and waits for conditions.

use std::cell::Cell;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use ottla_client::admin::{ConfigChange, ResourceKind};
use ottla_client::{NewRecord, Producer, ProducerConfig};
use ottla_metadata::{MetadataImage, PartitionImage};
use ottla_wire::base::{BrokerId, TopicPartition};
use tokio::time::{Instant, sleep};

use super::{Step, Stop};
use crate::check::history::RecordId;
use crate::check::losses::Loss;
use crate::check::observer::machine_of;
use crate::check::recovery;
use crate::cluster::Cluster;
use crate::disk::{Batches, ROOT, SimDisk};
use crate::environment::Environment;
use crate::machine::Shutdown;
use crate::net::HostId;
use crate::topics::TOPIC;

/// How long a condition may take to come true.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
/// Long enough for a few round trips and disk calls, and shorter than every timeout of a broker.
pub(super) const MOMENT: Duration = Duration::from_millis(100);

pub(super) fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Waits for a condition that a working cluster is certain to reach. The first polls are frequent,
/// so that a fault can follow a write at once.
pub(super) async fn until(what: &str, mut is_met: impl FnMut() -> bool) -> Step {
    let begun = Instant::now();
    while !is_met() {
        if begun.elapsed() > TIMEOUT {
            return Err(Stop::Violation(format!("timed out waiting until {what}")));
        }
        sleep(Duration::from_millis(1) + begun.elapsed() / 50).await;
    }
    Ok(())
}

/// A started cluster with its topics, and an idempotent `acks=all` producer.
pub(super) struct Driver<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) env: &'a Environment,
    /// The partition of the plain topic that [`Self::write`] writes to.
    pub(super) partition: TopicPartition,
    producer: Producer,
    /// The number of records sent to `partition`.
    sent: Cell<u32>,
}

impl<'a> Driver<'a> {
    pub(super) async fn start(cluster: &'a Cluster) -> Step<Self> {
        cluster.clients.create_topics().await?;
        let mut config = ProducerConfig::new(&cluster.clients.bootstrap);
        config.client = cluster.clients.config("scenario");
        config.batching.delivery_timeout_ms = 30_000;
        Ok(Self {
            cluster,
            env: &cluster.env,
            partition: TopicPartition::new(TOPIC, 0),
            producer: Producer::start(config).map_err(text)?,
            sent: Cell::new(0),
        })
    }

    /// Waits until the cluster is healthy. No fault lingers, so it gets less time than in a run
    /// with random faults.
    pub(super) async fn finish(&self) -> Step {
        self.cluster.clients.done.set(true);
        let deadline = Instant::now() + TIMEOUT;
        while self.env.topology.is_cluster()
            && let Err(why) = recovery::check(self.cluster)
        {
            if Instant::now() > deadline {
                return Err(Stop::Violation(format!("the cluster does not recover: {why}")));
            }
            sleep(MOMENT * 2).await;
        }
        Ok(())
    }

    /// Sends a record, and returns its offset once it is acknowledged; -1 if a retry lacks it.
    pub(super) async fn produce(&self, record: NewRecord) -> Step<i64> {
        let delivery = self.producer.send(record).await.map_err(text)?;
        Ok(delivery.await.map_err(text)?.offset.0)
    }

    /// Produces the next record of the plain topic, and enters it in the history.
    pub(super) async fn write(&self) -> Step<i64> {
        self.sent.set(self.sent.get() + 1);
        let id = RecordId { producer: 1, number: self.sent.get() };
        let index = self.partition.partition;
        let record = NewRecord { partition: Some(index), ..NewRecord::new(TOPIC, id.value()) };
        let offset = self.produce(record).await?;
        self.env.history.borrow_mut().acknowledge(id, index, (offset >= 0).then_some(offset));
        Ok(offset)
    }

    /// Writes `count` batches of one record each.
    pub(super) async fn write_batches(&self, count: usize) -> Step {
        for _ in 0..count {
            self.write().await?;
        }
        Ok(())
    }

    /// Changes one setting of a topic.
    pub(super) async fn configure(&self, topic: &str, key: &str, value: &str) -> Step {
        let change = [ConfigChange::Set(key.to_owned(), value.to_owned())];
        let altered =
            self.cluster.admin()?.alter_configs(ResourceKind::Topic, topic, &change).await;
        Ok(altered.map_err(text)?.map_err(text)?)
    }

    /// The newest metadata of any node.
    pub(super) fn image(&self) -> Arc<MetadataImage> {
        let mut observer = self.env.observer.borrow_mut();
        observer.refresh();
        Arc::clone(&observer.image)
    }

    pub(super) fn state(&self, partition: &TopicPartition) -> PartitionImage {
        self.image().partition(&partition.topic, partition.partition).expect("it exists").clone()
    }

    pub(super) fn leader(&self, partition: &TopicPartition) -> Option<HostId> {
        machine_of(self.state(partition).leader)
    }

    /// The leader of a partition, and then its followers in the order in which they are elected.
    pub(super) fn replicas(&self, partition: &TopicPartition) -> [HostId; 3] {
        let mut state = self.state(partition);
        state.replicas.sort_by_key(|id| *id != state.leader);
        [0, 1, 2].map(|index| machine_of(state.replicas[index]).expect("a machine"))
    }

    pub(super) fn disk(&self, node: HostId) -> SimDisk {
        self.env.observer.borrow().disks[&node].clone()
    }

    /// Whether the log of `node` has a batch that starts at `offset`.
    pub(super) fn has_batch(&self, node: HostId, partition: &TopicPartition, offset: i64) -> bool {
        self.disk(node).batches(partition).contains_key(&offset)
    }

    /// The batches of a replica that would survive any power loss.
    pub(super) fn synced(&self, node: HostId, partition: &TopicPartition) -> Batches {
        self.disk(node).after_power_loss().batches(partition)
    }

    /// The offset that the checkpoint file `name` on `node` has for [`Self::partition`].
    pub(super) fn checkpoint(&self, node: HostId, name: &str) -> Option<i64> {
        let disk = self.disk(node);
        let file = disk.log_dirs(&self.partition).next()?.with_file_name(name);
        let content = String::from_utf8(disk.content(&file).ok()?).ok()?;
        let prefix = format!("{TOPIC} {} ", self.partition.partition);
        content.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
    }

    /// Holds back what `from` sends to each of `to` for `duration`; zero lifts that for new data.
    pub(super) fn block(&self, from: HostId, to: &[HostId], duration: Duration) {
        self.env.log(format!("block the traffic from {from} to {to:?} for {duration:?}"));
        self.env.disturb();
        for to in to {
            self.env.net.links.block(from, *to, Instant::now() + duration);
        }
    }

    pub(super) async fn shut_down(&self, node: HostId, how: Shutdown) {
        self.env.log(format!("shut down node {node}: {how:?}"));
        self.cluster.hold(node).await.shut_down(how).await;
    }

    /// Shuts a broker down, and waits until the cluster has fenced it.
    pub(super) async fn fence(&self, broker: HostId, how: Shutdown) -> Step {
        self.shut_down(broker, how).await;
        until("the broker is fenced", || !self.is_alive(broker)).await
    }

    pub(super) fn is_alive(&self, broker: HostId) -> bool {
        self.image().is_alive(BrokerId(broker.into()))
    }

    /// Starts nodes at the same time.
    pub(super) async fn boot(&self, nodes: &[HostId]) -> Step {
        self.env.log(format!("start nodes {nodes:?}"));
        try_join_all(nodes.iter().map(async |id| self.cluster.hold(*id).await.boot().await))
            .await?;
        Ok(())
    }

    /// Replaces all files of a stopped node with copies of those in `backup`.
    pub(super) async fn restore(&self, node: HostId, backup: &SimDisk) -> Step {
        self.env.log(format!("replace the files of node {node}"));
        let mut machine = self.cluster.hold(node).await;
        machine.change_files(Loss::Files, |disk| disk.replace_dir(Path::new(ROOT), backup))?;
        machine.copy_files();
        Ok(())
    }

    /// Turns the kill of `node` into a power loss, into a remount for [`Loss::Tail`], or into a
    /// change of its segments for [`Loss::Files`]. It takes just those batches at `offsets` that
    /// were not fsynced. Returns whether there were any.
    pub(super) async fn lose_unsynced(
        &self,
        node: HostId,
        loss: Loss,
        partition: &TopicPartition,
        offsets: impl RangeBounds<i64>,
    ) -> Step<bool> {
        let synced = self.synced(node, partition);
        let is_lost = |base: &i64| offsets.contains(base) && !synced.contains_key(base);
        let lost: Vec<_> = self.disk(node).batches(partition).into_keys().filter(is_lost).collect();
        self.env.log(format!("node {node} loses the batches at {lost:?} of {partition}"));
        let mut machine = self.cluster.hold(node).await;
        machine.change_files(loss, |disk| erase(disk, partition, &lost))?;
        match loss {
            Loss::Tail => machine.remount(),
            Loss::Power => machine.reboot(),
            Loss::Files => {}
        }
        Ok(!lost.is_empty())
    }
}

/// Replaces the batches at `bases` with zeros, or cuts them off if they end their segment.
fn erase(disk: &SimDisk, partition: &TopicPartition, bases: &[i64]) -> std::io::Result<()> {
    for file in disk.segment_files(partition) {
        let mut content = Vec::new();
        let mut position = 0;
        for (base, batch) in file.batches() {
            if !bases.contains(&base) {
                content.resize(position, 0);
                content.extend_from_slice(&batch);
            }
            position += batch.len();
        }
        disk.take(&file.path)?;
        disk.restore(&file.path, &content)?;
    }
    Ok(())
}
