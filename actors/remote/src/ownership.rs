//! Keeps a cluster from writing to a bucket that it does not own.
//!
//! [`standing`] decides. This module gathers its inputs, and records commits and fences in the
//! cluster's metadata.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use ottla_bucket::keys::{self, COMMITS};
use ottla_bucket::ownership::{Standing, predates, standing};
use ottla_bucket::{Action, Catalog, Commit};
use ottla_metadata::{
    Announcement, BucketFence, BucketTakeover, MetadataImage, Timeline, WriterChange,
};
use ottla_runtime::random;
use parking_lot::Mutex;

use crate::chain::ChainState;
use crate::challenge::{Answered, Challenge};
use crate::{Bucket, BucketError, Identity};

/// The cluster's metadata log. The futures end within seconds, and say whether they have succeeded.
pub trait MetadataLog: Send + Sync {
    /// The newest image on this broker.
    fn image(&self) -> Arc<MetadataImage>;

    /// Waits until the image has all that was committed before the call.
    fn catch_up(&self) -> BoxFuture<'_, bool>;

    /// Commits a change that was decided on `timeline`, and waits until the image has it.
    fn change(&self, timeline: Timeline, change: WriterChange) -> BoxFuture<'_, bool>;
}

/// What a broker knows about the ownership, without the lock of the chain.
pub(crate) struct Ownership {
    pub(crate) log: Box<dyn MetadataLog>,
    /// Whether the cluster has been the owner while this process ran. If not, the process may have
    /// been started on a copy of a running owner's disk.
    is_confirmed: AtomicBool,
    pub(crate) answered: Mutex<Option<Answered>>,
}

impl Ownership {
    pub(crate) async fn current_image(&self) -> Result<Arc<MetadataImage>, BucketError> {
        if self.log.catch_up().await { Ok(self.log.image()) } else { Err(BucketError::NoQuorum) }
    }

    pub(crate) async fn change(
        &self,
        timeline: Timeline,
        change: WriterChange,
    ) -> Result<(), BucketError> {
        if self.log.change(timeline, change).await { Ok(()) } else { Err(BucketError::NoQuorum) }
    }

    async fn set_fence(
        &self,
        identity: &Identity,
        fence: Option<BucketFence>,
    ) -> Result<(), BucketError> {
        if self.log.image().bucket_writer().fence == fence {
            return Ok(());
        }
        self.change(identity.timeline, WriterChange::Fence(fence)).await
    }
}

/// A head that no other owner keeps the cluster from continuing.
pub(crate) struct Admitted {
    pub(crate) head: Catalog,
    /// The order to carry out first.
    pub(crate) takeover: Option<BucketTakeover>,
}

impl Bucket {
    /// Makes this handle and its clones those of a broker. Call it once, before the first claim.
    pub fn attach(&self, log: Box<dyn MetadataLog>) {
        let is_confirmed = AtomicBool::new(false);
        self.ownership.get_or_init(|| Ownership { log, is_confirmed, answered: Mutex::default() });
    }

    /// Whether the cluster has owned the bucket while this process ran.
    #[must_use]
    pub fn is_ownership_confirmed(&self) -> bool {
        self.ownership.get().is_some_and(|it| it.is_confirmed.load(Ordering::Relaxed))
    }

