//! Replaces the owner of the bucket at an operator's order.
//!
//! Any broker records the order in the metadata, so an interruption loses nothing. The next claim
//! starts a timeline from the cluster's own last commit, as if it had been restored there.

use std::sync::Arc;

use ottla_bucket::ownership::{Standing, standing};
use ottla_bucket::{Action, Catalog, Claim, Point};
use ottla_metadata::{BucketFence, BucketTakeover, CommitId, MetadataImage, WriterChange};
use ottla_runtime::{new_id, random};

use crate::chain::ChainState;
use crate::challenge::Challenge;
use crate::{Bucket, BucketError, Identity};

/// How often one claim tries to get between the commits of a busy owner.
const CLAIM_ATTEMPTS: usize = 10;

/// How far a takeover is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeoverStep {
    /// The order has been recorded. This is the newest restore point of the present owner.
    Ordered(Option<Point>),
    /// The next claim decides.
    Pending,
    /// The cluster owns the bucket.
    Done,
}

impl Bucket {
    /// Orders the takeover, if it is needed. Repeat the call until it is done.
    ///
    /// # Errors
    /// The bucket is an unrelated cluster's, or has lost this one's tiered records.
    pub async fn order_takeover(&self, identity: &Identity) -> Result<TakeoverStep, BucketError> {
        let ownership = self.ownership.get().ok_or(BucketError::ReadOnly)?;
        let head = self.reload(&mut *self.state.lock().await, identity).await?;
        let image = ownership.current_image().await?;
        let last_commit = identity.last_commit(&head)?;
        let is_fenced = image.bucket_writer().fence.is_some();
        let needs_order = match standing(&image, &head, None) {
            Standing::Writer if !is_fenced && self.is_ownership_confirmed() => {
                return Ok(TakeoverStep::Done);
            }
            Standing::Unrelated | Standing::Writer | Standing::TakingOver(_) => false,
            // The cluster may have committed since the head was read, which only a claim rules out.
            Standing::Fenced(BucketFence::Behind) => is_fenced,
            Standing::Fenced(_) | Standing::Successor => true,
        };
        if !needs_order {
            return Ok(TakeoverStep::Pending);
        }
        let takeover = BucketTakeover {
            supersedes: head.timeline(),
            from: self.last_own_commit(&image, &head, last_commit).await?,
            is_same_timeline: identity.owns(&head),
        };
        if takeover.from.is_none() {
            check_without_history(&image, takeover)?;
        }
        ownership.change(identity.timeline, WriterChange::TakeOver(new_id(), takeover)).await?;
        Ok(TakeoverStep::Ordered(head.point))
    }

    /// Whether the cluster that has written the head has stopped. It may take a challenge.
    pub async fn is_owner_gone(&self) -> Result<bool, BucketError> {
        let head = self.head().await?;
        Ok(self.is_released(&head).await?
            || self.challenge(Challenge::at(head.id())).await?.is_unanswered)
    }

    /// Finds the newest commit up to `last` whose logs are this cluster's, unless it has expired.
    async fn last_own_commit(
        &self,
        image: &MetadataImage,
        head: &Catalog,
        last: u64,
    ) -> Result<Option<CommitId>, BucketError> {
        let writer = image.bucket_writer();
        let parents = writer.announcements.iter().map(|it| it.parent.sequence);
        let mut candidates: Vec<u64> = parents.flat_map(|it| [it, it + 1]).collect();
        // Without announcements, only the bounds of the timelines say what is this cluster's.
        let trusts_timeline = candidates.is_empty() && head.timeline() != image.timeline().id;
        candidates.extend(trusts_timeline.then_some(last));
        candidates.retain(|it| (head.floor.max(1)..=last).contains(it));
        candidates.sort_unstable();
        for sequence in candidates.into_iter().rev() {
            let commit = CommitId { sequence, nonce: self.read_commit(sequence).await?.nonce };
            if trusts_timeline || writer.has_announced(commit) {
                return Ok(Some(commit));
            }
        }
        Ok(None)
    }

