//! The table of a broker comparison, with one row per benchmark. A row shows each broker's result,
//! and the first broker's ratios to the other brokers and to the minimum CPU cost of that load.

use std::fmt::Write;

use serde_json::Value;

use super::matrix::{Floor, ROWS, Scale};
use super::{BARE, HAS_STEAL};
use crate::report::{digits, is_valid};
use crate::usage::disturbance;

/// Returns the results of the repeated runs (rounds) of the benchmark `label` on one broker. Runs
/// with CPU steal are left out only if every compared broker has a run without, so that one
/// broker's quiet runs are never singled out against another's disturbed ones.
pub(super) fn rounds<'a>(lines: &'a [Value], label: &str, broker: &str) -> Vec<&'a Value> {
    let runs = || lines.iter().filter(|line| line["label"] == label);
    let is_quiet = |line: &Value| line[HAS_STEAL] != true;
    let all_have_quiet_runs = runs()
        .map(|line| &line["broker_name"])
        .filter(|name| *name == broker || *name != BARE)
        .all(|name| runs().any(|line| line["broker_name"] == *name && is_quiet(line)));
    let own = runs().filter(|line| line["broker_name"] == broker);
    own.filter(|line| is_quiet(line) || !all_have_quiet_runs).collect()
}

/// Returns the run with the median `figure`, ignoring runs without that figure. With an even count,
/// picks whichever of the two middle runs was less disturbed by other CPU load.
pub(super) fn median<'a>(
    rounds: &[&'a Value],
    figure: impl Fn(&Value) -> Option<f64>,
) -> Option<&'a Value> {
    let mut all: Vec<_> = rounds.iter().filter_map(|line| Some((figure(line)?, *line))).collect();
    all.sort_by(|a, b| a.0.total_cmp(&b.0));
    let middle = all.get(all.len().checked_sub(1)? / 2..=all.len() / 2)?;
    middle.iter().map(|(_, line)| *line).min_by(|a, b| disturbance(a).total_cmp(&disturbance(b)))
}

/// Returns the result to report for a benchmark on one broker: the run with the median speed, or a
/// failed run if all failed.
fn line<'a>(lines: &'a [Value], label: &str, broker: &str) -> Option<&'a Value> {
    let rounds = rounds(lines, label, broker);
    let speed = |line: &Value| line.get("error").is_none().then(|| speed(line).unwrap_or(0.0));
    median(&rounds, speed).or(rounds.first().copied())
}

/// Returns the table's row labels in order, each with the method for computing that benchmark's
/// minimum CPU cost.
pub(super) fn labels(scale: &Scale) -> Vec<(String, Floor)> {
    let rows = ROWS.iter().filter(|row| !row.is_warm_up());
    std::iter::once(("startup".to_owned(), Floor::None))
        .chain(rows.map(|row| (row.label(scale), row.floor)))
        .collect()
}

/// Renders the table. `brokers` lists the names, starting with the broker under evaluation.
pub(super) fn table(scale: &Scale, brokers: &[&str], lines: &[Value]) -> String {
    let (own, others) = brokers.split_first().map_or(("", &[][..]), |(own, rest)| (*own, rest));
    let mut out = format!("| row | {} |", brokers.join(" | "));
    for other in others {
        _ = write!(out, " speed to {other} | CPU to {other} |");
    }
    _ = write!(out, " floor |\n|---|{}\n", "---|".repeat(brokers.len() + others.len() * 2 + 1));
    for (label, floor) in labels(scale) {
        let of_row = |broker: &str| line(lines, &label, broker);
        let ours = of_row(own);
        if brokers.iter().all(|broker| of_row(broker).is_none()) {
            continue;
        }
        _ = write!(out, "| {label} |");
        for broker in brokers {
            _ = write!(out, " {} |", of_row(broker).map_or_else(|| "–".to_owned(), cell));
        }
        for other in others {
            let pair = ours.zip(of_row(other));
            let gains = pair.map_or((None, None), |(ours, theirs)| gains(ours, theirs));
            _ = write!(out, " {} | {} |", times(gains.0), times(gains.1));
        }
        let bare = ours.and_then(|ours| of_bare(ours, of_row(BARE)?));
        let least = bare.or_else(|| minimum_cost(floor, ours?, lines.first()?));
        _ = writeln!(out, " {} |", least.unwrap_or_else(|| "–".to_owned()));
    }
    out
}

fn cell(line: &Value) -> String {
    crate::text::cell(line).replace('|', "\\|").replace('\n', " ")
}

/// Renders a table that compares the broker named `own` with the bare (baseline) server, or returns
/// `None` if that server ran no benchmark.
pub(super) fn beside_bare(scale: &Scale, own: &str, lines: &[Value]) -> Option<String> {
    let mut rows = String::new();
    for (label, _) in labels(scale) {
        let (ours, bare) = (line(lines, &label, own), line(lines, &label, BARE));
        let Some((ours, bare)) = ours.zip(bare).filter(|_| label != "startup") else { continue };
        let more = times(factor(ours, bare));
        _ = writeln!(rows, "| {label} | {} | {} | {more} |", cell(bare), cell(ours));
    }
    let head = format!("| row | bare server | {own} | CPU of {own} |\n|---|---|---|---|\n");
    (!rows.is_empty()).then(|| head + &rows)
}

