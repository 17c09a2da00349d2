//! The topic of an incident. It has one partition, whose replicas the incident chooses, and it is
//! deleted afterwards, so that no other check has to excuse what was done to it.

use std::time::Duration;

use kafka_protocol::messages::ProduceRequest;
use ottla_client::admin::NewTopic;
use ottla_metadata::MetadataImage;
use ottla_wire::base::TopicPartition;

use super::{DEADLINE, ensure, retry};
use crate::check::availability::{current_image, wait_until};
use crate::check::observer::{describe, machine_of};
use crate::disk::SimDisk;
use crate::net::HostId;
use crate::operator::requests::{VERSION, fetch_request, produce_request};
use crate::operator::{Done, Operator};
use crate::run_config::MIN_ISR;
use crate::topics::with_settings;

pub(super) const PROBE: &str = "probe";
/// The `acks` of a write that waits for the ISR.
pub(super) const ALL: i16 = -1;
/// How long one attempt at a write waits for the ISR.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn probe() -> TopicPartition {
    TopicPartition::new(PROBE, 0)
}

impl Operator<'_> {
    /// Picks `count` running brokers.
    pub(super) fn pick_brokers(&mut self, count: usize) -> Vec<HostId> {
        let mut brokers = self.shuffled(self.cluster.brokers());
        brokers.retain(|id| self.is_running(*id));
        brokers.truncate(count);
        brokers
    }

    /// Picks `first` and up to two other running brokers.
    pub(super) fn pick_replicas(&mut self, first: HostId) -> Vec<HostId> {
        let others = self.pick_brokers(3).into_iter().filter(|id| *id != first);
        [first].into_iter().chain(others).take(3).collect()
    }

    pub(super) fn is_running(&self, node: HostId) -> bool {
        self.env.observer.borrow().running.contains_key(&node)
    }

    pub(super) fn disk(&self, node: HostId) -> SimDisk {
        self.env.observer.borrow().disks[&node].clone()
    }

    /// Creates the topic. It keeps all records, unless `settings` say otherwise.
    pub(super) async fn create_probe(
        &self,
        replicas: &[HostId],
        settings: &[(&str, &str)],
    ) -> Done {
        let copies = MIN_ISR.min(replicas.len()).to_string();
        let defaults = [
            ("min.insync.replicas", &*copies),
            ("retention.bytes", "-1"),
            ("segment.ms", "604800000"),
        ];
        let mut topic = with_settings(with_settings(NewTopic::new(PROBE, 1), &defaults), settings);
        topic.assignments = vec![replicas.iter().map(|id| i32::from(*id)).collect()];
        self.env.log(format!("create {PROBE} on {replicas:?}"));
        retry(async || {
            let admin = self.cluster.admin()?;
            let result = admin.create_topics(std::slice::from_ref(&topic), false).await;
            ensure(self.has_probe(), || format!("no topic can be created: {result:?}"))
        })
        .await
    }

    pub(super) async fn delete_probe(&self) -> Done {
        if !self.has_probe() {
            return Ok(());
        }
        retry(async || {
            let result = self.cluster.admin()?.delete_topics(&[PROBE]).await;
            ensure(!self.has_probe(), || format!("{PROBE} cannot be deleted: {result:?}"))
        })
        .await
    }

    /// Asks the metadata, which also shows the result of a request that got no response.
    fn has_probe(&self) -> bool {
        current_image(self.cluster).topic(PROBE).is_some()
    }

    pub(super) fn probe_leader(&self) -> Option<HostId> {
        machine_of(current_image(self.cluster).partition(PROBE, 0)?.leader)
    }

    /// Waits until the partition has a leader, and `count` replicas in its ISR.
    pub(super) async fn await_probe_isr(&self, count: usize) -> Done {
        let is_met = |image: &MetadataImage| match image.partition(PROBE, 0) {
            Some(it) if it.has_leader() && it.isr.len() == count => Ok(()),
            it => Err(format!("the ISR does not get {count} members: {:?}", it.map(describe))),
        };
        wait_until(self.cluster, DEADLINE, is_met).await
    }

    /// Writes a record with `acks=all`, and returns its offset. A retry may write it twice.
    pub(super) async fn write(&self, key: &str, value: &[u8]) -> Result<i64, String> {
        let request = produce_request(&probe(), Some(key.as_bytes()), value).with_acks(ALL);
        let written = retry(async || self.produce(request.clone(), ATTEMPT_TIMEOUT).await).await;
        written.map_err(|why| format!("{PROBE} takes no write: {why}"))
    }

    /// Returns how many bytes one fetch from `offset` gets, which must be some.
    pub(super) async fn fetch(
        &self,
        leader: HostId,
        offset: i64,
        max_bytes: usize,
    ) -> Result<usize, String> {
        let request = fetch_request(&probe(), offset, max_bytes.try_into().unwrap_or(i32::MAX));
        let response = self.call(leader, VERSION, &request, DEADLINE).await;
        let partitions = response.into_iter().flat_map(|it| it.responses).map(|it| it.partitions);
        let records = partitions.flatten().find_map(|it| it.records).filter(|it| !it.is_empty());
        Ok(records.ok_or_else(|| format!("a fetch from offset {offset} gets nothing"))?.len())
    }

    /// Sends `request` to the leader once, which may take `limit` for it.
    pub(super) async fn produce(
        &self,
        request: ProduceRequest,
        limit: Duration,
    ) -> Result<i64, String> {
        let leader = self.probe_leader().ok_or("it has no leader")?;
        let request = request.with_timeout_ms(limit.as_millis().try_into().unwrap_or(i32::MAX));
        let response = self.call(leader, VERSION, &request, 2 * limit).await;
        let topics = response.into_iter().flat_map(|it| it.responses);
        match topics.flat_map(|it| it.partition_responses).next() {
            Some(it) if it.error_code == 0 => Ok(it.base_offset),
            Some(it) => Err(format!("broker {leader} responds with error {}", it.error_code)),
            None => Err(format!("broker {leader} does not respond")),
        }
    }
}
