//! Idle, dead and fast partitions, late records, and the order of a join's inputs.

use super::*;

/// Counts the values of each second, after a key change, on two partitions.
fn count_values(idle_timeout_ms: Option<i64>) -> TestDriver {
    let (graph, input) = app();
    graph.late_records_to("late");
    let windows = Windows::tumbling(ms(1_000), ms(0));
    let counts = input.group_by(|_, value| value.clone()).windowed_by(windows).count("n");
    counts.final_results().to("out");
    drive_partitions(&graph, 2, 1, idle_timeout_ms)
}

fn send(driver: &mut TestDriver, partition: i32, times: impl IntoIterator<Item = i64>) {
    times.into_iter().for_each(|time| driver.send_to(&LEFT, partition, "", "a", time).unwrap());
}

#[test]
fn a_record_is_late_by_its_own_partition_and_the_status_names_the_slowest() {
    let mut driver = count_values(None);
    send(&mut driver, 0, [1, 5_000, 2]);
    send(&mut driver, 1, [3]);
    for slot in &driver.cluster.slots[2..] {
        let watermark = slot.task.watermark().unwrap();
        assert_eq!(watermark.time, Some(3));
        assert_eq!(watermark.held_back_by.to_string(), "left-1");
    }
    send(&mut driver, 1, [1_000]);
    assert_eq!(values::<i64>(&mut driver, "out"), [2]);
    let [late] = &driver.cluster.output["late"][..] else { panic!("one record is late") };
    let late = late.peek().unwrap();
    assert_eq!(late.timestamp, 2);
    assert_eq!(Vec::from_iter(late.headers()), [(&b"ottla.late.step"[..], Some(&b"n"[..]))]);
}

#[test]
fn an_empty_partition_holds_results_back_once_and_an_idle_job_writes_nothing() {
    for (idle_timeout_ms, last_window) in [(None, &[][..]), (Some(10_000), &[1])] {
        let mut driver = count_values(idle_timeout_ms);
        for second in 0..20 {
            send(&mut driver, 0, [second * 1_000]);
            let expected = if second == 10 { 10 } else { usize::from(second > 10) };
            assert_eq!(values::<i64>(&mut driver, "out").len(), expected);
            driver.advance_clock(ms(1_000)).unwrap();
        }
        driver.advance_clock(ms(10_000)).unwrap();
        assert_eq!(values::<i64>(&mut driver, "out"), last_window);
        let commits = driver.cluster.commits;
        driver.restart();
        (0..5).for_each(|_| driver.advance_clock(ms(60_000)).unwrap());
        assert_eq!(driver.cluster.commits, commits);
    }
}

#[test]
fn input_that_resumes_after_a_pause_may_reach_one_partition_first() {
    let mut driver = count_values(None);
    send(&mut driver, 0, [0]);
    driver.advance_clock(ms(60_000)).unwrap();
    send(&mut driver, 0, [1, 9_000]);
    driver.advance_clock(ms(4_000)).unwrap();
    send(&mut driver, 1, [2, 9_000]);
    assert_eq!(values::<i64>(&mut driver, "out"), [3]);
}

#[test]
fn a_task_that_died_while_idle_holds_the_watermark_and_pauses_the_others() {
    let mut driver = count_values(None);
    driver.cluster.max_lead_bytes = 10_000;
    send(&mut driver, 0, [0]);
    driver.advance_clock(ms(60_000)).unwrap();
    driver.cluster.slots[1].is_down = true;
    driver.pause();
    send(&mut driver, 0, (1..=500).map(|second| second * 1_000));
    send(&mut driver, 1, (0..=500).map(|second| second * 1_000));
    driver.resume().unwrap();
    driver.advance_clock(ms(60_000)).unwrap();
    assert!(driver.cluster.slots[0].task.counters().processed < 30);
    driver.cluster.slots[1].is_down = false;
    driver.resume().unwrap();
    assert_eq!(values::<i64>(&mut driver, "out"), [2; 500]);
}

#[test]
fn a_failed_record_moves_no_watermark() {
    let (graph, input) = app();
    input.repartition("r").windowed_by(Windows::tumbling(ms(10), ms(0))).count("n");
    input.peek(|_, value| assert_ne!(value, "boom"));
    let mut driver = drive(&graph);
    driver.send(&LEFT, "a", "", 1).unwrap();
    driver.send(&LEFT, "a", "boom", 100).unwrap();
    assert_eq!(driver.watermark().unwrap().time, Some(1));
}

#[test]
fn a_late_record_of_a_join_goes_to_the_topic() {
    let (graph, left) = app();
    graph.late_records_to("late");
    let right = graph.stream::<String, String>("right");
    left.join_stream("j", &right, JoinWindows::new(ms(5), ms(0)), |a, _| a.clone()).to("out");
    let mut driver = drive_partitions(&graph, 1, 1, None);
    for (topic, value, time) in
        [(RIGHT, "", 0), (RIGHT, "", 100), (LEFT, "on time", 1), (LEFT, "", 50), (LEFT, "late", 2)]
    {
        driver.send(&topic, "a", value, time).unwrap();
    }
    assert_eq!(values::<String>(&mut driver, "out"), ["on time"]);
    assert_eq!(values::<String>(&mut driver, "late"), ["late"]);
}

