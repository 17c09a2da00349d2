//! `ottla.takeover`: the partitions that a Kafka broker left in a log directory, one per line.
//!
//! The file is written before anything else in the directory changes, and removed once the broker
//! has registered. A start that is interrupted in between can therefore still tell Kafka's logs
//! from the empty ones that it has created.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use ottla_wire::base::TopicPartition;

use super::trust::LastWriter;
use super::{LogDir, layout, meta};
use crate::storage::names::{self, DirKind};
use crate::storage::{Disk, StorageError};

const FILE: &str = "ottla.takeover";
/// The size limit, in bytes, for reading the file.
const MAX_FILE: usize = 256 << 20;

/// Which program last used a log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DirOrigin {
    /// Ottla, Kafka in KRaft mode, or none.
    #[default]
    Other,
    /// Kafka in ZooKeeper mode.
    ZooKeeperMode,
    /// Ottla, which has begun to take it over from Kafka and has not registered yet.
    Takeover,
}

impl DirOrigin {
    /// Inspects a directory. An unreadable one is reported when it is opened.
    pub fn of(disk: &dyn Disk, dir: &Path) -> Self {
        if disk.exists(&dir.join(FILE)).unwrap_or(false) {
            Self::Takeover
        } else if meta::is_version_0(disk, dir) {
            Self::ZooKeeperMode
        } else {
            Self::Other
        }
    }
}

/// Reads the file; empty if there is none.
pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<BTreeSet<TopicPartition>, StorageError> {
    let text = layout::read_text(disk, &dir.join(FILE), MAX_FILE)?;
    let partition = |line| match names::classify_dir(line) {
        DirKind::Partition(partition) => Some(partition),
        _ => None,
    };
    Ok(text.lines().filter_map(partition).collect())
}

impl LogDir {
    /// Durably records that Kafka left `partitions` in a directory that is not open yet. The record
    /// of an interrupted takeover stays, unless Kafka could still use the directory afterwards.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn begin_takeover<'a>(
        disk: &dyn Disk,
        dir: &Path,
        partitions: impl Iterator<Item = &'a TopicPartition>,
    ) -> Result<(), StorageError> {
        if DirOrigin::of(disk, dir) == DirOrigin::Takeover && !meta::is_version_0(disk, dir) {
            return Ok(());
        }
        let text: String = partitions.map(|partition| partition.dir_name() + "\n").collect();
        layout::write_atomically(disk, &dir.join(FILE), text.as_bytes())
    }

    /// Whether this process has taken over the partition's log from Kafka.
    #[must_use]
    pub fn is_from_kafka(&self, partition: &TopicPartition) -> bool {
        self.kafka_logs.contains(partition)
    }

    /// Whether this process takes over the directory from Kafka.
    #[must_use]
    pub fn is_taken_over(&self) -> bool {
        self.trust.last_writer == LastWriter::Kafka
    }

    /// Records that the cluster knows the condition of Kafka's logs. Blocks on fsync.
    ///
    /// # Errors
    /// Fails if the file cannot be removed.
    pub fn finish_takeover(&self) -> Result<(), StorageError> {
        self.remove_marker(FILE)
    }

    /// Records for the next start that no transaction of Kafka or version 0.1.0 remains.
    pub fn clear_legacy_loss(&self) -> Result<(), StorageError> {
        // The start that found the loss could not begin the abort journals, and without them the
        // next reboot would count as another loss under Kafka.
        let disk = &*self.env.disk;
        let is_recovered = self.unopened.lock().is_empty();
        if !self.trust.has_abort_journals && is_recovered && disk.syncs_file_system() {
            self.sync_file_system()?;
            layout::write_atomically(disk, &self.path.join(names::ABORT_JOURNAL), &[])?;
        }
        self.remove_marker(names::LEGACY_LOSS)
    }

    fn remove_marker(&self, name: &str) -> Result<(), StorageError> {
        let (disk, path) = (&self.env.disk, self.path.join(name));
        match disk.remove_file(&path).and_then(|()| disk.sync_dir(&self.path)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(StorageError::io("delete", &path, error))
            }
            _ => Ok(()),
        }
    }
}
