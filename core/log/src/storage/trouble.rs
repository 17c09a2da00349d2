//! What an error of the operating system says about the disk it was met on: sorted here, once.

use std::io::{self, ErrorKind};

use rustix::io::Errno;

/// What an error of the operating system says about the disk.
///
/// A sync that fails is [`Trouble::Damage`] whatever its error: see
/// [`DirHealth`](super::DirHealth).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trouble {
    /// Descriptors, memory or the like are used up just now. The disk has nothing to do with it,
    /// and the same call may succeed a moment later.
    Shortage,
    /// There is no room: on the disk, in a quota, or under a limit on the size of files. What the
    /// disk has is as good as before, and room may come back.
    Full,
    /// Anything else: the disk is not to be trusted with more.
    Damage,
}

impl Trouble {
    /// Sorts an error.
    #[must_use]
    pub fn of(error: &io::Error) -> Self {
        match error.raw_os_error() {
            Some(number) => Self::of_errno(Errno::from_raw_os_error(number)),
            // Errors without a number are made by this process.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_concerns_the_disk_is_damage() {
        let sorted = |errno: Errno| Trouble::of(&errno.into());
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::AGAIN] {
            assert_eq!(sorted(errno), Trouble::Shortage, "{errno}");
        }
        for errno in [Errno::NOSPC, Errno::DQUOT, Errno::FBIG] {
            assert_eq!(sorted(errno), Trouble::Full, "{errno}");
        }
        for errno in [Errno::IO, Errno::ROFS, Errno::NODEV, Errno::STALE, Errno::ACCESS] {
            assert_eq!(sorted(errno), Trouble::Damage, "{errno}");
        }
        assert_eq!(Trouble::of(&ErrorKind::StorageFull.into()), Trouble::Full);
        assert_eq!(Trouble::of(&io::Error::other("whatever")), Trouble::Damage);
    }
}
