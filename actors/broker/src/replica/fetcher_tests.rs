//! Tests that replication survives restarts of the fetcher and of the replica manager, and a change
//! of the number of fetchers.

use std::net::TcpListener;

use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::protocol::StrBytes;
use ottla_log::storage::{AppendOrigin, RealDisk};
use ottla_runtime::ReplyPort;
use ottla_runtime::fault::{self, FaultKind, Moment};
use ottla_wire::base::{Offset, TopicPartition};
use tempfile::TempDir;

use super::*;
use crate::broker::Broker;
use crate::partition::messages::Append;
use crate::partition::testing::{batch, until};
use crate::test_kit::{start_in_cluster, start_in_cluster_on};

/// Creates the last of `topics` with broker 1 as its leader, appends a record to each of them, and
/// waits until the follower has them all.
async fn replicate(leader: &Broker, follower: &Broker, topics: &[&'static str]) {
    let replicas = CreatableReplicaAssignment::default().with_broker_ids(vec![1.into(), 2.into()]);
    let topic = CreatableTopic::default()
        .with_name(StrBytes::from_static_str(topics[topics.len() - 1]).into())
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![replicas]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let created = leader.node().controller.create_topics(request).await.unwrap();
    assert_eq!(created.topics[0].error_code, 0);
    for topic in topics {
        let partition = TopicPartition::new(*topic, 0);
        let (reply, appended) = ReplyPort::oneshot();
        let (records, origin) = (batch(1).into(), AppendOrigin::Client);
        let append = Append {
            records,
            acks: 1,
            timeout_ms: 0,
            origin,
            conditions: Default::default(),
            reply,
        };
        leader.node().partitions.send(&partition, append);
        let end: Offset = appended.await.unwrap().log_end;
        until(async || follower.node().partitions.high_watermark(&partition) == Some(end)).await;
    }
}

#[actix::test]
async fn replication_resumes_after_a_panic_of_the_fetcher_or_the_manager() {
    let dirs = [(); 2].map(|()| TempDir::new().unwrap());
    let controller = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let leader = start_in_cluster("1", &controller, &dirs[0]).await;
    let follower = start_in_cluster("2", &controller, &dirs[1]).await;
    until(async || leader.node().image.load().is_alive(BrokerId(2))).await;
    replicate(&leader, &follower, &["a"]).await;

    let children = follower.node().supervisor.children();
    let actor = |prefix| children.iter().find(|name| name.starts_with(prefix)).unwrap();
    fault::inject(actor("fetcher"), FaultKind::Panic(Moment::Before));
    until(async || !fault::is_armed(actor("fetcher"))).await;
    replicate(&leader, &follower, &["a", "b"]).await;

    fault::inject(actor("replica manager"), FaultKind::Panic(Moment::Before));
    replicate(&leader, &follower, &["a", "b", "c"]).await;
    assert!(!fault::is_armed(actor("replica manager")));
    follower.stop().await;
    leader.stop().await;
}

#[actix::test]
async fn partitions_move_to_more_fetchers_when_more_threads_are_active() {
    const TOPICS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    let dirs = [(); 2].map(|()| TempDir::new().unwrap());
    let controller = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let leader = start_in_cluster("1", &controller, &dirs[0]).await;
    let (disk, cores) = (Arc::new(RealDisk), [("ottla.cores", "4")]);
    let follower = start_in_cluster_on(disk, &cores, "2", &controller, &dirs[1]).await;
    until(async || leader.node().image.load().is_alive(BrokerId(2))).await;
    for count in 1..TOPICS.len() {
        replicate(&leader, &follower, &TOPICS[..count]).await;
    }

    follower.node().cores.pack_down_to(4);
    let children = || follower.node().supervisor.children();
    until(async || children().iter().filter(|name| name.starts_with("fetcher")).count() > 1).await;
    replicate(&leader, &follower, &TOPICS).await;
    follower.stop().await;
    leader.stop().await;
}
