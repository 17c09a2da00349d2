//! Adapts the size of fetch responses to the speed of the link.
//!
//! A leader removes a follower from the ISR if it does not hear from it for two seconds, and a
//! follower sends nothing while it receives. So a response must be small enough to arrive well
//! within that time: at 10 Mbit/s, the default maximum of 10 MiB would take eight seconds.

/// The intended time from a request to the end of its response.
const TARGET_MS: u64 = 1_200;
/// The limit before anything is known about the link: 0.4 s at 10 Mbit/s.
const INITIAL_BYTES: u32 = 512 << 10;
/// The limit never shrinks below this.
const MIN_BYTES: u32 = 64 << 10;

/// The current limit on the bytes of one response.
#[derive(Debug)]
pub(super) struct FetchSize {
    limit: u32,
    max: u32,
}

impl FetchSize {
    /// Creates a limit that never exceeds `max`.
    pub(super) fn new(max: u32) -> Self {
        Self { limit: INITIAL_BYTES.min(max), max }
    }

    pub(super) fn limit(&self) -> u32 {
        self.limit
    }

    /// Adapts to a response with `bytes` of records that took `elapsed_ms`, of which the leader may
    /// have waited `wait_ms` for records. The limit at most doubles per response.
    pub(super) fn on_response(&mut self, bytes: usize, elapsed_ms: u64, wait_ms: u32) {
        let fits = bytes as u64 * TARGET_MS / elapsed_ms.max(1);
        let fits = u32::try_from(fits).unwrap_or(u32::MAX);
        if elapsed_ms > TARGET_MS + u64::from(wait_ms) {
            self.limit = fits.max(MIN_BYTES).min(self.limit);
        } else if bytes >= self.limit as usize / 2 {
            self.limit = fits.clamp(self.limit, self.limit.saturating_mul(2)).min(self.max);
        }
    }

    /// Forgets the measured speed after a timeout.
    pub(super) fn on_timeout(&mut self) {
        self.limit = self.limit.min(INITIAL_BYTES);
    }
}
