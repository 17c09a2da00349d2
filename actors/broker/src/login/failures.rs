//! Logs failed logins, at a rate that lets no stranger fill the disk or drown other lines.

use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};

use ottla_runtime::monotonic_ms;
use parking_lot::Mutex;

const WINDOW_MS: u64 = 10_000;
const LINES_PER_WINDOW: usize = 20;

/// The failed logins of one listener.
#[derive(Default)]
pub(crate) struct FailureLog(Mutex<Window>);

#[derive(Default)]
struct Window {
    end_ms: u64,
    /// The host and the reason of each line. A client that retries must not use up the limit.
    lines: Vec<(IpAddr, String)>,
    /// The failures since the last line.
    unlogged: u64,
}

impl Window {
    /// Counts a failure. If it may be logged, returns how many were not since the last line.
    fn admit(&mut self, now_ms: u64, line: (IpAddr, String)) -> Option<u64> {
        if now_ms >= self.end_ms {
            (self.end_ms, self.lines) = (now_ms + WINDOW_MS, Vec::new());
        }
        if self.lines.len() == LINES_PER_WINDOW || self.lines.contains(&line) {
            self.unlogged += 1;
            return None;
        }
        self.lines.push(line);
        Some(std::mem::take(&mut self.unlogged))
    }
}

impl FailureLog {
    pub(crate) fn log(&self, peer: SocketAddr, listener: &str, reason: &dyn Display) {
        let line = (peer.ip(), reason.to_string());
        let Some(unlogged) = self.0.lock().admit(monotonic_ms(), line) else { return };
        let unlogged = Some(unlogged).filter(|count| *count > 0);
        tracing::warn!(%peer, listener, %reason, unlogged, "authentication failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(host: u64) -> (IpAddr, String) {
        (std::net::Ipv6Addr::from(u128::from(host)).into(), "wrong password".to_owned())
    }

    #[test]
    fn a_client_that_retries_leaves_room_for_others() {
        let mut window = Window::default();
        assert_eq!((0..100).filter_map(|ms| window.admit(ms, line(1))).count(), 1);
        assert_eq!(window.admit(100, line(2)), Some(99));
    }

    #[test]
    fn a_flood_is_counted_in_the_next_line() {
        let mut window = Window::default();
        assert_eq!((0..10_000).filter_map(|ms| window.admit(ms, line(ms))).count(), 20);
        assert_eq!(window.admit(WINDOW_MS, line(1)), Some(9_980));
        assert_eq!(window.admit(WINDOW_MS, line(2)), Some(0));
    }
}
