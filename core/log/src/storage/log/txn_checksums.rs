//! The checksums of a log's transaction indexes, `ottla.txn-checksums`.
//!
//! Kafka's format has none, yet a wrong or missing entry commits an aborted transaction, and only
//! a scan of the whole segment could show it. So the checksums are saved with each producer
//! snapshot; later entries are derived again by the replay from there. A line that does not match
//! only costs a rebuild, so the file may be stale or damaged. An index without a line is accepted.
//!
//! ```text
//! 4711 12 9f3c01d2e4b5a697      base offset, number of entries, and their checksum
//! ```

use std::collections::BTreeMap;
use std::io::IoSlice;

use ottla_wire::base::Offset;
use ottla_wire::record::crc32c;

use super::{Log, leftovers};
use crate::storage::bad_sectors::read_derived;
use crate::storage::index::TxnChecksum;
use crate::storage::names::TXN_CHECKSUMS;
use crate::storage::{DirEntry, OpenMode, StorageError};

/// The largest file that is read: about five million segments.
const MAX_BYTES: usize = 256 << 20;

/// The checksums of the transaction indexes that have entries, by base offset.
pub(crate) type TxnChecksums = BTreeMap<Offset, TxnChecksum>;

fn parse(line: &[u8]) -> Option<(Offset, TxnChecksum)> {
    let mut fields = str::from_utf8(line).ok()?.strip_suffix('\n')?.split(' ');
    let base = Offset(fields.next()?.parse().ok()?);
    let entries = fields.next()?.parse().ok()?;
    let value = u64::from_str_radix(fields.next()?, 16).ok()?;
    Some((base, TxnChecksum { entries, value }))
}

impl Log {
    /// Reads the saved checksums, if `files` has them.
    pub(crate) fn load_txn_checksums(
        &mut self,
        files: &[DirEntry],
    ) -> Result<TxnChecksums, StorageError> {
        if !files.iter().any(|file| file.name == TXN_CHECKSUMS) {
            return Ok(TxnChecksums::new());
        }
        let content = read_derived(&*self.env.disk, &self.dir.join(TXN_CHECKSUMS), MAX_BYTES)?;
        let content = content.unwrap_or_default();
        self.saved_txn_checksums = Some(crc32c(&content));
        Ok(content.split_inclusive(|byte| *byte == b'\n').filter_map(parse).collect())
    }

    /// Whether the transaction index of the segment at `base` starts with the entries of `saved`.
    pub(crate) fn txn_index_matches(
        &mut self,
        base: Offset,
        saved: TxnChecksum,
    ) -> Result<bool, StorageError> {
        self.with_segment(self.segment_for(base), |location, segment| {
            segment.txn_index().starts_with(location, base, saved)
        })
    }

    /// Saves the checksums of the transaction indexes that are loaded, if they have changed. The
    /// next flush syncs them. A transient failure is ignored.
    pub(crate) fn save_txn_checksums(&mut self) -> Result<(), StorageError> {
        let segments = self.closed.iter_mut().chain([&mut self.active]);
        let lines = segments.filter_map(|segment| {
            let TxnChecksum { entries, value } = segment.txn_index().checksum()?;
            Some(format!("{} {entries} {value:016x}\n", segment.base_offset()))
        });
        let text = lines.collect::<Vec<_>>().concat();
        let current = (!text.is_empty()).then(|| crc32c(text.as_bytes()));
        if current == self.saved_txn_checksums {
            return Ok(());
        }
        let written = self.write_txn_checksums(&text);
        if written.is_ok() {
            self.saved_txn_checksums = current;
        }
        self.poison(written).or_else(StorageError::ignore_if_transient)
    }

    fn write_txn_checksums(&mut self, text: &str) -> Result<(), StorageError> {
        // Truncating the file instead would make ext4 write it back at once.
        leftovers::remove(self.parts().0, TXN_CHECKSUMS)?;
        self.saved_txn_checksums = None;
        if text.is_empty() {
            return Ok(());
        }
        self.flush.replaced(TXN_CHECKSUMS);
        let path = self.dir.join(TXN_CHECKSUMS);
        let file = self.env.disk.open(&path, OpenMode::Create);
        let file = file.map_err(|error| StorageError::io("open", &path, error))?;
        let written = file.write_at(&[IoSlice::new(text.as_bytes())], 0);
        written.map_err(|error| StorageError::io("write", &path, error))
    }
}
