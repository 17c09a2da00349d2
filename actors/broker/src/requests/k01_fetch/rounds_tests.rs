//! Tests of how many bytes a fetch reads, and in how many rounds.

use proptest::prelude::*;

use super::*;

const KIB: u32 = 1 << 10;
const MIB: u32 = 1 << 20;

/// A partition's log, as a fetch finds it.
#[derive(Clone, Copy, Debug)]
struct Log {
    batches: u32,
    batch_bytes: u32,
    /// The most bytes that one read returns.
    step: u32,
    has_estimate: bool,
}

const LONG: Log = Log { batches: 1_000, batch_bytes: 16 * KIB, step: MIB, has_estimate: true };
const SHORT: Log = Log { batches: 1, batch_bytes: 100, ..LONG };

/// Returns the bytes that were read from each log, and the number of rounds.
fn fetch(room: Room, logs: &[Log]) -> (Vec<u32>, usize) {
    let unread = logs.iter().enumerate().map(|(index, log)| {
        let bytes = u64::from(log.batches * log.batch_bytes);
        let backlog = if log.has_estimate || bytes == 0 { bytes } else { u64::MAX };
        Unread { index, max_bytes: MIB, backlog }
    });
    let (mut rounds, mut count) = (Rounds::new(room, unread.collect()), 0);
    let mut read = vec![0; logs.len()];
    while let Some(turns) = rounds.next(|index| Found { bytes: read[index], max_bytes: MIB }) {
        count += usize::from(turns.iter().any(|turn| turn.max_bytes.is_some()));
        for Turn { index, max_bytes } in turns {
            let Log { batches, batch_bytes, step, .. } = logs[index];
            let fitting = max_bytes.map_or(0, |max| (max.min(step) / batch_bytes).max(1));
            read[index] = fitting.min(batches) * batch_bytes;
        }
    }
    (read, count)
}

fn totals(max_bytes: u32, logs: &[Log]) -> (u32, usize) {
    let (read, rounds) = fetch(Room::new(max_bytes, 1, true), logs);
    (read.iter().sum(), rounds)
}

#[test]
fn a_backlog_is_read_up_to_the_limit_of_the_response() {
    for has_estimate in [true, false] {
        let logs = [Log { has_estimate, ..LONG }; 400];
        assert_eq!(totals(10 * MIB, &logs), (10 * MIB, 1));
        assert_eq!(totals(3 * MIB / 2, &logs), (3 * MIB / 2, 2));
        assert_eq!(totals(0, &logs), (16 * KIB, 1));
    }
}

#[test]
fn short_reads_are_made_up_for_in_one_more_round() {
    assert_eq!(totals(10 * MIB, &[Log { step: 256 * KIB, ..LONG }; 400]), (10 * MIB, 2));
}

#[test]
fn short_reads_among_long_ones_waste_nothing() {
    let short = Log { step: 240 * KIB, ..LONG };
    for cores in [&[LONG, short][..], &[short, LONG], &[short, short, short, LONG]] {
        for max_bytes in (4..=50).map(|count| count * MIB) {
            let (read, _) = totals(max_bytes, &cores.repeat(200));
            assert!(read <= max_bytes, "{read} bytes for {max_bytes}");
        }
    }
}

#[test]
fn many_small_reads_take_one_round_or_a_few_without_estimates() {
    assert_eq!(totals(512 * KIB, &[SHORT; 1_000]), (100_000, 1));
    let unknown = [Log { has_estimate: false, ..SHORT }; 1_000];
    assert_eq!(totals(50 * MIB, &unknown), (100_000, 3));
    assert_eq!(totals(512 * KIB, &unknown), (100_000, 6));
}

#[test]
fn a_small_read_behind_a_backlog_takes_the_rest_of_the_response() {
    let (read, _) = fetch(Room::new(2 * MIB + KIB, 1, true), &[LONG, LONG, LONG, SHORT, LONG]);
    assert_eq!(read, [MIB, MIB, 0, 100, 0]);
}

#[test]
fn a_response_that_is_full_already_gets_no_read() {
    assert_eq!(fetch(Room::new(0, 1, false), &[LONG, SHORT]), (vec![0, 0], 0));
}

#[test]
fn the_last_part_is_filled_if_the_minimum_needs_it() {
    let max_bytes = 2 * MIB + 64 * KIB;
    let read = |min_bytes| fetch(Room::new(max_bytes, min_bytes, true), &[LONG; 3]).0;
    assert_eq!((read(1), read(max_bytes.into())), (vec![MIB, MIB, 0], vec![MIB, MIB, 64 * KIB]));
}

proptest! {
    #[test]
    fn a_partition_is_passed_over_only_for_a_full_response(
        max_bytes in 0..8 * MIB,
        logs in prop::collection::vec((0..40_u32, 1..MIB, any::<bool>()), 1..40),
    ) {
        let log = |(batches, batch_bytes, has_estimate)| {
            Log { batches, batch_bytes, has_estimate, ..LONG }
        };
        let logs: Vec<Log> = logs.into_iter().map(log).collect();
        let (read, _) = fetch(Room::new(max_bytes, 1, true), &logs);
        let passed = logs.iter().zip(&read).position(|(log, read)| log.batches > 0 && *read == 0);
        if let Some(passed) = passed {
            let before: u32 = read[..passed].iter().sum();
            prop_assert!(before > 0 && before >= max_bytes - max_bytes / SLACK_DIVISOR);
        }
    }
}
