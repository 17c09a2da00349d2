//! Tests that responses match the log: a write is acknowledged if and only if a new coordinator
//! finds it.

use kafka_protocol::messages::OffsetDeleteRequest;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use proptest::prelude::*;

use super::*;

/// One random event for a coordinator.
#[derive(Clone, Debug)]
enum Step {
    /// Commits `count` partitions from `first` on, each with `note` bytes of metadata.
    Commit { group: u8, first: i32, count: i32, note: usize },
    /// Deletes the offsets of these partitions.
    DeleteOffsets { group: u8, first: i32, count: i32 },
    /// Deletes the group.
    Delete { group: u8 },
    /// Completes the in-flight append.
    Append { fails: bool },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0u8..2, 0..20, 1..30, 0usize..80)
            .prop_map(|(group, first, count, note)| Step::Commit { group, first, count, note }),
        1 => (0u8..2, 0..20, 1..30)
            .prop_map(|(group, first, count)| Step::DeleteOffsets { group, first, count }),
        1 => (0u8..2).prop_map(|group| Step::Delete { group }),
        12 => prop::bool::weighted(0.2).prop_map(|fails| Step::Append { fails }),
    ]
}

/// A commit of several partitions of one topic.
fn many(
    group: &str,
    partitions: std::ops::Range<i32>,
    at: i64,
    note: usize,
) -> OffsetCommitRequest {
    let mut request = committing(group, "", -1, "t", at);
    let topic = &mut request.topics[0];
    let like = topic.partitions[0].clone().with_committed_metadata(Some(text(&"x".repeat(note))));
    topic.partitions = partitions.map(|n| like.clone().with_partition_index(n)).collect();
    request
}

fn name(group: u8) -> String {
    format!("g{group}")
}

/// The offsets that must be stored, judging by the coordinator's responses.
#[derive(Debug, Default)]
struct Acknowledged {
    offsets: BTreeMap<(String, i32), i64>,
    /// Offsets in an unknown state, because a failed deletion may have been partly written.
    unknown: std::collections::BTreeSet<(String, i32)>,
}

impl Acknowledged {
    fn record_response(&mut self, asked: &Step, at: i64, response: &Response) {
        match (asked, response) {
            (Step::Commit { group, .. }, Response::Commit(response)) => {
                let stored = response.topics[0].partitions.iter().filter(|p| p.error_code == 0);
                for partition in stored {
                    let key = (name(*group), partition.partition_index);
                    self.unknown.remove(&key);
                    self.offsets.insert(key, at);
                }
            }
            (Step::DeleteOffsets { group, .. }, Response::DeleteOffsets(response)) => {
                let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
                for partition in partitions.filter(|p| p.error_code == 0) {
                    self.offsets.remove(&(name(*group), partition.partition_index));
                }
            }
            (Step::Delete { group }, Response::Delete(result)) => {
                let of_group = |key: &(String, i32)| key.0 == name(*group);
                match result {
                    Ok(()) => self.offsets.retain(|key, _| !of_group(key)),
                    Err(ResponseError::GroupIdNotFound) => {
                        assert!(!self.offsets.keys().any(of_group), "the group has offsets");
                    }
                    Err(_) => {
                        self.unknown.extend(self.offsets.keys().filter(|k| of_group(k)).cloned());
                    }
                }
            }
            (asked, response) => panic!("{response:?} to {asked:?}"),
        }
    }

    fn check(&self, found: &GroupCoordinator) {
        let found: BTreeMap<(String, i32), i64> = found
            .offsets
            .iter()
            .map(|(key, offset)| ((key.group.to_string(), key.partition), offset.offset))
            .collect();
        let known = |key: &&(String, i32)| !self.unknown.contains(*key);
        for key in self.offsets.keys().chain(found.keys()).filter(known) {
            assert_eq!(found.get(key), self.offsets.get(key), "{key:?}");
        }
    }
}

