//! Compares a listing of the bucket with the catalog, to find the objects that are gone or that
//! a restore has found damaged.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_bucket::collection::{Retention, by_pack};
use ottla_bucket::keys::{self, COMMITS, PACKS};
use ottla_bucket::{Catalog, PackId};
use ottla_runtime::{blocking, monotonic_ms, now};

use crate::bucket::PARALLEL_PACKS;
use crate::requests::PAGE_KEYS;
use crate::{Bucket, BucketError};

/// How many pages of keys one step lists. The round waits for the step.
const PAGES_PER_STEP: usize = 10;
/// A listing of this many keys is repeated whenever a point is requested.
const CHEAP_KEYS: u64 = 100;
/// A longer listing is not repeated on request before this time per key has passed.
const PAUSE_MS_PER_KEY: u64 = 10;
/// How often lost packs are looked for, which an operator may have put back.
const RETRY_MS: u64 = 10_000;
/// How often a bucket is listed while nothing changes.
const IDLE_MS: u64 = 86_400_000;

/// What the next round must make up for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The packs in use that are missing or damaged.
    pub lost_packs: BTreeSet<PackId>,
    /// Whether a commit or the saved metadata is lost: see [`crate::NewPoint::is_full`].
    pub needs_full_commit: bool,
    /// Whether a restore point is needed even if nothing has changed.
    pub needs_point: bool,
}

/// The listing in progress, and the results so far.
#[derive(Default)]
pub(crate) struct Audit {
    /// The newest checkpoint when the listing began.
    checkpoint: u64,
    /// The packs in use that the listing has yet to reach.
    unchecked: BTreeSet<PackId>,
    /// The last pack in use that it has reached.
    last_checked: Option<PackId>,
    /// The last key that it has seen.
    after: String,
    listed_keys: u64,
    /// When the last listing ended, in monotonic milliseconds.
    ended_at_ms: Option<u64>,
    missing: BTreeSet<PackId>,
    /// The packs with a damage report that are yet to be read.
    reported: BTreeSet<PackId>,
    /// The packs that maintenance or a restore could not read.
    pub(crate) unreadable: BTreeSet<PackId>,
    /// A commit up to this one is missing, so a later checkpoint is needed.
    pub(crate) broken_at: Option<u64>,
}

impl Audit {
    pub(crate) fn lost_packs(&self) -> BTreeSet<PackId> {
        &self.missing | &self.unreadable
    }

    /// Whether a listing starts now. `checkpoint` is the newest one.
    fn is_due(&self, now_ms: u64, checkpoint: u64, is_requested: bool) -> bool {
        let Some(ended_at_ms) = self.ended_at_ms else { return true };
        let pause_ms = self.listed_keys.saturating_sub(CHEAP_KEYS) * PAUSE_MS_PER_KEY;
        let wait_ms = match is_requested {
            true => pause_ms,
            false if self.missing.is_empty() => IDLE_MS,
            false => pause_ms.max(RETRY_MS),
        };
        checkpoint != self.checkpoint || now_ms >= ended_at_ms + wait_ms
    }

    /// Judges the packs up to the end of a sorted page.
    fn on_page(&mut self, mut page: Vec<String>) {
        self.listed_keys += page.len() as u64;
        let page_end = page.get(PAGE_KEYS - 1);
        while let Some(id) = self.unchecked.first().copied()
            && page_end.is_none_or(|last| id.key() <= *last)
        {
            self.unchecked.remove(&id);
            if page.binary_search(&id.key()).is_ok() {
                self.missing.remove(&id);
            } else {
                self.missing.insert(id);
            }
            let is_listed = |key: String| key == self.after || page.binary_search(&key).is_ok();
            // A report of 0.3.0 looks like a pack that is not in use.
            let is_previous_in_use = self.last_checked.replace(id) == Some(id.previous());
            if is_listed(id.damage_report())
                || (!is_previous_in_use && is_listed(id.previous().key()))
            {
                self.reported.insert(id);
            }
        }
        self.after = page.pop().unwrap_or_default();
    }
}

