//! Tests of the follower session: which partitions are read when, and what is sent.

use ottla_wire::base::LeaderEpoch;

use super::*;

fn asked(partition: i32, offset: i64) -> FetchRequestPartition {
    FetchRequestPartition {
        topic: TopicRef::Name("t".into()),
        partition,
        fetch_offset: Offset(offset),
        max_bytes: 1_000,
        current_leader_epoch: LeaderEpoch(1),
        last_fetched_epoch: LeaderEpoch(1),
    }
}

fn found(has_records: bool, high_watermark: i64) -> FetchedState {
    FetchedState {
        failed: false,
        has_records,
        diverging: false,
        high_watermark: Offset(high_watermark),
        log_start: Offset(0),
    }
}

fn due(session: &mut FollowerSession) -> Vec<(u32, i64)> {
    session.take_due().into_iter().map(|(number, it)| (number, it.fetch_offset.0)).collect()
}

#[test]
fn a_partition_at_rest_is_not_read() {
    let mut session = FollowerSession::default();
    session.name(asked(0, 5));
    session.name(asked(1, 7));
    assert_eq!(due(&mut session), [(0, 5), (1, 7)]);
    assert_eq!(session.on_found(0, &found(false, 5), Offset(5)), Some(Finding::Watch(1)));
    assert_eq!(session.on_found(1, &found(true, 7), Offset(9)), Some(Finding::Tell));
    assert_eq!(due(&mut session), [(0_u32, 0_i64); 0]);
    // The follower has appended the records and fetches from the new offset.
    session.name(asked(1, 9));
    assert_eq!(due(&mut session), [(1, 9)]);
    assert_eq!(session.on_found(1, &found(false, 7), Offset(9)), Some(Finding::Watch(1)));
    session.on_news(0, 1);
    session.on_news(0, 1);
    assert_eq!(due(&mut session), [(0, 5)]);
}

#[test]
fn a_watcher_before_the_last_says_nothing() {
    let mut session = FollowerSession::default();
    session.name(asked(0, 5));
    due(&mut session);
    assert_eq!(session.on_found(0, &found(false, 5), Offset(5)), Some(Finding::Watch(1)));
    session.name(asked(0, 5));
    due(&mut session);
    assert_eq!(session.on_found(0, &found(false, 5), Offset(5)), Some(Finding::Watch(2)));
    session.on_news(0, 1);
    assert!(!session.has_due());
    session.on_news(0, 2);
    assert!(session.has_due());
}

#[test]
fn a_follower_learns_what_is_committed_once() {
    let mut session = FollowerSession::default();
    session.name(asked(0, 9));
    due(&mut session);
    session.on_found(0, &found(false, 7), Offset(9));
    let told = |session: &mut FollowerSession, at: i64| {
        let news = session.settle(|_| Some(Offset(at)));
        news.iter().map(|(_, high_watermark, _)| high_watermark.0).collect::<Vec<_>>()
    };
    assert_eq!(told(&mut session, 7), [7]);
    assert_eq!(told(&mut session, 7), [0_i64; 0]);
    assert_eq!(told(&mut session, 9), [9]);
    assert!(session.unsettled.is_empty(), "a caught-up partition is not tracked");
    assert_eq!(told(&mut session, 9), [0_i64; 0]);
}

#[test]
fn what_is_forgotten_or_does_not_fit_is_read_no_more_or_again() {
    let mut session = FollowerSession::default();
    session.name(asked(0, 5));
    session.name(asked(1, 5));
    session.forget(TopicRef::Name("t".into()), 0);
    assert_eq!(due(&mut session), [(1, 5)]);
    session.on_found(1, &found(true, 5), Offset(9));
    session.put_off(1);
    assert_eq!(due(&mut session), [(1, 5)]);
    assert_eq!(session.on_found(0, &found(true, 5), Offset(9)), None);
    session.name(asked(0, 6));
    assert_eq!(due(&mut session), [(0, 6)], "the slot is reused");
}
