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

/// The value of a record that compaction has removed.
const COMPACTED: &str = "";
/// A leader epoch after a promotion, which skips many.
const PROMOTED: i32 = 2000;

/// The values that were written in one leader epoch.
struct Run {
    epoch: i32,
    values: &'static [&'static str],
}

fn log(runs: &[Run]) -> Fake {
    let mut log = Fake::default();
    for Run { epoch, values } in runs {
        log.bounds.epoch = LeaderEpoch(*epoch);
        log.epochs.assign(log.bounds.epoch, log.bounds.end);
        for value in *values {
            let mut batch = BatchBuilder::new();
            batch.push(1, None, Some(value.as_bytes()), &[]);
            let bytes = batch.build(log.bounds.end, log.bounds.epoch, Compression::None);
            log.batches.extend(BatchHeader::parse_any(&bytes).ok().filter(|_| *value != COMPACTED));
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

#[derive(Debug, PartialEq)]
enum Outcome {
    /// The log can be continued from this common end.
    ContinuesAt(i64),
    /// The log must be replaced, although it is the same up to this offset.
    ReplacedDespite(i64),
}

fn fork(local: &[Run], source: &[Run]) -> Outcome {
    let found = history(&log(local), &log(source), None);
    match found.replace_because {
        None => Outcome::ContinuesAt(found.fork.common_end.0),
        Some(_) => Outcome::ReplacedDespite(found.fork.common_end.0),
    }
}

#[test]
fn the_epochs_show_the_fork_after_a_move_a_failover_and_a_rehearsal() {
    let local = [Run { epoch: 0, values: &["a", "b", "c"] }, Run { epoch: 1, values: &[] }];
    let source =
        [Run { epoch: 0, values: &["a", "b", "c"] }, Run { epoch: PROMOTED, values: &["x", "y"] }];
    assert_eq!(fork(&local, &source), Outcome::ContinuesAt(3));

    let local = [Run { epoch: 0, values: &["a", "b", "c"] }, Run { epoch: 1, values: &["d", "e"] }];
    let source = [
        Run { epoch: 0, values: &["a", "b"] },
        Run { epoch: PROMOTED, values: &["x", "y", "z", "w"] },
    ];
    assert_eq!(fork(&local, &source), Outcome::ContinuesAt(2));

    let local = [Run { epoch: 0, values: &["a", "b"] }, Run { epoch: PROMOTED, values: &["x"] }];
    let source =
        [Run { epoch: 0, values: &["a", "b", "c"] }, Run { epoch: 1, values: &["d", "e"] }];
    assert_eq!(fork(&local, &source), Outcome::ContinuesAt(2));

    let local = [Run { epoch: 0, values: &["a", "b", "c"] }];
    let source = [
        Run { epoch: 0, values: &["a", COMPACTED, COMPACTED] },
        Run { epoch: PROMOTED, values: &[COMPACTED, "y"] },
    ];
    assert_eq!(fork(&local, &source), Outcome::ContinuesAt(3));

    let local = [Run { epoch: 0, values: &["a", "b", "c"] }];
    let source = [Run { epoch: PROMOTED, values: &["x", "y"] }];
    assert_eq!(fork(&local, &source), Outcome::ContinuesAt(0));
}

#[test]
fn the_batches_show_a_fork_within_one_epoch() {
    let local = [Run { epoch: 0, values: &["a", "b", "c", "d", "e", "f", "g"] }];
    let source = [Run { epoch: 0, values: &["a", "b", "c", "x", "y", "z", "u", "v", "w"] }];
    assert_eq!(fork(&local, &source), Outcome::ReplacedDespite(3));

    let local = [Run { epoch: 0, values: &["a", "b", "c", "d", "e"] }];
    let source = [Run { epoch: 0, values: &["a", "b", "c"] }];
    assert_eq!(fork(&local, &source), Outcome::ReplacedDespite(3));
}

#[test]
fn another_history_is_noticed_at_either_end() {
    let local = log(&[Run { epoch: 0, values: &["a", "b", "c"] }]);
    let evidence = |values| history(&local, &log(&[Run { epoch: 0, values }]), None).evidence;
    assert_eq!(evidence(&["a", "b", "c", "d"]), Evidence::Same);
    assert_eq!(evidence(&["a", "b", "x"]), Evidence::Different);
    assert_eq!(evidence(&["x", "b", "c"]), Evidence::Different);
    assert_eq!(evidence(&[]), Evidence::Unknown);
}

#[test]
fn records_that_cannot_be_compared_exist_only_here() {
    let mut source = log(&[
        Run { epoch: 0, values: &["a", "b"] },
        Run { epoch: PROMOTED, values: &["x", "y", "z"] },
    ]);
    source.bounds.start = Offset(4);
    let fork = history(&log(&[Run { epoch: 0, values: &["a", "b", "c"] }]), &source, None).fork;
    assert_eq!((fork.common_end, fork.restart_at), (Offset(0), Some(Offset(4))));
}

#[test]
fn the_settled_end_is_below_overlapping_aborted_transactions() {
    let source = Fake {
        aborted: vec![(1, 3), (2, 5)],
        ..log(&[
            Run { epoch: 0, values: &["a", "b", "c", "d", "e"] },
            Run { epoch: PROMOTED, values: &["x"] },
        ])
    };
    let fork =
        history(&log(&[Run { epoch: 0, values: &["a", "b", "c", "d", "e", "f"] }]), &source, None)
            .fork;
    assert_eq!((fork.common_end, fork.settled_end, fork.aborted.len()), (Offset(5), Offset(1), 1));
}

#[test]
fn a_log_that_may_have_missed_a_tombstone_is_replaced() {
    let local = log(&[Run { epoch: 0, values: &["a", "b"] }]);
    let source = log(&[
        Run { epoch: 0, values: &[COMPACTED, "b"] },
        Run { epoch: PROMOTED, values: &["x", COMPACTED, "y"] },
    ]);
    assert!(history(&local, &source, Some(0)).replace_because.is_none());
    assert!(history(&local, &source, Some(2)).replace_because.is_some());
}
