//! A program as users of the second release, the first with clusters, wrote it. Like
//! `released_program`, it must go on compiling and working unchanged.

use std::time::Duration;

use futures_util::StreamExt;
use ottla::client::admin::{NewTopic, Reassignment};
use ottla::client::{Admin, ClientConfig, NewRecord, Producer, ProducerConfig, TopicPartition};
use ottla::{ClusterBuilder, Engine, EphemeralCluster, Offset};
use ottla_config::{QuorumSettings, Settings, Voter, closest, log_filter, log_level};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// The messages of the client's actors can be named, although only the handles send them.
#[expect(unused_imports, reason = "that the names resolve is the test")]
mod message_names {
    use ottla::client::consumer::messages::{Answered, Commit, End, Gone as _, Look, Question};
    use ottla::client::producer::messages::{Abort, Finished, Flush, Gone, Hurry, Wake};
}

#[test]
fn settings_of_a_quorum() -> Outcome {
    let settings = Settings::with([
        ("node.id", "1"),
        ("process.roles", "broker,controller"),
        ("controller.quorum.voters", "1@a:9093,2@b:9093,3@c:9093"),
        ("controller.listener.names", "CONTROLLER"),
        ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
    ])?;
    let quorum: &QuorumSettings = settings.quorum.as_ref().ok_or("no quorum")?;
    assert!(quorum.votes());
    assert_eq!(quorum.voters[1], Voter::new(2, "b", 9093));
    assert_eq!(log_level("WARNING"), Some("warn"));
    assert_eq!(log_filter("ottla_core::group=DEBUG").as_deref(), Ok("ottla_core::group=debug"));
    assert_eq!(closest("lisseners", ["listeners", "node.id"]), Some("listeners"));
    Ok(())
}

#[actix::test]
async fn a_cluster_in_one_process() -> Outcome {
    let builder: ClusterBuilder = Engine::ephemeral_cluster(3).config("min.insync.replicas", 2);
    let mut cluster: EphemeralCluster = builder.start().await?;
    let admin = Admin::start(ClientConfig::new(&cluster.bootstrap()))?;
    for (_, created) in admin.create_topics(&[NewTopic::new("orders", 1)], false).await? {
        created?;
    }
    let moving: Vec<Reassignment> = admin.all_reassignments().await?;
    assert!(moving.is_empty());
    let quorum = admin.describe_quorum().await?;
    assert_eq!(quorum.topics[0].partitions[0].current_voters.len(), 3);

    let producer = Producer::start(ProducerConfig::new(&cluster.bootstrap()))?;
    producer.send(NewRecord::new("orders", "one espresso")).await?.await?;
    cluster.kill(2).await;
    let written = producer.send(NewRecord::new("orders", "one tea")).await?.await?;
    assert_eq!(written.partition, TopicPartition::new("orders", 0));
    producer.close(Duration::from_secs(5)).await;
    assert!(cluster.engine(2).is_none());
    assert_eq!(cluster.engine(1).ok_or("node 1 runs")?.why_lost(), None);
    cluster.stop().await;
    Ok(())
}

#[actix::test]
async fn a_partition_as_a_stream() -> Outcome {
    let engine = Engine::ephemeral().without_listener().start().await?;
    assert_eq!(engine.metrics_address(), None);
    let partition = engine.topic("orders").partition(0);
    partition.append(ottla::Batch::value("one espresso")).await?;
    let record = partition.stream(Offset::ZERO).next().await.ok_or("the stream has ended")??;
    assert_eq!(record.value.as_deref(), Some(&b"one espresso"[..]));
    engine.stop().await;
    Ok(())
}
