//! The versions that a table keeps for a repartitioned stream, and their expiry.

use super::*;
use crate::store::{View, keys};

fn enrich(graph: &Graph, input: &Stream<String, String>, seed: u64) -> TestDriver {
    let rows = graph.input_table::<String, String>("rows", "right");
    input.left_join("j", &rows, |_, row| row.map_or("none".to_owned(), String::clone)).to("out");
    drive_partitions(graph, 2, seed, None)
}

fn stored_versions(driver: &mut TestDriver) -> usize {
    let stores = driver.cluster.slots.iter_mut().map(|slot| slot.task.store(0));
    let scans = stores.map(|it| it.scan(View::Current, &[keys::SERIES], &[u8::MAX], usize::MAX));
    scans.map(|entries| entries.unwrap().len()).sum()
}

#[test]
fn versions_are_kept_for_unread_records_but_not_for_an_idle_stream() {
    let (graph, input) = app();
    let mut driver = enrich(&graph, &input.repartition("r"), 1);
    (1..=3).for_each(|time| driver.send(&RIGHT, "a", time.to_string(), time).unwrap());
    assert_eq!(stored_versions(&mut driver), 0);

    driver.cluster.slots[0].is_down = true;
    // As without the repartitioning, a record from the past meets the row that is already there.
    [0, 4].into_iter().for_each(|time| driver.send_to(&LEFT, 0, "a", "", time).unwrap());
    (4..=6).for_each(|time| driver.send(&RIGHT, "a", time.to_string(), time).unwrap());
    driver.advance_clock(ms(60_000)).unwrap();
    driver.cluster.restart();
    assert!(stored_versions(&mut driver) > 0);
    driver.cluster.slots[0].is_down = false;
    driver.resume().unwrap();
    assert_eq!(values::<String>(&mut driver, "out"), ["3", "4"]);
    assert_eq!(stored_versions(&mut driver), 0);
}

#[test]
fn the_rows_of_a_key_in_two_partitions_are_ordered_by_time() {
    for seed in 0..10 {
        let graph = Graph::new("app");
        graph.repartition_inputs();
        let mut driver = enrich(&graph, &graph.input_stream("left"), seed);
        driver.pause();
        driver.send(&LEFT, "a", "", 0).unwrap();
        for time in 1..=4 {
            driver.send_to(&RIGHT, time % 2, "a", time.to_string(), time.into()).unwrap();
            driver.send(&LEFT, "a", "", time.into()).unwrap();
        }
        driver.resume().unwrap();
        assert_eq!(values::<String>(&mut driver, "out"), ["none", "1", "2", "3", "4"], "{seed}");
    }
}

#[test]
fn an_event_from_before_all_rows_meets_the_first_if_its_time_is_from_the_payload() {
    let (graph, input) = app();
    let mut driver = enrich(&graph, &input.with_timestamps(|_, _| 5).repartition("r"), 1);
    driver.cluster.slots[0].is_down = true;
    driver.send_to(&LEFT, 0, "a", "", NOW - 1).unwrap();
    driver.send(&RIGHT, "a", "before", NOW - 2).unwrap();
    driver.send(&RIGHT, "a", "after", NOW).unwrap();
    driver.cluster.slots[0].is_down = false;
    driver.resume().unwrap();
    assert_eq!(values::<String>(&mut driver, "out"), ["before"]);
}

/// Replays 600 updates of one row with an order for every `nth`, and a lead of about 25 versions.
#[test]
fn a_backlog_meets_the_rows_of_its_time_however_small_the_lead() {
    for nth in [1, 30] {
        let (graph, input) = app();
        let rows = graph.table::<String, String>("rows", "right");
        input.repartition("r").left_join("j", &rows, |time, row| Some(time) == row).to("out");
        let mut driver = drive_partitions(&graph, 2, 1, None);
        driver.cluster.max_lead_bytes = 10_000;
        driver.pause();
        for time in 0..600 {
            driver.send(&RIGHT, "a", time.to_string(), time.into()).unwrap();
            if time % nth == 0 {
                driver.send_to(&LEFT, time / nth % 2, "a", time.to_string(), time.into()).unwrap();
            }
        }
        driver.resume().unwrap();
        assert_eq!(values::<bool>(&mut driver, "out"), vec![true; 600 / nth as usize], "{nth}");
    }
}
