//! Where a sink resumes after elections, restores, promotions and retention.

use super::*;

const RESTORED: i32 = 100_001;
const PROMOTED: i32 = 2_002;

/// Resumes in a log with these offsets, whose `epochs` are given with their first offsets.
fn resume(evidence: &Evidence, offsets: std::ops::Range<i64>, epochs: &[(i32, i64)]) -> Resume {
    let mut log = Log {
        start: offsets.start,
        end: offsets.end,
        epoch: epochs.last().unwrap().0,
        has_topic_id: true,
        ..Log::default()
    };
    for wanted in evidence.epochs_to_look_up(&log) {
        let epoch = epochs.iter().rfind(|it| it.0 <= wanted).map_or(wanted, |it| it.0);
        let offset = epochs.iter().find(|it| it.0 > wanted).map_or(log.end, |it| it.1);
        log.epoch_ends.insert(wanted, EpochEnd { epoch, offset });
    }
    let mut evidence = evidence.clone();
    evidence.follow_reset(&log);
    evidence.resume(&log)
}

/// A sink that stores nothing, and has committed `offset` in epoch 0.
fn committed(offset: i64) -> Evidence {
    let stored = Some(StoredPosition { offset, epoch: Some(0) });
    let checkpoint = Checkpoint { offset, committed: offset, stored, ..Checkpoint::default() };
    Evidence { committed: Some(offset), checkpoint: Some(checkpoint), ..Evidence::default() }
}

fn stored(of_group: i64, offset: i64, epoch: Option<i32>) -> Evidence {
    let stored = Some(StoredPosition { offset, epoch });
    Evidence { stored, stores_offsets: true, ..committed(of_group) }
}

/// A sink with epochs, and one without.
fn all_kinds(of_group: i64, offset: i64) -> [Evidence; 2] {
    [Some(0), None].map(|epoch| stored(of_group, offset, epoch))
}

/// The same after a tool has moved their group to `to`.
fn after_reset(to: i64, offset: i64) -> [Evidence; 2] {
    all_kinds(to, offset).map(|it| Evidence { checkpoint: None, ..it })
}

#[test]
fn a_reset_of_the_group_is_followed_in_both_directions() {
    for to in [0, 7, 40, 55, 60] {
        for sink in after_reset(to, 40) {
            assert_eq!(resume(&sink, 0..60, &[(0, 0), (1, 45)]), Resume::At(to, None));
        }
    }
    let since_restore = Evidence { checkpoint: None, ..stored(7, 40, Some(RESTORED)) };
    assert_eq!(resume(&since_restore, 0..60, &[(0, 0), (RESTORED, 10)]), Resume::At(7, None));
}

#[test]
fn a_reset_that_may_be_older_than_the_target_is_refused() {
    let epochs = [(0, 0), (RESTORED, 10)];
    for sink in after_reset(7, 40) {
        assert_eq!(resume(&sink, 0..60, &epochs), Resume::UncertainReset(7));
    }
    for sink in after_reset(61, 40) {
        assert_eq!(resume(&sink, 0..60, &[(0, 0)]), Resume::UncertainReset(61));
    }
    // No restore point has an offset beyond its own end.
    for sink in after_reset(30, 40) {
        assert_eq!(resume(&sink, 0..60, &epochs), Resume::At(30, None));
    }
    let replaced = Evidence { checkpoint: None, ..stored(7, 20, Some(RESTORED)) };
    assert_eq!(resume(&replaced, 0..60, &[(0, 0)]), Resume::Superseded);
}

#[test]
fn a_sink_resumes_where_the_logs_diverge_however_much_was_produced_since() {
    for epoch in [RESTORED, PROMOTED] {
        for end in [10, 20, 40, 60] {
            let epochs = [(0, 0), (epoch, 10)];
            for sink in all_kinds(7, 40) {
                assert_eq!(resume(&sink, 0..end, &epochs), diverged(10), "{sink:?}");
            }
            for offset in [3, 7, 9, 10] {
                for sink in all_kinds(7, offset) {
                    assert_eq!(resume(&sink, 0..end, &epochs), Resume::At(offset, None));
                }
            }
        }
    }
}

#[test]
fn neither_an_election_nor_an_old_restore_repeats_an_uncommitted_batch() {
    for epoch in [None, Some(1)] {
        assert_eq!(resume(&stored(7, 40, epoch), 0..60, &[(0, 0), (1, 10)]), Resume::At(40, None));
    }
}

