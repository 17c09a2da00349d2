//! Tests of offset expiry (KIP-211) and of offsets of deleted topics.

use super::*;

const WEEK: u64 = 7 * 24 * 3_600_000;

#[test]
fn offsets_of_a_simple_consumer_expire_from_their_commit() {
    let mut harness = Harness::new();
    harness.commit("", -1, "t", 1);
    harness.advance(WEEK / 2);
    harness.commit("", -1, "u", 2);
    harness.advance(WEEK / 2 + 600_000);
    assert_eq!(harness.fetch_all(false).unwrap(), [("u".to_owned(), 0, 2)]);
    harness.advance(WEEK / 2);
    assert_eq!(harness.state(), GroupState::Dead, "an empty group without offsets is deleted");
}

#[test]
fn an_offset_outlasts_the_default_retention_while_it_lies_within_the_log() {
    let mut harness = Harness::new();
    harness.cluster.set_log_start("t", 4);
    harness.commit("", -1, "t", 4);
    harness.advance(2 * WEEK);
    assert_eq!(harness.fetch_all(false).unwrap(), [("t".to_owned(), 0, 4)]);
    harness.cluster.set_log_start("t", 5);
    harness.advance(600_000);
    assert_eq!(harness.state(), GroupState::Dead);
}

#[test]
fn a_retention_that_was_set_also_applies_within_the_log() {
    let settings = GroupSettings { keeps_offsets_within_log: false, ..GroupSettings::default() };
    let mut harness = Harness::with(settings);
    harness.cluster.set_log_start("t", 0);
    harness.commit("", -1, "t", 4);
    harness.advance(WEEK + 600_000);
    assert_eq!(harness.state(), GroupState::Dead);
}

#[test]
fn beyond_the_memory_budget_the_oldest_of_the_outlasting_offsets_go() {
    let mut harness = Harness::new();
    harness.machine_mut().offset_memory = crate::group::OffsetMemory::at_most(10_000);
    harness.cluster.set_log_start("t", 0);
    let groups = |harness: &Harness| {
        let views = harness.machine().scan_groups(None, 100);
        views.iter().map(|view| view.id.to_string()).collect::<Vec<_>>()
    };
    let commit = |harness: &mut Harness, group: &str| {
        harness.call("c", Request::Commit(committing(group, "", -1, "t", 1)));
    };
    for group in ["oldest", "old"] {
        commit(&mut harness, group);
        harness.advance(2 * WEEK);
    }
    assert_eq!(groups(&harness), ["old", "oldest"]);

    commit(&mut harness, "new");
    harness.advance(600_000);
    assert_eq!(groups(&harness), ["new", "old"]);

    commit(&mut harness, "newer");
    commit(&mut harness, "newest");
    harness.advance(600_000);
    assert_eq!(groups(&harness), ["new", "newer", "newest"], "the retention itself still holds");
}

#[test]
fn offsets_of_a_group_expire_from_when_it_was_left() {
    let mut harness = Harness::new();
    harness.machine_mut().settings.max_session_timeout_ms = i32::MAX;
    let mut long = joining("");
    long.session_timeout_ms = i32::MAX;
    harness.version = 3;
    let waiter = harness.join(long);
    harness.advance(3_000);
    let a = harness.joined(waiter).unwrap().member_id.to_string();
    harness.sync(&a, 1, &[(&a, "A")]);
    harness.commit(&a, 1, "t", 1);
    harness.commit(&a, 1, "not-read", 1);
    harness.advance(WEEK + 600_000);
    let left = harness.fetch_all(false).unwrap();
    assert_eq!(left, [("t".to_owned(), 0, 1)], "only offsets of unsubscribed topics expire");
    harness.leave(&[(&a, None)]);
    harness.advance(WEEK - 1);
    assert_eq!(harness.fetch_all(false).unwrap().len(), 1);
    harness.advance(600_001);
    assert_eq!(harness.state(), GroupState::Dead);
}

