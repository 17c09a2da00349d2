//! Decides what becomes of each batch.
//!
//! - A record stays if it is the latest of its key. Aborted records go, and so do those below
//!   the log start offset: a value must not outlast its tombstone there either.
//! - A record without a key stays, unlike in Kafka. It was written before the topic was compacted,
//!   nothing supersedes it, and releases without a cleaner kept it.
//! - A tombstone gets a delete horizon in the pass that maps it, and goes in the first pass after
//!   that time (KIP-534). A marker is treated likewise, once its transaction has no batch left and
//!   is open in no producer snapshot.
//! - A batch without records goes, unless it carries an active producer's state or is the last of
//!   the range, where it tells readers and followers how far the offsets reach.
//! - In the log of a queue, keys do not matter: a record stays if it is unfinished. Markers and
//!   aborted records wait until they lie below the [dropped end](ottla_wire::dropped_jobs).

use std::sync::Arc;

use ottla_wire::base::{Bug, HashMap, HashSet, Offset, ProducerId};
use ottla_wire::record::{Batch, BatchHeader, Marker, UnpackedBatch};

use super::Unfinished;
use super::cursor::{Records, Unpacker};
use super::key_map::{HashedRecord, KeyMap, Survivors};
use crate::partition::LastRecord;
use crate::storage::{CleanerState, Problem};

/// The fixed inputs of a pass's decisions.
pub(super) struct Rules {
    pub(super) log_start: Offset,
    pub(super) first_dirty: Offset,
    /// The end of the mapped section.
    pub(super) end: Offset,
    /// One past the last mapped record that has no key.
    pub(super) keyless_end: Offset,
    pub(super) now_ms: i64,
    pub(super) delete_retention_ms: i64,
    /// Whether tombstones and markers may go once their horizon has passed.
    pub(super) may_expire: bool,
    pub(super) producers: HashMap<ProducerId, LastRecord>,
    /// The records that stay, if the log is that of a queue.
    pub(super) unfinished: Option<Arc<Unfinished>>,
    /// The log's dropped end before the pass.
    pub(super) dropped_end: Offset,
}

impl Rules {
    fn is_expired(&self, header: &BatchHeader) -> bool {
        let has_passed = header.delete_horizon_ms().is_some_and(|horizon| horizon <= self.now_ms);
        // A follower copies horizons from its leader and may still have the older values. If one
        // pass removed both, a reader or a crash in between could be left with only the value.
        let is_clean = header.is_control() || header.last_offset() < self.first_dirty;
        self.may_expire && has_passed && is_clean
            || Bug::TombstoneDroppedEarly.is_planted() && !header.is_control()
    }

    /// Whether the batch holds an active producer's last sequence numbers or, for a producer that
    /// has written no data in its epoch, that epoch.
    fn holds_producer_state(&self, header: &BatchHeader) -> bool {
        let last = header.has_producer_id().then(|| self.producers.get(&header.producer_id));
        last.flatten().is_some_and(|last| match last.last_data_offset {
            Some(offset) if header.is_transactional() => header.last_offset() == offset,
            // A replica that copies the compacted log must recognise a retry of any of these, or an
            // idempotent producer would write it again. A transactional one aborts instead.
            Some(_) => last.oldest_retriable.is_some_and(|oldest| header.last_offset() >= oldest),
            None => header.is_control() && header.producer_epoch == last.epoch,
        })
    }
}

/// Where a batch stands in the log.
#[derive(Clone, Copy)]
pub(super) struct Place {
    pub(super) is_aborted: bool,
    /// Whether the batch is the last one that the pass reads.
    pub(super) is_last: bool,
}

pub(super) enum Verdict<'a> {
    Copy,
    Drop,
    /// Only the header stays.
    Empty,
    /// The records that [`Filter::keep`] marks stay.
    Rewrite {
        unpacked: UnpackedBatch<'a>,
        delete_horizon_ms: Option<i64>,
    },
}

