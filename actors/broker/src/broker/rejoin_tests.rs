//! Tests of a broker of a cluster whose own metadata is outdated or corrupt.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, OffsetCommitRequest, OffsetFetchRequest,
    ProduceRequest,
};
use kafka_protocol::protocol::StrBytes;
use ottla_log::storage::RealDisk;
use ottla_runtime::{Clock, ReplyPort};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use tempfile::TempDir;

use super::{Broker, dirs, dry_run};
use crate::lifecycle::known_partitions;
use crate::partition::messages::Append;
use crate::partition::testing::{batch, until};
use crate::storage::slow_disk::SlowDisk;
use crate::test_kit::{settings_in_cluster, start_in_cluster, start_in_cluster_on};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A running controller, and the directory of broker 2.
struct Site {
    controller: Broker,
    address: String,
    dir: TempDir,
    _controller_dir: TempDir,
}

fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

impl Site {
    async fn start() -> Self {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let controller_dir = TempDir::new().unwrap();
        let controller = start_in_cluster("1", &address, &controller_dir).await;
        Self { controller, address, dir: TempDir::new().unwrap(), _controller_dir: controller_dir }
    }

    async fn start_broker(&self) -> Broker {
        start_in_cluster("2", &self.address, &self.dir).await
    }

    /// Creates a topic with a replica on each of `brokers`, and deletes its predecessor, if any.
    async fn create_topic(through: &Broker, name: &'static str, brokers: &[i32]) {
        let name = || StrBytes::from_static_str(name).into();
        let request = DeleteTopicsRequest::default().with_topic_names(vec![name()]);
        through.node().controller.delete_topics(request).await.unwrap();
        let ids = brokers.iter().map(|id| (*id).into()).collect();
        let topic = CreatableTopic::default()
            .with_name(name())
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![CreatableReplicaAssignment::default().with_broker_ids(ids)]);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let created = through.node().controller.create_topics(request).await.unwrap();
        assert_eq!(created.topics[0].error_code, 0, "{:?}", created.topics[0].error_message);
    }

    /// Runs broker 2 until it has three records of a topic whose name was used before.
    async fn fill(&self) {
        let broker = self.start_broker().await;
        until(async || broker.node().image.load().is_alive(BrokerId(2))).await;
        Self::create_topic(&broker, "t", &[2]).await;
        Self::create_topic(&broker, "t", &[2]).await;
        let (reply, appended) = ReplyPort::oneshot();
        let append = Append {
            records: batch(3).into(),
            acks: 1,
            timeout_ms: 0,
            origin: ottla_log::storage::AppendOrigin::Client,
            conditions: Default::default(),
            reply,
        };
        broker.node().partitions.send(&partition(), append);
        appended.await.unwrap();
        broker.stop().await;
    }

    /// Leaves broker 2 without metadata, as if it had just begun to copy it.
    fn interrupt_copy_of_metadata(&self) {
        let path = self.dir.path().join("__cluster_metadata-0");
        std::fs::remove_dir_all(&path).unwrap();
        std::fs::create_dir(&path).unwrap();
        std::fs::write(path.join("joining"), "").unwrap();
    }

    /// Creates the topic again, starts broker 2, and checks that it has set the old log aside.
    async fn assert_later_topic_starts_empty(self) {
        Self::create_topic(&self.controller, "t", &[1, 2]).await;
        let broker = self.start_broker().await;
        let entries = std::fs::read_dir(self.dir.path()).unwrap();
        let mut names = entries.map(|entry| entry.unwrap().file_name());
        assert!(
            names.any(|name| name.to_string_lossy().starts_with("t-0.")),
            "the log was adopted"
        );
        broker.stop().await;
        self.controller.stop().await;
    }

    /// Starts broker 2 again, and returns the end of its log.
    async fn log_end_after_restart(self) -> Offset {
        let broker = self.start_broker().await;
        let extent = broker.node().partitions.extent(&partition(), LeaderEpoch::NONE).await;
        broker.stop().await;
        self.controller.stop().await;
        extent.unwrap().end
    }
}

