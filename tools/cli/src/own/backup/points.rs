//! How the commands choose and show a restore point, and the progress of reading one.

use std::time::{Duration, Instant};

use indicatif::DecimalBytes;
use ottla_bucket::Point;
use ottla_metadata::reports::ReportedPoint;
use ottla_tools::kit::{Progress, times};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The time between two lines of progress, where there is no terminal for a bar.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct PointChoice {
    /// Take the newest point that is not after this time, such as 2026-01-31T18:30:00Z
    #[arg(long, value_name = "RFC3339", value_parser = parse_time)]
    pub(super) time: Option<i64>,
}

/// A time zone is required, because a guess could restore a point from after the mistake.
fn parse_time(text: &str) -> Result<i64, &'static str> {
    let hint = "write a time with its zone, such as 2026-01-31T18:30:00Z or \
                2026-01-31T19:30:00+01:00";
    let time = OffsetDateTime::parse(text, &Rfc3339).map_err(|_| hint)?;
    Ok(time.unix_timestamp() * 1_000 + i64::from(time.millisecond()))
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
