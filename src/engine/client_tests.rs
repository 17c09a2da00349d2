//! Tests of an engine's clients: the in-process transport, and principals on every node.

use std::collections::BTreeMap;

use futures_util::TryStreamExt;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiVersionsRequest;
use ottla_client::{Client, Connection, NewRecord, ProduceError, Tcp, TopicPartition};
use ottla_config::AuthorizerSettings;
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::{BrokerId, Offset};
use ottla_wire::codec::text;
use ottla_wire::record::{BatchBuilder, Compression};

use super::acl_tests::grant;
use super::cluster_tests::{TIMEOUT, collector, receive, until};
use super::*;

async fn send(client: &Client, topic: &str, partition: i32) -> Result<Offset, ProduceError> {
    let record = NewRecord { partition: Some(partition), ..NewRecord::new(topic, "v") };
    Ok(client.producer().await.unwrap().send(record).await?.await?.offset)
}

#[actix::test]
async fn a_client_needs_no_listener_login_or_connection_slot() {
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"b\";";
    let secured = Engine::ephemeral()
        .config("listeners", "SASL_PLAINTEXT://127.0.0.1:0")
        .config("sasl.enabled.mechanisms", "PLAIN")
        .config("listener.name.sasl_plaintext.plain.sasl.jaas.config", login)
        .config("max.connections", 1);
    let alone = || Engine::ephemeral().without_listener();
    let small = alone().config("ottla.request.memory.bytes", 1 << 20).config("ottla.cores", 2);
    for builder in [alone().on_current_arbiter(), alone().held_clock(), small, secured] {
        let engine = builder.start().await.unwrap();
        let client = engine.client();
        let producer = client.producer().await.unwrap();
        let value = |number: u8| vec![number; usize::from(number).pow(2) * 40];
        for number in 0..80 {
            drop(producer.send(NewRecord::new("t", value(number))).await.unwrap());
        }
        let consumer = client.consumer(client.consumer_config(None)).await.unwrap();
        consumer.assign(&[TopicPartition::new("t", 0)]);
        for number in 0..80 {
            let record = tokio::time::timeout(TIMEOUT, consumer.next()).await.unwrap().unwrap();
            assert!(record.value.unwrap() == value(number), "record {number}");
        }
        consumer.close().await;
        assert_eq!(engine.client_as("app").unwrap_err().code(), ResponseError::SecurityDisabled);
        engine.stop().await;
        assert!(client.send(NewRecord::new("t", "late")).await.is_err());
    }
}

/// Asks for full access over `connection`, as only a node may, and returns whether it is granted.
async fn delegates(connection: &Connection) -> bool {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text("ottla"))
        .with_client_software_version(text("1"))
        .with_unknown_tagged_field(1_010, "@engine-1.1".into());
    connection.call(3, &request, TIMEOUT).await.unwrap().unknown_tagged_fields.contains_key(&1_010)
}

#[actix::test]
async fn rights_are_the_same_on_every_node() {
    check_rights("super.users", "User:ANONYMOUS").await;
}

#[actix::test]
async fn rights_do_not_depend_on_the_acls_of_anonymous_nodes() {
    check_rights("allow.everyone.if.no.acl.found", "true").await;
}

/// Uses a local and a remote leader, in a cluster whose nodes are admitted by this setting.
async fn check_rights(key: &str, value: &str) {
    let builder = Engine::ephemeral_cluster(2)
        .config("authorizer.class.name", AuthorizerSettings::CLASS_NAME)
        .config(key, value);
    let cluster = builder.start().await.unwrap();
    let [engine, other] = [1, 2].map(|id| cluster.engine(id).unwrap());
    let (host, app) = (engine.client(), engine.client_as("app").unwrap());
    for (name, operation) in [("writable", Operation::Write), ("readable", Operation::Read)] {
        let mut topic = ottla_client::admin::NewTopic::new(name, -1);
        topic.assignments = vec![vec![1], vec![2]];
        let admin = host.admin().await.unwrap();
        admin.create_topics(&[topic], false).await.unwrap().remove(0).1.unwrap();
        grant(engine, operation, Resource::topic(name)).await;
    }
    until(|| other.shared.node().unwrap().image.load().acls().count() == 2).await;
    for index in 0..2 {
        let denied = ProduceError::Refused(ResponseError::TopicAuthorizationFailed);
        assert_eq!(send(&app, "readable", index).await, Err(denied));
        assert_eq!(send(&app, "writable", index).await, Ok(Offset(0)));
        assert_eq!(send(&host, "readable", index).await, Ok(Offset(0)));
        engine.topic("readable").partition(index).append(Batch::value("v")).await.unwrap();

        let node = app.config().transport.local_node().unwrap();
        assert!(
            !delegates(&node.open(BrokerId(index + 1), "engine", TIMEOUT).await.unwrap()).await
        );
    }
    let port = other.listeners()[0].bound.port();
    let outsider = Connection::connect(&Tcp, "127.0.0.1", port, "engine", TIMEOUT).await.unwrap();
    assert!(!delegates(&outsider).await);
    let connector = engine.shared.node().unwrap().brokers.connector();
    assert!(delegates(&connector.open(BrokerId(2), "engine", TIMEOUT).await.unwrap()).await);
    cluster.stop().await;
}

