//! Tests of transactional commits and their markers in a real log.

use ottla_coordinator::runtime::Transaction;
use ottla_wire::base::{ProducerEpoch, ProducerId};
use ottla_wire::record::Marker;

use super::*;

const PRODUCER: ProducerId = ProducerId(7);

impl Coordinated {
    async fn commit_in(&self, epoch: i16, at: i64) -> i16 {
        let transaction =
            Transaction { producer_id: PRODUCER, producer_epoch: ProducerEpoch(epoch) };
        let commit =
            |guard| Request::TxnCommit { request: committing(GROUP, at), transaction, guard };
        let Response::Unverified(guard) = self.call(5, commit(None)).await else {
            panic!("the transaction was not verified")
        };
        match self.call(5, commit(Some(guard))).await {
            Response::Commit(response) => response.topics[0].partitions[0].error_code,
            other => panic!("not a commit: {other:?}"),
        }
    }

    async fn end(&self, index: i32, epoch: i16, commit: bool) -> Result<(), ResponseError> {
        let producer_epoch = ProducerEpoch(epoch);
        let marker = Marker { producer_id: PRODUCER, producer_epoch, coordinator_epoch: 0, commit };
        let (reply, response) = ReplyPort::oneshot();
        self.groups.write_marker(index, marker, true, |result| reply.send(result));
        response.await
    }
}

#[test]
fn only_committed_transactions_count_after_a_crash() {
    run(async |path| {
        let coordinated = Coordinated::on(path).await;
        for (epoch, commit) in [(0, true), (1, false)] {
            assert_eq!(coordinated.commit_in(epoch, 10 + i64::from(epoch)).await, 0);
            assert_eq!(coordinated.end(0, epoch + 1, commit).await, Ok(()));
        }
        assert_eq!(coordinated.commit_in(1, 99).await, ResponseError::InvalidProducerEpoch.code());
        assert_eq!(coordinated.committed(GROUP).await, Some(10));
        assert_eq!(coordinated.commit_in(2, 12).await, 0);
        coordinated.rig.crash().await;

        let coordinated = Coordinated::on(path).await;
        assert_eq!(coordinated.committed(GROUP).await, Some(-1), "unstable");
        let repeated = coordinated.end(0, 2, false).await;
        assert_eq!(
            repeated,
            Err(ResponseError::InvalidProducerEpoch),
            "it is not this one's marker"
        );
        assert_eq!(coordinated.end(1, 3, true).await, Err(ResponseError::NotLeaderOrFollower));
        assert_eq!(coordinated.end(0, 3, true).await, Ok(()));
        assert_eq!(coordinated.committed(GROUP).await, Some(12));
        assert!(coordinated.rig.close().await);
    });
}
