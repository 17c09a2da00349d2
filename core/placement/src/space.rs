//! The rules for disk space: what fits in a log directory, and what is worth moving there.

use crate::Amounts;

/// A disk that is fuller than this is relieved, and avoided for new replicas.
pub const HIGH_DISK_PERCENT: u64 = 85;
/// Relief ends here, so that a disk near the upper threshold does not cause move after move.
pub const LOW_DISK_PERCENT: u64 = 75;
/// Optional moves fill a disk up to here, so that it does not need relief right afterwards.
const FILL_PERCENT: u64 = u64::midpoint(LOW_DISK_PERCENT, HIGH_DISK_PERCENT);

/// Less free space than this is little, however small the logs are.
const MIN_SPARE: u64 = 1 << 30;

/// The default of `ottla.disk.min.free.bytes`.
const DEFAULT_MIN_FREE: u64 = 64 << 20;
/// A broker caps that setting at the size of the disk divided by this.
const MIN_FREE_DIVISOR: u64 = 16;

/// The space that copies leave to producers in a directory with `log_bytes` of logs, on top of
/// `ottla.disk.min.free.bytes`: room for the logs to grow by 5%.
///
/// It does not depend on the size of the disk, so small topics can move on a disk that other
/// programs have nearly filled.
pub fn headroom(log_bytes: u64) -> u64 {
    log_bytes / 20
}

/// Whether a disk is above [`HIGH_DISK_PERCENT`], and that matters to its logs: they have less than
/// a GiB left, or cannot double.
pub fn is_nearly_full(total: u64, free: u64, log_bytes: u64) -> bool {
    percent(total.saturating_sub(free), total) > HIGH_DISK_PERCENT
        && free < log_bytes.max(MIN_SPARE)
}

/// An online log directory, as its broker reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogDir {
    /// The path on the broker's host.
    pub path: String,
    /// The size of the file system in bytes. With 0 it is unknown, and everything fits.
    pub total: u64,
    /// The free bytes of the file system.
    pub free: u64,
    /// The broker's `ottla.disk.min.free.bytes`; `None` for the default.
    pub min_free: Option<u64>,
    /// Whether the directory receives no new replicas.
    pub is_cordoned: bool,
    /// Whether an earlier plan began to relieve the disk, which goes on to [`LOW_DISK_PERCENT`].
    pub is_relieving: bool,
    /// The size of each replica.
    pub replicas: Amounts,
    /// The size so far of each replica that is arriving from another directory of the broker.
    pub future_replicas: Amounts,
}

impl LogDir {
    /// How full the disk is, rounded up.
    pub fn used_percent(&self) -> u64 {
        percent(self.used(), self.total)
    }

    /// Whether a copy of `bytes` leaves the producers their [`headroom`].
    pub fn has_room_for(&self, bytes: u64) -> bool {
        Space::new(self).fits(bytes)
    }

    /// About how many bytes copies may write before they reach the producers' [`headroom`].
    pub fn room_for_copies(&self) -> u64 {
        if self.total == 0 {
            return u64::MAX;
        }
        let kept = self.min_free() + headroom(Space::new(self).log_bytes);
        let room = self.free.saturating_sub(kept);
        room - headroom(room)
    }

    fn min_free(&self) -> u64 {
        self.min_free.unwrap_or(DEFAULT_MIN_FREE).min(self.total / MIN_FREE_DIVISOR)
    }

    fn used(&self) -> u64 {
        self.total.saturating_sub(self.free)
    }
}

fn percent(part: u64, whole: u64) -> u64 {
    if whole == 0 { 0 } else { part.saturating_mul(100).div_ceil(whole) }
}

/// The space of a log directory while a plan is made.
pub(crate) struct Space<'a> {
    pub(crate) report: &'a LogDir,
    log_bytes: u64,
    /// The bytes that moves will add.
    pub(crate) incoming: u64,
    /// The bytes that moves will free once they have completed.
    pub(crate) outgoing: u64,
    /// The number of replicas after the moves.
    pub(crate) replicas: usize,
}

impl<'a> Space<'a> {
    pub(crate) fn new(report: &'a LogDir) -> Self {
        let log_bytes = report.replicas.values().chain(report.future_replicas.values()).sum();
        Self { report, log_bytes, incoming: 0, outgoing: 0, replicas: 0 }
    }

    /// Whether `bytes` more fit, even if nothing has left the directory by then.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        let LogDir { total, free, .. } = *self.report;
        let added = self.incoming + bytes;
        total == 0 || free > added + self.report.min_free() + headroom(self.log_bytes + added)
    }

    /// Whether the disk is at most `max_percent` full with `bytes` more. What other programs use
    /// does not count while the logs have room to double.
    pub(crate) fn stays_within(&self, max_percent: u64, bytes: u64) -> bool {
        let total = self.report.total;
        let logs = (self.log_bytes + self.incoming + bytes).saturating_sub(self.outgoing);
        let free = total.saturating_sub(self.used() + bytes);
        self.percent_with(bytes) <= max_percent
            || percent(logs, total) <= max_percent && free >= logs.max(MIN_SPARE)
    }

    /// The used bytes of the disk after the moves.
    fn used(&self) -> u64 {
        (self.report.used() + self.incoming).saturating_sub(self.outgoing)
    }

    /// How full the disk is after the moves, with `bytes` more.
    pub(crate) fn percent_with(&self, bytes: u64) -> u64 {
        percent(self.used() + bytes, self.report.total)
    }

    /// Whether the disk is nearly full after the moves.
    pub(crate) fn is_nearly_full(&self) -> bool {
        let total = self.report.total;
        is_nearly_full(total, total.saturating_sub(self.used()), self.log_bytes)
    }

    /// The bytes that have yet to leave for the disk to reach [`LOW_DISK_PERCENT`].
    pub(crate) fn excess(&self) -> u64 {
        self.used().saturating_sub(self.report.total.saturating_mul(LOW_DISK_PERCENT) / 100)
    }

    /// The percentage that the logs take of the space open to them, after the moves and `change`.
    pub(crate) fn log_percent(&self, change: i64) -> u64 {
        let logs = (self.log_bytes + self.incoming).saturating_sub(self.outgoing);
        percent(logs.saturating_add_signed(change), self.log_bytes + self.report.free)
    }

    /// Whether the disk stays well below the upper threshold with `bytes` more.
    pub(crate) fn is_ample_for(&self, bytes: u64) -> bool {
        self.percent_with(bytes) <= FILL_PERCENT
    }

    /// Whether this is another disk than `source`, and far from nearly full with `bytes` more.
    pub(crate) fn has_spare_for(&self, source: &Self, bytes: u64) -> bool {
        let added = self.incoming + bytes;
        self.report.total != source.report.total
            && self.report.free > added + 2 * (self.log_bytes + added).max(MIN_SPARE)
    }

    /// Whether a replica of `bytes` has as much space here as in `source`, to within a percent.
    pub(crate) fn is_no_worse_than(&self, source: &Self, bytes: u64) -> bool {
        // A disk that mostly holds other files may be the source's own, as on a development
        // machine, and a move then does not change how full it is.
        if self.report.total == source.report.total && self.log_bytes < self.report.used() / 2 {
            return self.report.used_percent().abs_diff(source.report.used_percent()) <= 1;
        }
        let source_after = percent(source.used().saturating_sub(bytes), source.report.total);
        self.percent_with(bytes) <= source_after + 1
    }
}
