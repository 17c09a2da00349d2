//! Tests of which of a benchmark's repeated runs the comparison table reports, and how it computes
//! ratios.

use serde_json::json;

use super::super::page::tests::{lines, scale};
use super::*;

#[test]
fn of_two_rounds_the_less_disturbed_counts_and_more_is_better() {
    let table = table(&scale(), &["a", "b"], &lines());
    let row = table.lines().nth(2).unwrap();
    assert!(row.contains("600 msg/s") && !row.contains("300 msg/s"), "{row}");
    assert!(row.ends_with("| 3 × | 4 × | 13.4 µs/request, 1.87 × that |"), "{row}");
    assert_eq!(table.lines().count(), 3, "rows without a result are omitted");
}

#[test]
fn rounds_with_cpu_steal_are_discarded() {
    let mut lines = lines();
    lines[2]["steal_pct"] = json!(40.0);
    lines[1]["other_cpu_pct"] = json!(10.0);
    let counts = line(&lines, "produce-1KBx16-p16-acks1", "a").unwrap();
    assert_eq!(counts["msgs_per_s"], 300.0);
}

#[test]
fn a_quiet_run_outweighs_any_number_with_cpu_steal() {
    let run = |rate: u32| {
        json!({"label": "row", "broker_name": "a", "msgs_per_s": rate,
               HAS_STEAL: rate < 100})
    };
    let lines = [10, 20, 30, 900].map(run);
    assert_eq!(line(&lines, "row", "a"), Some(&run(900)));
    assert_eq!(line(&lines[..3], "row", "a"), Some(&run(20)));
}

#[test]
fn all_runs_count_if_another_broker_has_no_quiet_one() {
    let run = |broker: &str, has_steal: bool| {
        json!({"label": "row", "broker_name": broker,
               HAS_STEAL: has_steal})
    };
    let mut lines = vec![run("a", false), run("a", true), run(BARE, true), run("b", true)];
    let counts = |lines: &[Value]| ["a", "b", BARE].map(|it| rounds(lines, "row", it).len());
    assert_eq!(counts(&lines), [2, 1, 1]);
    lines.push(run("b", false));
    assert_eq!(counts(&lines), [1, 1, 1]);
}

/// The tests of `benches/driver` read the same cases.
#[test]
fn the_same_runs_count_as_in_the_driver() {
    let cases: Vec<Value> = serde_json::from_str(include_str!("steal_cases.json")).unwrap();
    for case in cases {
        let mut lines = Vec::new();
        for (broker, runs) in case["has_steal"].as_object().unwrap() {
            for (index, has_steal) in runs.as_array().unwrap().iter().enumerate() {
                lines.push(json!({"label": "row", "broker_name": broker, "index": index,
                                  HAS_STEAL: has_steal}));
            }
        }
        for (broker, expected) in case["counted"].as_object().unwrap() {
            let counted = rounds(&lines, "row", broker);
            let indexes: Value = counted.iter().map(|line| line["index"].clone()).collect();
            assert_eq!(indexes, *expected, "{}: {broker}", case["rule"]);
        }
    }
}

#[test]
fn the_bare_server_sets_the_floor_of_a_row() {
    let mut lines = lines();
    let mut bare = json!({"mode": "produce", "label": "produce-1KBx16-p16-acks1", "stored_ok": true,
                          "broker_name": BARE, "broker": {"cpu_us_per_req": 12.5}});
    lines.push(bare.clone());
    let table = |lines: &[Value]| table(&scale(), &["a", "b"], lines);
    let with = table(&lines);
    let row = with.lines().nth(2).unwrap();
    assert!(row.ends_with("| 3 × | 4 × | 12.5 µs/request (bare server), 2 × that |"), "{row}");
    assert_eq!(
        with.lines().next().unwrap().matches("bare").count(),
        0,
        "the bare server has no column"
    );
    let beside = beside_bare(&scale(), "a", &lines).unwrap();
    assert_eq!(beside.lines().count(), 3, "{beside}");
    assert!(beside.contains("**12.5 µs/request**") && beside.ends_with("| 2 × |\n"), "{beside}");
    bare["stored_ok"] = json!(false);
    *lines.last_mut().unwrap() = bare;
    assert!(
        table(&lines).contains("| 13.4 µs/request, 1.87 × that |"),
        "a failed run is not used as the floor"
    );
    lines.pop();
    assert_eq!(beside_bare(&scale(), "a", &lines), None);
}

#[test]
fn one_broker_alone_has_no_ratios() {
    let table = table(&scale(), &["a"], &lines());
    assert!(table.starts_with("| row | a | floor |\n|---|---|---|\n"), "{table}");
}

#[test]
fn every_line_has_the_same_columns() {
    let mut lines = lines();
    lines.push(json!({"label": "tail-1000-per-s", "broker_name": "c", "error": "a | b\nc"}));
    let table = table(&scale(), &["a", "b", "c"], &lines);
    let columns = |line: &str| line.replace("\\|", "").matches('|').count();
    let wanted = columns(table.lines().next().unwrap());
    assert_eq!(wanted, 1 + 1 + 3 + 2 * 2 + 1, "{table}");
    assert!(table.lines().all(|line| columns(line) == wanted), "{table}");
    assert!(table.contains("error: a \\| b c"), "{table}");
}

#[test]
fn a_server_without_batches_is_compared_by_message() {
    let batches = json!({"msgs_per_s": 150.0, "broker": {"cpu_us_per_req": 30.0,
                         "cpu_us_per_msg": 0.2}});
    let single = json!({"protocol": "nats", "msgs_per_s": 50.0,
                        "broker": {"cpu_us_per_req": 10.0, "cpu_us_per_msg": 10.0}});
    let (speed, thrift) = gains(&batches, &single);
    assert!((speed.unwrap() - 3.0).abs() < 1e-9);
    assert!((thrift.unwrap() - 50.0).abs() < 1e-9);
    let (_, thrift) = gains(&batches, &batches);
    assert!((thrift.unwrap() - 1.0).abs() < 1e-9);
}

#[test]
fn a_fixed_rate_is_judged_by_its_latency() {
    let at = |p99: u64| json!({"behind_reqs": 0, "msgs_per_s": 1.0, "lat_us": {"p99": p99}});
    assert!(speed(&at(500)).unwrap() > speed(&at(1000)).unwrap());
}

#[test]
fn of_five_rounds_the_median_counts() {
    let round = |rate: u32| json!({"label": "row", "broker_name": "a", "msgs_per_s": rate});
    let mut lines = [900, 10, 40, 30, 20].map(round).to_vec();
    lines.push(json!({"label": "row", "broker_name": "a", "error": "no answer"}));
    assert_eq!(line(&lines, "row", "a"), Some(&round(30)));
}