#[actix::test]
async fn a_corrupt_metadata_log_is_copied_again_and_the_logs_stay() {
    let site = Site::start().await;
    site.fill().await;
    let path = site.dir.path().join("__cluster_metadata-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&path).unwrap();
    // This is in the records of the first entry.
    bytes[70] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let plan =
        dry_run(settings_in_cluster(&[], "2", &site.address, &site.dir), false).await.unwrap();
    assert!(plan.refusals.is_empty(), "{:?}", plan.refusals);
    assert!(plan.warnings.iter().any(|it| it.contains("a controller that has a copy")));
    assert_eq!(site.log_end_after_restart().await, Offset(3));
}

#[actix::test]
async fn an_interrupted_copy_of_the_metadata_is_resumed() {
    let site = Site::start().await;
    site.fill().await;
    site.interrupt_copy_of_metadata();
    assert_eq!(site.log_end_after_restart().await, Offset(3));
}

#[actix::test]
async fn a_log_that_has_lost_its_topic_id_is_not_taken_for_a_later_topics() {
    let site = Site::start().await;
    site.fill().await;
    std::fs::remove_file(site.dir.path().join("t-0/partition.metadata")).unwrap();
    site.assert_later_topic_starts_empty().await;
}

#[actix::test]
async fn an_emptied_topic_id_file_is_not_left_to_a_later_topic_although_the_metadata_is_lost() {
    let site = Site::start().await;
    site.fill().await;
    std::fs::write(site.dir.path().join("t-0/partition.metadata"), "").unwrap();
    site.interrupt_copy_of_metadata();
    site.assert_later_topic_starts_empty().await;
}

#[actix::test]
async fn the_age_of_the_logs_is_kept_from_the_first_start_until_a_registration() {
    let site = Site::start().await;
    site.fill().await;
    let file = site.dir.path().join("__cluster_metadata-0/ottla.known-partitions");
    let broker = site.start_broker().await;
    broker.kill().await;
    std::fs::write(site.dir.path().join(".boot"), "11111111-2222-3333-4444-555555555555").unwrap();
    let settings = Arc::new(settings_in_cluster(&[], "2", &site.address, &site.dir));
    let opened = dirs::open_all(settings, Arc::new(RealDisk), Clock::system(), Default::default());
    drop(opened.await.unwrap());
    let first = std::fs::read(&file).unwrap();

    Site::create_topic(&site.controller, "t", &[1]).await;
    let newer = site.controller.node().image.load_full();
    known_partitions::save(&RealDisk, site.dir.path(), &newer, BrokerId(2)).unwrap();
    assert_eq!(std::fs::read(&file).unwrap(), first);
    let broker = site.start_broker().await;
    assert!(!file.exists());
    broker.stop().await;
    site.controller.stop().await;
}

#[actix::test]
async fn a_produce_that_overtakes_the_expiry_of_the_lease_is_refused() {
    let site = Site::start().await;
    let broker = site.start_broker().await;
    let node = broker.node();
    until(async || node.image.load().is_alive(BrokerId(2))).await;
    Site::create_topic(&broker, "t", &[2, 1]).await;
    let produce = async || {
        let data = PartitionProduceData::default().with_records(Some(batch(1)));
        let topic = TopicProduceData::default()
            .with_name(StrBytes::from_static_str("t").into())
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(1).with_topic_data(vec![topic]);
        let response = node.brokers.call(BrokerId(2), 9..=9, request, TIMEOUT).await;
        response.unwrap().responses[0].partition_responses[0].error_code
    };
    until(async || produce().await == 0).await;
    site.controller.kill().await;
    until(async || node.partitions.is_expiry_announced()).await;
    // This is the state after a pause, until the next tick.
    node.partitions.set_lease_expired(false);
    assert_eq!(produce().await, ResponseError::NotLeaderOrFollower.code());
    broker.kill().await;
}

#[actix::test]
async fn an_offset_that_is_set_through_a_lagging_broker_is_that_of_the_new_topic() {
    let (site, disk) = (Site::start().await, SlowDisk::default());
    let metadata_dir = TempDir::with_prefix("heavy-").unwrap();
    let more = [("metadata.log.dir", metadata_dir.path().to_str().unwrap())];
    let broker =
        start_in_cluster_on(Arc::new(disk.clone()), &more, "2", &site.address, &site.dir).await;
    Site::create_topic(&broker, "__consumer_offsets", &[2]).await;
    Site::create_topic(&broker, "t", &[1]).await;
    let client = &site.controller.node().brokers;
    let text = StrBytes::from_static_str;
    let commit = |offset| {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(text("t").into())
            .with_partitions(vec![partition]);
        let request =
            OffsetCommitRequest::default().with_group_id(text("g").into()).with_topics(vec![topic]);
        let response = client.call(BrokerId(2), 7..=7, request, TIMEOUT);
        async { response.await.is_ok_and(|it| it.topics[0].partitions[0].error_code == 0) }
    };
    until(async || commit(1).await).await;

    disk.syncs.set(true);
    Site::create_topic(&site.controller, "t", &[1]).await;
    let resume = async {
        // A commit that did not wait for the metadata would be stored by then.
        tokio::time::sleep(Duration::from_millis(200)).await;
        disk.syncs.set(false);
    };
    assert!(futures_util::future::join(commit(2), resume).await.0);

    assert!(broker.node().controller.catch_up().await);
    let topic = OffsetFetchRequestTopic::default()
        .with_name(text("t").into())
        .with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(text("g").into())
        .with_topics(Some(vec![topic]));
    let response = client.call(BrokerId(2), 7..=7, request, TIMEOUT).await.unwrap();
    assert_eq!(response.topics[0].partitions[0].committed_offset, 2);
    broker.stop().await;
    site.controller.stop().await;
}
