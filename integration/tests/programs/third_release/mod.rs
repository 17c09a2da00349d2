//! Programs as users of the third release, the first with transactions and security, wrote them:
//! that release's examples, and uses of its client. They must go on working unchanged.

mod deduplicate;
mod exactly_once;
mod orders_service;
mod peak_shaving;
mod unit_test;

use std::time::Duration;

use ottla::client::{
    AppendAtError, Consumer, ConsumerConfig, IsolationLevel, NewRecord, Producer, ProducerConfig,
    ResetPolicy, TopicPartition, TransactionConfig, TransactionalProducer,
};
use ottla::{Batch, Engine, ErrorCode, Offset};

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[actix::test]
async fn transactions_and_conditional_appends_over_tcp() -> Outcome {
    let engine = Engine::ephemeral().start().await?;
    let bootstrap = engine.listeners()[0].bound.to_string();
    let (config, bills) = (ProducerConfig::new(&bootstrap), TopicPartition::new("bills", 0));
    let mut producer =
        TransactionalProducer::start(config.clone(), TransactionConfig::new("billing")).await?;
    producer.begin().await?;
    producer.send(NewRecord::new("bills", "aborted")).await?.await?;
    producer.abort().await?;
    producer.begin().await?;
    producer.send(NewRecord::new("bills", "committed")).await?.await?;
    producer.commit().await?;
    producer.close(Duration::from_secs(5)).await;

    let plain = Producer::start(config)?;
    let late = plain.append_at(&bills, Offset(0), vec![NewRecord::new("bills", "late")]).await;
    assert!(matches!(late, Err(AppendAtError::Mismatch { expected: Offset(0), .. })));

    let mut config = ConsumerConfig::new(&bootstrap);
    config.fetching.isolation = IsolationLevel::ReadCommitted;
    config.fetching.reset = ResetPolicy::Earliest;
    let consumer = Consumer::start(config)?;
    consumer.assign(&[bills]);
    assert_eq!(consumer.next().await?.value.as_deref(), Some(&b"committed"[..]));
    consumer.close().await;
    engine.stop().await;
    Ok(())
}

#[actix::test]
async fn an_engine_with_a_principal() -> Outcome {
    let authorizer = ottla_config::AuthorizerSettings::CLASS_NAME;
    let builder = Engine::ephemeral().config("authorizer.class.name", authorizer);
    let engine = builder.principal("User:billing").without_listener().start().await?;
    let denied = engine.topic("orders").append(Batch::value("one espresso")).await;
    assert_eq!(denied.map_err(|error| error.code()), Err(ErrorCode::TopicAuthorizationFailed));
    engine.stop().await;
    Ok(())
}
