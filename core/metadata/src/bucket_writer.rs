//! What the cluster has written to its bucket, and whether it may go on.
//!
//! A commit is announced here before it is written. So no crash can leave a commit in the bucket
//! that the metadata does not know, and one that it does not know is the work of another cluster.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::codec::{CodecError, Reader, Writer};
use super::{MetadataImage, MetadataRecord, Timeline};

/// How many chains are remembered, so that the cluster can return to an earlier URL.
const MAX_ANNOUNCEMENTS: usize = 8;

/// Identifies a commit in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitId {
    /// Its position in the chain.
    pub sequence: u64,
    /// Its random number.
    pub nonce: u64,
}

/// The cluster's intent to write the commit after `parent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The head of the chain.
    pub parent: CommitId,
    /// The upper half of the nonce. All attempts share it, because any of them may arrive late.
    /// 0 matches every nonce.
    pub tag: u32,
}

impl Announcement {
    /// The nonce for one attempt.
    #[must_use]
    pub fn nonce(&self, random: u64) -> u64 {
        (u64::from(self.tag) << 32) | (random >> 32)
    }

    fn covers(&self, commit: CommitId) -> bool {
        let has_tag = self.tag == 0 || commit.nonce >> 32 == u64::from(self.tag);
        commit == self.parent || has_tag && commit.sequence == self.parent.sequence + 1
    }
}

/// Why a cluster does not own its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BucketFence {
    /// Another cluster has started a newer timeline.
    Replaced = 1,
    /// The cluster's timeline has commits that these disks have not written.
    Behind = 2,
    /// The cluster was restored, but the original one was still running.
    OwnerAlive = 3,
    /// A restore took the bucket while this cluster's release could not answer a challenge.
    ReplacedBeforeUpgrade = 4,
}

impl BucketFence {
    /// Whether the cluster refuses new records, which no backup would have. An upgrade must not
    /// stop a cluster that was serving, and whose bucket a mere rehearsal may have taken.
    #[must_use]
    pub fn refuses_records(self) -> bool {
        self != Self::ReplacedBeforeUpgrade
    }

    /// What has happened.
    #[must_use]
    pub fn cause(self) -> &'static str {
        match self {
            Self::Replaced => {
                "this cluster has been replaced: another one has taken its bucket over"
            }
            Self::Behind => {
                "this cluster's disks are behind the bucket: another copy of them has written to it"
            }
            Self::OwnerAlive => {
                "this cluster was restored while the owner of the bucket was still running"
            }
            Self::ReplacedBeforeUpgrade => {
                "a restored cluster has taken the bucket over before this one was upgraded"
            }
        }
    }

    /// What the operator can do.
    #[must_use]
    pub fn cure(self) -> &'static str {
        match self {
            Self::Replaced => "stop it, or run `ottla backup take-over` to take the bucket back",
            Self::Behind => "stop it, or run `ottla backup take-over` to continue from these disks",
            Self::OwnerAlive => {
                "to rehearse, restore again with ottla.backup.enable=false; to replace the owner, \
                 run `ottla backup take-over`"
            }
            Self::ReplacedBeforeUpgrade => {
                "if this cluster is the one in use, run `ottla backup take-over` once all its \
                 nodes are upgraded; otherwise stop it"
            }
        }
    }

    /// The cause and the cure in one line.
    #[must_use]
    pub fn message(self) -> String {
        format!("{}; {}", self.cause(), self.cure())
    }
}

/// An operator's order to replace the owner of the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketTakeover {
    /// The owner's timeline. The order is void against any other.
    pub supersedes: Uuid,
    /// The last commit of this cluster's history, if the bucket still has it.
    pub from: Option<CommitId>,
    /// Whether the owner has continued this cluster's own timeline, and so has its tiered records.
    pub is_same_timeline: bool,
}

/// The cluster's state as a writer of its bucket. A restore point does not include it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketWriter {
    /// The last announcement for each chain, the newest last.
    pub announcements: Vec<Announcement>,
    /// Why the cluster must not write to the bucket, if so.
    pub fence: Option<BucketFence>,
    /// The order with which the cluster's timeline began, if it began with one.
    pub takeover: Option<BucketTakeover>,
}

impl BucketWriter {
    /// The record's type.
    pub(super) const API_KEY: u32 = 10_301;

    /// Why the cluster refuses new records, if it does.
    #[must_use]
    pub fn refusal(&self) -> Option<BucketFence> {
        self.fence.filter(|it| it.refuses_records())
    }

    /// Whether `commit` is the last one that the cluster has written to a chain, or its parent.
    #[must_use]
    pub fn has_announced(&self, commit: CommitId) -> bool {
        self.announcements.iter().any(|it| it.covers(commit))
    }