    /// Records that a running broker of this cluster has owned the bucket.
    pub fn confirm_ownership(&self) {
        if let Some(ownership) = self.ownership.get() {
            ownership.is_confirmed.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the chain goes on behind an announced commit. It takes a single request.
    pub async fn has_commits_after(&self, announced: Announcement) -> Result<bool, BucketError> {
        let last = keys::commit(announced.parent.sequence + 1);
        let later = self.requests.list_page(COMMITS, &last).await?;
        Ok(later.iter().any(|key| keys::sequence_of(key).is_some()))
    }

    /// Reads the head, and checks that the cluster may continue it.
    ///
    /// # Errors
    /// [`BucketError::Contested`] if the challenge in `state` must be made first.
    pub(crate) async fn admit(
        &self,
        state: &mut ChainState,
        identity: &Identity,
    ) -> Result<Admitted, BucketError> {
        let Some(ownership) = self.ownership.get() else {
            return Ok(Admitted { head: self.reload(state, identity).await?, takeover: None });
        };
        let image = ownership.current_image().await?;
        if image.timeline().id != identity.timeline.id {
            return Err(BucketError::Conflict);
        }
        let known = state.fence.filter(|(timeline, _)| *timeline == identity.timeline);
        let fence = match known {
            Some((_, fence)) => fence,
            None => {
                let head = self.reload(state, identity).await?;
                // Another broker of this cluster may have committed while the head was read.
                if ownership.current_image().await?.bucket_writer() != image.bucket_writer() {
                    return Err(BucketError::Conflict);
                }
                match self.judge(state, identity, &image, &head).await? {
                    Standing::Fenced(fence) => fence,
                    Standing::TakingOver(it) => return Ok(Admitted { head, takeover: Some(it) }),
                    Standing::Unrelated | Standing::Writer | Standing::Successor => {
                        return Ok(Admitted { head, takeover: None });
                    }
                }
            }
        };
        state.fence = Some((identity.timeline, fence));
        ownership.set_fence(identity, Some(fence)).await?;
        Err(BucketError::Fenced(fence))
    }

    /// Returns the cluster's standing, unless that depends on a challenge.
    async fn judge(
        &self,
        state: &mut ChainState,
        identity: &Identity,
        image: &MetadataImage,
        head: &Catalog,
    ) -> Result<Standing, BucketError> {
        let standing = standing(image, head, state.challenge.map(|it| it.head));
        let may_have_owner = match standing {
            Standing::Writer if self.predates_announcements(image, head).await? => {
                return Ok(Standing::Fenced(BucketFence::Behind));
            }
            Standing::Writer => {
                // The claim after the challenge then need not replay the commits again.
                self.publish(head.clone());
                !self.is_ownership_confirmed()
            }
            Standing::Fenced(BucketFence::Replaced)
                if self.was_replaced_before_upgrade(image, head).await? =>
            {
                return Ok(Standing::Fenced(BucketFence::ReplacedBeforeUpgrade));
            }
            Standing::Successor => identity.is_backup_enabled,
            Standing::Unrelated | Standing::TakingOver(_) | Standing::Fenced(_) => false,
        };
        if !may_have_owner || self.is_released(head).await? {
            return Ok(standing);
        }
        let challenge = state.challenge.filter(|it| it.head == head.id());
        let challenge = state.challenge.insert(challenge.unwrap_or(Challenge::at(head.id())));
        if challenge.is_unanswered { Ok(standing) } else { Err(BucketError::Contested) }
    }

    /// Whether the disks were copied before the upgrade, and the original has gone on since.
    async fn predates_announcements(
        &self,
        image: &MetadataImage,
        head: &Catalog,
    ) -> Result<bool, BucketError> {
        if !image.bucket_writer().announcements.is_empty() {
            return Ok(false);
        }
        Ok(self.owner_metadata(head).await?.is_some_and(|saved| predates(image, &saved)))
    }

    /// Whether the cluster wrote its last commit with an earlier release, and a restore has
    /// replaced it. An owner with the same origin is the upgraded original of these disks instead.
    async fn was_replaced_before_upgrade(
        &self,
        image: &MetadataImage,
        head: &Catalog,
    ) -> Result<bool, BucketError> {
        let own = image.timeline();
        let writer = image.bucket_writer();
        let has_claimed = head.timelines.iter().any(|claim| claim.id == own.id);
        if !has_claimed || !writer.announcements.is_empty() || writer.takeover.is_some() {
            return Ok(false);
        }
        let saved = self.owner_metadata(head).await?.filter(MetadataImage::tracks_bucket_owner);
        Ok(saved.is_none_or(|saved| Timeline { id: own.id, ..saved.timeline() } != own))
    }

    /// The metadata in the newest point, if that is readable and on the head's timeline.
    async fn owner_metadata(&self, head: &Catalog) -> Result<Option<MetadataImage>, BucketError> {
        let point = head.point.filter(|it| it.timeline as usize == head.timelines.len());
        let Some(point) = point else { return Ok(None) };
        let records = match self.read_metadata(&point).await {
            Err(error) if error.is_damage() => return Ok(None),
            other => other?,
        };
        Ok(MetadataImage::default().apply(&records).ok().map(|(saved, _)| saved))
    }

    /// Completes a claim of `catalog`, which is the head.
    pub(crate) async fn assume_ownership(
        &self,
        state: &mut ChainState,
        identity: &Identity,
        catalog: Arc<Catalog>,
    ) -> Result<Arc<Catalog>, BucketError> {
        let Some(ownership) = self.ownership.get() else { return Ok(catalog) };
        let catalog = match self.is_ownership_confirmed() {
            true => catalog,
            false => self.show_life(state, &catalog).await?,
        };
        self.confirm_ownership();
        state.challenge = None;
        ownership.set_fence(identity, None).await?;
        Ok(catalog)
    }

    /// Commits no change. That leaves every copy of the disks behind, and voids all signals.
    pub(crate) async fn show_life(
        &self,
        state: &mut ChainState,
        head: &Catalog,
    ) -> Result<Arc<Catalog>, BucketError> {
        let commit = head.next_commit(random(), Action::RaiseFloor(head.floor));
        Box::pin(self.append(state, head, commit)).await
    }

    /// Records in the metadata that `commit` will follow `base`, and tags its nonce.
    pub(crate) async fn announce(
        &self,
        base: &Catalog,
        mut commit: Commit,
    ) -> Result<Commit, BucketError> {
        let Some(ownership) = self.ownership.get() else { return Ok(commit) };
        if matches!(commit.action, Action::Claim { .. }) {
            return Ok(commit);
        }
        if self.is_timeline_outdated(base) {
            return Err(BucketError::Conflict);
        }
        let timeline = Timeline { id: base.timeline(), ..ownership.log.image().timeline() };
        let proposed = Announcement { parent: base.id(), tag: (random() as u32).max(1) };
        ownership.change(timeline, WriterChange::Announce(proposed)).await?;
        let recorded = ownership.log.image().bucket_writer().announcement_after(base.id());
        commit.nonce = recorded.ok_or(BucketError::Conflict)?.nonce(commit.nonce);
        Ok(commit)
    }
}
