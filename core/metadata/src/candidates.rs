//! Ranks replicas for an election in which none is known to have all committed records.
//!
//! A replica had every committed record until it left the ISR, so the one that left last lacks the
//! fewest. The image derives that order from the ISR changes it applies, as [`IsrExit`]s.
//!
//! [`IsrExit`]: super::record::IsrExit

use ottla_wire::base::BrokerId;
use uuid::Uuid;

use super::partition_ref::PartitionRef;

/// What the metadata shows about the log of a replica, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// Its broker is unregistered, or no longer has the log directory that held the log.
    Lost,
    /// A reassignment is still copying it for the first time.
    Adding,
    /// It is not known to have been in the ISR.
    Unknown,
    /// It was in the ISR until this partition epoch.
    InSyncUntil(i32),
    /// It is in the ISR or the ELR.
    Complete,
}

impl PartitionRef<'_> {
    fn evidence(&self, replica: BrokerId) -> Evidence {
        let exit = self.isr_exits.iter().find(|exit| exit.replica == replica);
        let directory = exit.map_or_else(|| self.directory_of(replica), |exit| exit.directory);
        let has_directory =
            |dirs: &[Uuid]| directory.is_nil() || dirs.is_empty() || dirs.contains(&directory);
        if !self.image.broker(replica).is_some_and(|broker| has_directory(&broker.log_dirs)) {
            Evidence::Lost
        } else if self.complete_replicas().any(|id| id == replica) {
            Evidence::Complete
        } else if let Some(exit) = exit {
            Evidence::InSyncUntil(exit.partition_epoch)
        } else if self.adding_replicas.contains(&replica) {
            Evidence::Adding
        } else {
            Evidence::Unknown
        }
    }

    /// The replicas with the best evidence among those that pass `filter`, in assignment order.
    pub(super) fn best_replicas(&self, filter: impl Fn(BrokerId) -> bool) -> Vec<BrokerId> {
        let candidates = || self.replicas.iter().copied().filter(|id| filter(*id));
        let best = candidates().map(|id| self.evidence(id)).max();
        candidates().filter(|id| Some(self.evidence(*id)) == best).collect()
    }

    /// The winner of an unclean election: the best live replica that is not `excluded`.
    pub(super) fn best_live_replica(&self, excluded: &[BrokerId]) -> Option<BrokerId> {
        self.best_replicas(|id| self.image.is_alive(id) && !excluded.contains(&id)).first().copied()
    }
}

#[cfg(test)]
#[path = "candidates_tests.rs"]
mod tests;
