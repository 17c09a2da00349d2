//! Damage to the files that describe a broker's logs: indexes, snapshots and checkpoints. None of
//! them holds a record, so the broker must lose none, also without another replica.

use std::io;
use std::path::{Path, PathBuf};

use fastrand::Rng;
use ottla_runtime::random;

use super::Machine;
use crate::disk::{ROOT, SimDisk};

/// The ends of the names of these files, and the size of one entry in them.
const KINDS: [(&str, usize); 15] = [
    (".index", 8),
    (".timeindex", 12),
    (".txnindex", 34),
    (".snapshot", 1),
    ("leader-epoch-checkpoint", 1),
    ("ottla.segments", 1),
    ("ottla.expired", 1),
    ("recovery-point-offset-checkpoint", 1),
    ("replication-offset-checkpoint", 1),
    ("log-start-offset-checkpoint", 1),
    ("cleaner-offset-checkpoint", 1),
    ("ottla.log-start-offsets", 1),
    ("ottla.delete-horizons", 1),
    ("ottla.log-end-offsets", 1),
    ("ottla.topic-ids", 1),
];
/// The number of kinds, at the start of that list, of which each segment may have a file.
const SEGMENT_KINDS: usize = 4;

impl Machine {
    /// Damages most files of a few kinds. The broker must be down.
    pub(super) fn damage_derived_files(&mut self) -> io::Result<()> {
        let mut rng = Rng::with_seed(random());
        for _ in 0..rng.u8(1..=4) {
            // there are far more indexes than checkpoints on a real disk
            let kinds = if rng.bool() { &KINDS[..SEGMENT_KINDS] } else { &KINDS[..] };
            let (suffix, entry_size) = kinds[rng.usize(..kinds.len())];
            for path in files_ending_in(&self.disk, suffix) {
                if rng.u8(..4) > 0 {
                    let what = damage(&self.disk, &path, entry_size, &mut rng)?;
                    self.env.log(format!("{what} {} on node {}", path.display(), self.host_id));
                    self.env.has_lost_snapshots.update(|it| it || suffix == ".snapshot");
                    // a start offset counts only for the topic id that is recorded beside it
                    let has_starts = suffix.contains("log-start") || suffix == "ottla.topic-ids";
                    self.env.has_lost_log_starts.update(|it| it || has_starts);
                }
            }
        }
        Ok(())
    }
}

fn files_ending_in(disk: &SimDisk, suffix: &str) -> Vec<PathBuf> {
    let log_dirs = disk.subdirs(Path::new(ROOT)).into_iter();
    let dirs = log_dirs.chain(disk.replicas().into_iter().map(|(_, dir)| dir));
    let files = dirs.flat_map(|dir| disk.files(&dir));
    files.filter(|path| path.to_string_lossy().ends_with(suffix)).collect()
}

/// Damages one file, and returns what it did.
fn damage(disk: &SimDisk, path: &Path, entry_size: usize, rng: &mut Rng) -> io::Result<String> {
    let mut content = disk.take(path)?;
    if content.is_empty() || rng.u8(..6) == 0 {
        return Ok("remove".to_owned());
    }
    // damage that begins inside an entry is easier to notice
    let position = rng.usize(..content.len());
    let entry = position - position % entry_size;
    let what = match rng.u8(..3) {
        0 => {
            content[entry..].fill(0);
            format!("zero the bytes from {entry} of")
        }
        1 => {
            content.truncate(entry);
            format!("cut to {entry} bytes")
        }
        _ => {
            let bit = rng.u8(..8);
            content[position] ^= 1 << bit;
            format!("flip bit {bit} of byte {position} of")
        }
    };
    disk.restore(path, &content)?;
    Ok(what)
}
