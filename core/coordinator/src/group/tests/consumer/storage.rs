//! Records, loading, offsets, deletion and expiry.

use kafka_protocol::messages::OffsetDeleteRequest;
use kafka_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopics;
use ottla_wire::messages::field::Version;
use ottla_wire::messages::prefixed::encode_value;

use super::*;
use crate::group::consumer::Consumer;
use crate::group::modern::Kind;

/// The keys and values that Kafka 4.3 wrote for group `gk`: a classic member, and a static member
/// with a pattern.
fn kafka_records() -> Vec<EncodedRecord> {
    let bytes = |hex: &str| -> Bytes {
        (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
            .collect()
    };
    let lines = include_str!("kafka-4.3-records.txt").lines().filter_map(|it| it.split_once(' '));
    lines.map(|(key, value)| EncodedRecord { key: bytes(key), value: Some(bytes(value)) }).collect()
}

#[test]
fn kafkas_records_load_in_any_order_and_are_written_back_unchanged() {
    let mut records = kafka_records();
    for _ in 0..records.len() {
        records.rotate_left(1);
        let mut coordinator = GroupCoordinator::new(GroupSettings::default());
        assert!(records.iter().all(|record| coordinator.replay_as::<Consumer>(record)));
        let group = coordinator.find::<Consumer>("gk").unwrap();
        assert_eq!((group.state(), group.epoch, group.members.len()), (GroupState::Stable, 2, 2));
        assert!(!group.static_member("i").unwrap().is_classic());
        let version = Version::flexible(0);
        let is_stored = |value: Bytes| records.iter().any(|it| it.value.as_ref() == Some(&value));
        assert!(is_stored(encode_value(version, &Consumer::write_epoch(group))));
        for member in group.members.values() {
            assert!(is_stored(encode_value(version, &Consumer::write_member(&member.profile))));
            assert!(is_stored(encode_value(version, &Consumer::write_target(&member.target))));
            assert!(is_stored(encode_value(version, &Consumer::write_current(&member.current))));
        }
    }
}

#[test]
fn a_group_from_kafka_expires_without_a_trace_whichever_record_is_missing() {
    for missing in 0..kafka_records().len() {
        let (mut harness, mut records) = (Harness::new(), kafka_records());
        records.remove(missing);
        harness.seed(&records);
        harness.reload();
        assert!(harness.machine().type_of("gk").is_some());
        harness.advance(8 * 24 * 3_600_000);
        assert_eq!(harness.compacted().records(), []);
    }
}

/// The record in which `a` released a partition was compacted away during the load (KAFKA-19862).
#[test]
fn a_load_may_see_two_owners_on_its_way() {
    let mut records = pair().records();
    let release = records.len() - 2;
    records[release..].rotate_left(1);
    let mut harness = with_partitions(2);
    harness.seed(&records);
    harness.reload();
    assert_eq!(described(&mut harness), described(&mut pair()));
    step(&mut harness, beat("b", 3).with_subscribed_topic_names(Some(Vec::new())));
    assert_eq!(step(&mut harness, owning("a", 3, &[0])), (4, None), "b still holds its partition");
}

#[test]
fn a_heartbeat_waits_only_for_the_membership_records_of_its_own_group() {
    let mut harness = pair();
    harness.hold = true;
    let other = start(&mut harness, entering("x").with_group_id(text("other").into()));
    harness.commit("a", 3, "t", 1);
    assert_eq!(step(&mut harness, beat("a", 3)), (3, None));
    let waiters = [other, start(&mut harness, beat("b", -1)), start(&mut harness, beat("a", 3))];
    assert!(waiters.iter().all(|waiter| reply(&harness, *waiter).is_none()));
    harness.time_out_append(false);
    assert_eq!(reply(&harness, waiters[2]).unwrap().error_code, E::NotCoordinator.code());
    assert_eq!(step(&mut harness, beat("b", 3)), (3, Some(vec![1])));
}

#[test]
fn the_records_of_a_heartbeat_share_a_batch() {
    let mut harness = Harness::with_batches_of(1);
    step(&mut harness, entering("a"));
    assert_eq!((harness.log.len(), harness.records().len()), (1, 4));
}

#[test]
fn an_older_epoch_is_valid_only_for_partitions_held_since() {
    let mut harness = pair();
    let (stale, unknown) = (E::StaleMemberEpoch.code(), E::UnknownMemberId.code());
    for (member, epoch, code) in [
        ("a", 3, 0),
        ("a", 2, 0),
        ("a", 1, stale),
        ("a", 4, stale),
        ("b", 2, stale),
        ("c", 3, unknown),
    ] {
        let waiter = harness.commit(member, epoch, "t", 1);
        assert_eq!(harness.commit_code(waiter), Some(code), "{member} {epoch}");
        let topic = OffsetFetchRequestTopics::default().with_name(text("t").into());
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(text(GROUP).into())
            .with_member_id(Some(text(member)))
            .with_member_epoch(epoch)
            .with_topics(Some(vec![topic.with_partition_indexes(vec![0])]));
        let fetched = ask(&mut harness, Request::Fetch { group, stable: true });
        assert!(matches!(fetched, Response::Fetch(it) if it.error_code == code));
    }
    let check = |member, epoch, version, in_transaction| {
        let request = committing(GROUP, member, epoch, "t", 1);
        harness.machine().modern[GROUP].group.check_commit(&request, version, in_transaction)
    };
    assert_eq!(check("", -1, 9, false), Err(E::UnknownMemberId));
    assert_eq!(check("a", 3, 8, false), Err(E::UnsupportedVersion));
    assert_eq!(check("b", 2, 5, true), Err(E::IllegalGeneration));
    assert_eq!(check("b", 2, 6, true), Err(E::StaleMemberEpoch));
    assert_eq!([check("", -1, 3, true), check("a", 2, 3, true)], [Ok(()); 2]);
}

#[test]
fn a_group_is_listed_by_type_and_deleted_only_when_empty() {
    let mut harness = pair();
    harness.commit("a", 3, "t", 1);
    for (name, count) in [("Consumer", 1), ("classic", 0)] {
        let listed = ask(&mut harness, Request::list(&[text("stable")], &[text(name)]));
        assert!(matches!(listed, Response::List(Ok(groups)) if groups.len() == count));
    }
    let classic = ask(&mut harness, Request::Describe(GROUP.into()));
    assert!(
        matches!(classic, Response::Describe(it) if it.error_code == E::GroupIdNotFound.code())
    );
    let topic = OffsetDeleteRequestTopic::default()
        .with_name(text("t").into())
        .with_partitions(vec![Default::default()]);
    let request =
        OffsetDeleteRequest::default().with_group_id(text(GROUP).into()).with_topics(vec![topic]);
    ask(&mut harness, Request::DeleteOffsets(request));
    let delete = Request::Delete(GROUP.into());
    assert_eq!(ask(&mut harness, delete.clone()), Response::Delete(Err(E::NonEmptyGroup)));
    assert_eq!(harness.fetch_all(true).unwrap().len(), 1);
    harness.advance(45_000);
    assert_eq!(ask(&mut harness, delete), Response::Delete(Ok(())));
    assert_eq!([harness.state(), harness.reloaded().state()], [GroupState::Dead; 2]);
    assert_eq!(harness.compacted().records(), []);
}

#[test]
fn the_retention_of_offsets_starts_when_the_last_member_leaves() {
    const DAY: u64 = 24 * 3_600_000;
    let mut harness = with_partitions(1);
    harness.cluster.set("consumer.session.timeout.ms", i32::MAX.into());
    step(&mut harness, entering("a"));
    harness.commit("a", 2, "t", 1);
    harness.commit("a", 2, "unsubscribed", 1);
    harness.jump(8 * DAY);
    step(&mut harness, beat("a", -1));
    harness.reload();
    harness.jump(6 * DAY);
    assert_eq!(harness.fetch_all(true).unwrap(), [("t".to_owned(), 0, 1)]);
    harness.jump(DAY);
    assert_eq!(harness.compacted().records(), []);
}
