//! Tests of the ledger's verdicts on small histories.

use super::*;
use crate::topics::COMPACTED;

const TOMBSTONE_MS: u64 = 1_000;

/// A history of one partition of each topic, in which each write has its number as its offset.
struct Case(Ledger);

fn partition_for(content: Content) -> TopicPartition {
    TopicPartition::new(if content == Content::Output { OUTPUT } else { COMPACTED }, 0)
}

impl Case {
    /// Starts with acknowledged writes outside transactions, all sent at time 0.
    fn new(contents: &[Content]) -> Self {
        let mut case = Self(Ledger::new(TOMBSTONE_MS));
        case.write(None, contents);
        case
    }

    fn write(&mut self, transaction: Option<TransactionId>, contents: &[Content]) {
        for &content in contents {
            let sender = Sender { producer: 1, transaction };
            let (id, _) = self.0.send(sender, partition_for(content), content, 0);
            self.0.acknowledge(id, i64::try_from(id.0).ok());
        }
    }

    /// Adds a transaction whose producer has requested the commit if `commits`.
    fn transact(&mut self, contents: &[Content], commits: bool) -> TransactionId {
        let id = self.0.transactions.begin(0);
        self.write(Some(id), contents);
        if commits {
            self.0.transactions.request_commit(id, None);
        }
        id
    }

    /// Returns the violations if the replicas hold exactly the writes `kept` at time `at`.
    fn check(mut self, kept: &[usize], at: u64) -> Vec<String> {
        for partition in [Content::Output, Content::Value(0)].map(partition_for) {
            let mut records = Vec::new();
            for &id in kept {
                let NewRecord { topic, key, value, headers, .. } = self.0.writes[id].record();
                let found = Found { offset: i64::try_from(id).unwrap(), key, value, headers };
                if *topic == *partition.topic {
                    records.push((found.offset, self.0.observe(&partition, &found).unwrap()));
                }
            }
            let reader = "a replica".to_owned();
            self.0.add_scan(Scan { reader, partition, records, at, is_snapshot: true });
        }
        self.0.check()
    }
}

#[track_caller]
fn assert_one(violations: &[String], what: &str) {
    assert!(violations.len() == 1 && violations[0].contains(what), "{violations:?}");
}

#[test]
fn only_an_overwritten_value_may_be_removed() {
    let case = || Case::new(&[Content::Value(1), Content::Value(2), Content::Value(1)]);
    assert!(case().check(&[1, 2], 0).is_empty());
    assert_one(&case().check(&[0, 1], 0), "misses c-0@{2}");
}

#[test]
fn a_tombstone_stays_for_its_retention_and_outlasts_its_value() {
    let case = || Case::new(&[Content::Value(1), Content::Tombstone(1)]);
    assert!(case().check(&[], TOMBSTONE_MS).is_empty());
    assert_one(&case().check(&[], TOMBSTONE_MS - 1), "misses c-0@{1}");
    assert_one(&case().check(&[0], TOMBSTONE_MS), "was deleted by");
}

#[test]
fn an_aborted_record_is_invisible_and_overwrites_nothing() {
    let case = || {
        let mut case = Case::new(&[Content::Value(1)]);
        case.transact(&[Content::Output, Content::Value(1)], false);
        case
    };
    assert!(case().check(&[0], 0).is_empty());
    assert_one(&case().check(&[], 0), "misses c-0@{0}");
    assert_one(&case().check(&[0, 1], 0), "is not committed");
}

#[test]
fn a_commit_without_a_result_takes_effect_everywhere_or_nowhere() {
    let case = || {
        let mut case = Case::new(&[]);
        let id = case.transact(&[Content::Output, Content::Value(1)], true);
        case.0.transactions.send_offset(id);
        case
    };
    assert!(case().check(&[], 0).is_empty() && case().check(&[0, 1], 0).is_empty());
    assert_one(&case().check(&[1], 0), "misses x-0@{0}");
    let mut without_offset = case();
    without_offset.0.transactions.observe_stable_offset(0, None);
    assert_one(&without_offset.check(&[0, 1], 0), "the group offset");
    let mut excused = case();
    excused.0.transactions.excuse_decisions();
    assert!(excused.check(&[1], 0).is_empty());
}

#[test]
fn an_abort_and_a_settled_commit_are_checked_unless_files_were_destroyed() {
    let check = |commits: bool, destroys_files| {
        let mut case = Case::new(&[]);
        let id = case.transact(&[Content::Output], commits);
        let transactions = &mut case.0.transactions;
        if commits {
            transactions.acknowledge_commit(id);
            transactions.settle(id);
        }
        transactions.on_fault(destroys_files);
        transactions.excuse_decisions();
        transactions.excuse_marker();
        case.check(if commits { &[] } else { &[0] }, 0)
    };
    assert_one(&check(true, false), "misses x-0@{0}");
    assert_one(&check(false, false), "is visible, but was aborted");
    assert!(check(true, true).is_empty() && check(false, true).is_empty());
}

#[test]
fn a_fenced_producer_cannot_commit() {
    let mut case = Case::new(&[]);
    let id = case.transact(&[Content::Output], false);
    case.0.transactions.fence(id);
    case.0.transactions.request_commit(id, None);
    case.0.transactions.acknowledge_commit(id);
    assert_one(&case.check(&[0], 0), "fenced producer");
}

#[test]
fn a_consumer_skips_no_record_that_the_log_keeps() {
    let mut case = Case::new(&[Content::Value(1), Content::Value(2)]);
    case.0.skip(partition_for(Content::Value(1)), 0..1, 0);
    assert_one(&case.check(&[0, 1], 0), "a consumer misses c-0@{0}");
}

#[test]
fn a_destroyed_offset_excuses_only_its_own_write() {
    let mut case = Case::new(&[Content::Value(1), Content::Value(2)]);
    case.0.excuse(&partition_for(Content::Value(1)), 1..2, 0);
    assert_one(&case.check(&[], 0), "misses c-0@{0}");
}
