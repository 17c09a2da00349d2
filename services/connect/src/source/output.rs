//! What a source has sent and the writer has not taken yet. Records are encoded into batches at
//! once, and many checkpoints share a batch.

use std::collections::BTreeMap;
use std::mem::take;

use ottla_wire::record::BatchBuilder;
use tokio::time::Instant;

use super::offsets::SourceOffsets;
use crate::Text;

const FULL_BYTES: usize = 512 << 10;

/// Batches by topic and partition.
type Batches = BTreeMap<(Text, i32), Vec<BatchBuilder>>;

/// The end of a transaction.
pub(super) struct Commit {
    pub(super) checkpoint: u64,
    pub(super) offsets: SourceOffsets,
}

/// A piece of work for the writer.
pub(super) struct Chunk {
    pub(super) batches: Batches,
    pub(super) commit: Option<Commit>,
}

#[derive(Default)]
pub(super) struct Output {
    batches: Batches,
    bytes: usize,
    pub(super) offsets: SourceOffsets,
    /// Whether a record or an offset has followed the last checkpoint.
    pub(super) is_dirty: bool,
    checkpoint: u64,
    /// The last checkpoint that went to the writer.
    taken: u64,
    /// When the next commit may begin; `None` during a commit.
    pub(super) next_commit: Option<Instant>,
}

impl Output {
    /// The batch for a record of `size` bytes. Only a batch of one record exceeds `limit`.
    pub(super) fn batch(
        &mut self,
        topic: &Text,
        partition: i32,
        size: usize,
        limit: usize,
    ) -> &mut BatchBuilder {
        self.bytes += size;
        let batches = self.batches.entry((topic.clone(), partition)).or_default();
        if batches.last().is_none_or(|last| last.size_in_bytes() + size > limit) {
            let expected = if batches.is_empty() { 1 } else { limit / size };
            batches.push(BatchBuilder::new().expecting(expected + expected / 8));
        }
        batches.last_mut().expect("a batch was added")
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= FULL_BYTES
    }

    pub(super) fn checkpoint(&mut self) -> u64 {
        self.checkpoint += u64::from(take(&mut self.is_dirty));
        self.checkpoint
    }

    /// When to commit, if all output ends at a checkpoint that is not committed yet.
    pub(super) fn commit_time(&self) -> Option<Instant> {
        self.next_commit.filter(|_| !self.is_dirty && self.taken < self.checkpoint)
    }

    pub(super) fn is_due(&self) -> bool {
        self.commit_time().is_some_and(|time| time <= Instant::now())
    }

    pub(super) fn take(&mut self) -> Chunk {
        let commit = self.is_due().then(|| {
            (self.taken, self.next_commit) = (self.checkpoint, None);
            Commit { checkpoint: self.checkpoint, offsets: take(&mut self.offsets) }
        });
        self.bytes = 0;
        Chunk { batches: take(&mut self.batches), commit }
    }
}
