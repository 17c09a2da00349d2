//! The consumer group of the `records` workload.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::consumer::{OffsetAndMetadata, Offsets};
use ottla_client::{
    Consumer, ConsumerConfig, MembershipConfig, Offset, ResetPolicy, TopicPartition,
};
use tokio::time::Instant;

use super::{Clients, text};
use crate::check::history::Partition;
use crate::topics::TOPIC;

pub(crate) const GROUP: &str = "g";

impl Clients {
    /// Consumes as a group member and commits the consumed offsets until the run ends.
    ///
    /// # Errors
    /// The consumer cannot be started.
    pub(crate) async fn consume_in_group(self, member: u32) -> Result<(), String> {
        let mut config = ConsumerConfig::new(&self.bootstrap);
        config.client = self.config(&format!("member-{member}"));
        config.fetching.reset = ResetPolicy::Earliest;
        config.group = Some(MembershipConfig::new(GROUP));
        config.auto_commit = None;
        let consumer = Consumer::start(config).map_err(text)?;
        consumer.subscribe(&[TOPIC]).map_err(text)?;
        let begun = Instant::now();
        while !self.done.get() {
            let Ok(records) = consumer.poll(Duration::from_millis(500)).await else {
                // seek, so that records that failed to be read are fetched again
                for partition in consumer.assignment() {
                    if let Ok(at) = consumer.position(&partition).await {
                        consumer.seek(&partition, at).map_err(text)?;
                    }
                }
                continue;
            };
            self.observe(&records);
            let mut offsets = Offsets::new();
            for record in &records {
                let partition = TopicPartition::new(record.topic.clone(), record.partition);
                let next = Offset(record.offset.0 + 1);
                offsets.insert(partition, OffsetAndMetadata::at(next));
            }
            if offsets.is_empty() {
                continue;
            }
            let stored = consumer.commit_offsets(offsets.clone()).await;
            let mut history = self.env.history.borrow_mut();
            match stored {
                Ok(()) => {
                    for (partition, committed) in offsets {
                        history.commit(partition.partition, committed.offset.0);
                    }
                }
                // without faults a commit must not fail, except in the first seconds, when joining
                // members cause rebalances
                Err(error) if self.is_fault_free && begun.elapsed() > Duration::from_secs(10) => {
                    history.add_violation(format!(
                        "offset commit failed in a run without faults: {error}"
                    ));
                }
                Err(_) => {}
            }
        }
        consumer.close().await;
        Ok(())
    }

    /// Checks the group's fetched offsets against the commits acknowledged before the fetch.
    pub(super) fn check_committed(
        &self,
        now: &BTreeMap<TopicPartition, Offset>,
        before: &BTreeMap<Partition, i64>,
    ) {
        for (partition, stored) in before {
            let known = now.get(&TopicPartition::new(TOPIC, *partition));
            self.env.history.borrow_mut().check_committed(
                *partition,
                known.map_or(0, |at| at.0),
                *stored,
            );
        }
    }
}
