//! The live progress line, shown during a run if stderr is a terminal.

use std::convert::Infallible;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use crate::clock::{Window, now, seconds};
use crate::fleet::Fleet;
use crate::histogram::as_f64;
use crate::report::{count, time};

/// The refresh interval of the progress line.
const EVERY: Duration = Duration::from_secs(1);

/// How the progress line derives messages and bytes from the counters.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unit {
    /// Each completed request carries `messages` messages of `bytes` bytes each.
    Requests { messages: f64, bytes: f64 },
    /// The actors count messages and bytes themselves.
    Counted,
}

/// Updates the progress line every second until the future is dropped. Does nothing if stderr is
/// not a terminal.
pub(crate) async fn watch(fleet: &Fleet, window: &Window, unit: Unit) -> Infallible {
    if !std::io::stderr().is_terminal() {
        std::future::pending::<()>().await;
    }
    let totals = || {
        let counts = fleet.counts();
        match unit {
            Unit::Requests { messages, bytes } => {
                let requests = as_f64(counts.completed);
                (requests * messages, requests * messages * bytes)
            }
            Unit::Counted => (as_f64(counts.messages), as_f64(counts.bytes)),
        }
    };
    let mut before = totals();
    let mut at = now();
    loop {
        tokio::time::sleep(EVERY).await;
        let (after, time_now) = (totals(), now());
        let elapsed = seconds(time_now - at).max(1e-9);
        let recent = fleet.recent();
        let warm = if time_now < window.warmup_end() { " (warm-up)" } else { "" };
        let line = format!(
            "{:4.0} s{warm}  {} messages/s  {} MB/s  p50 {}  p99 {}  p99.9 {}",
            seconds(time_now.saturating_sub(window.start())),
            count((after.0 - before.0) / elapsed),
            count((after.1 - before.1) / 1e6 / elapsed),
            time(as_f64(recent.quantile(0.5))),
            time(as_f64(recent.quantile(0.99))),
            time(as_f64(recent.quantile(0.999))),
        );
        show(&line);
        (before, at) = (after, time_now);
    }
}

fn show(line: &str) {
    // a failure to show progress must not end the benchmark
    _ = write!(std::io::stderr(), "\r\x1b[2K{line}");
    _ = std::io::stderr().flush();
}

/// Erases the progress line.
pub(crate) fn clear() {
    if std::io::stderr().is_terminal() {
        show("");
    }
}
