//! Checks the topics of the `administration` workload, whose names are used again and again.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_wire::base::{TopicId, TopicPartition};
use ottla_wire::record::BatchHeader;
use tokio::time::{Instant, sleep};

use super::observer::machine_of;
use crate::disk::{SegmentFile, SimDisk};
use crate::environment::Environment;
use crate::net::HostId;

/// How long a replica may seem to lack a record, as while its directory is renamed.
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// One topic, from its creation to its deletion. Only its first partition gets records.
#[derive(Clone, Debug)]
pub(crate) struct TenantTopic {
    pub(crate) id: TopicId,
    pub(crate) partition: TopicPartition,
    /// The number of replicas that an acknowledged record is promised.
    pub(crate) copies: usize,
    /// The length of the observer's list of disk losses before the topic was created.
    pub(crate) earlier_losses: usize,
    /// The number of unclean elections before the topic first allowed them.
    pub(crate) earlier_unclean_elections: Option<u64>,
    /// The values that were acknowledged and that nothing may have deleted, by offset.
    pub(crate) required: BTreeMap<i64, Bytes>,
}

impl TenantTopic {
    /// The nodes whose disks have lost data during the topic's life, once for each loss.
    pub(crate) fn losses(&self, env: &Environment) -> Vec<HostId> {
        env.observer.borrow().disk_losses[self.earlier_losses..].to_vec()
    }

    /// Whether an unclean election, which the controller has reported, may have lost records.
    fn had_unclean_election(&self, env: &Environment) -> bool {
        let earlier = self.earlier_unclean_elections;
        earlier.is_some_and(|earlier| env.observer.borrow_mut().unclean_elections() > earlier)
    }

    /// Whether nothing has happened that may remove an acknowledged record from a replica.
    pub(crate) fn is_intact(&self, env: &Environment) -> bool {
        self.losses(env).is_empty() && !self.had_unclean_election(env)
    }

    /// Reports a violation unless each ISR member soon has all required records on its disk.
    pub(crate) async fn verify(&self, env: &Environment) {
        let deadline = Instant::now() + TIMEOUT;
        while let Err(why) = self.check(env) {
            if Instant::now() >= deadline {
                return env.add_violation(format!("{} ({}): {why}", self.partition, self.id));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn check(&self, env: &Environment) -> Result<(), String> {
        let losses = self.losses(env);
        if losses.len() >= self.copies || self.had_unclean_election(env) {
            return Ok(());
        }
        let mut observer = env.observer.borrow_mut();
        observer.refresh();
        let topic = observer.image.topic_by_id(self.id).ok_or("the topic is gone")?;
        let isr = topic.partitions.first().into_iter().flat_map(|it| &it.isr);
        for node in isr.filter_map(|id| machine_of(*id)).filter(|id| !losses.contains(id)) {
            let Some(disk) = observer.disks.get(&node) else { continue };
            if let Some(offset) = self.first_missing(disk) {
                return Err(format!("the record at {offset} is lost on ISR member {node}"));
            }
            let set_aside = disk.log_files(&self.partition, |it| it.starts_with(".aside"));
            if let Some(file) = set_aside.iter().find(|file| self.has_acknowledged(file, disk))
                && !env.config.damages_files
            {
                return Err(format!("node {node} has set {} aside", file.path.display()));
            }
        }
        Ok(())
    }

    /// Whether `file` has a batch that was acknowledged. A replica whose high watermark may lag
    /// also sets an uncommitted tail aside, and a later leader may have acknowledged its retry.
    fn has_acknowledged(&self, file: &SegmentFile, disk: &SimDisk) -> bool {
        let log = disk.batches(&self.partition);
        let epoch = |batch: &[u8]| Some(BatchHeader::parse(batch).ok()?.partition_leader_epoch);
        file.batches().iter().any(|(offset, batch)| {
            self.required.get(offset).is_some_and(|value| holds(batch, value))
                && log.get(offset).is_none_or(|it| epoch(it) == epoch(batch))
        })
    }

    fn first_missing(&self, disk: &SimDisk) -> Option<i64> {
        let batches = disk.batches(&self.partition);
        // the retry of an expired producer may repeat a record, and compaction keeps the later one
        let mut required = self.required.iter();
        let missing = required
            .find(|(offset, value)| !batches.range(*offset..).any(|(_, it)| holds(it, value)));
        missing.map(|(offset, _)| *offset)
    }
}

fn holds(bytes: &[u8], value: &[u8]) -> bool {
    bytes.windows(value.len()).any(|it| it == value)
}