/// The records of a batch that stay.
#[derive(Clone, Copy, Default)]
struct Tally {
    records: i32,
    has_tombstone: bool,
}

impl Tally {
    fn count(&mut self, keep: bool, is_tombstone: bool) -> bool {
        self.records += i32::from(keep);
        self.has_tombstone |= keep && is_tombstone;
        keep
    }
}

pub(super) struct Filter {
    rules: Rules,
    /// The key map, until the first batch of the dirty section turns it into `survivors`.
    keys: Option<KeyMap>,
    survivors: Option<Survivors>,
    /// The producers whose next marker must stay, mostly for a batch since their last one.
    in_transaction: HashSet<ProducerId>,
    keep: Vec<bool>,
    block: Vec<HashedRecord>,
    earliest_horizon: Option<i64>,
    /// The first batch of the clean section with a tombstone that no pass has mapped.
    unmapped: Option<Offset>,
    dropped_end: Offset,
}

impl Filter {
    pub(super) fn new(rules: Rules, keys: KeyMap) -> Self {
        Self {
            rules,
            keys: Some(keys),
            survivors: None,
            in_transaction: HashSet::default(),
            keep: Vec::new(),
            block: Vec::new(),
            earliest_horizon: None,
            unmapped: None,
            dropped_end: Offset::ZERO,
        }
    }

    /// For each record of the last batch that got [`Verdict::Rewrite`], whether it stays.
    pub(super) fn keep(&self) -> &[bool] {
        &self.keep
    }

    /// The end of the records that may supersede others in this pass.
    pub(super) fn mapped_end(&self) -> Offset {
        self.rules.end
    }

    /// The log's dropped end after the batches that have been judged; 0 if all their jobs stay.
    pub(super) fn dropped_end(&self) -> Offset {
        self.dropped_end
    }

    /// Whether the pass has read a batch of the transaction that `marker` ends. Such a batch counts
    /// even if this pass drops it, because a reader may just have fetched it.
    pub(super) fn has_data(&self, marker: &BatchHeader) -> bool {
        self.in_transaction.contains(&marker.producer_id)
    }

    /// Whether `verdict` may remove a tombstone or a marker because its horizon has passed.
    pub(super) fn expires(&self, header: &BatchHeader, verdict: &Verdict<'_>) -> bool {
        header.records_count > 0
            && self.rules.is_expired(header)
            && !matches!(verdict, Verdict::Copy)
    }

    /// Treats the next marker of each of `producers` as one whose transaction has a batch.
    pub(super) fn keep_markers_of(&mut self, producers: Vec<ProducerId>) {
        self.in_transaction.extend(producers);
    }

    /// Records that a batch is done with. Until then it may be judged again.
    pub(super) fn advance(&mut self, header: &BatchHeader) {
        if header.is_control() {
            self.in_transaction.remove(&header.producer_id);
        } else if header.is_transactional() {
            self.in_transaction.insert(header.producer_id);
        }
    }

    /// The state of the log once every batch has been judged and replaced.
    pub(super) fn state(&self) -> CleanerState {
        let Rules { now_ms, delete_retention_ms, end, .. } = self.rules;
        // Each earlier pass has left a horizon of its own. Without this minimum distance, a log
        // that fell idle would be read once more for each of them.
        let not_before = now_ms.saturating_add(delete_retention_ms / 2);
        CleanerState {
            first_dirty: Some(self.unmapped.unwrap_or(end)),
            delete_horizon_ms: self.earliest_horizon.map(|horizon| horizon.max(not_before)),
        }
    }

