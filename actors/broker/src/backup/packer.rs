//! Turns the batches of many logs into packs, and stores them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_bucket::{
    EXTENT_BYTES, Extent, LARGE_EXTENT_BYTES, PACK_BYTES, Pack, PackBuilder, PackId, UploadWindow,
};
use ottla_log::partition::AbortedTxn;
use ottla_log::storage::LogSlice;
use ottla_remote::{Bucket, BucketError};
use ottla_runtime::{blocking, random};
use ottla_wire::base::Offset;
use ottla_wire::record::BatchIter;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::protocol::Failure;

/// The part of one log that has been read.
#[derive(Default)]
pub(super) struct LogCopy {
    /// The offset to read next.
    pub(super) next: Offset,
    pub(super) extents: Vec<Extent>,
    is_compacted: bool,
    /// The batches of the next extent.
    buffer: BytesMut,
    /// The aborted transactions that overlap them, by the offset of their marker.
    aborted: BTreeMap<Offset, AbortedTxn>,
}

impl LogCopy {
    pub(super) fn starting_at(next: Offset, is_compacted: bool) -> Self {
        Self { next, is_compacted, ..Self::default() }
    }

    /// Blocks on reading the slice.
    fn append(&mut self, slice: &LogSlice, aborted: Vec<AbortedTxn>) -> Result<(), Failure> {
        let position = self.buffer.len();
        // A large log will fill the extent, and growing it by steps would copy it once more.
        if !self.extents.is_empty() || position >= EXTENT_BYTES / 4 {
            self.buffer.reserve(EXTENT_BYTES.saturating_sub(position));
        }
        self.buffer.resize(position + slice.length as usize, 0);
        let (_, added) = self.buffer.split_at_mut(position);
        slice.read_into(added).map_err(Failure::transient)?;
        let last = BatchIter::new(added).map_while(Result::ok).last();
        let next = last.map(|it| it.header.next_offset()).filter(|next| *next > self.next);
        self.next = next.ok_or_else(|| Failure::transient("a batch is damaged"))?;
        self.aborted.extend(aborted.into_iter().map(|it| (it.last_offset, it)));
        Ok(())
    }

    /// Ends the extent. Blocks on its checksums.
    fn seal(&mut self, packs: &Mutex<OpenPacks>) -> Result<(), Failure> {
        if !self.buffer.is_empty() {
            let batches = std::mem::take(&mut self.buffer).freeze();
            let aborted: Vec<_> = std::mem::take(&mut self.aborted).into_values().collect();
            let is_lasting = !self.is_compacted && batches.len() as u64 >= LARGE_EXTENT_BYTES;
            let mut packs = packs.lock();
            let pack = if is_lasting { &mut packs.lasting } else { &mut packs.temporary };
            let extent = pack.builder.push(batches, &aborted);
            self.extents.push(extent.map_err(Failure::transient)?);
        }
        Ok(())
    }
}

/// The packs that are being filled. A pack with a replaced extent is copied sooner or later, so the
/// bulk of the records is kept apart from the extents that merging or compaction will replace.
struct OpenPacks {
    lasting: OpenPack,
    temporary: OpenPack,
}

impl OpenPacks {
    fn take_if(&mut self, is_due: fn(&PackBuilder) -> bool) -> Vec<Pack> {
        self.lasting.take_if(is_due).into_iter().chain(self.temporary.take_if(is_due)).collect()
    }
}

/// A pack that is being filled.
struct OpenPack {
    id: PackId,
    builder: PackBuilder,
}

impl OpenPack {
    fn new(sequence: u64) -> Self {
        let id = PackId { sequence, nonce: random() };
        Self { id, builder: PackBuilder::new(id) }
    }

    /// Returns the pack and begins the next, if `is_due`.
    fn take_if(&mut self, is_due: fn(&PackBuilder) -> bool) -> Option<Pack> {
        is_due(&self.builder).then(|| {
            self.id.nonce = self.id.nonce.wrapping_add(1);
            std::mem::replace(&mut self.builder, PackBuilder::new(self.id)).finish()
        })
    }
}

/// A request that has stored a pack.
struct Put {
    pack: (PackId, u32),
    elapsed: Duration,
}

/// The requests that store packs.
struct Puts {
    in_flight: FuturesUnordered<JoinHandle<Result<Put, BucketError>>>,
    window: UploadWindow,
    started_at: Instant,
    /// Whether a pack has found the window full.
    was_held_up: bool,
    stored: Vec<(PackId, u32)>,
    failure: Option<Failure>,
}