/// Returns the broker's CPU time as a multiple of the bare (baseline) server's in the same
/// benchmark.
fn factor(ours: &Value, bare: &Value) -> Option<f64> {
    Some(cost(ours)? / cost(bare)?)
}

/// Formats a cell of the "floor" column: the CPU time of the bare (baseline) server, and the
/// broker's as a multiple of it.
fn of_bare(ours: &Value, bare: &Value) -> Option<String> {
    let least = cost(bare).filter(|_| is_valid(bare))?;
    let unit = if bare["mode"] == "conns" { "connection" } else { "request" };
    let factor = factor(ours, bare).map(|factor| format!(", {} × that", digits(factor)));
    Some(format!("{} µs/{unit} (bare server){}", digits(least), factor.unwrap_or_default()))
}

fn times(gain: Option<f64>) -> String {
    gain.map_or_else(|| "–".to_owned(), |gain| format!("{} ×", digits(gain)))
}

/// Returns the speed and CPU efficiency ratios of the first result to the second. Higher is better.
fn gains(ours: &Value, theirs: &Value) -> (Option<f64>, Option<f64>) {
    let ratio = |gain: &dyn Fn(&Value) -> Option<f64>| {
        let (ours, theirs) = (gain(ours)?, gain(theirs)?);
        (theirs > 0.0).then(|| ours / theirs)
    };
    // NATS has no batches, so compare the cost per message instead of per request
    let nats = ours["protocol"] == "nats" || theirs["protocol"] == "nats";
    let cost = move |result: &Value| if nats { message_cost(result) } else { cost(result) };
    (ratio(&speed), ratio(&|result| cost(result).map(|cost| 1.0 / cost)))
}

/// Returns a score where higher is better: the result's rate, or else the inverse of its latency,
/// duration or memory usage.
fn speed(result: &Value) -> Option<f64> {
    let rate = |name: &str| result.get(name).and_then(Value::as_f64);
    let inverse =
        |pointer: &str| result.pointer(pointer)?.as_f64().map(|time| 1.0 / time.max(1e-9));
    if result.get("behind_reqs").is_some() {
        // only fixed-rate benchmarks report `behind_reqs`; their throughput is given, so compare
        // latency
        return inverse("/lat_us/p99").or_else(|| inverse("/e2e_us/p99"));
    }
    rate("msgs_per_s")
        .or_else(|| rate("connects_per_s"))
        .or_else(|| inverse("/first_batch_to_each_s"))
        .or_else(|| inverse("/metadata_s"))
        .or_else(|| if result["mode"] == "rss" { inverse("/broker/rss_mb") } else { None })
}

/// Returns the broker's CPU time per request, per megabyte read, per connection, or in total.
fn cost(result: &Value) -> Option<f64> {
    let fields = ["/broker/cpu_us_per_req", "/broker_cpu_us_per_conn", "/broker_cpu_s", "/cpu_s"];
    let first = if result["mode"] == "consume" { "/broker/cpu_us_per_mb" } else { fields[0] };
    let mut found =
        std::iter::once(first).chain(fields).filter_map(|f| result.pointer(f)?.as_f64());
    found.next().filter(|cost| *cost > 0.0)
}

/// Returns the broker's CPU time per message, or falls back to `cost` for a benchmark without
/// messages.
fn message_cost(result: &Value) -> Option<f64> {
    let message = result.pointer("/broker/cpu_us_per_msg").and_then(Value::as_f64);
    message.filter(|cost| *cost > 0.0).or_else(|| cost(result))
}

/// Formats a benchmark's minimum CPU cost, computed from the plain socket and file measurements in
/// `floors`, and the broker's CPU time as a multiple of that minimum.
fn minimum_cost(floor: Floor, result: &Value, floors: &Value) -> Option<String> {
    let of = |name: &str| floors.get(name).and_then(Value::as_f64);
    let (least, unit) = match floor {
        Floor::None => return None,
        Floor::Append => {
            let bytes = result.get("req_bytes")?.as_f64()?;
            let small = bytes < 100_000.0;
            let append = of(if small { "append_16kb_us_per_mb" } else { "append_us_per_mb" })?;
            let crc = of(if small { "crc_16kb_us_per_mb" } else { "crc_us_per_mb" })?;
            let megabyte = of("receive_us_per_mb")? + append + crc;
            (megabyte * bytes / 1e6, "request")
        }
        Floor::RoundTrip => (of("round_trip_cpu_us")?, "request"),
        Floor::SendFile => (of("sendfile_us_per_mb")?, "MB"),
    };
    let spent = cost(result).filter(|_| least > 0.0);
    let factor =
        spent.map_or_else(String::new, |spent| format!(", {} × that", digits(spent / least)));
    Some(format!("{} µs/{unit}{factor}", digits(least)))
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
