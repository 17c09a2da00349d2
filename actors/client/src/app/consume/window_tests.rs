//! Tests of the window's order, commits and bounds, with jobs that finish in random order.

use bytes::Bytes;

use super::*;
use crate::{LeaderEpoch, Offset, TimestampType};

fn record(offset: i64, key: u8) -> ConsumerRecord {
    ConsumerRecord {
        topic: "t".into(),
        partition: 0,
        offset: Offset(offset),
        timestamp: 0,
        timestamp_type: TimestampType::CreateTime,
        leader_epoch: LeaderEpoch(0),
        key: Some(vec![key].into()),
        value: None,
        headers: Vec::new(),
    }
}

#[test]
fn keys_keep_their_order_and_commits_cover_exactly_the_finished_prefix() {
    let large = Bytes::from(vec![0; MAX_BYTES / 8]);
    for seed in 0..200 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let (concurrency, keys) = (rng.usize(1..9), rng.u8(1..20));
        let value = if rng.bool() { large.clone() } else { Bytes::new() };
        let records: Vec<_> = (0..100).map(|offset| record(offset, rng.u8(..keys))).collect();
        let mut window = Window::new(concurrency, seed % 2 == 0);
        let mut handlers = BTreeMap::new();
        window.push(records.clone());
        let (mut running, mut done, mut written) = (Vec::new(), [false; 100], Vec::new());
        while written.len() < 100 {
            while running.len() < concurrency
                && let Some(job) = window.take()
            {
                let mut earlier = records.iter().zip(done).take(job.number as usize);
                assert!(earlier.all(|(it, is_done)| is_done || it.key != job.record.key));
                assert_eq!(job.handler.is_some(), seed % 2 == 0 && concurrency > 1);
                if let Some(handler) = job.handler {
                    assert_eq!(*handlers.entry(job.record.key.clone()).or_insert(handler), handler);
                    assert!(running.iter().all(|other: &Job| other.handler != job.handler));
                }
                running.push(job);
            }
            if running.is_empty() || rng.u8(..20) == 0 {
                let Finished { positions, output } = window.take_finished();
                assert!(!running.is_empty() || !output.is_empty(), "seed {seed}: deadlock");
                written.extend(output.iter().filter_map(|it| it.timestamp));
                assert_eq!(written.len(), done.iter().take_while(|it| **it).count());
                assert!(positions.values().all(|it| it.offset.0 == written.len() as i64));
                continue;
            }
            let job = running.swap_remove(rng.usize(..running.len()));
            done[job.number as usize] = true;
            let timestamp = Some(job.record.offset.0);
            window
                .finish(&job, vec![NewRecord { timestamp, ..NewRecord::new("o", value.clone()) }]);
            assert!(window.output_bytes < MAX_BYTES + (concurrency + 2) * large.len());
        }
        assert!(written.is_sorted() && !window.is_waiting() && window.last_of_key.is_empty());
        assert_eq!((window.input_bytes, window.output_bytes), (0, 0));
    }
}

#[test]
fn an_unfinished_record_causes_backpressure() {
    let mut window = Window::new(2, true);
    window.push((0..MIN_CAPACITY as i64).map(|at| record(at, u8::from(at > 0))).collect());
    let slow = window.take().unwrap();
    while let Some(job) = window.take() {
        window.finish(&job, Vec::new());
    }
    assert_eq!((window.room(), window.finished().positions.len()), (0, 0));
    window.finish(&slow, Vec::new());
    assert_eq!(window.room(), MIN_CAPACITY);
}

#[test]
fn draining_starts_only_the_records_before_a_started_one() {
    let mut window = Window::new(3, false);
    window.push((0..).zip([1, 1, 2, 1]).map(|(offset, key)| record(offset, key)).collect());
    let mut running: Vec<_> = std::iter::from_fn(|| window.take()).collect();
    window.admission = Admission::Gaps;
    while let Some(job) = running.pop().or_else(|| window.take()) {
        window.finish(&job, Vec::new());
    }
    assert_eq!(window.finished().positions[&0].offset, Offset(3));
}
