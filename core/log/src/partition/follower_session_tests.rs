//! Tests of the follower session: which partitions are read when, and what is sent.

use ottla_wire::base::LeaderEpoch;

use super::*;

fn request(partition: i32, offset: i64) -> FetchRequestPartition {
    FetchRequestPartition {
        topic: TopicRef::Name("t".into()),
        partition,
        fetch_offset: Offset(offset),
        max_bytes: 1_000,
        current_leader_epoch: LeaderEpoch(1),
        last_fetched_epoch: LeaderEpoch(1),
        log_start: Offset::NONE,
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
    session.upsert(request(0, 5));
    session.upsert(request(1, 7));
    assert_eq!(due(&mut session), [(0, 5), (1, 7)]);
    assert_eq!(session.on_read(0, &found(false, 5), Offset(5)), Some(ReadAction::Watch(1)));
    assert_eq!(session.on_read(1, &found(true, 7), Offset(9)), Some(ReadAction::Respond));
    assert_eq!(due(&mut session), [(0_u32, 0_i64); 0]);
    // The follower has appended the records and fetches from the new offset.
    session.upsert(request(1, 9));
    assert_eq!(due(&mut session), [(1, 9)]);
    assert_eq!(session.on_read(1, &found(false, 7), Offset(9)), Some(ReadAction::Watch(1)));
    session.on_new_data(0, 1);
    session.on_new_data(0, 1);
    assert_eq!(due(&mut session), [(0, 5)]);
}

#[test]
fn a_stale_watcher_is_ignored() {
    let mut session = FollowerSession::default();
    session.upsert(request(0, 5));
    due(&mut session);
    assert_eq!(session.on_read(0, &found(false, 5), Offset(5)), Some(ReadAction::Watch(1)));
    session.upsert(request(0, 5));
    due(&mut session);
    assert_eq!(session.on_read(0, &found(false, 5), Offset(5)), Some(ReadAction::Watch(2)));
    session.on_new_data(0, 1);
    assert!(!session.has_due());
    session.on_new_data(0, 2);
    assert!(session.has_due());
}

#[test]
fn a_follower_is_sent_each_high_watermark_once() {
    let mut session = FollowerSession::default();
    session.upsert(request(0, 9));
    due(&mut session);
    session.on_read(0, &found(false, 7), Offset(9));
    let told = |session: &mut FollowerSession, at: i64| {
        let news = session.take_watermark_updates(|_| Some(Offset(at)));
        news.iter().map(|(_, high_watermark, _)| high_watermark.0).collect::<Vec<_>>()
    };
    assert_eq!(told(&mut session, 7), [7]);
    assert_eq!(told(&mut session, 7), [0_i64; 0]);
    assert_eq!(told(&mut session, 9), [9]);
    assert!(session.watermark_pending.is_empty(), "a caught-up partition is not tracked");
    assert_eq!(told(&mut session, 9), [0_i64; 0]);
}

#[test]
fn removed_partitions_are_skipped_and_deferred_ones_read_again() {
    let mut session = FollowerSession::default();
    session.upsert(request(0, 5));
    session.upsert(request(1, 5));
    session.forget(TopicRef::Name("t".into()), 0);
    assert_eq!(due(&mut session), [(1, 5)]);
    session.on_read(1, &found(true, 5), Offset(9));
    session.defer(1);
    assert_eq!(due(&mut session), [(1, 5)]);
    assert_eq!(session.on_read(0, &found(true, 5), Offset(9)), None);
    session.upsert(request(0, 6));
    assert_eq!(due(&mut session), [(0, 6)], "the slot is reused");
}

#[test]
fn a_deferred_partition_is_reported_again_only_if_its_offset_changes() {
    let mut session = FollowerSession::default();
    session.upsert(request(0, 5));
    session.defer(0);
    session.upsert(request(0, 5));
    assert!(session.is_reported(0));
    session.upsert(request(0, 6));
    assert!(!session.is_reported(0));
    // The leader considers a follower for the ISR whenever a caught-up partition is listed.
    session.on_read(0, &found(false, 6), Offset(6));
    session.upsert(request(0, 6));
    assert!(!session.is_reported(0));
}

#[test]
fn partitions_take_turns_when_a_response_holds_only_one() {
    let mut session = FollowerSession::default();
    (0..3).for_each(|partition| session.upsert(request(partition, 0)));
    let mut served = Vec::new();
    for _ in 0..6 {
        let mut due = session.take_due().into_iter();
        let (first, listed_again) = due.next().expect("a partition is due");
        due.for_each(|(number, _)| session.defer(number));
        session.upsert(listed_again);
        served.push(first);
    }
    assert_eq!(served, [0, 1, 2, 0, 1, 2]);
}

#[test]
fn a_new_log_start_offset_is_sent_without_waiting() {
    let mut session = FollowerSession::default();
    session.upsert(request(0, 5));
    session.on_read(0, &found(false, 5), Offset(5));
    assert!(!session.has_new_log_start());
    session.on_read(0, &FetchedState { log_start: Offset(3), ..found(false, 5) }, Offset(5));
    assert!(session.has_new_log_start());
    assert_eq!(session.take_watermark_updates(|_| Some(Offset(5))).len(), 1);
    assert!(!session.has_new_log_start());
}