impl Bucket {
    /// Does a bounded part of the listing that is due before a round on `base`. One is due after a
    /// start, after each checkpoint, daily, and if a restore point `is_requested`.
    pub async fn audit(
        &self,
        base: &Arc<Catalog>,
        retention: Retention,
        is_requested: bool,
    ) -> Result<Findings, BucketError> {
        let mut state = self.state.lock().await;
        let checkpoint = state.checkpoints.last().copied().ok_or(BucketError::Conflict)?;
        let audit = &mut state.maintenance.audit;
        audit.broken_at.take_if(|sequence| *sequence < checkpoint.sequence);
        let known = audit.missing.clone();
        if !audit.unchecked.is_empty() {
            self.list_packs(audit, is_requested).await?;
        } else if audit.is_due(monotonic_ms(), checkpoint.sequence, is_requested) {
            Box::pin(self.start_audit(audit, base, checkpoint.sequence)).await?;
            self.list_packs(audit, is_requested).await?;
        }
        if !audit.reported.is_empty() {
            Box::pin(self.check_reported(audit, base)).await?;
        }
        if !audit.missing.is_empty() || !audit.unreadable.is_empty() {
            let live = live_packs(base).await?;
            audit.missing.retain(|id| live.contains(id));
            audit.unreadable.retain(|id| live.contains(id));
        }
        if let Some(first) = audit.missing.difference(&known).next() {
            tracing::warn!(
                objects = audit.missing.len(),
                first = first.key(),
                "objects are missing from the bucket: uploading what the brokers still have"
            );
        }
        let lost_packs = audit.lost_packs();
        let lacks_metadata = base.point.is_some_and(|it| lost_packs.contains(&it.metadata.pack));
        let needs_full_commit = lacks_metadata || audit.broken_at.is_some();
        let needs_point =
            needs_full_commit || retention.needs_point(now().wall_ms, base, checkpoint);
        Ok(Findings { lost_packs, needs_full_commit, needs_point })
    }

    /// Tells the bucket's owner, which only lists its packs, that one of them is damaged.
    pub async fn report_damage(&self, pack: PackId) -> Result<(), BucketError> {
        let content = Bytes::from_static(b"a restore has found the next object damaged\n");
        self.requests.create(&pack.damage_report(), vec![content]).await.map(drop)
    }

    /// Reads the reported packs, because an operator may have put intact copies back.
    async fn check_reported(&self, audit: &mut Audit, base: &Catalog) -> Result<(), BucketError> {
        let new = &audit.reported - &audit.lost_packs();
        for (id, locations) in by_pack(base.locations().filter(|it| new.contains(&it.pack))) {
            match self.read_locations(locations).await {
                Ok(_) => {}
                Err(error) if error.is_damage() => {
                    tracing::warn!(%error, "replacing an object that a restore has skipped");
                    audit.unreadable.insert(id);
                }
                Err(error) => return Err(error),
            }
        }
        audit.reported.clear();
        Ok(())
    }

    /// Checks the commits after `checkpoint`, and some of the packs that were unreadable.
    async fn start_audit(
        &self,
        audit: &mut Audit,
        base: &Arc<Catalog>,
        checkpoint: u64,
    ) -> Result<(), BucketError> {
        let mut needed = (checkpoint + 1..=base.sequence).map(keys::commit);
        let mut commits = Vec::new();
        if base.sequence > checkpoint {
            commits = self.requests.list(COMMITS, &keys::commit(checkpoint)).await?;
        }
        if let Some(key) = needed.find(|key| commits.binary_search(key).is_err()) {
            tracing::warn!(
                key,
                "a commit is missing from the bucket: a checkpoint will replace it"
            );
            audit.broken_at = Some(base.sequence);
        }
        if !audit.unreadable.is_empty() {
            let packs = by_pack(base.locations().filter(|it| audit.unreadable.contains(&it.pack)));
            for (id, locations) in packs.into_iter().take(PARALLEL_PACKS) {
                if self.read_locations(locations).await.is_ok() {
                    audit.unreadable.remove(&id);
                }
            }
        }
        audit.unchecked = live_packs(base).await?;
        audit.checkpoint = checkpoint;
        audit.listed_keys = commits.len() as u64;
        audit.after.clear();
        Ok(())
    }

    async fn list_packs(&self, audit: &mut Audit, is_requested: bool) -> Result<(), BucketError> {
        // No point is confirmed in a bucket that this process has never seen as a whole.
        let must_finish = is_requested && audit.ended_at_ms.is_none();
        let mut pages = 0;
        while let Some(next) = audit.unchecked.first() {
            if pages == PAGES_PER_STEP && !must_finish {
                return Ok(());
            }
            // This skips the packs that only older points use.
            let after = keys::prefix(PACKS, next.sequence).max(audit.after.clone());
            audit.on_page(self.requests.list_page(PACKS, &after).await?);
            pages += 1;
        }
        audit.ended_at_ms = Some(monotonic_ms());
        Ok(())
    }
}

async fn live_packs(catalog: &Arc<Catalog>) -> Result<BTreeSet<PackId>, BucketError> {
    let catalog = Arc::clone(catalog);
    Ok(blocking(move || catalog.live_packs()).await?)
}
