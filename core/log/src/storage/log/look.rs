//! What is done about a file that is not as it should be: its segment is read whole on a thread
//! that may block, and from then on readers go around what is damaged.

use std::path::Path;
use std::sync::Arc;

use ottla_wire::base::{Bug, Offset, Tick};

use super::Log;
use crate::storage::index::Place;
use crate::storage::names::{self, FileKind};
use crate::storage::segment::{Looked, Segment};
use crate::storage::{Disk, Problem, StorageError};

/// For so long a segment that was read whole is not read whole again.
const AGAIN_MS: u64 = 60_000;
/// The most lines about one file.
const LINES: usize = 10;

/// What a log proposes when a reader met something that cannot be there.
#[derive(Debug)]
pub enum Look {
    /// Run this, hand the result to [`Log::looked`], and ask again.
    Begin(LookJob),
    /// Somebody else's is under way: ask again when it is done.
    UnderWay,
    /// The segment has just been read whole, or the error is of another kind: it stands.
    InVain,
}

/// Reads a segment whole, on a thread that may block. Changes no batch; its indexes are built anew
/// beside the old ones and then put in their place.
#[derive(Debug)]
pub struct LookJob {
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    base: Offset,
    size: u32,
    limit: Option<Offset>,
    interval: u32,
    history: Arc<()>,
}

/// What a look at a segment has found, for [`Log::looked`].
#[derive(Debug)]
pub struct LookFound {
    base: Offset,
    segment: Result<Segment, StorageError>,
    history: Arc<()>,
}

impl LookJob {
    /// Looks.
    #[must_use]
    pub fn run(self) -> LookFound {
        let Self { base, size, limit, interval, .. } = self;
        let place = Place { disk: &*self.disk, dir: &self.dir };
        let segment = Segment::look(place, (base, size), limit, interval);
        LookFound { base, segment, history: self.history }
    }
}

impl Log {
    /// Proposes what to do about an error that a read or a look-up returned. A damaged segment that
    /// is being written to is closed first, and appends go on in a new one.
    ///
    /// # Errors
    /// When no new segment can be made.
    pub fn look_into(&mut self, now: Tick, error: &StorageError) -> Result<Look, StorageError> {
        let Some(base) = damaged_segment(error) else { return Ok(Look::InVain) };
        if base == self.active.base_offset() && self.active.size() > 0 {
            self.roll_at(now, self.next_offset)?;
        }
        let Some(at) = self.position_of(base) else { return Ok(Look::InVain) };
        let looked = self.closed.get(at).map_or(Looked::UnderWay, Segment::looked);
        match looked {
            Looked::UnderWay => return Ok(Look::UnderWay),
            Looked::At(then) if now.monotonic_ms.saturating_sub(then) < AGAIN_MS => {
                return Ok(Look::InVain);
            }
            Looked::At(_) | Looked::Never => {}
        }
        let job = self.look_job(at);
        if let Some(segment) = self.closed.get_mut(at) {
            segment.set_looked(Looked::UnderWay);
        }
        Ok(Look::Begin(job))
    }

    /// Takes over what a look has found, and says it in the broker's log.
    ///
    /// # Errors
    /// When the segment could not be read.
    pub fn looked(&mut self, now: Tick, found: LookFound) -> Result<(), StorageError> {
        let LookFound { base, segment: found, history } = found;
        let Some(at) = self.position_of(base) else { return Ok(()) };
        let segment = self.closed.get_mut(at).unwrap_or(&mut self.active);
        segment.set_looked(Looked::At(now.monotonic_ms));
        let found = found?;
        // not if the log was cut since
        if Arc::ptr_eq(&history, &self.history) {
            self.say_found(at, &found);
            if let (true, Some(damage)) = (Bug::ReadCuts.is_planted(), found.damage().first()) {
                return self.truncate_to(now, damage.from).map(drop);
            }
            self.closed.get_mut(at).unwrap_or(&mut self.active).adopt(found);
        }
        Ok(())
    }

