//! Tests of a broker that returns to its cluster with metadata that is old or corrupt.

use std::net::TcpListener;

use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use tempfile::TempDir;

use super::Broker;
use crate::partition::messages::Append;
use crate::partition::testing::{batch, until};
use crate::test_kit::start_in_cluster;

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

    /// Creates the topic with a replica on each of `brokers`, and deletes its predecessor, if any.
    async fn create_topic(through: &Broker, brokers: &[i32]) {
        let name = || StrBytes::from_static_str("t").into();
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
        Self::create_topic(&broker, &[2]).await;
        Self::create_topic(&broker, &[2]).await;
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
    assert_eq!(site.log_end_after_restart().await, Offset(3));
}

#[actix::test]
async fn an_interrupted_copy_of_the_metadata_is_resumed() {
    let site = Site::start().await;
    site.fill().await;
    let path = site.dir.path().join("__cluster_metadata-0");
    std::fs::remove_dir_all(&path).unwrap();
    std::fs::create_dir(&path).unwrap();
    std::fs::write(path.join("joining"), "").unwrap();
    assert_eq!(site.log_end_after_restart().await, Offset(3));
}

#[actix::test]
async fn a_log_that_has_lost_its_topic_id_is_not_taken_for_a_later_topics() {
    let site = Site::start().await;
    site.fill().await;
    std::fs::remove_file(site.dir.path().join("t-0/partition.metadata")).unwrap();
    Site::create_topic(&site.controller, &[1, 2]).await;
    let broker = site.start_broker().await;
    let entries = std::fs::read_dir(site.dir.path()).unwrap();
    let mut names = entries.map(|entry| entry.unwrap().file_name());
    assert!(names.any(|name| name.to_string_lossy().starts_with("t-0.")), "the log was adopted");
    broker.stop().await;
    site.controller.stop().await;
}