    /// Whether a chain that ends in `head` has gone on without this metadata. A shorter chain is an
    /// old copy of the bucket.
    #[must_use]
    pub fn is_behind(&self, head: CommitId) -> bool {
        let newest = self.announcements.last();
        newest.is_some_and(|it| head.sequence >= it.parent.sequence) && !self.has_announced(head)
    }

    /// The announcement of the commit after `parent`.
    #[must_use]
    pub fn announcement_after(&self, parent: CommitId) -> Option<Announcement> {
        self.announcements.iter().copied().find(|it| it.parent == parent)
    }

    /// Adds an announcement. An earlier one for the same commit keeps its tag.
    pub fn announce(&mut self, mut new: Announcement) {
        if let Some(earlier) = self.announcement_after(new.parent) {
            new = earlier;
        } else if self.announcements.is_empty() {
            // An attempt from before the upgrade, which has no tag, may still arrive.
            new.tag = 0;
        }
        self.announcements.retain(|it| !it.covers(new.parent));
        if self.announcements.len() >= MAX_ANNOUNCEMENTS {
            self.announcements.remove(0);
        }
        self.announcements.push(new);
    }

    pub(super) fn encode(&self, w: &mut Writer) {
        let commit = |w: &mut Writer, it: &CommitId| {
            w.i64(it.sequence.cast_signed());
            w.i64(it.nonce.cast_signed());
        };
        w.list(&self.announcements, |w, it| {
            commit(w, &it.parent);
            w.i32(it.tag.cast_signed());
        });
        w.i8(self.fence.map_or(0, |fence| fence as i8));
        w.list(self.takeover.as_slice(), |w, it| {
            w.uuid(it.supersedes);
            w.list(it.from.as_slice(), commit);
            w.bool(it.is_same_timeline);
        });
        w.no_tagged();
    }

    /// Reads the fields before the tagged ones.
    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, CodecError> {
        fn commit(r: &mut Reader<'_>) -> Result<CommitId, CodecError> {
            Ok(CommitId { sequence: r.i64()?.cast_unsigned(), nonce: r.i64()?.cast_unsigned() })
        }
        let announcements =
            r.list(|r| Ok(Announcement { parent: commit(r)?, tag: r.i32()?.cast_unsigned() }))?;
        let fence = match r.i8()? {
            0 => None,
            1 => Some(BucketFence::Replaced),
            2 => Some(BucketFence::Behind),
            3 => Some(BucketFence::OwnerAlive),
            4 => Some(BucketFence::ReplacedBeforeUpgrade),
            code => return Err(CodecError::UnknownBucketFence(code)),
        };
        let mut takeovers = r.list(|r| {
            let supersedes = r.uuid()?;
            let from = r.list(commit)?.pop();
            Ok(BucketTakeover { supersedes, from, is_same_timeline: r.bool()? })
        })?;
        Ok(Self { announcements, fence, takeover: takeovers.pop() })
    }
}

/// A change of the [`BucketWriter`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum WriterChange {
    /// Announces a commit.
    Announce(Announcement),
    /// Sets or lifts the fence.
    Fence(Option<BucketFence>),
    /// Starts a timeline with this id, which replaces the owner's.
    TakeOver(Uuid, BucketTakeover),
}

impl WriterChange {
    /// Returns the records of a change that was decided on the timeline with the id `timeline`;
    /// none if the cluster has left that.
    #[must_use]
    pub fn records(self, image: &MetadataImage, timeline: Uuid) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        if image.timeline().id != timeline {
            return records;
        }
        let mut writer = image.bucket_writer().clone();
        match self {
            Self::Announce(announcement) => writer.announce(announcement),
            Self::Fence(fence) => writer.fence = fence,
            Self::TakeOver(id, takeover) => {
                writer.announcements.clear();
                writer.takeover = Some(takeover);
                records.push(MetadataRecord::Timeline(Timeline { id, ..image.timeline() }));
            }
        }
        if writer != *image.bucket_writer() {
            records.push(MetadataRecord::BucketWriter(Arc::new(writer)));
        }
        records
    }
}

impl MetadataImage {
    /// The cluster's state as a writer of its bucket.
    #[must_use]
    pub fn bucket_writer(&self) -> &BucketWriter {
        &self.bucket_writer
    }

    /// The timeline with the origin that it has in the bucket. A takeover leaves the origin in
    /// [`Self::timeline`] alone, because the nodes recognise each other by it.
    #[must_use]
    pub fn timeline_in_bucket(&self) -> Timeline {
        let Some(takeover) = self.bucket_writer.takeover else { return self.timeline };
        let restored_point = takeover.from.map_or(0, |it| it.sequence);
        Timeline { supersedes: takeover.supersedes, restored_point, ..self.timeline }
    }
}
