//! Tests of forwarding between two real brokers. Node 1 is the controller.

use std::net::TcpListener;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_log::storage::RealDisk;
use ottla_metadata::{ApiError, IsrChange, ResourceAlteration, read_incremental};
use ottla_wire::base::{BrokerId, LeaderEpoch};
use tempfile::TempDir;
use uuid::Uuid;

use super::wire::{Lane, Request, Response};
use crate::broker::Broker;
use crate::controller::encoding::{Encoded, Kafka};
use crate::controller::profile::{Profile, Verdicts};
use crate::controller::{BrokerRequest, Command, SettingsRules};
use crate::test_kit::{start_in_cluster, start_in_cluster_on};

struct Pair {
    controller: Broker,
    broker: Broker,
    _dirs: [TempDir; 2],
}

impl Pair {
    /// Only the broker has `settings`.
    async fn start(settings: &[(&str, &str)]) -> Self {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let dirs = [(); 2].map(|()| TempDir::new().unwrap());
        let controller = start_in_cluster("1", &address, &dirs[0]).await;
        let broker =
            start_in_cluster_on(Arc::new(RealDisk), settings, "2", &address, &dirs[1]).await;
        Self { controller, broker, _dirs: dirs }
    }

    async fn alter(&self, kind: i8, name: &str, key: &str, value: &str) -> Result<(), ApiError> {
        let alteration = read_incremental([(key, 0, Some(value))].into_iter());
        let resource = ResourceAlteration { kind, name: name.to_owned(), alteration };
        let results = self.broker.node().controller.alter_configs(vec![resource], false).await;
        results.unwrap().remove(0)
    }

    /// Sends the creation of `topic` as attempt `attempt` of `batch`, and returns its error code.
    async fn send(
        &self,
        batch: u128,
        attempt: u64,
        epochs_ahead: u64,
        topic: &'static str,
    ) -> Option<i16> {
        let cluster = self.broker.node().controller.cluster().unwrap();
        let controller = cluster.leader_and_epoch().unwrap();
        let command = Command::CreateTopics(Kafka(creation(topic)));
        let request = Request {
            controller_epoch: controller.1 + epochs_ahead,
            attempt,
            lane: Lane::Clients,
            batch: Uuid::from_u128(batch),
            broker_epoch: -1,
            profile: Encoded::new(&Profile::new(&SettingsRules::default(), Arc::default())),
            commands: vec![Encoded::new(&(command, Verdicts::default()))],
        };
        let response = cluster.forward(controller, Lane::Clients, request.encode()).await?;
        let created: Kafka<CreateTopicsResponse> =
            Response::decode(&response).unwrap().responses[0].decode().unwrap();
        Some(created.0.topics[0].error_code)
    }

    async fn stop(self) {
        self.broker.stop().await;
        self.controller.stop().await;
    }
}

fn creation(name: &'static str) -> CreateTopicsRequest {
    let topic = CreatableTopic::default()
        .with_name(StrBytes::from_static_str(name).into())
        .with_num_partitions(-1)
        .with_replication_factor(-1);
    CreateTopicsRequest::default().with_topics(vec![topic])
}

#[actix::test]
async fn a_forwarded_command_is_decided_with_the_settings_of_its_broker() {
    let limit = ("group.consumer.max.session.timeout.ms", "90000");
    let pair = Pair::start(&[("num.partitions", "5"), limit]).await;
    let created = pair.broker.node().controller.create_topics(creation("t")).await.unwrap();
    assert_eq!(created.topics[0].num_partitions, 5);
    assert!(pair.broker.node().image.load().topic("t").is_some(), "the response follows the image");

    // The controller's own limit is lower.
    assert_eq!(pair.alter(32, "g", "consumer.session.timeout.ms", "80000").await, Ok(()));
    assert!(pair.alter(32, "g", "consumer.session.timeout.ms", "95000").await.is_err());

    assert_eq!(pair.alter(4, "2", "message.max.bytes", "2000000").await, Ok(()));
    let refused = pair.alter(4, "2", "node.id", "7").await.unwrap_err();
    assert_eq!(refused.to_string(), "changing node.id requires a restart");
    pair.stop().await;
}

#[actix::test]
async fn a_batch_has_one_effect_however_often_and_late_it_arrives() {
    let pair = Pair::start(&[]).await;
    assert_eq!(pair.send(1, 10, 0, "t").await, Some(0));
    assert_eq!(pair.send(1, 11, 0, "t").await, Some(0), "the receipt has the response");
    assert_eq!(pair.send(2, 12, 0, "t").await, Some(ResponseError::TopicAlreadyExists.code()));
    assert_eq!(pair.send(3, 9, 0, "u").await, None, "a later attempt has overtaken it");
    assert_eq!(pair.send(3, 13, 1, "u").await, None, "it is for another controller");
    assert_eq!(pair.controller.node().image.load().topic_count(), 1);
    pair.stop().await;
}

#[actix::test]
async fn a_large_message_between_nodes_does_not_wait_for_the_memory_of_clients() {
    let pair = Pair::start(&[]).await;
    let budget = &pair.controller.node().budget;
    let mut held = budget.permit();
    held.hold(usize::try_from(budget.limit()).unwrap());
    let name = "g".repeat(20_000);
    assert_eq!(pair.alter(32, &name, "consumer.session.timeout.ms", "50000").await, Ok(()));
    drop(held);
    pair.stop().await;
}

/// A new type or order of fields would change this, and nodes of one level must agree on it.
#[test]
fn the_encoding_of_a_command_is_stable() {
    let change = IsrChange {
        topic_id: Uuid::from_u128(7),
        partition: 3,
        leader_epoch: LeaderEpoch(4),
        from: vec![BrokerId(1)],
        to: vec![BrokerId(1), BrokerId(2)],
        joining_epoch: Some(9),
    };
    let encoded = Encoded::new(&Command::Broker(BrokerRequest::AlterIsr(vec![change])));
    let expected = b"\x81\xa6Broker\x81\xa8AlterIsr\x91\x96\xc4\x10\
        \0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x07\x03\x04\x91\x01\x92\x01\x02\x09";
    assert_eq!(encoded.0, expected[..]);
}
