//! The single place where I/O errors are classified by what they mean for the disk.

use std::io::{self, ErrorKind};

use rustix::io::Errno;

/// What an I/O error means for the disk.
///
/// A failed sync counts as [`ErrorClass::Damage`] regardless of its error code, because the kernel
/// may have dropped the dirty pages: see [`DirHealth`](super::DirHealth).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorClass {
    /// File descriptors, memory or a similar resource are temporarily exhausted. The disk is fine,
    /// and the same call may succeed a moment later.
    Shortage,
    /// The disk is full, or a quota or file size limit is reached. Existing data is intact, and
    /// space may be freed.
    Full,
    /// Any other error: the disk can no longer be trusted with writes.
    Damage,
}

impl ErrorClass {
    /// Classifies an error.
    #[must_use]
    pub fn of(error: &io::Error) -> Self {
        match error.raw_os_error() {
            Some(number) => Self::of_errno(Errno::from_raw_os_error(number)),
            // Errors without an errno originate in this process.
            None => Self::of_kind(error.kind()),
        }
    }

    fn of_errno(errno: Errno) -> Self {
        match errno {
            Errno::MFILE
            | Errno::NFILE
            | Errno::NOMEM
            | Errno::AGAIN
            | Errno::INTR
            | Errno::NOBUFS
            | Errno::NOLCK
            | Errno::BUSY => Self::Shortage,
            Errno::NOSPC | Errno::DQUOT | Errno::FBIG => Self::Full,
            _ => Self::Damage,
        }
    }

    fn of_kind(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::OutOfMemory
            | ErrorKind::WouldBlock
            | ErrorKind::Interrupted
            | ErrorKind::ResourceBusy => Self::Shortage,
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => {
                Self::Full
            }
            _ => Self::Damage,
        }
    }
}

/// Whether a read has failed because of the medium, or of a checksum below the file system. Such
/// an error may concern only the sectors that were read.
pub(crate) fn is_bad_sector(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw_os_error);
    matches!(errno, Some(Errno::IO | Errno::NODATA | Errno::BADMSG | Errno::ILSEQ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_disk_errors_count_as_damage() {
        let sorted = |errno: Errno| ErrorClass::of(&errno.into());
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::AGAIN] {
            assert_eq!(sorted(errno), ErrorClass::Shortage, "{errno}");
        }
        for errno in [Errno::NOSPC, Errno::DQUOT, Errno::FBIG] {
            assert_eq!(sorted(errno), ErrorClass::Full, "{errno}");
        }
        for errno in [Errno::IO, Errno::ROFS, Errno::NODEV, Errno::STALE, Errno::ACCESS] {
            assert_eq!(sorted(errno), ErrorClass::Damage, "{errno}");
        }
        assert_eq!(ErrorClass::of(&ErrorKind::StorageFull.into()), ErrorClass::Full);
        assert_eq!(ErrorClass::of(&io::Error::other("whatever")), ErrorClass::Damage);
    }
}