    /// Whether the cluster has been upgraded since it wrote `head`. A copy with the earlier release
    /// would go on writing to that timeline, because it checks no announcements.
    pub(crate) fn is_timeline_outdated(&self, head: &Catalog) -> bool {
        self.ownership
            .get()
            .map(|it| it.log.image())
            .is_some_and(|image| image.bucket_writer().announcements.is_empty() && !head.is_claim())
    }

    /// Takes the bucket over from the cluster's own outdated timeline.
    pub(crate) async fn renew_timeline(
        &self,
        state: &mut ChainState,
        identity: &Identity,
        head: Catalog,
    ) -> Result<Arc<Catalog>, BucketError> {
        let ownership = self.ownership.get().ok_or(BucketError::ReadOnly)?;
        let id = new_id();
        let from = Some(head.id());
        let takeover = BucketTakeover { supersedes: head.timeline(), from, is_same_timeline: true };
        ownership.change(identity.timeline, WriterChange::TakeOver(id, takeover)).await?;
        let timeline = ownership.log.image().timeline_in_bucket();
        if timeline.id != id {
            return Err(BucketError::Conflict);
        }
        tracing::info!(url = self.url(), "the upgraded cluster starts a new timeline");
        self.take_over(state, &Identity { timeline, ..identity.clone() }, head, takeover).await
    }

    /// Carries out the order.
    pub(crate) async fn take_over(
        &self,
        state: &mut ChainState,
        identity: &Identity,
        mut head: Catalog,
        takeover: BucketTakeover,
    ) -> Result<Arc<Catalog>, BucketError> {
        let origin = self.origin_of(takeover, &head).await?;
        self.check_conditional_writes(state, &head).await?;
        for _ in 0..CLAIM_ATTEMPTS {
            if head.timeline() != takeover.supersedes || origin.sequence < head.floor {
                break;
            }
            let sequence = head.sequence + 1;
            let action = Action::Claim {
                cluster_id: identity.cluster_id.to_string(),
                claim: Claim {
                    id: identity.timeline.id,
                    sequence,
                    restored_point: origin.sequence,
                },
                logs: origin.logs.clone(),
                packs: origin.packs.clone(),
            };
            let result = self.append(state, &head, head.next_commit(random(), action)).await;
            if matches!(result, Err(BucketError::Conflict)) {
                head = self.load_head(&state.checkpoints, Some(&head)).await?.catalog;
                continue;
            }
            // An idle owner would otherwise notice the claim only after it has accepted records.
            // The claim may exist even after an error.
            if let Err(error) = self.post_challenge(Challenge::at(head.id())).await {
                tracing::warn!(%error, "cannot tell the former owner of the takeover");
            }
            let catalog = result?;
            self.confirm_ownership();
            let timeline = catalog.timelines.len();
            tracing::info!(url = self.url(), timeline, "took the bucket over");
            return Ok(catalog);
        }
        Err(BucketError::Conflict)
    }

    /// The catalog whose logs the new timeline begins with.
    async fn origin_of(
        &self,
        takeover: BucketTakeover,
        head: &Catalog,
    ) -> Result<Catalog, BucketError> {
        let kept = head.floor..=head.sequence;
        if let Some(from) = takeover.from.filter(|it| kept.contains(&it.sequence)) {
            let catalog = self.catalog_at(from.sequence).await?;
            if catalog.id() == from {
                return Ok(catalog);
            }
        }
        let image = self.ownership.get().ok_or(BucketError::ReadOnly)?.log.image();
        check_without_history(&image, takeover)?;
        let mut origin = head.clone();
        origin.keep_tiered(&image).map_err(BucketError::Invalid)?;
        Ok(origin)
    }
}

/// Another timeline may have different records at the offsets of this cluster's tiered ones.
fn check_without_history(
    image: &MetadataImage,
    takeover: BucketTakeover,
) -> Result<(), BucketError> {
    if takeover.is_same_timeline || !image.has_tiered_logs() {
        return Ok(());
    }
    let reason = "this cluster's history in the bucket has expired, and its tiered records with \
                  it: restore a newer point, or delete this cluster's tiered topics first";
    Err(BucketError::Config(reason.to_owned()))
}
