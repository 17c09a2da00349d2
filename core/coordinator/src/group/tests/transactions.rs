//! Tests of offsets that are committed in transactions.

use kafka_protocol::messages::OffsetDeleteRequest;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopics;
use ottla_wire::base::{ProducerEpoch, ProducerId, TopicId, TopicPartition};
use ottla_wire::record::{BatchHeader, Marker};

use super::*;
use crate::group::SavedPosition;
use crate::runtime::{Replay, Transaction};

const UNSTABLE: Result<i64, i16> = Err(88);

impl Harness {
    fn send(
        &mut self,
        of: Transaction,
        request: OffsetCommitRequest,
        guard: Option<Uuid>,
    ) -> Waiter {
        self.call("c", Request::TxnCommit { request, transaction: of, guard })
    }

    fn guard(&self, waiter: Waiter) -> Option<Uuid> {
        match self.responses.get(&waiter)? {
            Response::Unverified(guard) => Some(*guard),
            _ => None,
        }
    }

    /// Commits in a transaction that its coordinator confirms.
    pub(super) fn commit_in(&mut self, producer: i64, request: OffsetCommitRequest) -> Waiter {
        let first = self.send(transaction(producer, 0), request.clone(), None);
        match self.guard(first) {
            Some(guard) => self.send(transaction(producer, 0), request, Some(guard)),
            None => first,
        }
    }

    pub(super) fn end(&mut self, producer: i64, commit: bool) -> Waiter {
        let marker = marker(transaction(producer, 0), commit);
        self.call("c", Request::Marker { marker, bumps_epoch: false })
    }

    /// The offset for partition 0 of topic `t`, or its error code.
    fn offset(&mut self, stable: bool) -> Result<i64, i16> {
        let topic = OffsetFetchRequestTopics::default()
            .with_name(text("t").into())
            .with_partition_indexes(vec![0]);
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(text(GROUP).into())
            .with_topics(Some(vec![topic]));
        let waiter = self.call("c", Request::Fetch { group, stable });
        let Response::Fetch(response) = &self.responses[&waiter] else { panic!() };
        let partition = &response.topics[0].partitions[0];
        match partition.error_code {
            0 => Ok(partition.committed_offset),
            code => Err(code),
        }
    }

    fn assert_offset(&mut self, expected: i64) {
        assert_eq!(self.offset(true), Ok(expected));
        assert_eq!(self.reloaded().offset(true), Ok(expected), "after a load");
        assert_eq!(self.compacted().offset(true), Ok(expected), "after compaction");
    }
}

fn transaction(producer: i64, epoch: i16) -> Transaction {
    Transaction { producer_id: ProducerId(producer), producer_epoch: ProducerEpoch(epoch) }
}

fn marker(of: Transaction, commit: bool) -> Marker {
    let Transaction { producer_id, producer_epoch } = of;
    Marker { producer_id, producer_epoch, coordinator_epoch: 0, commit }
}

fn at(offset: i64) -> OffsetCommitRequest {
    committing(GROUP, "", -1, "t", offset)
}

#[test]
fn an_offset_is_pending_until_its_marker_is_committed() {
    let mut harness = Harness::new();
    harness.commit("", -1, "t", 1);
    let waiter = harness.commit_in(7, at(2));
    assert_eq!(harness.commit_code(waiter), Some(0));
    let header = BatchHeader::parse(&harness.log[1]).unwrap();
    assert!(header.is_transactional() && header.producer_id == ProducerId(7));
    harness.reload();
    harness.hold = true;
    let end = harness.end(7, true);
    assert_eq!((harness.offset(false), harness.offset(true)), (Ok(1), UNSTABLE));
    assert!(!harness.responses.contains_key(&end));
    harness.finish_append(Ok(()));
    assert_eq!(harness.responses[&end], Response::Marker(Ok(())));
    harness.assert_offset(2);
}

#[test]
fn an_aborted_offset_never_counts() {
    let mut harness = Harness::new();
    harness.commit("", -1, "t", 1);
    harness.commit_in(7, at(2));
    harness.end(7, false);
    harness.assert_offset(1);
    harness.end(7, true);
    harness.assert_offset(1);
}

#[test]
fn a_rejected_marker_ends_nothing() {
    let mut harness = Harness::new();
    harness.commit_in(7, at(2));
    harness.hold = true;
    let end = harness.end(7, false);
    let fenced = ResponseError::TransactionCoordinatorFenced;
    harness.finish_append(Err(fenced));
    assert_eq!(harness.responses[&end], Response::Marker(Err(fenced)));
    assert_eq!(harness.offset(true), UNSTABLE);
}

#[test]
fn the_last_record_wins_whatever_the_order_of_the_markers() {
    let mut harness = Harness::new();
    harness.commit_in(7, at(1));
    harness.commit("", -1, "t", 2);
    assert_eq!(harness.offset(true), UNSTABLE);
    harness.end(7, true);
    harness.assert_offset(2);
    for (first, second) in [(7, 8), (8, 7)] {
        harness.commit_in(7, at(10 + first));
        harness.commit_in(8, at(20 + first));
        harness.end(first, true);
        harness.end(second, true);
        harness.assert_offset(20 + first);
    }
    harness.commit_in(7, at(30));
    harness.commit_in(8, at(31));
    harness.end(8, false);
    harness.end(7, true);
    harness.assert_offset(30);
}

