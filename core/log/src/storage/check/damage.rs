//! Where a log is damaged: for whoever must know before the log is opened.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use ottla_wire::base::Offset;

use crate::storage::index::Place;
use crate::storage::names::{self, FileKind};
use crate::storage::segment::{Part, Survey};
use crate::storage::{Disk, OpenMode, Problem, StorageError};

/// Offsets of a log that cannot be read, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDamage {
    /// The file of batches.
    pub path: PathBuf,
    /// Where in the file the first bytes stand that are no whole batch.
    pub position: u64,
    /// How many bytes there are of them; 0 if the batches are missing altogether
    /// ([`Problem::Missing`]).
    pub bytes: u64,
    /// What is wrong with the first of them.
    pub problem: Problem,
    /// The first offset that cannot be read.
    pub from: Offset,
    /// Where whole batches go on, in this file or a later one. None if none follows: then this may
    /// be no more than the torn end of what was written last.
    pub next: Option<Offset>,
}

impl fmt::Display for LogDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, position, problem, from, next, .. } = self;
        write!(f, "{} is damaged at byte {position} ({problem}): ", path.display())?;
        match next {
            Some(next) => write!(f, "offsets {from} to {} cannot be read", next.0 - 1),
            None => write!(f, "nothing from offset {from} on can be read"),
        }
    }
}

/// Reads the whole log in a partition's directory `dir`, without opening it, and says where it is
/// damaged, from front to back. Changes nothing. A directory that is not there has no damage.
///
/// Opening a log cuts off an end that is torn, as a loss of power leaves it. In a log of which each
/// append was synced before the next one was made (the metadata log), nothing but the last append
/// can be torn: damage with a `next` is no torn end there, but lost entries.
///
/// # Errors
/// When a file cannot be read.
pub fn find_damage(disk: &dyn Disk, dir: &Path) -> Result<Vec<LogDamage>, StorageError> {
    let there = disk.exists(dir).map_err(|error| StorageError::io("stat", dir, error))?;
    let files = if there { disk.list(dir) } else { Ok(Vec::new()) };
    let files = files.map_err(|error| StorageError::io("list", dir, error))?;
    let segments: BTreeMap<Offset, u64> = files
        .iter()
        .filter_map(|file| match names::classify(&file.name) {
            FileKind::Log(base) => Some((base, file.len)),
            _ => None,
        })
        .collect();
    let mut found = Found { damages: Vec::new(), end: None };
    for (base, len) in &segments {
        let next = segments.range(base.plus(1)..).next().map(|(next, _)| *next);
        look(Place { disk, dir }, *base, (*len, next), &mut found)?;
    }
    Ok(found.damages)
}

struct Found {
    damages: Vec<LogDamage>,
    /// One past the last offset of the whole batches so far.
    end: Option<Offset>,
}

impl Found {
    /// A whole batch follows what was found.
    fn goes_on(&mut self, at: Offset) {
        for damage in self.damages.iter_mut().rev() {
            if damage.next.is_some() {
                return;
            }
            damage.next = Some(at);
        }
    }
}

fn look(
    place: Place<'_>,
    base: Offset,
    (len, next): (u64, Option<Offset>),
    found: &mut Found,
) -> Result<(), StorageError> {
    let path = place.path(base, names::LOG);
    let file = place.open(base, names::LOG, OpenMode::Read)?;
    let size = u32::try_from(len).unwrap_or(u32::MAX);
    let mut survey = Survey::new(file, base, (0, base), size, next);
    loop {
        let part = survey.next().map_err(|error| StorageError::io("read", &path, error))?;
        match part {
            None => return Ok(()),
            Some(Part::Batch(batch)) => {
                let first = batch.header.base_offset;
                let known = found.damages.last().is_some_and(|damage| damage.next.is_none());
                if let Some(end) = found.end.filter(|end| !known && *end < first) {
                    found.damages.push(LogDamage {
                        path: path.clone(),
                        position: batch.position.into(),
                        bytes: 0,
                        problem: Problem::Missing,
                        from: end,
                        next: None,
                    });
                }
                found.goes_on(first);
                found.end = Some(batch.header.next_offset());
            }
            Some(Part::Damage(damage)) => found.damages.push(LogDamage {
                path: path.clone(),
                position: damage.position.into(),
                bytes: (damage.end - damage.position).into(),
                problem: damage.problem,
                from: damage.from,
                next: None,
            }),
        }
    }
}
