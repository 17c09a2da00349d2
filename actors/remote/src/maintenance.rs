//! The steps of maintenance, and the collector, which deletes what no log and no point names.
//!
//! The collector first commits a floor. A pack from before the floor that the floor's checkpoint
//! does not name can never be named again, so no clock and no lock is needed to delete it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_bucket::collection::{Retention, is_misdated, packs_with_garbage};
use ottla_bucket::keys::{self, CHECKPOINTS, COMMITS, CheckpointId, PACKS};
use ottla_bucket::merge::MergeLimits;
use ottla_bucket::{Action, Catalog, LogKey, PackId};
use ottla_runtime::{blocking, monotonic_ms, now, random};
use ottla_wire::base::Bug;

use crate::audit::Audit;
use crate::chain::ChainState;
use crate::requests::PAGE_KEYS;
use crate::{Bucket, BucketError, Identity, StoreError};

/// How many pages of keys one step lists. The next restore point waits for the step.
const PAGES_PER_STEP: usize = 5;
/// Between two checkpoints, small extents are looked for after this many commits.
const MERGE_INTERVAL: u64 = 64;
/// How many of them are then worth a merge. Before a checkpoint, two are.
const MERGE_FAN_IN: usize = 16;

/// What maintenance needs to know about the cluster.
pub struct Policy<'a> {
    /// `ottla.backup.retention.ms`.
    pub retention_ms: i64,
    /// Returns the tiered logs. It is called only when merging is due.
    pub tiered_logs: &'a dyn Fn() -> BTreeMap<LogKey, MergeLimits>,
}

impl std::fmt::Debug for Policy<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Policy").field("retention_ms", &self.retention_ms).finish_non_exhaustive()
    }
}

/// What holds up maintenance without making it fail, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delays {
    /// For how long there have been packs to empty.
    pub repacking_ms: u64,
    /// How far the newest restore point or any checkpoint is dated in the future.
    pub dated_ahead_ms: u64,
}

/// The work that continues in the next step. A restart only repeats some of it.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) audit: Audit,
    /// While merging is due, the least number of extents that is worth it.
    pub(crate) merge_min_extents: Option<usize>,
    /// The commit at which merging was last due.
    merged_at: u64,
    /// The checkpoint for whose successor the extents have been merged.
    merged_after: Option<CheckpointId>,
    /// Packs from before this commit may need repacking.
    pub(crate) repack_before: Option<u64>,
    /// Since when that has been so, in monotonic milliseconds.
    pub(crate) repacking_since_ms: Option<u64>,
    /// The packs that already held deleted records at the floor, so for a whole retention period.
    pub(crate) overdue: Arc<BTreeSet<PackId>>,
    sweep: Sweep,
}

impl Progress {
    fn start_repacking(&mut self, before: u64) {
        self.repack_before = self.repack_before.max(Some(before));
        self.repacking_since_ms.get_or_insert_with(monotonic_ms);
    }

    fn start_merging(&mut self, sequence: u64, min_extents: usize) {
        self.merge_min_extents = Some(min_extents);
        self.merged_at = sequence;
    }

    fn has_more(&self) -> bool {
        self.merge_min_extents.is_some()
            || self.repack_before.is_some()
            || !self.sweep.folders.is_empty()
    }
}

/// The parts of a step.
#[derive(Clone, Copy)]
enum Task {
    Checkpoint,
    Merge,
    Repack,
    Collect,
}

/// One pass over the objects below a floor.
#[derive(Default)]
struct Sweep {
    floor: u64,
    live: BTreeSet<PackId>,
    /// The folders that are left, the current one last.
    folders: Vec<&'static str>,
    /// The last key seen in the current folder.
    after: String,
    deleted: usize,
}

impl Bucket {
    /// Does a bounded amount of the maintenance that is due, and sends no request if none is. It
    /// may commit, so it belongs between two rounds of uploads. Returns whether more is due.
    pub async fn maintain(
        &self,
        identity: &Identity,
        policy: &Policy<'_>,
    ) -> Result<bool, BucketError> {
        let is_backup_enabled = identity.is_backup_enabled;
        let retention = Retention { duration_ms: policy.retention_ms, is_backup_enabled };
        let mut guard = self.state.lock().await;
        let state = &mut *guard;
        let mut catalog = Box::pin(self.claim_locked(state, identity)).await?;
        let mut tasks = [Task::Checkpoint, Task::Merge, Task::Repack, Task::Collect];
        let last = state.checkpoints.last().copied();
        let progress = &mut state.maintenance;
        if progress.merged_after != last
            && last.is_some_and(|last| retention.is_checkpoint_due(now().wall_ms, &catalog, last))
        {
            // One step of merging comes first, which keeps the checkpoint small.
            progress.merged_after = last;
            progress.start_merging(catalog.sequence, 2);
            tasks = [Task::Merge, Task::Checkpoint, Task::Repack, Task::Collect];
        } else if catalog.sequence >= progress.merged_at + MERGE_INTERVAL {
            progress.start_merging(catalog.sequence, MERGE_FAN_IN);
        }
        let mut refusal = None;
        for task in tasks {
            let result = match task {
                Task::Checkpoint => self.checkpoint_if_due(state, &catalog, retention).await,
                Task::Merge => Box::pin(self.merge(state, &catalog, policy)).await,
                Task::Repack => Box::pin(self.repack(state, &catalog)).await,
                Task::Collect => self.collect(state, &catalog, retention).await,
            };
            match result {
                // A missing right or an archived object must not hold up the other tasks.
                Err(error @ BucketError::Store { source: StoreError::Refused(_), .. }) => {
                    refusal.get_or_insert(error);
                    Box::pin(self.claim_locked(state, identity)).await?;
                }
                other => other?,
            }
            catalog = self.catalog().unwrap_or(catalog);
        }
        refusal.map_or(Ok(state.maintenance.has_more()), Err)
    }

