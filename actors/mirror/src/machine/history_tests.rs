//! Compares small logs whose batches have one record each.

use futures_util::FutureExt;
use ottla_log::partition::LeaderEpochCache;
use ottla_wire::record::{BatchBuilder, Compression};

use super::*;

#[derive(Default)]
struct Fake {
    bounds: Bounds,
    batches: Vec<BatchHeader>,
    epochs: LeaderEpochCache,
    /// The first and the last offset of each aborted transaction.
    aborted: Vec<(i64, i64)>,
}

/// A log with the given values in each epoch. `_` is a record that compaction has removed.
fn log(runs: &[(i32, &str)]) -> Fake {
    let mut log = Fake::default();
    for (epoch, values) in runs {
        log.bounds.epoch = LeaderEpoch(*epoch);
        log.epochs.assign(log.bounds.epoch, log.bounds.end);
        for value in values.bytes() {
            let mut batch = BatchBuilder::new();
            batch.push(1, None, Some(&[value]), &[]);
            let bytes = batch.build(log.bounds.end, log.bounds.epoch, Compression::None);
            log.batches.extend(BatchHeader::parse_any(&bytes).ok().filter(|_| value != b'_'));
            log.bounds.end = log.bounds.end.plus(1);
        }
    }
    log.bounds.stable = log.bounds.end;
    log
}

impl Log for Fake {
    fn bounds(&self) -> Bounds {
        self.bounds
    }

    async fn batch_from(&self, offset: Offset) -> Result<Option<BatchHeader>, ApiError> {
        let found = self.batches.iter().find(|it| it.last_offset() >= offset);
        Ok(found.copied().filter(|_| offset >= self.bounds.start))
    }

    async fn aborted_across(&self, offset: Offset) -> Result<Vec<AbortedTransaction>, ApiError> {
        let across = self.aborted.iter().filter(|it| it.0 < offset.0 && offset.0 <= it.1);
        let aborted =
            |first_offset| AbortedTransaction { partition: 0, producer_id: 1, first_offset };
        Ok(across.map(|it| aborted(it.0)).collect())
    }

    async fn epoch_end(
        &self,
        epoch: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ApiError> {
        Ok(self.epochs.end_offset_for(epoch, self.bounds.end))
    }
}

fn history(local: &Fake, source: &Fake, tombstones_from_ms: Option<i64>) -> History {
    compare(local, source, false, tombstones_from_ms).now_or_never().unwrap().unwrap()
}

/// The common end, and whether the log can be continued from there.
fn fork(local: &[(i32, &str)], source: &[(i32, &str)]) -> (i64, bool) {
    let found = history(&log(local), &log(source), None);
    (found.fork.common_end.0, found.replace_because.is_none())
}

#[test]
fn the_epochs_show_the_fork_after_a_move_a_failover_and_a_rehearsal() {
    assert_eq!(fork(&[(0, "abc"), (1, "")], &[(0, "abc"), (2000, "xy")]), (3, true));
    assert_eq!(fork(&[(0, "abc"), (1, "de")], &[(0, "ab"), (2000, "xyzw")]), (2, true));
    assert_eq!(fork(&[(0, "ab"), (2000, "x")], &[(0, "abc"), (1, "de")]), (2, true));
    assert_eq!(fork(&[(0, "abc")], &[(0, "a__"), (2000, "_y")]), (3, true));
    assert_eq!(fork(&[(0, "abc")], &[(2000, "xy")]), (0, true));
}

#[test]
fn the_batches_show_a_fork_within_one_epoch() {
    assert_eq!(fork(&[(0, "abcdefg")], &[(0, "abcxyzuvw")]), (3, false));
    assert_eq!(fork(&[(0, "abcde")], &[(0, "abc")]), (3, false));
}

#[test]
fn another_history_is_noticed_at_either_end() {
    let evidence = |source| history(&log(&[(0, "abc")]), &log(&[(0, source)]), None).evidence;
    assert_eq!(evidence("abcd"), Evidence::Same);
    assert_eq!(evidence("abx"), Evidence::Different);
    assert_eq!(evidence("xbc"), Evidence::Different);
    assert_eq!(evidence(""), Evidence::Unknown);
}

#[test]
fn records_that_cannot_be_compared_exist_only_here() {
    let mut source = log(&[(0, "ab"), (2000, "xyz")]);
    source.bounds.start = Offset(4);
    let fork = history(&log(&[(0, "abc")]), &source, None).fork;
    assert_eq!((fork.common_end, fork.restart_at), (Offset(0), Some(Offset(4))));
}

#[test]
fn the_settled_end_is_below_overlapping_aborted_transactions() {
    let source = Fake { aborted: vec![(1, 3), (2, 5)], ..log(&[(0, "abcde"), (2000, "x")]) };
    let fork = history(&log(&[(0, "abcdef")]), &source, None).fork;
    assert_eq!((fork.common_end, fork.settled_end, fork.aborted.len()), (Offset(5), Offset(1), 1));
}

#[test]
fn a_log_that_may_have_missed_a_tombstone_is_replaced() {
    let local = log(&[(0, "ab")]);
    let source = log(&[(0, "_b"), (2000, "x_y")]);
    assert!(history(&local, &source, Some(0)).replace_because.is_none());
    assert!(history(&local, &source, Some(2)).replace_because.is_some());
}