fn run_step(harness: &mut Harness, step: &Step, at: i64) -> Option<Waiter> {
    let request = match step {
        Step::Commit { group, first, count, note } => {
            Request::Commit(many(&name(*group), *first..first + count, at, *note))
        }
        Step::DeleteOffsets { group, first, count } => {
            let partitions = (*first..first + count)
                .map(|n| OffsetDeleteRequestPartition::default().with_partition_index(n));
            let topic = OffsetDeleteRequestTopic::default()
                .with_name(text("t").into())
                .with_partitions(partitions.collect());
            let request = OffsetDeleteRequest::default().with_group_id(text(&name(*group)).into());
            Request::DeleteOffsets(request.with_topics(vec![topic]))
        }
        Step::Delete { group } => Request::Delete(Arc::from(name(*group))),
        Step::Append { fails } => {
            let result = if *fails { Err(ResponseError::RequestTimedOut) } else { Ok(()) };
            harness.finish_append(result);
            return None;
        }
    };
    Some(harness.call("c", request))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]
    #[test]
    fn stored_means_that_all_of_it_is_stored(
        steps in prop::collection::vec(step(), 1..80),
    ) {
        let mut harness = Harness::with_batches_of(900);
        harness.hold = true;
        let (mut told, mut asked) = (Acknowledged::default(), BTreeMap::new());
        for (at, step) in (1..).zip(steps) {
            if let Some(waiter) = run_step(&mut harness, &step, at) {
                asked.insert(waiter, (step, at));
            }
        }
        harness.hold = false;
        harness.finish_append(Ok(()));
        // Replay the responses in the order they were sent, which is the log order. It differs from
        // the arrival order only for deletions, which wait for pending writes.
        for waiter in std::mem::take(&mut harness.order) {
            let (step, at) = &asked[&waiter];
            told.record_response(step, *at, &harness.responses[&waiter]);
        }
        told.check(harness.machine());
        told.check(harness.reloaded().machine());
    }
}

#[test]
fn a_commit_larger_than_a_batch_is_answered_partition_by_partition() {
    let mut harness = Harness::with_batches_of(1_000);
    harness.hold = true;
    let waiter = harness.call("c", Request::Commit(many(GROUP, 0..100, 7, 20)));
    let behind = harness.commit("", -1, "u", 1);
    harness.finish_append(Ok(()));
    let stored = harness.records().len();
    assert!((1..100).contains(&stored), "{stored}");
    assert!(harness.responses.is_empty(), "no response before the outcome is known");
    harness.finish_append(Err(ResponseError::NotEnoughReplicas));
    let Response::Commit(response) = &harness.responses[&waiter] else { panic!() };
    let codes: Vec<i16> = response.topics[0].partitions.iter().map(|p| p.error_code).collect();
    let rejected = ResponseError::CoordinatorNotAvailable.code();
    assert_eq!(codes, [vec![0; stored], vec![rejected; 100 - stored]].concat());
    harness.finish_append(Ok(()));
    assert_eq!(harness.commit_code(behind), Some(0));
    assert_eq!(harness.records().len(), stored + 1, "the rest of the commit was not written");
}

#[test]
fn a_hundred_thousand_partitions_are_committed_at_once() {
    let mut harness = Harness::new();
    let waiter = harness.call("c", Request::Commit(many(GROUP, 0..100_000, 7, 0)));
    let Response::Commit(response) = &harness.responses[&waiter] else { panic!() };
    assert!(response.topics[0].partitions.iter().all(|partition| partition.error_code == 0));
    assert_eq!(harness.machine().offsets.iter().count(), 100_000);
}

#[test]
fn a_commit_that_would_fill_the_disk_is_refused_before_any_of_it_is_written() {
    let mut harness = Harness::new();
    let group = "g".repeat(30_000);
    let waiter = harness.call("c", Request::Commit(many(&group, 0..10_000, 7, 0)));
    let code = ResponseError::InvalidCommitOffsetSize.code();
    assert_eq!(harness.commit_code(waiter), Some(code));
    assert!(harness.log.is_empty());
}

#[test]
fn the_last_member_has_left_when_that_is_stored() {
    let mut harness = Harness::new();
    let member = harness.stable_one();
    harness.hold = true;
    let leaving = MemberIdentity::default().with_member_id(text(&member));
    let request =
        LeaveGroupRequest::default().with_group_id(text(GROUP).into()).with_members(vec![leaving]);
    let before = harness.commit("", -1, "t", 1);
    let waiter = harness.call("c", Request::Leave(request));
    assert!(!harness.responses.contains_key(&waiter));
    harness.finish_append(Err(ResponseError::NotEnoughReplicas));
    let Response::Leave(response) = &harness.responses[&waiter] else { panic!() };
    assert_eq!(response.error_code, ResponseError::CoordinatorNotAvailable.code());
    assert!(harness.responses.contains_key(&before));
}

#[test]
fn offsets_of_a_deleted_topic_are_removed_on_retry() {
    let mut harness = Harness::new();
    harness.commit("", -1, "gone", 1);
    harness.call("c", Request::Commit(committing("other", "", -1, "gone", 1)));
    harness.hold = true;
    harness.delete_topic("gone");
    while !harness.in_flight.is_empty() {
        harness.finish_append(Err(ResponseError::NotEnoughReplicas));
    }
    harness.hold = false;
    // The topic was recreated under the same name, and one group commits for it.
    harness.advance(1);
    harness.commit("", -1, "gone", 2);
    assert_eq!(harness.machine().offsets.iter().count(), 2);
    harness.advance(600_000);
    assert_eq!(harness.fetch_all(false).unwrap(), [("gone".to_owned(), 0, 2)]);
    assert_eq!(harness.machine().offsets.iter().count(), 1);
}