#[test]
fn a_copied_offset_is_kept_for_the_whole_retention_after_its_last_renewal_was_due() {
    let mut harness = Harness::new();
    let member = harness.stable_one();
    assert_eq!(harness.machine().scan_groups(None, 1)[0].topics, ["t".into()]);
    harness.leave(&[(&member, None)]);
    let mut request = committing(GROUP, "", -1, "t", 1);
    request.topics[0].partitions[0].committed_leader_epoch = ottla_wire::base::COPIED_OFFSET_EPOCH;
    harness.call("c", Request::Commit(request.clone()));
    harness.advance(WEEK / 2);
    harness.call("c", Request::Commit(request));
    harness.advance(WEEK + COPY_RENEWAL_MS.unsigned_abs());
    assert_eq!(harness.fetch_all(false).unwrap().len(), 1);
    harness.advance(2 * COPY_RENEWAL_MS.unsigned_abs());
    assert_eq!(harness.state(), GroupState::Dead);
}

#[test]
fn old_clients_set_the_offset_retention() {
    let mut harness = Harness::new();
    let mut request = committing(GROUP, "", -1, "t", 1);
    request.retention_time_ms = 1_000;
    harness.call("c", Request::Commit(request));
    assert_eq!(harness.fetch_all(false).unwrap().len(), 1);
    harness.advance(600_000);
    assert_eq!(harness.fetch_all(false).unwrap(), []);
}

#[test]
fn a_group_with_an_expired_member_is_deleted() {
    let mut harness = Harness::new();
    harness.join(joining(""));
    assert_eq!(harness.state(), GroupState::Empty);
    harness.advance(600_000);
    assert_eq!(harness.state(), GroupState::Dead);
    assert!(harness.records().last().unwrap().value.is_none());
}

#[test]
fn offsets_of_deleted_topics_are_removed_after_pending_writes() {
    let mut harness = Harness::new();
    harness.commit("", -1, "t", 1);
    harness.commit("", -1, "u", 1);
    harness.hold = true;
    harness.commit("", -1, "t", 2);
    harness.delete_topic("t");
    assert_eq!(harness.in_flight.len(), 1);
    harness.hold = false;
    harness.finish_append(Ok(()));
    assert_eq!(harness.fetch_all(true).unwrap(), [("u".to_owned(), 0, 1)]);
}

#[test]
fn offsets_of_a_missed_deletion_go_but_not_those_of_the_new_topic() {
    let id = ottla_wire::base::TopicId::from_u128;
    let mut harness = Harness::new();
    for (topic, topic_id, partition) in [("t", 1, 0), ("t", 2, 1), ("u", 3, 0), ("v", 0, 0)] {
        let mut request = super::committing(super::GROUP, "", -1, topic, 5);
        request.topics[0].topic_id = id(topic_id);
        request.topics[0].partitions[0].partition_index = partition;
        harness.call("client", crate::group::Request::Commit(request));
    }
    let mut harness = harness.reloaded();
    harness.image(TopicChange::Unknown(Arc::new(move |topic_id| topic_id == id(2))));
    let left = [("t".to_owned(), 1, 5), ("v".to_owned(), 0, 5)];
    assert_eq!(harness.reloaded().fetch_all(true).unwrap(), left);
}

#[test]
fn a_late_deletion_spares_the_offsets_of_the_new_topic() {
    let mut harness = Harness::new();
    // The partitions have offsets without a topic id, of the deleted topic, and of its successor.
    for partition in 0..3_u8 {
        let mut request = super::committing(super::GROUP, "", -1, "t", 5);
        request.topics[0].topic_id = ottla_wire::base::TopicId::from_u128(partition.into());
        request.topics[0].partitions[0].partition_index = partition.into();
        harness.call("client", crate::group::Request::Commit(request));
    }
    harness.delete_topic("t");
    assert_eq!(harness.reloaded().fetch_all(true).unwrap(), [("t".to_owned(), 2, 5)]);
}
