//! How many packs a broker uploads at once.
//!
//! A store such as S3 limits each request, but not their number. So the window opens like TCP's in
//! slow start, while a round is held up by it. If the link is the limit, each request only gets
//! slower, and the window closes again.

use std::time::Duration;

use crate::PACK_BYTES;

const MIN_PACKS: usize = 2;
/// A round that is shorter has no backlog, and is not worth more memory.
const SHORT_ROUND: Duration = Duration::from_secs(2);
/// A request that is faster never counts as slowed down, because the store's own times vary.
const FAST_REQUEST: Duration = Duration::from_secs(2);
/// A request that is slower always does, because a round commits only after its last one.
const SLOW_REQUEST: Duration = Duration::from_secs(20);

/// The limit on the packs in flight. It carries over from one round to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadWindow {
    packs: usize,
    max_packs: usize,
    /// How long a full pack takes when the others do not slow it down.
    baseline: Duration,
}

impl UploadWindow {
    /// Creates a window that may grow to `max_bytes`, and always admits one pack.
    #[must_use]
    pub fn new(max_bytes: u64) -> Self {
        let max_packs = usize::try_from(max_bytes / PACK_BYTES as u64).unwrap_or(usize::MAX).max(1);
        Self { packs: MIN_PACKS.min(max_packs), max_packs, baseline: Duration::MAX }
    }

    /// How many packs may be in flight.
    #[must_use]
    pub fn packs(&self) -> usize {
        self.packs
    }

    /// A full pack was stored in `request_time`. `held_up_round` is the age of the round, if the
    /// window has been full in it.
    pub fn on_stored(&mut self, request_time: Duration, held_up_round: Option<Duration>) {
        if self.packs <= MIN_PACKS || request_time < self.baseline {
            self.baseline = request_time;
        }
        if request_time > self.baseline.saturating_mul(2).clamp(FAST_REQUEST, SLOW_REQUEST) {
            self.resize(self.packs - 1);
        } else if held_up_round.is_some_and(|age| age >= SHORT_ROUND) {
            self.resize(self.packs + 1);
        }
    }

    /// All packs of a round were stored after `elapsed`.
    pub fn on_round_ended(&mut self, elapsed: Duration) {
        if elapsed < SHORT_ROUND {
            self.resize(self.packs / 2);
        }
    }

    fn resize(&mut self, packs: usize) {
        self.packs = packs.max(MIN_PACKS).min(self.max_packs);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// Uploads a backlog, and returns the largest window. `request_ms` gets the packs in flight.
    fn upload(window: &mut UploadWindow, request_ms: fn(u64) -> u64) -> usize {
        let (mut age, mut largest) = (Duration::ZERO, 0);
        for _ in 0..50 {
            let packs = window.packs();
            let time = Duration::from_millis(request_ms(packs as u64));
            age += time;
            (0..packs).for_each(|_| window.on_stored(time, Some(age)));
            largest = largest.max(window.packs());
        }
        largest
    }

    #[test]
    fn a_backlog_opens_the_window_up_to_its_memory_and_short_rounds_close_it() {
        let mut window = UploadWindow::new(GIB);
        assert_eq!(upload(&mut window, |_| 200), 64);
        window.on_round_ended(Duration::from_secs(5));
        assert_eq!(window.packs(), 64);
        (0..6).for_each(|_| window.on_round_ended(Duration::from_secs(1)));
        assert_eq!(window.packs(), 2);
        assert_eq!(upload(&mut UploadWindow::new(PACK_BYTES as u64), |_| 200), 1);
    }

    #[test]
    fn the_window_stays_small_without_a_backlog() {
        let mut window = UploadWindow::new(GIB);
        window.on_stored(Duration::from_millis(200), Some(Duration::from_secs(1)));
        window.on_stored(Duration::from_secs(8), None);
        assert_eq!(window.packs(), 2);
    }

    #[test]
    fn the_window_stays_small_on_a_saturated_link() {
        // 100 Mbit/s, and 10 Mbit/s.
        assert!(upload(&mut UploadWindow::new(GIB), |packs| packs * 1_300) <= 16);
        assert_eq!(upload(&mut UploadWindow::new(GIB), |packs| packs * 13_000), 2);
    }
}