#[test]
fn timestamps_from_the_payload_order_a_stream_and_a_table() {
    let (graph, input) = app();
    let rows = graph.stream::<String, String>("right");
    let rows = rows.with_timestamps(|_, row| if row == "old" { 10 } else { 20 }).to_table("rows");
    let timed = input.with_timestamps(|_, time| time.parse().unwrap());
    let joined = timed.join("j", &rows, |_, row| row.clone());
    joined.map_values_with_key(|key, row| format!("{key} {row}")).to("out");
    let mut driver = drive(&graph);
    driver.pause();
    driver.send(&RIGHT, "a", "old", NOW).unwrap();
    driver.send(&RIGHT, "a", "new", NOW).unwrap();
    ["15", "no time", "25"].iter().for_each(|time| driver.send(&LEFT, "a", *time, NOW).unwrap());
    driver.resume().unwrap();
    assert_eq!(values::<String>(&mut driver, "out"), ["a old", "a new"]);
    assert_eq!(driver.failures().len(), 1);
}

#[test]
fn a_stream_waits_for_the_rows_of_a_repartitioned_table() {
    for seed in 0..6 {
        let (graph, input) = app();
        let rows = graph.stream::<String, String>("right").repartition("first");
        let rows = rows.select_key(|_, key| key.clone()).to_table("rows");
        let input = if seed < 3 { input } else { input.repartition("input") };
        input.left_join("j", &rows, |_, row| row.is_some()).to("out");
        let mut driver = drive_partitions(&graph, 3, seed, None);
        driver.inject_crashes(true);
        driver.pause();
        for id in 0..50 {
            driver.send(&RIGHT, format!("row {id}"), id.to_string(), id).unwrap();
            driver.send(&LEFT, id.to_string(), "", id).unwrap();
        }
        driver.resume().unwrap();
        assert_eq!(values::<bool>(&mut driver, "out"), [true; 50], "seed {seed}");
    }
}

#[test]
fn old_events_meet_the_rows_that_were_written_before_them() {
    let (graph, input) = app();
    let rows = graph.table::<String, String>("rows", "right");
    input.with_timestamps(|_, _| 5).join("j", &rows, |_, row| row.clone()).to("out");
    let mut driver = drive(&graph);
    driver.pause();
    driver.send(&RIGHT, "a", "before", NOW - 2).unwrap();
    driver.send(&LEFT, "a", "", NOW - 1).unwrap();
    driver.send(&RIGHT, "a", "after", NOW).unwrap();
    driver.resume().unwrap();
    assert_eq!(values::<String>(&mut driver, "out"), ["before"]);
}

#[test]
fn in_the_default_driver_one_input_advances_the_time_of_a_join() {
    for is_repartitioned in [false, true] {
        let (graph, left) = app();
        let left = if is_repartitioned { left.repartition("r") } else { left };
        let right = graph.stream::<String, String>("right");
        let near = JoinWindows::new(ms(5), ms(0));
        left.left_join_stream("j", &right, near, |value, _| value.clone()).to("out");
        let mut driver = drive(&graph);
        driver.send(&LEFT, "a", "unmatched", 0).unwrap();
        driver.send(&LEFT, "a", "open", 6).unwrap();
        assert_eq!(values::<String>(&mut driver, "out"), ["unmatched"]);
    }
}

#[test]
fn a_replay_waits_once_for_partitions_that_end_at_different_times() {
    let (graph, input) = app();
    let counts = input.repartition("r").windowed_by(Windows::tumbling(ms(10), ms(0))).count("n");
    counts.final_results().to("out");
    let mut driver = drive_partitions(&graph, 4, 1, None);
    driver.cluster.max_lead_bytes = 1;
    driver.pause();
    for partition in 0..4 {
        send(&mut driver, partition, (0..=20 * i64::from(partition)).map(|it| it * 10));
    }
    driver.resume().unwrap();
    (0..3).for_each(|_| driver.advance_clock(ms(5_000)).unwrap());
    assert_eq!(values::<i64>(&mut driver, "out").len(), 60);
}

#[test]
fn a_delayed_input_keeps_its_later_windows_and_holds_no_other_input_back() {
    let (graph, delayed) = app();
    let windows = Windows::tumbling(ms(10), ms(0));
    let counts = delayed.windowed_by(windows).count("own").final_results();
    counts.to("own");
    let counts = counts.map(|window, _| (window.key.clone(), String::new()));
    counts
        .merge(&graph.stream("right"))
        .windowed_by(windows)
        .count("all")
        .final_results()
        .to("all");
    let mut driver = drive_partitions(&graph, 1, 1, None);
    send(&mut driver, 0, [1]);
    [500, 1_000].into_iter().for_each(|time| driver.send(&RIGHT, "", "", time).unwrap());
    (0..3).for_each(|_| driver.advance_clock(ms(10_000)).unwrap());
    assert_eq!(values::<i64>(&mut driver, "all"), [1, 1]);
    driver.restart();
    send(&mut driver, 0, [11, 12, 20]);
    assert_eq!(values::<i64>(&mut driver, "own"), [1, 2]);
}

#[test]
fn a_repartitioned_table_keeps_the_newest_row_of_a_key_in_two_partitions() {
    for seed in 0..6 {
        let graph = Graph::new("app");
        graph.repartition_inputs();
        graph.input_table::<String, String>("rows", "right").to("out");
        let mut driver = drive_partitions(&graph, 2, seed, None);
        driver.pause();
        driver.send_to(&RIGHT, 1, "a", "old", 1).unwrap();
        driver.send_to(&RIGHT, 0, "a", "new", 2).unwrap();
        driver.resume().unwrap();
        assert_eq!(values::<String>(&mut driver, "out").pop().unwrap(), "new");
    }
}