    pub(super) fn judge<'a>(
        &mut self,
        batch: Batch<'a>,
        place: Place,
        unpacker: &mut Unpacker,
    ) -> Result<Verdict<'a>, Problem> {
        let header = &batch.header;
        let has_no_jobs = header.records_count == 0 || header.is_control() || place.is_aborted;
        let is_above = header.next_offset() > self.rules.dropped_end;
        let verdict = if self.rules.unfinished.is_some() && has_no_jobs && is_above {
            Verdict::Copy
        } else if header.records_count == 0 {
            Verdict::Drop
        } else if header.is_control() {
            self.judge_control(batch, unpacker)?
        } else if place.is_aborted {
            Verdict::Drop
        } else if let Some(unfinished) = self.rules.unfinished.clone() {
            self.judge_jobs(batch, &unfinished, unpacker)?
        } else {
            self.judge_data(batch, unpacker)?
        };
        Ok(match verdict {
            Verdict::Drop if place.is_last || self.rules.holds_producer_state(header) => {
                if header.records_count == 0 { Verdict::Copy } else { Verdict::Empty }
            }
            verdict => verdict,
        })
    }

    fn judge_control<'a>(
        &mut self,
        batch: Batch<'a>,
        unpacker: &mut Unpacker,
    ) -> Result<Verdict<'a>, Problem> {
        let header = &batch.header;
        if self.has_data(header) || Marker::parse(&batch).is_none() {
            return Ok(Verdict::Copy);
        }
        if self.rules.is_expired(header) {
            return Ok(Verdict::Drop);
        }
        let delete_horizon_ms = Some(self.assign_horizon(header));
        if delete_horizon_ms == header.delete_horizon_ms() {
            return Ok(Verdict::Copy);
        }
        self.keep.clear();
        self.keep.push(true);
        Ok(Verdict::Rewrite { unpacked: unpacker.unpack(batch)?, delete_horizon_ms })
    }

    fn judge_jobs<'a>(
        &mut self,
        batch: Batch<'a>,
        unfinished: &Unfinished,
        unpacker: &mut Unpacker,
    ) -> Result<Verdict<'a>, Problem> {
        let header = &batch.header;
        // The header of an old compressed message does not have its first offset.
        if !header.is_wrapper() && unfinished.count(header.base_offset..header.next_offset()) == 0 {
            self.note_dropped(header.next_offset());
            return Ok(Verdict::Drop);
        }
        let unpacked = unpacker.unpack(batch)?;
        let (mut records, mut tally) = (Records::new(&unpacked, header), Tally::default());
        self.keep.clear();
        while let Some(record) = records.next_record()? {
            let is_unfinished = unfinished.count(record.offset..record.offset.plus(1)) > 0;
            if !is_unfinished {
                self.note_dropped(record.offset.plus(1));
            }
            self.keep.push(tally.count(is_unfinished, false));
        }
        let delete_horizon_ms = header.delete_horizon_ms();
        Ok(self.as_whole(header, tally).unwrap_or(Verdict::Rewrite { unpacked, delete_horizon_ms }))
    }

    /// Raises the dropped end even for a job below it, of which a reader there must learn.
    fn note_dropped(&mut self, end: Offset) {
        self.dropped_end = end.max(self.rules.dropped_end.plus(1));
    }

    fn judge_data<'a>(
        &mut self,
        batch: Batch<'a>,
        unpacker: &mut Unpacker,
    ) -> Result<Verdict<'a>, Problem> {
        let header = &batch.header;
        let Rules { log_start, first_dirty, end, .. } = self.rules;
        if header.last_offset() < log_start {
            return Ok(Verdict::Drop);
        }
        if header.base_offset >= end || first_dirty == end && header.delete_horizon_ms().is_none() {
            return Ok(Verdict::Copy);
        }
        if header.base_offset >= first_dirty
            && let Some(keys) = self.keys.take()
        {
            self.survivors = Some(keys.into_survivors());
        }
        if let Some(verdict) = self.count_survivors(header).and_then(|it| self.as_whole(header, it))
        {
            return Ok(verdict);
        }
        let unpacked = unpacker.unpack(batch)?;
        let tally = self.mark(Records::new(&unpacked, header), header)?;
        Ok(self.as_whole(header, tally).unwrap_or_else(|| {
            let delete_horizon_ms = self.horizon_of(header, tally);
            Verdict::Rewrite { unpacked, delete_horizon_ms }
        }))
    }

    /// The verdict for a batch that is dropped or copied whole; `None` if it must be rewritten.
    fn as_whole(&mut self, header: &BatchHeader, tally: Tally) -> Option<Verdict<'static>> {
        if tally.records == 0 {
            return Some(Verdict::Drop);
        }
        let is_unchanged = tally.records == header.records_count
            && self.horizon_of(header, tally) == header.delete_horizon_ms();
        is_unchanged.then_some(Verdict::Copy)
    }

    /// Counts what stays of a batch without reading it, if all its records were mapped.
    fn count_survivors(&mut self, header: &BatchHeader) -> Option<Tally> {
        let Rules { keyless_end, end, .. } = self.rules;
        let is_mapped = header.base_offset >= keyless_end && header.last_offset() < end;
        let survivors = self.survivors.as_mut().filter(|_| is_mapped)?;
        let (mut tally, is_expired) = (Tally::default(), self.rules.is_expired(header));
        for entry in survivors.within(header.base_offset..=header.last_offset()) {
            tally.count(!(is_expired && entry.is_tombstone()), entry.is_tombstone());
        }
        Some(tally)
    }

    /// Fills `self.keep` with a decision for each record.
    fn mark(&mut self, mut records: Records<'_>, header: &BatchHeader) -> Result<Tally, Problem> {
        let Rules { log_start, end, .. } = self.rules;
        let (mut tally, is_expired) = (Tally::default(), self.rules.is_expired(header));
        let mut decide = |offset: Offset, is_latest: bool, is_tombstone: bool| {
            let is_live = offset >= log_start && is_latest && !(is_expired && is_tombstone);
            tally.count(offset >= end || is_live, is_tombstone)
        };
        self.keep.clear();
        if let Some(keys) = &self.keys {
            while keys.hash_block(&mut records, &mut self.block)? {
                self.keep.extend(self.block.iter().map(|record| {
                    let is_latest = |key| keys.latest(key).is_none_or(|it| it <= record.offset);
                    decide(record.offset, record.key.is_none_or(is_latest), record.is_tombstone)
                }));
            }
        } else if let Some(survivors) = &mut self.survivors {
            let mut survivors =
                survivors.within(header.base_offset..=header.last_offset()).peekable();
            while let Some(record) = records.next_record()? {
                let is_latest = survivors.next_if(|it| it.offset() == record.offset).is_some();
                self.keep.push(match record.key {
                    Some(_) => decide(record.offset, is_latest, record.is_tombstone),
                    None => decide(record.offset, true, false),
                });
            }
        }
        Ok(tally)
    }

    /// The delete horizon that a data batch has after this pass.
    fn horizon_of(&mut self, header: &BatchHeader, tally: Tally) -> Option<i64> {
        let (existing, last) = (header.delete_horizon_ms(), header.last_offset());
        // A tombstone's time must not run while older records of its key may remain.
        if !tally.has_tombstone || last >= self.rules.end {
            return existing;
        }
        if existing.is_none() && last < self.rules.first_dirty {
            // The pass that maps a tombstone gives it a horizon, so the checkpoint is wrong. It may
            // be that of a deleted topic with the same name, or of a Kafka that set no horizons.
            self.unmapped.get_or_insert(header.base_offset);
            return None;
        }
        Some(self.assign_horizon(header))
    }

    /// Returns the batch's delete horizon or a new one, and remembers that it calls for a pass.
    fn assign_horizon(&mut self, header: &BatchHeader) -> i64 {
        let new = self.rules.now_ms.saturating_add(self.rules.delete_retention_ms);
        let horizon = header.delete_horizon_ms().unwrap_or(new);
        self.earliest_horizon = Some(self.earliest_horizon.map_or(horizon, |it| it.min(horizon)));
        horizon
    }
}