    /// What holds up maintenance. It sends no request.
    pub async fn delays(&self) -> Delays {
        let state = self.state.lock().await;
        let now_ms = now().wall_ms;
        let point_ms = self.catalog().and_then(|it| it.point).map(|it| it.time_ms);
        let dates = state.checkpoints.iter().map(|it| it.time_ms).chain(point_ms);
        let since_ms = state.maintenance.repacking_since_ms;
        Delays {
            repacking_ms: since_ms.map_or(0, |since_ms| monotonic_ms() - since_ms),
            dated_ahead_ms: dates.fold(now_ms, i64::max).abs_diff(now_ms),
        }
    }

    /// The time for a point after `base` that was cut at `cut_ms`. Times rise even if this clock is
    /// a little behind, because a restore to the time of an earlier point would get this one.
    ///
    /// If the last point is far ahead, the time steps back. A checkpoint with that point's date
    /// then shows [`Self::find_point`] where.
    pub async fn point_time(&self, base: &Arc<Catalog>, cut_ms: i64) -> Result<i64, BucketError> {
        let Some(last) = base.point else { return Ok(cut_ms) };
        if !is_misdated(last.time_ms, cut_ms) {
            return Ok(cut_ms.max(last.time_ms + 1));
        }
        let id =
            CheckpointId { sequence: base.sequence, time_ms: last.time_ms, point: last.sequence };
        let catalog = Arc::clone(base);
        let bytes = blocking(move || catalog.encode()).await?;
        self.requests.create(&id.key(), vec![bytes]).await?;
        self.state.lock().await.checkpoints.insert(id);
        Ok(cut_ms)
    }

    async fn checkpoint_if_due(
        &self,
        state: &mut ChainState,
        catalog: &Arc<Catalog>,
        retention: Retention,
    ) -> Result<(), BucketError> {
        let Some(last) = state.checkpoints.last().copied() else { return Ok(()) };
        let is_due = retention.is_checkpoint_due(now().wall_ms, catalog, last)
            && !retention.awaits_point(catalog, last);
        // Only a later commit proves that the bucket was neither emptied nor taken over.
        let broken_at = state.maintenance.audit.broken_at;
        let mends_chain =
            broken_at.is_some_and(|it| (last.sequence..catalog.sequence).contains(&it));
        if is_due || mends_chain {
            self.write_checkpoint(state, catalog).await?;
            state.maintenance.start_repacking(catalog.sequence);
        }
        Ok(())
    }

    async fn collect(
        &self,
        state: &mut ChainState,
        catalog: &Catalog,
        retention: Retention,
    ) -> Result<(), BucketError> {
        if state.maintenance.sweep.folders.is_empty() {
            let current = state.checkpoints.iter().find(|it| it.sequence == catalog.floor);
            let unswept = current.copied().filter(|it| it.sequence > state.maintenance.sweep.floor);
            let next = retention.next_floor(now().wall_ms, catalog, &state.checkpoints);
            let Some(floor) = next.or(unswept) else { return Ok(()) };
            Box::pin(self.start_sweep(state, catalog, floor)).await?;
        }
        self.sweep(&mut state.maintenance.sweep).await
    }

    async fn start_sweep(
        &self,
        state: &mut ChainState,
        catalog: &Catalog,
        floor: CheckpointId,
    ) -> Result<(), BucketError> {
        // The history before a checkpoint is given up only once the checkpoint has proved readable.
        let oldest = self.read_checkpoint(floor).await.inspect_err(|error| {
            if error.is_loss() && state.checkpoints.last() != Some(&floor) {
                // A later checkpoint will become the floor.
                state.checkpoints.remove(&floor);
            }
        })?;
        let (mut live, overdue) =
            blocking(move || (oldest.live_packs(), packs_with_garbage(&oldest))).await?;
        if Bug::LivePackCollected.is_planted() {
            live.pop_first();
        }
        let floor = floor.sequence;
        if floor > catalog.floor {
            let commit = catalog.next_commit(random(), Action::RaiseFloor(floor));
            self.append(state, catalog, commit).await?;
        }
        state.checkpoints.retain(|it| it.sequence >= floor);
        state.maintenance.overdue = Arc::new(overdue);
        state.maintenance.start_repacking(floor);
        let folders = vec![PACKS, COMMITS, CHECKPOINTS];
        state.maintenance.sweep = Sweep { floor, live, folders, ..Sweep::default() };
        Ok(())
    }

    async fn sweep(&self, sweep: &mut Sweep) -> Result<(), BucketError> {
        for _ in 0..PAGES_PER_STEP {
            let Some(folder) = sweep.folders.last().copied() else { break };
            let mut page = self.requests.list_page(folder, &sweep.after).await?;
            let end = keys::prefix(folder, sweep.floor);
            page.retain(|key| *key < end);
            let resume_after = page.get(PAGE_KEYS - 1).cloned();
            page.retain(|key| match folder {
                PACKS => PackId::parse(key).is_some_and(|id| !sweep.live.contains(&id)),
                _ => keys::sequence_of(key).is_some(),
            });
            let count = page.len();
            self.requests.delete(page).await?;
            sweep.deleted += count;
            if resume_after.is_none() {
                sweep.folders.pop();
            }
            sweep.after = resume_after.unwrap_or_default();
        }
        if sweep.folders.is_empty() {
            sweep.live.clear();
            tracing::info!(
                objects = sweep.deleted,
                before_commit = sweep.floor,
                "deleted the objects in the bucket that no log and no restore point needs"
            );
        }
        Ok(())
    }
}
