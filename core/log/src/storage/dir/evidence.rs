//! The files behind a [`Trust`]: a start reads them all, decides, and only then updates them.

use std::path::Path;

use ottla_wire::base::Bug;

use super::boot::{self, BootRecord};
use super::generation::{Age, Generation};
use super::trust::{Evidence, LastWriter, Trust};
use super::{CLEAN_SHUTDOWN, DirOrigin, LogDir, incarnation, layout};
use crate::storage::error::exists;
use crate::storage::{Disk, StorageError, expired, names};

impl Evidence {
    /// Reads the evidence in `dir`, and changes no file.
    pub(super) fn read(
        disk: &dyn Disk,
        dir: &Path,
        has_logs: bool,
        generation: Option<&Generation>,
    ) -> Result<Self, StorageError> {
        let has = |name| exists(disk, &dir.join(name));
        let has_clean_marker = has(CLEAN_SHUTDOWN)?;
        let has_metadata_log = has(names::METADATA_LOG_DIR)?;
        let has_journal_marker = has(names::ABORT_JOURNAL)?;
        let has_legacy_loss_marker = has(names::LEGACY_LOSS)?;
        let is_takeover = DirOrigin::of(disk, dir) == DirOrigin::Takeover;
        // This comes after all that can fail, because only the first read shows a remount.
        let (incarnation, last_writer) = incarnation::read(disk, dir);
        let age = generation.zip(incarnation).map(|(it, last)| it.age(last.id));
        Ok(Self {
            boot: BootRecord::read(disk, dir),
            incarnation,
            age: age.unwrap_or(Age::Unknown),
            last_writer: if is_takeover { LastWriter::Kafka } else { last_writer },
            has_clean_marker,
            has_logs,
            has_metadata_log,
            has_journal_marker,
            has_legacy_loss_marker,
        })
    }
}

impl LogDir {
    /// What this start may assume about the directory.
    #[must_use]
    pub fn trust(&self) -> Trust {
        self.trust
    }

    /// Updates the files that `found` was read from, before any log is opened.
    pub(super) fn record_start(&self, found: Evidence) -> Result<(), StorageError> {
        let disk = &*self.env.disk;
        let Self { trust, path: dir, .. } = self;
        if found.age == Age::RolledBack {
            tracing::warn!(
                dir = %dir.display(),
                "the log directory is older than the metadata log, as after the restore of a \
                 snapshot. Missing records are fetched from other replicas"
            );
        }
        if trust.is_disturbed && !Bug::BootIdTrusted.is_planted() {
            // Reading `ottla.incarnation` has cached it, so the next start would see no remount.
            boot::record_failure(disk, dir);
        }
        if trust.is_disturbed || found.boot == BootRecord::Failed {
            boot::evict_cached_files(disk, dir);
        }
        if found.has_clean_marker {
            // A later crash must not pass for a clean shutdown.
            let marker = dir.join(CLEAN_SHUTDOWN);
            let removed = disk.remove_file(&marker).and_then(|()| disk.sync_dir(dir));
            removed.map_err(|error| StorageError::io("delete", &marker, error))?;
        }
        if trust.page_loss.is_none() {
            let recorded = self.record_boot();
            // Without a boot id, the next start expects lost pages with or without the file.
            if disk.boot_id().is_some() {
                recorded?;
            }
        }
        if !trust.has_manifests {
            self.discard_from_logs(names::MANIFEST)?;
        }
        if trust.last_writer == LastWriter::Kafka {
            // Kafka's cleaner has not added what it removed.
            self.discard_from_logs(expired::FILE)?;
        }
        if trust.has_legacy_loss && !found.has_legacy_loss_marker {
            // The transactions that the loss leaves in doubt may outlast any number of restarts.
            layout::write_atomically(disk, &dir.join(names::LEGACY_LOSS), &[])?;
        }
        // The journals begin once the abort markers without one are durable. Logs that may have
        // lost some must not pass for journaled ones if their recovery is interrupted.
        let make_durable = || trust.page_loss.is_none() && self.lock.sync_file_system().is_ok();
        if !trust.has_abort_journals && (!found.has_unclosed_logs() || make_durable()) {
            // After a failure, the next start tries again.
            drop(layout::write_atomically(disk, &dir.join(names::ABORT_JOURNAL), &[]));
        }
        Ok(())
    }

    /// Removes a file that another program has not kept up to date from all logs.
    fn discard_from_logs(&self, name: &str) -> Result<(), StorageError> {
        for partition in &self.partitions {
            let path = self.partition_dir(partition).join(name);
            if exists(&*self.env.disk, &path)? {
                let removed = self.env.disk.remove_file(&path);
                removed.map_err(|error| StorageError::io("delete", &path, error))?;
            }
        }
        Ok(())
    }
}
