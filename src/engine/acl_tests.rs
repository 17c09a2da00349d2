//! Tests that an engine with a principal obeys that principal's ACLs.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::System;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{AlterClientQuotasRequest, CreateAclsRequest};
use ottla_client::{Admin, ClientConfig, Route};
use ottla_config::AuthorizerSettings;
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::Offset;
use ottla_wire::codec::text;

use super::{Batch, Engine, EngineError, NewTopic};

pub(super) async fn grant(engine: &Engine, operation: Operation, resource: Resource<'_>) {
    let acl = AclCreation::default()
        .with_resource_type(resource.kind.code())
        .with_resource_name(text(resource.name))
        .with_principal(text("User:app"))
        .with_host(text("127.0.0.1"))
        .with_operation(operation.code())
        .with_permission_type(3);
    let address = engine.listeners()[0].bound.to_string();
    let admin = Admin::start(ClientConfig::new(&address)).unwrap();
    let response = admin.ask(Route::Any, CreateAclsRequest::default().with_creations(vec![acl]));
    assert_eq!(response.await.unwrap().results[0].error_code, 0);
}

fn code<T>(result: Result<T, EngineError>) -> Option<ResponseError> {
    result.err().map(|error| error.code())
}

#[test]
fn an_engine_acts_as_its_principal() {
    use ResponseError as E;
    System::new().block_on(async {
        let builder = Engine::ephemeral().principal("app");
        assert!(builder.clone().start().await.is_err(), "a principal needs an authorizer");
        let builder = builder.config("authorizer.class.name", AuthorizerSettings::CLASS_NAME);
        let engine = builder.config("super.users", "User:ANONYMOUS").start().await.unwrap();
        let (admin, topic, group) = (engine.admin(), engine.topic("t"), engine.group("g"));
        let (partition, offsets) = (topic.partition(0), BTreeMap::from([(0, Offset(1))]));

        grant(&engine, Operation::Create, Resource::topic("t")).await;
        admin.create_topic(NewTopic::new("t")).await.unwrap();
        assert_eq!(admin.topics().unwrap(), [""; 0]);
        let transaction = engine.transaction().await.unwrap();
        let on_topic = [
            code(admin.create_topic(NewTopic::new("u")).await),
            code(admin.delete_topic("t").await),
            code(admin.add_partitions("t", 2).await),
            code(admin.alter_topic("t", [("retention.ms", Some("1"))]).await),
            code(admin.topic_config("t")),
            code(topic.partition_count()),
            code(topic.append(Batch::value("v")).await),
            code(transaction.append(&topic, Batch::value("v")).await),
            code(partition.read(Offset(0)).await),
            code(partition.latest().await),
            code(partition.delete_records_before(Offset(0)).await),
            code(group.committed("t").await),
        ];
        assert_eq!(on_topic, [Some(E::TopicAuthorizationFailed); 12]);
        drop(transaction);
        let on_cluster = [code(admin.log_dirs().await), code(admin.broker_config("node.id"))];
        assert_eq!(on_cluster, [Some(E::ClusterAuthorizationFailed); 2]);
        let producer = engine.transactional_producer("x", Duration::from_secs(10)).await;
        assert_eq!(code(producer), Some(E::TransactionalIdAuthorizationFailed));

        grant(&engine, Operation::Write, Resource::topic("t")).await;
        topic.append(Batch::value("v")).await.unwrap();
        assert_eq!(code(partition.read(Offset(0)).await), Some(E::TopicAuthorizationFailed));
        grant(&engine, Operation::Read, Resource::topic("t")).await;
        assert_eq!(partition.read(Offset(0)).await.unwrap().records.len(), 1);
        assert_eq!(code(group.commit("t", &offsets).await), Some(E::GroupAuthorizationFailed));
        grant(&engine, Operation::Read, Resource::group("g")).await;
        group.commit("t", &offsets).await.unwrap();
        assert_eq!(code(group.delete().await), Some(E::GroupAuthorizationFailed));
        engine.stop().await;
    });
}

#[test]
fn administration_is_exempt_from_the_quotas_of_the_principal() {
    System::new().block_on(async {
        let builder = Engine::ephemeral()
            .principal("app")
            .config("authorizer.class.name", AuthorizerSettings::CLASS_NAME)
            .config("super.users", "User:app");
        let engine = builder.start().await.unwrap();
        let user = EntityData::default()
            .with_entity_type(text("user"))
            .with_entity_name(Some(text("app")));
        let quota = OpData::default().with_key(text("controller_mutation_rate")).with_value(0.001);
        let entry = EntryData::default().with_entity(vec![user]).with_ops(vec![quota]);
        let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
        let client = engine.client().admin().await.unwrap();
        assert_eq!(client.ask(Route::Any, request).await.unwrap().entries[0].error_code, 0);

        let admin = engine.admin();
        // The spawn also shows that the futures of these calls are `Send`.
        let group = engine.group("g");
        let calls = tokio::spawn(async move {
            for name in ["a", "b", "c"] {
                admin.create_topic(NewTopic::new(name)).await.unwrap();
            }
            admin.alter_topic("a", [("retention.ms", None)]).await.unwrap();
            assert_eq!(admin.groups().await, Ok(Vec::new()));
            assert_eq!(code(group.describe().await), Some(ResponseError::GroupIdNotFound));
            assert_eq!(code(group.delete().await), Some(ResponseError::GroupIdNotFound));
        });
        calls.await.unwrap();
        engine.stop().await;
    });
}
