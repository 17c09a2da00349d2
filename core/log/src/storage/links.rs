//! Symbolic links in log directories, for [`RealDisk`](super::RealDisk).
//!
//! An operator may move a segment or a partition's directory to another disk and leave a link. As
//! in Kafka, it is followed, and deleting it leaves its target. A link whose target is gone, as
//! when that disk is not mounted, says nothing about the records, so it must not look like a file
//! that is missing or empty.
#![expect(clippy::disallowed_methods, reason = "this file is part of the wrapper around std::fs")]

use std::collections::BTreeSet;
use std::fs::{self, DirEntry, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::names::{self, DirKind, FileKind, METADATA_LOG_DIR};
use super::shortage::retry_on_shortage;
use crate::os;

/// The metadata of an entry or, for a link, of its target. A broken link is an error if a log needs
/// the file, and otherwise stands for itself.
pub(super) fn metadata(entry: &DirEntry, name: &str) -> io::Result<Metadata> {
    let own = entry.metadata()?;
    if !own.is_symlink() {
        return Ok(own);
    }
    match fs::metadata(entry.path()) {
        Ok(target) => Ok(target),
        Err(error) => match names::classify(name) {
            FileKind::Deleted | FileKind::Cleaned | FileKind::Aside(_) | FileKind::Other => Ok(own),
            _ => Err(explain(&entry.path(), error)),
        },
    }
}

/// Replaces a "not found" for `path` with another error if it or its directory is a broken link.
pub(super) fn explain(path: &Path, error: io::Error) -> io::Error {
    if error.kind() != ErrorKind::NotFound {
        return error;
    }
    for link in path.ancestors().take(2) {
        if let Ok(target) = fs::read_link(link)
            && matches!(link.try_exists(), Ok(false))
        {
            return io::Error::other(format!(
                "{} is a symbolic link to {}, which does not exist: mount its disk, or remove the \
                 link if its target is lost",
                link.display(),
                target.display()
            ));
        }
    }
    error
}

/// Tells the operator, before `path` is removed, if that will free no space because it is a link.
pub(super) fn warn_if_target_stays(path: &Path) {
    if let Ok(target) = fs::read_link(path) {
        tracing::warn!(
            link = %path.display(), target = %target.display(),
            "deleting a symbolic link: its target stays, and can be removed by hand"
        );
    }
}

/// Syncs each file system but that of `log_dir` to which one of its logs has a link.
pub(super) fn sync_linked_file_systems(log_dir: &Path) -> io::Result<()> {
    let mut synced = BTreeSet::from([fs::metadata(log_dir)?.dev()]);
    let mut sync_target = |entry: &DirEntry| -> io::Result<()> {
        // What a broken link pointed to has no unsynced writes that could be saved.
        if entry.file_type()?.is_symlink()
            && let Ok(target) = fs::metadata(entry.path())
            && (target.is_file() || target.is_dir())
            && synced.insert(target.dev())
        {
            os::sync_file_system(&retry_on_shortage(|| File::open(entry.path()))?)?;
        }
        Ok(())
    };
    for log in retry_on_shortage(|| fs::read_dir(log_dir))? {
        let log = log?;
        if !log.file_name().to_str().is_some_and(is_log) {
            continue;
        }
        // A directory that cannot be listed is no open log: it is foreign, or was just deleted.
        let Ok(files) = retry_on_shortage(|| fs::read_dir(log.path())) else { continue };
        sync_target(&log)?;
        for file in files {
            sync_target(&file?)?;
        }
    }
    Ok(())
}

fn is_log(name: &str) -> bool {
    name == METADATA_LOG_DIR || matches!(names::classify_dir(name), DirKind::Partition(_))
}

#[cfg(test)]
#[path = "links_tests.rs"]
mod tests;
