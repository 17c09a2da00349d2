//! Tests that a coordinator answers only for a leadership that it can vouch for.

use ottla_metadata::{MetadataRecord, PartitionRecord, TopicRecord};
use ottla_wire::base::{BrokerId, LeaderEpoch};

use super::*;
use crate::partition::testing::BROKER;

const NOT_COORDINATOR: i16 = 16;

impl Coordinated {
    /// Changes the partition's leadership, without telling the coordinators.
    fn set_leadership(&self, epoch: i32, isr: &[BrokerId]) {
        let spec = self.rig.partitions.spec(&Self::partition()).expect("hosted");
        let mut spec = PartitionSpec::clone(&spec);
        spec.leadership.epoch = LeaderEpoch(epoch);
        spec.leadership.replicas = vec![BROKER, BrokerId(2)];
        spec.leadership.isr = isr.to_vec();
        self.rig.partitions.update(spec);
    }

    /// Publishes an image with this leadership, without applying it to the partition.
    fn publish_leadership(&self, epoch: i32, leader: BrokerId) {
        let topic_id = self.rig.partitions.topic_id(&Self::partition()).expect("hosted");
        let records = [
            MetadataRecord::Topic(TopicRecord { name: OFFSETS_TOPIC.into(), topic_id }),
            MetadataRecord::Partition(PartitionRecord {
                isr: vec![leader],
                leader,
                leader_epoch: LeaderEpoch(epoch),
                partition_epoch: epoch,
                directories: vec![uuid::Uuid::nil(); 2],
                ..PartitionRecord::new(topic_id, 0, vec![BROKER, BrokerId(2)])
            }),
        ];
        self.image.store(Arc::new(MetadataImage::default().apply(&records).expect("valid").0));
    }

    async fn fetch_error(&self) -> i16 {
        let group = OffsetFetchRequestGroup::default().with_group_id(text(GROUP).into());
        match self.call(9, Request::Fetch { group, stable: false }).await {
            Response::Fetch(response) => response.error_code,
            other => panic!("not a fetch: {other:?}"),
        }
    }
}

#[test]
fn a_coordinator_ends_with_its_leader_epoch() {
    run(async |path| {
        let coordinated = Coordinated::on(path).await;
        assert_eq!(coordinated.commit(GROUP, 1).await, 0);
        // Another broker may have led in between.
        coordinated.set_leadership(2, &[BROKER]);
        assert_eq!(coordinated.commit(GROUP, 2).await, NOT_COORDINATOR);
        assert_eq!(coordinated.fetch_error().await, NOT_COORDINATOR);
        coordinated.follow_leadership(1);
        assert_eq!(coordinated.committed(GROUP).await, Some(1));
        assert_eq!(coordinated.commit(GROUP, 3).await, 0);
        assert!(coordinated.rig.close().await);
    });
}

#[test]
fn a_coordinator_is_silent_once_an_unapplied_image_shows_a_successor() {
    run(async |path| {
        let coordinated = Coordinated::on(path).await;
        assert_eq!(coordinated.commit(GROUP, 1).await, 0);
        coordinated.publish_leadership(1, BROKER);
        assert_eq!(coordinated.fetch_error().await, 0, "nobody else has led");
        coordinated.publish_leadership(1, BrokerId(2));
        assert_eq!(coordinated.fetch_error().await, NOT_COORDINATOR);
        coordinated.publish_leadership(2, BROKER);
        assert_eq!(coordinated.fetch_error().await, NOT_COORDINATOR, "another led in between");
        coordinated.set_leadership(2, &[BROKER]);
        coordinated.follow_leadership(1);
        assert_eq!(coordinated.committed(GROUP).await, Some(1));
        assert!(coordinated.rig.close().await);
    });
}

#[test]
fn a_group_outlasts_the_next_epoch_of_the_same_leader() {
    run(async |path| {
        let coordinated = Coordinated::on(path).await;
        // The log does not have a member that has only been given its id.
        let member = coordinated.join("").await.member_id;
        coordinated.set_leadership(1, &[BROKER]);
        coordinated.follow_leadership(1);
        until(async || coordinated.commit("other", 1).await == 0).await;
        assert_eq!(coordinated.join(&member).await.error_code, 0);
        assert!(coordinated.rig.close().await);
    });
}

#[test]
fn a_coordinator_is_silent_while_its_broker_may_have_resigned() {
    run(async |path| {
        let coordinated = Coordinated::on(path).await;
        assert_eq!(coordinated.commit(GROUP, 1).await, 0);
        let dir = &coordinated.rig.storage.dirs()[0];
        dir.set_resigning(true);
        assert_eq!(coordinated.fetch_error().await, 0, "nobody else can take over");
        coordinated.set_leadership(0, &[BROKER, BrokerId(2)]);
        assert_eq!(coordinated.fetch_error().await, NOT_COORDINATOR);
        coordinated.follow_leadership(0);
        coordinated.follow_leadership(1);
        assert_eq!(coordinated.fetch_error().await, NOT_COORDINATOR, "nor after a load");
        dir.set_resigning(false);
        assert_eq!(coordinated.committed(GROUP).await, Some(1));
        assert!(coordinated.rig.close().await);
    });
}

#[test]
fn a_commit_that_timed_out_is_served_once_it_is_committed() {
    run(async |path| {
        let mut coordinated = Coordinated::on(path).await;
        assert_eq!(coordinated.commit(GROUP, 1).await, 0);
        coordinated.settings.offsets_commit_timeout_ms = 20;
        // The follower never fetches, so nothing more is committed while it is in the ISR.
        coordinated.set_leadership(2, &[BROKER, BrokerId(2)]);
        coordinated.follow_leadership(1);
        let code = ResponseError::CoordinatorNotAvailable.code();
        assert_eq!(coordinated.commit(GROUP, 2).await, code);
        assert_eq!(coordinated.fetch_error().await, 0, "the coordinator goes on serving");
        coordinated.set_leadership(2, &[BROKER]);
        until(async || coordinated.committed(GROUP).await == Some(2)).await;
        assert!(coordinated.rig.close().await);
    });
}
