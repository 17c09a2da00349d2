//! Moves records inside the bucket: merges small extents, and empties the packs that are sparse or
//! hold deleted records. Each step writes at most one pack and one commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ottla_bucket::collection::{by_pack, packs_to_empty};
use ottla_bucket::merge::{Run, partly_deleted, small_runs};
use ottla_bucket::{Action, Catalog, Location, PackBuilder, PackId};
use ottla_runtime::{blocking, random};

use crate::bucket::{PARALLEL_PACKS, PARALLEL_READS};
use crate::chain::{ChainState, new_pack_id};
use crate::{Bucket, BucketError, Policy};

impl Bucket {
    /// Takes one step of the merging that is due.
    pub(crate) async fn merge(
        &self,
        state: &mut ChainState,
        catalog: &Arc<Catalog>,
        policy: &Policy<'_>,
    ) -> Result<(), BucketError> {
        let Some(min_extents) = state.maintenance.merge_min_extents else { return Ok(()) };
        let tiered = (policy.tiered_logs)();
        let mut runs = Vec::new();
        if !tiered.is_empty() {
            let catalog = Arc::clone(catalog);
            let lost = state.maintenance.audit.lost_packs();
            runs = blocking(move || small_runs(&catalog, &tiered, min_extents, &lost)).await?;
        }
        if runs.is_empty() {
            state.maintenance.merge_min_extents = None;
            return Ok(());
        }
        self.commit_runs(state, catalog, runs).await
    }

    /// Takes one step of the repacking that is due.
    pub(crate) async fn repack(
        &self,
        state: &mut ChainState,
        catalog: &Arc<Catalog>,
    ) -> Result<(), BucketError> {
        let progress = &mut state.maintenance;
        let Some(before) = progress.repack_before else { return Ok(()) };
        let shared = Arc::clone(catalog);
        let overdue = Arc::clone(&progress.overdue);
        let lost = progress.audit.lost_packs();
        let planning = blocking(move || {
            let packs = packs_to_empty(&shared, before, &overdue, &lost);
            let runs = partly_deleted(&shared, &packs.keys().copied().collect(), &lost);
            (packs, runs)
        });
        let (packs, runs) = planning.await?;
        if packs.is_empty() {
            progress.repack_before = None;
            progress.repacking_since_ms = None;
            return Ok(());
        }
        // Deleted records that moved to a new pack would miss their deadline.
        if !runs.is_empty() {
            return self.commit_runs(state, catalog, runs).await;
        }
        let parts = self.read_parts(packs, PARALLEL_PACKS, &mut progress.audit.unreadable).await?;
        if parts.is_empty() {
            return Ok(());
        }
        let mut pack = PackBuilder::new(new_pack_id(catalog));
        let packing = blocking(move || {
            let moves: BTreeMap<_, _> =
                parts.into_iter().map(|(old, bytes)| (old, pack.push_bytes(bytes))).collect();
            (pack.finish(), moves)
        });
        let (pack, moves) = packing.await?;
        let pack = self.put_pack(pack).await?;
        let commit = catalog.next_commit(random(), Action::Repack { pack, moves });
        self.append(state, catalog, commit).await.map(drop)
    }

    async fn commit_runs(
        &self,
        state: &mut ChainState,
        catalog: &Catalog,
        runs: Vec<Run>,
    ) -> Result<(), BucketError> {
        let packs = by_pack(runs.iter().flat_map(Run::locations));
        let unreadable = &mut state.maintenance.audit.unreadable;
        let parts = self.read_parts(packs, PARALLEL_READS, unreadable).await?;
        let mut pack = PackBuilder::new(new_pack_id(catalog));
        let packing = blocking(move || {
            let merged: Vec<_> = runs.iter().filter_map(|it| it.write(&parts, &mut pack)).collect();
            (pack.finish(), merged)
        });
        let (pack, merged) = packing.await?;
        if merged.is_empty() {
            return Ok(());
        }
        let pack = self.put_pack(pack).await?;
        let commit = catalog.next_commit(random(), Action::Merge { pack, merged });
        self.append(state, catalog, commit).await.map(drop)
    }

    /// Reads ranges of packs. A damaged or missing pack is left out, and added to `unreadable`.
    async fn read_parts(
        &self,
        packs: BTreeMap<PackId, Vec<Location>>,
        parallel: usize,
        unreadable: &mut BTreeSet<PackId>,
    ) -> Result<BTreeMap<Location, Bytes>, BucketError> {
        let reads = packs
            .into_iter()
            .map(|(id, locations)| async move { (id, self.read_locations(locations).await) });
        let mut reads = stream::iter(reads).buffered(parallel);
        let mut parts = BTreeMap::new();
        while let Some((id, read)) = reads.next().await {
            let views = match read {
                Err(error) if error.is_damage() => {
                    tracing::warn!(%error, "uploading the local records of a lost object again");
                    unreadable.insert(id);
                    continue;
                }
                other => other?,
            };
            let copying = blocking(move || {
                // A view would keep the whole old pack in memory.
                parts.extend(views.iter().map(|(old, view)| (*old, Bytes::copy_from_slice(view))));
                parts
            });
            parts = copying.await?;
        }
        Ok(parts)
    }
}