    /// [`Log::look_into`] and [`Log::looked`] in one, for whoever may block and knows that nobody
    /// appends meanwhile. True if it is worth asking again.
    ///
    /// # Errors
    /// When the segment cannot be read.
    pub fn look_now(&mut self, error: &StorageError) -> Result<bool, StorageError> {
        let Some(at) = damaged_segment(error).and_then(|base| self.position_of(base)) else {
            return Ok(false);
        };
        let segment = self.closed.get(at).unwrap_or(&self.active);
        if segment.looked() != Looked::Never {
            return Ok(false);
        }
        let found = self.look_job(at).run();
        self.looked(Tick::at(0), found)?;
        Ok(true)
    }

    fn look_job(&self, at: usize) -> LookJob {
        let segment = self.closed.get(at).unwrap_or(&self.active);
        LookJob {
            disk: Arc::clone(&self.env.disk),
            dir: Arc::clone(&self.dir),
            base: segment.base_offset(),
            size: segment.size(),
            limit: Some(self.end_of(at)).filter(|end| *end > segment.base_offset()),
            interval: self.config.index_interval_bytes,
            history: Arc::clone(&self.history),
        }
    }

    /// Where a segment stands, the active one behind the closed ones.
    fn position_of(&self, base: Offset) -> Option<usize> {
        if base == self.active.base_offset() {
            return Some(self.closed.len());
        }
        self.closed.binary_search_by_key(&base, Segment::base_offset).ok()
    }

    /// Where the segment at this place ends at the latest: the next one's base offset, or the log's
    /// end.
    pub(super) fn end_of(&self, at: usize) -> Offset {
        match at.checked_add(1) {
            Some(next) if next < self.closed.len() => {
                self.closed.get(next).map_or(self.next_offset, Segment::base_offset)
            }
            Some(next) if next == self.closed.len() => self.active.base_offset(),
            _ => self.next_offset,
        }
    }

    /// Says in the broker's log what of a segment cannot be read.
    fn say_damage(&self, at: usize, segment: &Segment) {
        let (partition, path) = (&self.partition, self.segment_path(segment.base_offset()));
        let (file, end) = (path.display(), self.end_of(at));
        for damage in segment.damage().iter().take(LINES) {
            tracing::warn!(
                %partition, %file, position = damage.position, problem = %damage.problem,
                from_offset = %damage.from, next_offset = %damage.next.unwrap_or(end),
                "records are damaged and cannot be read, those behind them can: see ottla doctor"
            );
        }
        let places = segment.damage().len();
        if places > LINES {
            tracing::warn!(%partition, %file, places, "the file is damaged in more places");
        }
    }

    /// [`Log::say_damage`] of all that is known.
    pub(super) fn say_all_damage(&self) {
        for (at, segment) in self.closed.iter().chain(std::iter::once(&self.active)).enumerate() {
            if !segment.damage().is_empty() {
                self.say_damage(at, segment);
            }
        }
    }

    fn say_found(&self, at: usize, found: &Segment) {
        let (partition, path) = (&self.partition, self.segment_path(found.base_offset()));
        let file = path.display();
        if found.size() == 0 {
            tracing::warn!(%partition, %file, "a segment is gone, and its records with it");
        } else if found.damage().is_empty() {
            tracing::warn!(%partition, %file, "an index was wrong, and was built anew");
        } else {
            self.say_damage(at, found);
        }
    }
}

/// The segment whose file is not as it should be, if that is what the error says and a look at it
/// may help.
fn damaged_segment(error: &StorageError) -> Option<Offset> {
    let StorageError::Corrupt { path, problem, .. } = error else { return None };
    if *problem == Problem::OldFormat {
        return None;
    }
    match names::classify(path.file_name()?.to_str()?) {
        FileKind::Log(base) | FileKind::Index(base) | FileKind::TimeIndex(base) => Some(base),
        _ => None,
    }
}
