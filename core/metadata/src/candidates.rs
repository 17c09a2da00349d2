//! Which replicas may lead, and their rank by the metadata alone, for an election that cannot wait
//! for their log reports.
//!
//! A replica had every committed record until it left the ISR, so the replica that left last lacks
//! the fewest. The metadata image records when each replica left, as an [`IsrExit`], while it
//! applies ISR changes.

use ottla_wire::base::BrokerId;
use uuid::Uuid;

use super::partition_ref::PartitionRef;
use super::record::IsrExit;

/// What the metadata shows about the log of a replica, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    /// The replica's broker is unregistered, or no longer has the log directory that held the
    /// replica.
    Lost,
    /// A reassignment is adding the replica, and it has not caught up yet.
    Adding,
    /// The replica is not known to have ever been in the ISR.
    Unknown,
    /// The replica was in the ISR until this partition epoch.
    InSyncUntil(i32),
    /// The replica is in the ISR or the ELR, so it has all committed records.
    Complete,
}

impl PartitionRef<'_> {
    /// Whether the replica's broker is unfenced and its log directory is online. No other replica
    /// may lead or join the ISR.
    pub(super) fn is_online(&self, replica: BrokerId) -> bool {
        let directory = self.directory_of(replica);
        self.image.broker(replica).is_some_and(|broker| {
            let dirs = &broker.log_dirs;
            !broker.fenced && (directory.is_nil() || dirs.is_empty() || dirs.contains(&directory))
        })
    }

    /// Whether `replica` can take over at once, with all committed records.
    pub(super) fn is_in_sync_and_online(&self, replica: BrokerId) -> bool {
        self.isr.contains(&replica) && self.is_online(replica)
    }

    pub(super) fn isr_exit(&self, replica: BrokerId) -> Option<IsrExit> {
        self.isr_exits.iter().copied().find(|exit| exit.replica == replica)
    }

    pub(super) fn evidence(&self, replica: BrokerId) -> Evidence {
        let exit = self.isr_exit(replica);
        let directory = exit.map_or_else(|| self.directory_of(replica), |exit| exit.directory);
        let has_directory =
            |dirs: &[Uuid]| directory.is_nil() || dirs.is_empty() || dirs.contains(&directory);
        if !self.image.broker(replica).is_some_and(|broker| has_directory(&broker.log_dirs)) {
            Evidence::Lost
        } else if self.complete_replicas().any(|id| id == replica) && !self.is_merged_by(replica) {
            Evidence::Complete
        } else if let Some(exit) = exit {
            Evidence::InSyncUntil(exit.partition_epoch)
        } else if self.adding_replicas.contains(&replica) {
            Evidence::Adding
        } else {
            Evidence::Unknown
        }
    }

    /// Of the replicas that pass `filter`, returns those likely to lack the fewest committed
    /// records (the highest `Evidence`), in assignment order.
    pub(super) fn best_replicas(&self, filter: impl Fn(BrokerId) -> bool) -> Vec<BrokerId> {
        let candidates = || self.replicas.iter().copied().filter(|id| filter(*id));
        let best = candidates().map(|id| self.evidence(id)).max();
        candidates().filter(|id| Some(self.evidence(*id)) == best).collect()
    }

    /// The winner of an unclean election: of the live replicas that are not `excluded`, the one
    /// with the most recent log or, until all have reported, the one likely to lack the fewest
    /// committed records.
    pub(super) fn best_live_replica(&self, excluded: &[BrokerId]) -> Option<BrokerId> {
        self.most_recent_available(excluded).first().copied().or_else(|| {
            let is_live = |id| self.is_available(id) && !excluded.contains(&id);
            self.best_replicas(is_live).first().copied()
        })
    }
}

#[cfg(test)]
#[path = "candidates_tests.rs"]
mod tests;
