//! Decides for how long the group offsets wait for a partition.
//!
//! They wait for a copy that is catching up. A partition that is stuck would keep them from being
//! copied at all, so after a while they go on without it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::base::TopicPartition;

use super::Offsets;
use super::ends::LocalOffsets;

/// For how long a partition must be stuck, while the source responds, before it is left out.
pub(crate) const STALL_MS: u64 = 10_000;

#[derive(Debug)]
struct Stall {
    stable: Option<i64>,
    since_ms: u64,
    lasted_ms: u64,
}

/// The copies whose last stable offsets are behind the source, and do not move.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    all: BTreeMap<TopicPartition, Stall>,
    /// Those whose fetchers report an error, or whose source does not respond.
    pub(crate) failing: BTreeSet<TopicPartition>,
}

impl Stalls {
    pub(crate) fn on_poll(
        &mut self,
        now_ms: u64,
        copies: &[TopicPartition],
        source: &Offsets,
        local: &LocalOffsets,
    ) {
        let before = std::mem::take(&mut self.all);
        for at in copies.iter().filter(|at| !has_reached(&local.stable, source, at)) {
            let stable = local.stable.get(at).copied();
            let unmoved = before.get(at).filter(|it| it.stable == stable);
            let since_ms = unmoved.map_or(now_ms, |it| it.since_ms);
            self.all.insert(at.clone(), Stall { stable, since_ms, lasted_ms: now_ms - since_ms });
        }
        let is_silent =
            |at: &&TopicPartition| !source.contains_key(*at) || !local.ends.contains_key(*at);
        self.failing = self.all.keys().filter(is_silent).cloned().collect();
    }

    pub(crate) fn lasted_ms(&self, partition: &TopicPartition) -> u64 {
        self.all.get(partition).map_or(0, |it| it.lasted_ms)
    }

    pub(crate) fn is_stuck(&self, partition: &TopicPartition) -> bool {
        self.lasted_ms(partition) >= STALL_MS
    }

    /// Whether offsets that were read before the `source` ends still wait for a partition.
    pub(crate) fn holds_up(
        &self,
        at: &TopicPartition,
        source: &Offsets,
        local: &LocalOffsets,
    ) -> bool {
        // Behind a hanging transaction, the records of other producers must still be copied.
        let cannot_advance = has_reached(&local.ends, source, at) || self.failing.contains(at);
        !(has_reached(&local.stable, source, at) || self.is_stuck(at) && cannot_advance)
    }
}

fn has_reached(local: &Offsets, source: &Offsets, at: &TopicPartition) -> bool {
    source.get(at).is_some_and(|end| local.get(at) >= Some(end))
}
