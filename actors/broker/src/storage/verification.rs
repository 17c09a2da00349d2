//! Decides which reads have their batches verified before they are sent.
//!
//! Verifying copies the bytes that `sendfile` would not touch. So it is unconditional only where
//! damage is likely or does most harm, and has a budget elsewhere. The scrubber checks the rest.

use ottla_log::storage::{LogSlice, PartitionLog, StorageError};
use ottla_metadata::is_internal_topic;
use ottla_wire::base::{Offset, Tick};

/// The bytes from the page cache that one storage actor verifies per second.
const BYTES_PER_SECOND: u64 = 64 << 20;
/// What the system calls of a small read cost, in bytes.
const MIN_CHARGE: u64 = 16 << 10;

/// What is known of a read before it runs.
#[derive(Clone, Copy)]
pub(super) struct ReadRisk {
    /// Whether its bytes have just come from the disk.
    pub(super) is_cold: bool,
    /// Whether its log awaits a repair.
    pub(super) is_damaged: bool,
    /// Whether the reader is a consumer, which unlike a follower may not verify checksums itself.
    pub(super) is_consumer: bool,
}

/// Verifies the reads of one storage actor.
#[derive(Default)]
pub(super) struct Verifier {
    second: u64,
    spent: u64,
}

impl Verifier {
    /// Checks `slice`, which a read from `start` has just returned.
    pub(super) fn check(
        &mut self,
        now: Tick,
        log: &mut PartitionLog,
        start: Offset,
        slice: &mut LogSlice,
        risk: ReadRisk,
    ) -> Result<(), StorageError> {
        if risk.is_damaged {
            log.check_withheld(start, slice)?;
        }
        let is_due = risk.is_cold
            || risk.is_damaged
            || is_internal_topic(&log.log().partition().topic)
            || !slice.is_empty()
                && (risk.is_consumer || !log.log().is_fresh(now, start))
                && self.spend(now, slice.length);
        if is_due { log.verify(start, slice) } else { Ok(()) }
    }

    fn spend(&mut self, now: Tick, bytes: u32) -> bool {
        let second = now.monotonic_ms / 1_000;
        if std::mem::replace(&mut self.second, second) != second {
            self.spent = 0;
        }
        let has_budget = self.spent < BYTES_PER_SECOND;
        self.spent += u64::from(bytes).max(MIN_CHARGE);
        has_budget
    }
}