#[test]
fn a_truncation_takes_the_group_back_too() {
    for sink in [committed(30), stored(30, 30, None), stored(30, 40, None), stored(30, 40, Some(0))]
    {
        assert_eq!(resume(&sink, 0..60, &[(0, 0), (1, 10)]), diverged(10));
    }
}

#[test]
fn a_divergence_is_reported_once() {
    let mut sink = stored(10, 40, Some(0));
    let checkpoint = sink.checkpoint.as_mut().unwrap();
    checkpoint.stored = sink.stored;
    checkpoint.epoch = RESTORED;
    assert_eq!(resume(&sink, 0..60, &[(0, 0), (RESTORED, 10)]), Resume::At(10, None));
}

#[test]
fn a_sink_without_offsets_warns_unless_it_was_stopped_for_a_promotion() {
    let warns = Resume::At(7, Some(Mismatch::Divergence(10)));
    let mut sink = committed(7);
    assert_eq!(resume(&sink, 0..60, &[(0, 0), (PROMOTED, 10)]), warns);
    sink.checkpoint.as_mut().unwrap().is_settled = true;
    assert_eq!(resume(&sink, 0..60, &[(0, 0), (PROMOTED, 10)]), Resume::At(7, None));
    assert_eq!(resume(&sink, 0..60, &[(0, 0), (RESTORED, 10)]), warns);
}

#[test]
fn a_position_of_another_history_is_not_trusted() {
    let sink = stored(30, 20, Some(RESTORED));
    assert_eq!(resume(&sink, 0..60, &[(0, 0)]), Resume::Superseded);
    assert_eq!(resume(&sink, 0..60, &[(0, 0), (2 * RESTORED, 30)]), diverged(30));
    let unverified = Resume::At(7, Some(Mismatch::Unverified(7)));
    assert_eq!(resume(&stored(7, 40, Some(0)), 0..20, &[(0, 0)]), unverified);
    assert_eq!(resume(&committed(40), 0..20, &[(0, 0)]), Resume::Lost);
    let mirror = Log { end: 20, epoch: 1_000, is_mirrored: true, ..Log::default() };
    assert_eq!(stored(7, 40, Some(0)).resume(&mirror), Resume::AheadOfMirror);
}

#[test]
fn an_expired_marker_is_no_gap() {
    for sink in all_kinds(7, 7) {
        let sink = Evidence { committed: Some(8), ..sink };
        assert_eq!(resume(&sink, 8..20, &[(0, 8)]), Resume::At(8, None));
        assert_eq!(resume(&sink, 9..20, &[(0, 9)]), Resume::At(7, None));
    }
    // The target was restored from a backup of its own.
    assert_eq!(resume(&stored(15, 7, Some(0)), 9..20, &[(0, 9)]), Resume::At(7, None));
}

#[test]
fn a_recovered_topic_that_no_checkpoint_links_to_the_target_may_repeat() {
    let sink = Evidence { knows_name: true, ..Evidence::default() };
    let recreated = Log { end: 20, ..Log::default() };
    assert!(!sink.may_repeat(&recreated, 0));
    let recovered = Log { epoch: PROMOTED, ..recreated };
    assert!(sink.may_repeat(&recovered, 0));
    assert!(!Evidence::default().may_repeat(&recovered, 0));
}

#[test]
fn an_offset_that_has_outlived_its_topic_is_reported() {
    let log = Log { end: 9, ..Log::default() };
    let own = Evidence { committed: Some(5), ..Evidence::default() };
    assert!(!own.may_skip(&log, 5));
    let other = Evidence { is_of_other_topic: true, ..own };
    assert!(other.may_skip(&log, 5));
    assert!(!other.may_skip(&log, 0));
}

#[test]
fn a_late_commit_for_a_deleted_topic_skips_nothing() {
    for (is_of_this_cluster, epoch, expected) in
        [(true, 0, Resume::New), (false, 0, Resume::At(5, None)), (true, 1000, Resume::At(5, None))]
    {
        let log = Log { end: 9, epoch, ..Log::default() };
        let mut evidence = Evidence {
            committed: Some(5),
            is_of_other_topic: true,
            is_of_this_cluster,
            ..Evidence::default()
        };
        evidence.forget_deleted_topic(&log);
        assert_eq!(evidence.resume(&log), expected);
    }
}
