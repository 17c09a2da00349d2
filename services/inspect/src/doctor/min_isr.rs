//! Compares `min.insync.replicas` with a replication factor, for a config file and for live topics.

use ottla_log::storage::check::Severity;

use super::report::Section;
use crate::counted;

/// A replication factor and the `min.insync.replicas` that applies with it.
#[derive(Clone, Copy, Debug)]
pub struct Replication {
    /// The replication factor.
    pub replicas: usize,
    /// The configured minimum.
    pub min_isr: usize,
}

impl Replication {
    /// The ISR size below which brokers reject writes with acks=all. As in Kafka, it is never more
    /// than the replication factor.
    pub fn effective_min_isr(self) -> usize {
        self.min_isr.min(self.replicas)
    }

    /// Notes that the topics at `place` have too few replicas for the configured minimum.
    pub fn note_if_capped(self, place: &str, section: &mut Section) {
        if self.min_isr > self.replicas {
            let (min_isr, replicas) = (self.min_isr, counted(self.replicas, "replica"));
            let what = format!(
                "min.insync.replicas={min_isr} is capped at {replicas}: writes with acks=all are \
                 acknowledged with fewer copies than it asks for"
            );
            section.add(Severity::Note, place, what, "raise the replication factor to get them");
        }
    }
}
