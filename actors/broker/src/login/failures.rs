//! Logs failed logins, at a rate that lets no stranger fill the disk or drown other lines.

use std::fmt::Display;
use std::net::SocketAddr;

use ottla_runtime::monotonic_ms;
use parking_lot::Mutex;

const WINDOW_MS: u64 = 10_000;
const LINES_PER_WINDOW: u32 = 20;

/// The failed logins of one listener.
#[derive(Default)]
pub(super) struct FailureLog(Mutex<Window>);

#[derive(Default)]
struct Window {
    end_ms: u64,
    lines: u32,
    /// The failures since the last line.
    unlogged: u64,
}

impl Window {
    /// Counts a failure. If it may be logged, returns how many were not since the last line.
    fn admit(&mut self, now_ms: u64) -> Option<u64> {
        if now_ms >= self.end_ms {
            (self.end_ms, self.lines) = (now_ms + WINDOW_MS, 0);
        }
        if self.lines == LINES_PER_WINDOW {
            self.unlogged += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.unlogged))
    }
}

impl FailureLog {
    pub(super) fn log(&self, peer: SocketAddr, listener: &str, reason: &dyn Display) {
        let Some(unlogged) = self.0.lock().admit(monotonic_ms()) else { return };
        let unlogged = Some(unlogged).filter(|count| *count > 0);
        tracing::warn!(%peer, listener, %reason, unlogged, "authentication failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted_in_the_next_line() {
        let mut window = Window::default();
        assert_eq!((0..10_000).filter_map(|ms| window.admit(ms)).count(), 20);
        assert_eq!((window.admit(WINDOW_MS), window.admit(WINDOW_MS)), (Some(9_980), Some(0)));
    }
}
