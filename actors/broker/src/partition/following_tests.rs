//! Tests of what a leader tells its followers, and its clients while the followers are behind.

use ottla_log::partition::{Isolation, Leadership, PartitionError, ReadRequest};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use ottla_wire::record::{BatchBuilder, Compression};

use super::messages::ListOffset;
use super::testing::{BROKER, Rig, batch, idempotent, spec, until};
use super::{FollowerRead, PartitionSpec};
use crate::storage::replies::ReadReply;

const IN_SYNC: BrokerId = BrokerId(2);
const OUTSIDE: BrokerId = BrokerId(3);

fn name() -> TopicPartition {
    TopicPartition::new("a", 0)
}

fn led_in(epoch: i32) -> PartitionSpec {
    let leadership = Leadership {
        leader: BROKER,
        epoch: LeaderEpoch(epoch),
        replicas: vec![BROKER, IN_SYNC, OUTSIDE],
        isr: vec![BROKER, IN_SYNC],
    };
    PartitionSpec { leadership, ..spec("a", 0) }
}

fn run(test: impl AsyncFnOnce(&Rig)) {
    let dir = tempfile::tempdir().expect("a directory");
    actix_rt::System::new().block_on(async {
        let rig = Rig::real(dir.path());
        rig.open(led_in(0)).await;
        test(&rig).await;
        assert!(rig.close().await);
    });
}

/// The fetch of a follower whose log has `offsets`.
async fn fetch(rig: &Rig, replica: BrokerId, offsets: std::ops::Range<i64>) -> ReadReply {
    let (reply, response) = ReplyPort::oneshot();
    let read = FollowerRead {
        replica,
        broker_epoch: Some(1),
        log_start: Offset(offsets.start),
        request: ReadRequest::at(Offset(offsets.end), Isolation::LogEnd),
        max_bytes: Some(1 << 20),
        reply,
    };
    rig.partitions.send(&name(), read);
    response.await
}

async fn list(rig: &Rig, timestamp: i64) -> Result<Option<Offset>, PartitionError> {
    list_as(rig, timestamp, false).await
}

async fn list_as(
    rig: &Rig,
    timestamp: i64,
    inspects: bool,
) -> Result<Option<Offset>, PartitionError> {
    let (reply, response) = ReplyPort::oneshot();
    let list = ListOffset {
        timestamp,
        isolation: Isolation::ReadUncommitted,
        current_leader_epoch: LeaderEpoch::NONE,
        inspects,
        reply,
    };
    rig.partitions.send(&name(), list);
    response.await.map(|found| found.map(|it| it.offset))
}

#[test]
fn a_fetch_without_room_for_records_commits_what_the_follower_has() {
    run(async |rig| {
        // The tail does not remember so many batches.
        for _ in 0..20 {
            rig.append(&name(), 1, batch(1)).await.expect("appended");
        }
        let report = async |end, last_fetched_epoch| {
            let (reply, response) = ReplyPort::oneshot();
            let request = ReadRequest::at(Offset(end), Isolation::LogEnd);
            let read = FollowerRead {
                replica: IN_SYNC,
                broker_epoch: Some(1),
                log_start: Offset::ZERO,
                request: ReadRequest { last_fetched_epoch, ..request },
                max_bytes: None,
                reply,
            };
            rig.partitions.send(&name(), read);
            response.await
        };
        let of_other_epoch = report(3, LeaderEpoch(1)).await;
        assert!(of_other_epoch.ok().is_none_or(|it| it.diverging.is_some()));
        assert!(report(2, LeaderEpoch(0)).await.expect("accepted").records.is_none());
        until(async || rig.partitions.high_watermark(&name()) == Some(Offset(2))).await;
    });
}

#[test]
fn a_follower_that_lacks_the_first_records_is_told_to_start_again_and_does_not_join() {
    run(async |rig| {
        let mut proposals = rig.partitions.proposals().open();
        rig.append(&name(), 1, batch(5)).await.expect("appended");
        let late = Some(PartitionError::FollowerStartsLate { log_start: Offset::ZERO });
        for offsets in [3..3, 3..5] {
            until(async || fetch(rig, OUTSIDE, offsets.clone()).await.err() == late).await;
        }
        assert!(fetch(rig, IN_SYNC, 3..5).await.is_ok(), "an ISR member must keep its records");
        assert!(proposals.try_recv().is_err());
        fetch(rig, OUTSIDE, 0..5).await.expect("a complete follower is served");
        until(async || proposals.try_recv().is_ok()).await;
    });
}

#[test]
fn a_tool_that_inspects_gets_the_log_end_of_any_replica() {
    run(async |rig| {
        rig.append(&name(), 1, batch(5)).await.expect("appended");
        assert_eq!(list(rig, -1).await, Ok(Some(Offset(0))));
        assert_eq!(list_as(rig, -1, true).await, Ok(Some(Offset(5))));

        let leadership = Leadership { leader: IN_SYNC, ..led_in(0).leadership };
        rig.open(PartitionSpec { leadership, ..spec("a", 1) }).await;
        for inspects in [false, true] {
            let (reply, response) = ReplyPort::oneshot();
            let (isolation, current_leader_epoch) = (Isolation::ReadUncommitted, LeaderEpoch(0));
            let list =
                ListOffset { timestamp: -2, isolation, current_leader_epoch, inspects, reply };
            rig.partitions.send(&TopicPartition::new("a", 1), list);
            assert_eq!(response.await.is_ok(), inspects);
        }
    });
}

#[test]
fn a_follower_is_told_the_high_watermark_from_before_its_fetch() {
    run(async |rig| {
        rig.append(&name(), 1, batch(5)).await.expect("appended");
        assert_eq!(fetch(rig, IN_SYNC, 0..5).await.expect("read").high_watermark, Offset(0));
        until(async || list(rig, -1).await == Ok(Some(Offset(5)))).await;
    });
}

#[test]
fn a_batch_whose_acknowledgement_timed_out_is_a_duplicate_when_it_is_retried() {
    run(async |rig| {
        let rejected = rig.append(&name(), -1, idempotent(2, 9, 0, 0)).await.expect_err("late");
        assert_eq!(rejected.code, kafka_protocol::error::ResponseError::RequestTimedOut);
        fetch(rig, IN_SYNC, 0..2).await.expect("read");
        assert!(rig.append(&name(), -1, idempotent(2, 9, 0, 0)).await.expect("known").duplicate);
    });
}

#[test]
fn a_new_leader_answers_the_lookups_by_time_that_end_below_its_high_watermark() {
    run(async |rig| {
        for timestamp in [100, 200] {
            let mut builder = BatchBuilder::new();
            builder.push(timestamp, None, Some(b"value"), &[]);
            let records = builder.build(Offset(0), LeaderEpoch::NONE, Compression::None);
            rig.append(&name(), 1, records).await.expect("appended");
        }
        fetch(rig, IN_SYNC, 0..1).await.expect("read");
        until(async || list(rig, -1).await == Ok(Some(Offset(1)))).await;
        assert_eq!(list(rig, 150).await, Ok(None));
        rig.partitions.update(led_in(1));
        assert_eq!(list(rig, 50).await, Ok(Some(Offset(0))));
        for timestamp in [-1, -3, 150, 250] {
            assert_eq!(list(rig, timestamp).await, Err(PartitionError::LEADER_UNKNOWN));
        }
    });
}