#[actix::test]
async fn no_key_goes_to_another_partition_than_its_own() {
    let builder = Engine::ephemeral().without_listener().config("num.partitions", 3);
    let engine = builder.start().await.unwrap();
    let topic = engine.topic("t");
    let forms = |keys: &[Option<&[u8]>]| {
        let (mut batch, mut builder) = (Batch::new(), BatchBuilder::new());
        for key in keys {
            batch.push(*key, Some(b"v"));
            builder.push(ottla_runtime::now().wall_ms, *key, Some(b"v"), &[]);
        }
        [batch.clone().sealed(), batch, Batch::encoded(builder.into_bytes(Compression::Lz4))]
    };
    for batch in forms(&[None, Some(b"ann"), None]) {
        let appended = topic.append(batch).await.unwrap();
        assert_eq!(appended.partition, topic.partition_for("ann").unwrap().index());
    }
    engine.admin().create_topic(NewTopic::new("single").partitions(1)).await.unwrap();
    for batch in forms(&[Some(b"ann"), Some(b"bob")]) {
        let error = topic.append(batch.clone()).await.unwrap_err();
        assert!(error.to_string().contains("several keys") && !error.is_retriable(), "{error}");
        let transaction = engine.transaction().await.unwrap();
        assert_eq!(transaction.append(&topic, batch.clone()).await, Err(error));
        topic.partition(1).append(batch.clone()).await.unwrap();
        engine.topic("single").append(batch).await.unwrap();
    }
    engine.stop().await;
}

#[actix::test]
async fn readers_end_at_deleted_records_unless_they_start_at_the_earliest() {
    let engine = Engine::ephemeral().without_listener().start().await.unwrap();
    let (topic, group) = (engine.topic("t"), engine.group("g"));
    let (log, at) = (topic.partition(0), |offset| BTreeMap::from([(0, Offset(offset))]));
    log.append(["a", "b", "c"].into_iter().collect()).await.unwrap();
    group.commit("t", &at(1)).await.unwrap();
    log.delete_records_before(Offset(2)).await.unwrap();
    let partition = TopicPartition::new("t", 0);
    let gap = EngineError::RecordsDeleted { partition, from: Offset(1), log_start: Offset(2) };
    assert_eq!(log.stream(Offset(1)).try_next().await, Err(gap.clone()));
    let (subscriber, mut deliveries) = collector();
    let mut resumed = topic.subscribe(subscriber.clone(), StartAt::Offsets(at(1))).await.unwrap();
    assert_eq!(resumed.ended().await, SubscriptionEnd::Failed(gap.clone()));
    let member = group.join(&["t"], subscriber.clone()).await.unwrap();
    assert_eq!(member.ended().await, SubscriptionEnd::Failed(gap));

    group.commit("t", &at(2)).await.unwrap();
    for group in [group, engine.group("new")] {
        let _member = group.join(&["t"], subscriber.clone()).await.unwrap();
        assert_eq!(receive(&mut deliveries, 1).await, ["c"]);
    }
    engine.stop().await;
}

#[actix::test]
async fn readers_do_not_carry_their_positions_into_a_recreated_topic() {
    let engine = Engine::ephemeral().without_listener().start().await.unwrap();
    let log = engine.topic("t").partition(0);
    log.append(Batch::value("old")).await.unwrap();
    let mut stream = log.stream(Offset(0));
    stream.try_next().await.unwrap();
    let (subscriber, mut deliveries) = collector();
    let _member = engine.group("g").join(&["t"], subscriber).await.unwrap();
    assert_eq!(receive(&mut deliveries, 1).await, ["old"]);
    engine.admin().delete_topic("t").await.unwrap();
    log.append(["a", "b"].into_iter().collect()).await.unwrap();
    assert_eq!(stream.try_next().await.unwrap_err().code(), ResponseError::UnknownTopicOrPartition);
    let received = tokio::time::timeout(TIMEOUT, receive(&mut deliveries, 1)).await;
    assert_eq!(received.unwrap(), ["a", "b"]);
    engine.stop().await;
}
