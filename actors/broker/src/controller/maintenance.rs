//! Metadata changes that the controller makes without a request, such as raising the metadata
//! level.

use std::time::Duration;

use actix::Context;
use ottla_metadata::{MetadataImage, MetadataRecord, upgrade_level};
use ottla_runtime::run_interval;
use ottla_wire::base::BrokerId;

use super::ControllerActor;
use super::outputs::Waiter;

/// How often the active controller checks whether a change is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl ControllerActor {
    /// Starts the periodic check. A standalone node needs none: its registration decides all.
    pub(super) fn start_maintenance(&mut self, ctx: &mut Context<Self>) {
        if self.cluster.is_some() {
            run_interval(ctx, CHECK_INTERVAL, Self::run_maintenance);
        }
    }

    fn run_maintenance(&mut self, ctx: &mut Context<Self>) {
        let leader = self.consensus.as_ref().and_then(|consensus| consensus.leader());
        if leader != Some(self.context.broker) {
            return;
        }
        let records = self.due_records(self.pipeline.tip());
        if !records.is_empty() {
            // If another entry wins the race, the next check decides again.
            self.submit(records, Waiter::new(|_| None), ctx);
        }
    }

    /// Appends the changes that become due through `records`, if they add or remove a node.
    pub(super) fn append_due_records(&self, records: &mut Vec<MetadataRecord>) {
        let changes_nodes = records.iter().any(|record| {
            matches!(
                record,
                MetadataRecord::RegisterBroker(_) | MetadataRecord::UnregisterBroker { .. }
            )
        });
        if changes_nodes && let Ok((image, _)) = self.pipeline.tip().apply(&*records) {
            records.extend(self.due_records(&image));
        }
    }

    fn due_records(&self, image: &MetadataImage) -> Vec<MetadataRecord> {
        let voters = self.quorum_voters().filter(|_| self.context.rules.auto_upgrades_level());
        voters.and_then(|voters| upgrade_level(image, &voters)).into_iter().collect()
    }

    /// The voters of the metadata quorum; `None` while this node does not know them.
    pub(super) fn quorum_voters(&self) -> Option<Vec<BrokerId>> {
        match &self.cluster {
            Some(cluster) => Some(cluster.voters()).filter(|voters| !voters.is_empty()),
            None => Some(vec![self.context.broker]),
        }
    }
}
