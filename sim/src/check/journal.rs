//! Checks that a replay of the journal never undoes a truncation.
//!
//! A crash rarely comes before the journal has been overwritten, so each truncation is followed by
//! a replay on a snapshot of the disk.

use super::observer::Observer;
use crate::disk::SimDisk;

/// Checks the truncations since the last call.
///
/// # Errors
/// A start would make a truncated segment longer again.
pub(crate) fn check_truncations(observer: &Observer) -> Result<(), String> {
    for (node, disk) in &observer.disks {
        let truncated = disk.take_truncated();
        if truncated.is_empty() {
            continue;
        }
        let replayed = disk.replayed();
        for path in truncated {
            let size = |disk: &SimDisk| disk.content(&path).map_or(0, |content| content.len());
            if size(&replayed) > size(disk) {
                let path = path.display();
                return Err(format!("node {node} would replay truncated records into {path}"));
            }
        }
    }
    Ok(())
}
