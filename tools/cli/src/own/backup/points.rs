//! How the commands choose and show a restore point, and the progress of reading one.

use std::time::{Duration, Instant};

use indicatif::DecimalBytes;
use ottla_bucket::Point;
use ottla_metadata::reports::ReportedPoint;
use ottla_tools::kit::{Progress, times};
use serde_json::{Value, json};

/// The time between two lines of progress, where there is no terminal for a bar.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct PointChoice {
    /// Take the newest point that is not after this time, such as 2026-01-31T18:30:00Z or 10m
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(super) time: Option<i64>,
}

fn parse_time(text: &str) -> Result<i64, String> {
    ottla_config::spelling::zoned_time_ms(text, ottla_inspect::now_ms())
}

pub(super) fn format_time(ms: i64) -> String {
    times::date("yyyy-MM-ddTHH:mm:ss.SSSZ", ms)
}

pub(super) fn reported(point: &Point) -> ReportedPoint {
    ReportedPoint { sequence: point.sequence, time_ms: point.time_ms, timeline: point.timeline }
}

pub(super) fn point_json(point: ReportedPoint) -> Value {
    let time = format_time(point.time_ms);
    json!({ "sequence": point.sequence, "time": time, "timeline": point.timeline })
}

/// Shows the progress of a download on stderr.
pub(super) struct DownloadProgress {
    bar: Option<Progress>,
    done: u64,
    total: u64,
    last_line: Instant,
}

impl DownloadProgress {
    pub(super) fn new(total: u64) -> Self {
        Self { bar: Progress::of_bytes(Some(total)), done: 0, total, last_line: Instant::now() }
    }

    pub(super) fn add(&mut self, bytes: u64) {
        self.done += bytes;
        if let Some(bar) = &mut self.bar {
            bar.add(bytes);
        } else if self.last_line.elapsed() >= LINE_INTERVAL {
            self.last_line = Instant::now();
            eprintln!("{} of {}", DecimalBytes(self.done), DecimalBytes(self.total));
        }
    }
}
