//! The decisions of garbage collection: when to write a checkpoint, how much history to give up,
//! and which packs to rewrite.

use std::collections::{BTreeMap, BTreeSet};

use crate::keys::CheckpointId;
use crate::{Catalog, Location, PACK_BYTES, PackId};

const HOUR_MS: i64 = 3_600_000;
/// The most commits after a checkpoint, which bounds the time to load a catalog.
const MAX_REPLAY: u64 = 1_000;
/// The most packs that are rewritten in one step.
const MAX_REPACKED: usize = 16;

/// How long the bucket's history is kept.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// How far back a restore must be possible, in milliseconds.
    pub duration_ms: i64,
    /// Whether restore points are being taken. If not, the newest one expires too.
    pub is_backup_enabled: bool,
}

impl Retention {
    /// Whether `catalog` should be written as the checkpoint after `last`.
    #[must_use]
    pub fn is_checkpoint_due(self, now_ms: i64, catalog: &Catalog, last: CheckpointId) -> bool {
        let interval_ms = HOUR_MS.min(self.duration_ms / 4).unsigned_abs();
        catalog.last_change > last.sequence
            && (now_ms.abs_diff(last.time_ms) >= interval_ms
                || catalog.sequence - last.sequence >= MAX_REPLAY)
    }

    /// The checkpoint to which the floor can be raised.
    #[must_use]
    pub fn next_floor(
        self,
        now_ms: i64,
        catalog: &Catalog,
        checkpoints: &BTreeSet<CheckpointId>,
    ) -> Option<CheckpointId> {
        // Without restore points, history only serves readers whose catalog is slightly behind.
        let limit_ms = if catalog.point.is_some() { i64::MAX } else { HOUR_MS };
        let cutoff_ms = now_ms.saturating_sub(self.duration_ms.min(limit_ms));
        let expired = checkpoints.iter().take_while(|it| it.time_ms <= cutoff_ms).last()?;
        // A restore to the cutoff uses the last point before it, however old that is.
        let keeps_point = self.is_backup_enabled && expired.point > 0;
        let highest = if keeps_point { expired.point } else { expired.sequence };
        // A claim brings back the packs of its restore point, which the catalogs in between may
        // no longer name.
        let is_abandoned = |sequence: u64| {
            catalog
                .timelines
                .iter()
                .any(|it| it.restored_point < sequence && sequence < it.sequence)
        };
        let allowed = catalog.floor + 1..=highest.min(catalog.sequence);
        let mut candidates = checkpoints.iter().copied();
        candidates.rfind(|it| allowed.contains(&it.sequence) && !is_abandoned(it.sequence))
    }
}

/// Chooses packs from before commit `before` that are less than half in use, about enough to fill a
/// new one. Returns the ranges in use of each.
#[must_use]
pub fn sparse_packs(catalog: &Catalog, before: u64) -> Vec<Vec<Location>> {
    let mut chosen = Vec::new();
    let mut total = 0;
    for (id, locations) in by_pack(catalog.locations().filter(|it| it.pack.sequence < before)) {
        let used: usize = locations.iter().map(|it| it.length as usize).sum();
        if catalog.packs.get(&id).is_some_and(|size| 2 * used < *size as usize) {
            chosen.push(locations);
            total += used;
        }
        if total >= PACK_BYTES / 2 || chosen.len() == MAX_REPACKED {
            break;
        }
    }
    chosen
}

/// Groups ranges by their pack.
pub fn by_pack(locations: impl Iterator<Item = Location>) -> BTreeMap<PackId, Vec<Location>> {
    let mut packs: BTreeMap<PackId, Vec<Location>> = BTreeMap::new();
    for location in locations {
        packs.entry(location.pack).or_default().push(location);
    }
    packs
}
