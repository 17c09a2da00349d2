//! The result table of the cold read benchmark.

use std::fmt::Write;

use serde_json::Value;

use crate::report::{digits, time};
use crate::usage::disturbance;

/// The JSON name and the row label of each load that runs alongside the producer.
const ROWS: [(&str, &str); 3] =
    [("alone", "nothing"), ("bare", "a bare reader"), ("consumer", "a consumer")];

/// A function that reduces the results of a scenario's repeated runs to one value of the field at a
/// JSON path, such as the median.
type Pick = fn(&[&Value], &str) -> Option<f64>;

/// Renders a Markdown table with two rows per scenario: the run least disturbed by other CPU load,
/// and the medians over all runs.
pub(crate) fn table(turns: &[Value]) -> String {
    let mut out = String::from(
        "| beside the producer | of the rounds | p50 | p99 | p99.9 | max | sent late, p99 \
         | p99 to alone | p99 to the bare reader | reader, MB/s | broker, % of a core \
         | gaps above 4 ms: number | together | longest | all cores held | host took |\n|---|---|",
    );
    out.push_str(&"---:|".repeat(14));
    out.push('\n');
    for (turn, name) in ROWS {
        for (which, pick) in [("least disturbed", least_disturbed as Pick), ("median", median)] {
            let of = |turn: &str| -> Vec<&Value> {
                turns.iter().filter(|line| line["turn"] == turn).collect()
            };
            let rounds = of(turn);
            if rounds.is_empty() {
                continue;
            }
            let p99 = |turn: &str| pick(&of(turn), "/lat_us/p99");
            let to = |other: &str| Some(p99(turn)? / p99(other).filter(|p99| *p99 > 0.0)?);
            let star = if pick(&rounds, DISTURBANCE) > Some(1.0) { "*" } else { "" };
            let cell = |path: &str, show: fn(f64) -> String| shown(pick(&rounds, path), show);
            let ms: fn(f64) -> String = |ms| time(ms * 1e3);
            let cells = [
                cell("/lat_us/p50", time),
                cell("/lat_us/p99", time),
                cell("/lat_us/p99_9", time),
                cell("/lat_us/max", time),
                cell("/send_lag_us/p99", time),
                shown(to("alone"), |ratio| format!("{} ×", digits(ratio))),
                shown(to("bare"), |ratio| format!("{} ×", digits(ratio))),
                cell("/reader_mb_per_s", digits),
                cell("/broker/cpu_pct", digits),
                cell("/stall_gaps", digits),
                cell("/stall_sum_ms", ms),
                cell("/stall_max_ms", ms),
                cell("/stall_all_cores_ms", ms),
                cell(STEAL, |percent| format!("{} %", digits(percent))),
            ];
            _ = writeln!(out, "| {name} | {which}{star} | {} |", cells.join(" | "));
        }
    }
    out.extend(ROWS.iter().filter_map(|(turn, name)| throttling_note(turns, turn, name)));
    out
}

/// Says so if most gaps of a scenario have the period of a CPU quota.
fn throttling_note(turns: &[Value], turn: &str, name: &str) -> Option<String> {
    let rounds = turns.iter().filter(|line| line["turn"] == turn);
    let total = |field: &str| rounds.clone().filter_map(|line| line[field].as_u64()).sum::<u64>();
    let periodic = total("stall_periodic_gaps");
    let all = total("stall_gaps");
    (periodic * 2 > all).then(|| {
        format!(
            "\nBeside {name}, {periodic} of {all} gaps ended at intervals of 100 ms, as when a \
             host enforces a CPU quota.\n"
        )
    })
}

fn shown(value: Option<f64>, show: fn(f64) -> String) -> String {
    value.map_or_else(|| "–".to_owned(), show)
}

/// Stands in for a JSON path to select how much other CPU load disturbed a run. That value is
/// computed, not stored in the result.
const DISTURBANCE: &str = "disturbance";
const STEAL: &str = "/steal_pct";

fn number(line: &Value, path: &str) -> Option<f64> {
    let figure = || line.pointer(path)?.as_f64();
    match path {
        DISTURBANCE => Some(disturbance(line)),
        // results omit this field when there was no steal time
        STEAL => figure().or(Some(0.0)),
        _ => figure(),
    }
}

/// Returns the value at `path` from the run that other processes and the VM host disturbed least.
fn least_disturbed(rounds: &[&Value], path: &str) -> Option<f64> {
    let calm = rounds.iter().min_by(|a, b| disturbance(a).total_cmp(&disturbance(b)))?;
    number(calm, path)
}

fn median(rounds: &[&Value], path: &str) -> Option<f64> {
    let mut all: Vec<f64> = rounds.iter().filter_map(|line| number(line, path)).collect();
    all.sort_by(f64::total_cmp);
    all.get(all.len().checked_sub(1)? / 2).copied()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn throttling_is_noted_only_where_most_gaps_show_it() {
        let table = table(&[
            json!({"turn": "bare", "stall_gaps": 40, "stall_periodic_gaps": 2}),
            json!({"turn": "consumer", "stall_gaps": 40, "stall_periodic_gaps": 38}),
        ]);
        assert!(table.contains("Beside a consumer, 38 of 40 gaps"), "{table}");
        assert!(!table.contains("Beside a bare reader"), "{table}");
    }

    #[test]
    fn the_ratios_are_to_the_producer_alone_and_to_the_bare_reader() {
        let turn = |turn: &str, p99: u64, others: f64| {
            json!({"turn": turn, "lat_us": {"p50": 100, "p99": p99, "p99_9": p99, "max": p99},
                   "send_lag_us": {"p99": 50}, "other_cpu_pct": others, "steal_pct": 2.0,
                   "stall_gaps": 3})
        };
        let turns = [
            turn("alone", 1000, 30.0),
            turn("alone", 500, 5.0),
            turn("alone", 2000, 90.0),
            turn("bare", 4000, 26.0),
            turn("consumer", 8000, 3.0),
        ];
        let table = table(&turns);
        let rows: Vec<&str> = table.lines().skip(2).collect();
        assert_eq!(rows.len(), 6, "{table}");
        assert!(rows[0].starts_with("| nothing | least disturbed | 100 µs | 500 µs |"), "{table}");
        assert!(rows[1].starts_with("| nothing | median* | 100 µs | 1 ms |"), "{table}");
        assert!(rows[2].starts_with("| a bare reader | least disturbed* |"), "{table}");
        assert!(rows[4].contains("| 8 ms | 50 µs | 16 × | 2 × |"), "{table}");
        assert!(rows[5].contains("| 8 ms | 50 µs | 8 × | 2 × |"), "{table}");
        let columns = |line: &str| line.matches('|').count();
        assert!(table.lines().all(|line| columns(line) == columns(rows[0])), "{table}");
        assert_eq!(
            super::table(&turns[..1]).lines().count(),
            4,
            "scenarios that were not run are omitted"
        );
    }
}