#[test]
fn a_marker_voids_the_verification_that_it_overtakes() {
    let mut harness = Harness::new();
    let asked = harness.send(transaction(7, 0), at(1), None);
    harness.end(7, false);
    let guard = harness.guard(asked);
    let late = harness.send(transaction(7, 0), at(1), guard);
    assert!(harness.guard(late).is_some() && harness.guard(late) != guard);
    let guard = harness.guard(late);
    harness.reload();
    let late = harness.send(transaction(7, 0), at(1), guard);
    assert!(harness.guard(late).is_some(), "a new coordinator may have missed a marker");
    assert_eq!(harness.records(), []);
}

#[test]
fn a_transaction_is_verified_once() {
    let mut harness = Harness::new();
    let asked = harness.send(transaction(7, 1), at(1), None);
    let previous = marker(transaction(7, 1), true);
    harness.call("c", Request::Marker { marker: previous, bumps_epoch: true });
    for guard in [harness.guard(asked), None] {
        let waiter = harness.send(transaction(7, 1), at(1), guard);
        assert_eq!(harness.commit_code(waiter), Some(0));
    }
    let own = marker(transaction(7, 2), true);
    harness.call("c", Request::Marker { marker: own, bumps_epoch: true });
    for epoch in [1, 2] {
        let waiter = harness.send(transaction(7, epoch), at(2), None);
        assert!(harness.guard(waiter).is_some());
    }
    harness.assert_offset(1);
}

#[test]
fn members_are_checked_if_the_producer_names_them() {
    use ResponseError as E;
    let code = |harness: &mut Harness, group: &str, member: &str, generation| {
        let waiter = harness.commit_in(7, committing(group, member, generation, "t", 1));
        harness.commit_code(waiter).unwrap()
    };
    let mut harness = Harness::new();
    for (version, error) in [(5, E::IllegalGeneration), (6, E::GroupIdNotFound)] {
        harness.version = version;
        assert_eq!(code(&mut harness, GROUP, "m", 1), error.code());
    }
    assert_eq!(code(&mut harness, "", "", -1), E::InvalidGroupId.code());
    let member = harness.stable_one();
    assert_eq!(code(&mut harness, GROUP, "other", 1), E::UnknownMemberId.code());
    assert_eq!(code(&mut harness, GROUP, &member, 0), E::IllegalGeneration.code());
    assert_eq!(harness.offset(true), Ok(-1));
    assert_eq!(code(&mut harness, GROUP, &member, 1), 0);
    assert_eq!(code(&mut harness, GROUP, "", -1), 0);
    harness.join(joining(&member));
    assert_eq!(harness.state(), GroupState::CompletingRebalance);
    assert_eq!(code(&mut harness, GROUP, &member, 2), 0);
}

#[test]
fn deletions_remove_pending_offsets() {
    let topic = OffsetDeleteRequestTopic::default()
        .with_name(text("t").into())
        .with_partitions(vec![OffsetDeleteRequestPartition::default()]);
    let offsets =
        OffsetDeleteRequest::default().with_group_id(text(GROUP).into()).with_topics(vec![topic]);
    let deletions: [&dyn Fn(&mut Harness); 4] = [
        &|it| _ = it.call("c", Request::Delete(Arc::from(GROUP))),
        &|it| _ = it.call("c", Request::DeleteOffsets(offsets.clone())),
        &|it| it.delete_topic("t"),
        &|it| it.image(TopicChange::Unknown(Arc::new(|_| false))),
    ];
    for delete in deletions {
        let mut harness = Harness::new();
        let mut request = at(1);
        request.topics[0].topic_id = TopicId::from_u128(1);
        harness.commit_in(7, request);
        delete(&mut harness);
        harness.assert_offset(-1);
        harness.end(7, true);
        harness.assert_offset(-1);
    }
}

#[test]
fn a_pending_offset_for_a_recreated_topic_outlives_the_old_topic() {
    let of_topic = |id: u128, offset| {
        let mut request = at(offset);
        request.topics[0].topic_id = TopicId::from_u128(id);
        request
    };
    let mut harness = Harness::new();
    harness.call("c", Request::Commit(of_topic(1, 50)));
    harness.commit_in(7, of_topic(2, 3));
    harness.image(TopicChange::Unknown(Arc::new(|id| id == TopicId::from_u128(2))));
    harness.end(7, true);
    harness.assert_offset(3);
}

#[test]
fn nothing_expires_under_an_open_transaction() {
    for has_committed in [false, true] {
        let mut harness = Harness::new();
        if has_committed {
            harness.commit("", -1, "t", 1);
        }
        harness.commit_in(7, at(2));
        harness.advance(8 * 24 * 3_600_000);
        assert!(harness.records().iter().all(|record| record.value.is_some()));
        harness.end(7, true);
        harness.assert_offset(2);
        harness.advance(600_000);
        assert_eq!(harness.state(), GroupState::Dead);
    }
}

#[test]
fn a_saved_position_has_the_pending_offsets_only_of_committing_producers() {
    let mut harness = Harness::new();
    let topic_id = harness.cluster.set_topic("t", 1);
    harness.commit("", -1, "t", 1);
    harness.commit_in(7, at(2));
    for (committing, expected) in [(7, 2), (8, 1)] {
        let empty = GroupCoordinator::new(GroupSettings::default());
        let mut replay = Replay::new(empty, TopicPartition::new("saved", 0));
        harness.log.iter().for_each(|batch| replay.apply(batch));
        assert!(replay.state.has_pending_offsets_in("t"));
        let (group, position) =
            replay.state.into_positions("t", topic_id, &[ProducerId(committing)]).remove(0);
        assert!(matches!(&position, SavedPosition::Offsets(it) if it[&0].offset == expected));

        let late = harness.call("c", Request::Recover(group, topic_id, position));
        assert!(matches!(harness.responses[&late], Response::Recovered(Err(_))), "t is visible");
    }
}