impl Puts {
    /// Waits for requests to end until `is_done`, or until none is left. Fails if any has ever
    /// failed.
    async fn drain_until(&mut self, is_done: fn(&Self) -> bool) -> Result<(), Failure> {
        while !is_done(self)
            && self.failure.is_none()
            && let Some(ended) = self.in_flight.next().await
        {
            match ended {
                Ok(Ok(put)) => self.on_stored(&put),
                Ok(Err(error)) => self.failure = Some(error.into()),
                Err(error) => self.failure = Some(Failure::transient(error)),
            }
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn on_stored(&mut self, put: &Put) {
        self.stored.push(put.pack);
        // The time of a small pack says nothing about that of a full one.
        if put.pack.1 as usize >= PACK_BYTES - EXTENT_BYTES {
            self.window.on_stored(put.elapsed, self.was_held_up.then(|| self.started_at.elapsed()));
        }
    }

    fn has_room(&self) -> bool {
        self.in_flight.len() < self.window.packs()
    }
}

impl Drop for Puts {
    fn drop(&mut self) {
        self.in_flight.iter().for_each(JoinHandle::abort);
    }
}

/// The packs of one broker in one round.
pub(super) struct Packer {
    bucket: Bucket,
    open: Arc<Mutex<OpenPacks>>,
    /// Locked while a full pack waits for its turn, which stops all reading.
    puts: tokio::sync::Mutex<Puts>,
}

impl Packer {
    /// `sequence` is that of the catalog that the round is planned on.
    pub(super) fn new(bucket: Bucket, sequence: u64, window: UploadWindow) -> Self {
        let packs =
            OpenPacks { lasting: OpenPack::new(sequence), temporary: OpenPack::new(sequence) };
        let open = Arc::new(Mutex::new(packs));
        let puts = Puts {
            in_flight: FuturesUnordered::new(),
            window,
            started_at: Instant::now(),
            was_held_up: false,
            stored: Vec::new(),
            failure: None,
        };
        Self { bucket, open, puts: puts.into() }
    }

    /// Adds the next batches to a copy, and ends its extent if they reach `end`.
    pub(super) async fn add(
        &self,
        mut copy: LogCopy,
        slice: LogSlice,
        aborted: Vec<AbortedTxn>,
        end: Offset,
    ) -> Result<LogCopy, Failure> {
        let job = move |open: &Mutex<OpenPacks>| {
            if copy.buffer.len() + slice.length as usize > EXTENT_BYTES {
                copy.seal(open)?;
            }
            copy.append(&slice, aborted)?;
            if copy.next >= end {
                copy.seal(open)?;
            }
            Ok(copy)
        };
        self.on_worker(job).await
    }

    /// Ends the last extent of a copy.
    pub(super) async fn seal(&self, mut copy: LogCopy) -> Result<LogCopy, Failure> {
        if copy.buffer.is_empty() {
            return Ok(copy);
        }
        self.on_worker(move |open| copy.seal(open).map(|()| copy)).await
    }

    /// Stores the last packs, and returns all of them with their sizes.
    pub(super) async fn finish(&self) -> Result<Vec<(PackId, u32)>, Failure> {
        let last = self.open.lock().take_if(|it| !it.is_empty());
        for pack in last {
            self.store(pack).await?;
        }
        let mut puts = self.puts.lock().await;
        puts.drain_until(|it| it.in_flight.is_empty()).await?;
        Ok(std::mem::take(&mut puts.stored))
    }

    /// The window for the round after this one.
    pub(super) fn into_window(self) -> UploadWindow {
        let mut puts = self.puts.into_inner();
        let elapsed = puts.started_at.elapsed();
        puts.window.on_round_ended(elapsed);
        puts.window
    }

    async fn on_worker(
        &self,
        job: impl FnOnce(&Mutex<OpenPacks>) -> Result<LogCopy, Failure> + Send + 'static,
    ) -> Result<LogCopy, Failure> {
        self.puts.lock().await.failure.clone().map_or(Ok(()), Err)?;
        let open = Arc::clone(&self.open);
        let done = blocking(move || {
            let copy = job(&open);
            (copy, open.lock().take_if(PackBuilder::is_full))
        });
        let (copy, full) = done.await.map_err(Failure::transient)?;
        for pack in full {
            self.store(pack).await?;
        }
        copy
    }

    async fn store(&self, pack: Pack) -> Result<(), Failure> {
        let mut puts = self.puts.lock().await;
        puts.was_held_up |= !puts.has_room();
        puts.drain_until(Puts::has_room).await?;
        let bucket = self.bucket.clone();
        puts.in_flight.push(ottla_runtime::spawn(async move {
            let sent_at = Instant::now();
            let pack = bucket.put_pack(pack).await?;
            Ok(Put { pack, elapsed: sent_at.elapsed() })
        }));
        Ok(())
    }
}
