//! A partition's file `ottla.expired`, which records what compaction does before it is done.
//!
//! ```text
//! 1 4711 1234567890 5000 3735928559     version, end and digest of an `Expired`, cleaned end, CRC
//! 0 4711 1234567890                     without a cleaned end; 0.4.0 reads only this
//! ```

use std::path::Path;

use ottla_wire::base::Offset;
use ottla_wire::record::crc32c;

use super::dir::{read_text, write_atomically};
use super::{Disk, LogConfig, StorageError};
pub use crate::partition::Expired;

pub(super) const FILE: &str = "ottla.expired";
const MAX_FILE: usize = 4_096;

/// What a log lacks because of compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Removals {
    /// The tombstones and markers that this log, or the one that it was copied from, has removed.
    pub(crate) expired: Expired,
    /// The records below this offset may have made compaction remove earlier ones.
    pub(crate) cleaned_end: Offset,
}

impl Removals {
    /// Reads the file in a partition's directory; `None` if it is missing or malformed.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, StorageError> {
        match read_text(disk, &dir.join(FILE), MAX_FILE) {
            Err(StorageError::Malformed { .. }) => Ok(None),
            other => Ok(Self::parse(&other?)),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let fields: Vec<_> = text.strip_suffix('\n')?.split(' ').collect();
        let (end, digest, cleaned_end) = match fields[..] {
            ["0", end, digest] => (end, digest, None),
            ["1", end, digest, cleaned_end, _] => (end, digest, Some(cleaned_end)),
            _ => return None,
        };
        let this = Self {
            expired: Expired { end: Offset(end.parse().ok()?), digest: digest.parse().ok()? },
            cleaned_end: Offset(cleaned_end.map_or(Ok(0), str::parse).ok()?),
        };
        (cleaned_end.is_none() || this.file_content() == text).then_some(this)
    }

    /// What the file of a log with `config` may say. A release that cannot read it would bring
    /// deleted keys back, which is worse than to rely on the cleaner's checkpoint for a while.
    pub(super) fn storable(self, config: &LogConfig) -> Self {
        if config.may_roll_back { Self { cleaned_end: Offset::ZERO, ..self } } else { self }
    }

    /// Replaces the file in a partition's directory. Blocks on fsync.
    pub(super) fn write(self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        write_atomically(disk, &dir.join(FILE), self.file_content().as_bytes())
    }

    pub(super) fn file_content(self) -> String {
        let Expired { end, digest } = self.expired;
        if self.cleaned_end == Offset::ZERO {
            return format!("0 {end} {digest}\n");
        }
        let fields = format!("1 {end} {digest} {}", self.cleaned_end);
        format!("{fields} {}\n", crc32c(fields.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_are_read_and_a_changed_digit_is_noticed() {
        let expired = Expired { end: Offset(7), digest: 99 };
        let without_end = Removals { expired, cleaned_end: Offset::ZERO };
        assert_eq!(Removals::parse("0 7 99\n"), Some(without_end));
        let removals = Removals { expired, cleaned_end: Offset(12) };
        let text = removals.file_content();
        assert_eq!(Removals::parse(&text), Some(removals));
        assert_eq!(Removals::parse(&text.replacen(" 12 ", " 92 ", 1)), None);
    }

    #[test]
    fn the_previous_release_can_read_the_file_while_the_cluster_may_go_back() {
        let expired = Expired { end: Offset(7), digest: 99 };
        let config = LogConfig { may_roll_back: true, ..LogConfig::default() };
        let removals = Removals { expired, cleaned_end: Offset(12) }.storable(&config);
        assert_eq!(removals.file_content(), "0 7 99\n");
    }
}
