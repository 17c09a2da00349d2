//! Keeps the metadata's marks of damaged replicas in line with this broker's logs.

use ottla_metadata::{DamageMark, mark_damaged_replicas};
use ottla_wire::base::LeaderEpoch;

use super::RepairHandles;
use crate::controller::BrokerRequest;

impl RepairHandles {
    /// Marks the logs that await a repair. A starting broker does so before it registers, because
    /// its return to the ISR may complete a reassignment.
    pub(crate) async fn mark_damaged(&self) {
        let logs = self.storage.damaged().list().into_iter();
        let damaged = logs.filter(|(_, log)| log.awaits_repair());
        let marks = damaged.map(|(partition, _)| DamageMark { partition, is_damaged: true });
        self.propose(marks.collect()).await;
    }

    /// Clears the marks of the logs that no longer await a repair.
    pub(super) async fn clear_marks(&self) {
        let marked: Vec<_> = self.image.load().damaged_on(self.broker_id).collect();
        let damaged = self.storage.damaged();
        let mut marks = Vec::new();
        for partition in marked {
            // A log that is not open has no known damage either. Opening it publishes what it has.
            if !damaged.awaits_repair(&partition)
                && self.partitions.extent(&partition, LeaderEpoch::NONE).await.is_ok()
                && !damaged.awaits_repair(&partition)
            {
                marks.push(DamageMark { partition, is_damaged: false });
            }
        }
        self.propose(marks).await;
    }

    pub(super) fn has_marks(&self) -> bool {
        self.image.load().damaged_on(self.broker_id).next().is_some()
    }

    async fn propose(&self, marks: Vec<DamageMark>) {
        let has_news =
            !mark_damaged_replicas(&self.image.load(), self.broker_id, &marks).is_empty();
        if has_news {
            self.controller.request(BrokerRequest::MarkDamaged(marks)).await;
        }
    }
}
