//! Directed tests: situations that are set up step by step instead of drawn from a seed.

use std::path::Path;

use futures_util::future::{join, join_all, try_join_all};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_client::Connection;
use ottla_client::admin::NewTopic;
use ottla_log::storage::crash::Survival;
use ottla_wire::base::{Offset, TopicPartition};
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::check::{availability, recovery};
use crate::machine::Shutdown;
use crate::net::{CLIENTS, HostId};
use crate::plan::ALL_MACHINES;
use crate::topology::{CLIENT_PORT, SPARE};

const LIMIT: Duration = Duration::from_secs(10);

/// Runs `test` on three started nodes that are configured for `fault` on `machine`.
fn with_cluster(
    fault: Fault,
    machine: u8,
    test: impl AsyncFnOnce(&Cluster) -> Result<(), String> + Send + 'static,
) {
    let result = on_simulation_thread(1, async move || {
        let options = Options { machines: 3, ..tests::options(&[], &[Workload::Records]) };
        let cluster = Cluster::new(1, &options, &[Event { at: Duration::ZERO, fault, machine }]);
        cluster.start().await?;
        let result = test(&cluster).await;
        cluster.kill().await;
        result
    });
    assert_eq!(result, Ok(Ok(())));
}

#[test]
#[ignore = "gate"]
fn three_nodes_serve_and_fail_over_at_300_ms_of_round_trip() {
    with_cluster(Fault::DistantLink, ALL_MACHINES, async |cluster| {
        cluster.clients.create_topics().await?;
        cluster.clients.write_to_all().await?;
        // each node fails once, so the quorum leader is among them
        for (id, how) in [(1, Shutdown::Kill), (2, Shutdown::Power), (3, Shutdown::Kill)] {
            let mut machine = cluster.hold(id).await;
            machine.shut_down(how).await;
            let failed = Instant::now();
            cluster.clients.write_to_all().await?;
            // this includes the client's timeout for connecting to a machine without power
            assert!(failed.elapsed() < Duration::from_secs(20), "{:?}", failed.elapsed());
            machine.boot().await?;
            wait_for_recovery(cluster).await?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "gate"]
fn an_admin_client_finds_the_controller_again_after_its_broker_has_died() {
    with_cluster(Fault::Kill, ALL_MACHINES, async |cluster| {
        let admin = cluster.admin()?;
        let create = async |name: String| {
            let mut topic = NewTopic::new(&name, 1);
            topic.replication_factor = 1;
            let results = admin.create_topics(&[topic], false).await;
            assert!(matches!(results.as_deref(), Ok([(_, Ok(()))])), "{name}: {results:?}");
        };
        create("first".to_owned()).await;
        for id in cluster.members() {
            let mut machine = cluster.hold(id).await;
            machine.shut_down(Shutdown::Kill).await;
            sleep(Duration::from_secs(3)).await;
            create(format!("without{id}")).await;
            machine.boot().await?;
        }
        Ok(())
    });
}

#[test]
fn a_kill_just_after_a_power_loss_is_not_taken_for_another() {
    let result = on_simulation_thread(1, async || {
        let cluster = Cluster::new(1, &tests::options(&[], &[Workload::Transactions]), &[]);
        cluster.start().await?;
        cluster.clients.create_topics().await?;
        cluster.clients.commit_with_each_id().await?;
        let restart = async |how| {
            let mut machine = cluster.hold(1).await;
            machine.shut_down(how).await;
            machine.boot().await
        };
        restart(Shutdown::Power).await?;
        let first_id = availability::current_image(&cluster).min_unrotated_producer_id();
        assert!(first_id.0 > 0, "the power loss rotates the producer ids");
        restart(Shutdown::Kill).await?;
        let result = availability::check_producer_ids(&cluster, first_id);
        cluster.kill().await;
        result
    });
    assert_eq!(result, Ok(Ok(())));
}

async fn wait_for_recovery(cluster: &Cluster) -> Result<(), String> {
    tokio::select! {
        biased;
        Err(error) = check::observer::watch(&cluster.env) => Err(error),
        result = recovery::wait(cluster) => result,
    }
}

#[test]
#[ignore = "gate"]
fn a_broker_joins_a_cluster_with_large_metadata_over_10_mbit() {
    // Long settings make 4 MB of metadata, more than 10,000 partitions have, at a small part of
    // their cost.
    const TOPICS: usize = 130;
    let value = vec!["1000000000:1000000000"; 1_400].join(",");
    with_cluster(Fault::SlowLink, SPARE, async move |cluster| {
        let admin = cluster.admin()?;
        for number in 0..TOPICS {
            let mut topic = NewTopic::new(&format!("large{number}"), 1);
            topic.replication_factor = 1;
            topic.configs.insert("leader.replication.throttled.replicas".to_owned(), value.clone());
            let results = admin.create_topics(&[topic], false).await;
            assert!(matches!(results.as_deref(), Ok([(_, Ok(()))])), "{results:?}");
        }
        let begun = Instant::now();
        cluster.hold(SPARE).await.start().await?;
        let took = begun.elapsed();
        assert!(took > Duration::from_secs(3) && took < Duration::from_secs(15), "{took:?}");
        sleep(Duration::from_secs(3)).await;
        let mut observer = cluster.env.observer.borrow_mut();
        observer.refresh();
        assert_eq!(observer.running[&SPARE].image.load().topic_count(), TOPICS);
        assert!(observer.live().contains(&SPARE));
        Ok(())
    });
}

#[test]
fn writes_resume_at_once_after_every_replica_has_lost_its_tail() {
    with_cluster(Fault::PowerAll, ALL_MACHINES, async |cluster| {
        cluster.clients.create_topics().await?;
        // a power loss may spare all unsynced records of a replica
        for _ in 0..8 {
            for _ in 0..5 {
                cluster.clients.write_to_all().await?;
            }
            // once the high watermarks are checkpointed, recovery skips the lost offsets
            sleep(Duration::from_secs(6)).await;
            let mut machines = cluster.hold_all(&cluster.members()).await;
            join_all(machines.iter_mut().map(|machine| machine.shut_down(Shutdown::Power))).await;
            try_join_all(machines.iter_mut().map(|machine| machine.boot())).await?;
            let begun = Instant::now();
            cluster.clients.write_to_all().await?;
            assert!(begun.elapsed() < Duration::from_secs(3), "{:?}", begun.elapsed());
            let disk = machines[0].disk();
            // each batch has one offset
            let has_gap =
                |it: &TopicPartition| disk.batches(it).into_keys().zip(0..).any(|(a, b)| a != b);
            if topics::partitions().iter().any(has_gap) {
                return Ok(());
            }
        }
        Err("no offsets were skipped".to_owned())
    });
}

#[test]
#[ignore = "gate"]
fn a_repair_that_cannot_fill_a_gap_leaves_all_other_records_readable() {
    with_cluster(Fault::LoseSegments, ALL_MACHINES, async |cluster| {
        cluster.clients.create_topics().await?;
        let partition = TopicPartition::new(topics::TOPIC, 0);
        let mut machines = cluster.hold_all(&cluster.members()).await;
        while machines.iter().any(|it| it.disk().segment_files(&partition).len() < 3) {
            cluster.clients.write_to_all().await?;
        }
        let mut expected = cluster.clients.read_all().await?.remove(&0).expect("a log");
        join_all(machines.iter_mut().map(|machine| machine.shut_down(Shutdown::Clean))).await;
        // no replica keeps the first segment, and only one the second
        let first_kept = machines[0].disk().segment_files(&partition)[1].base;
        expected.retain(|(offset, _)| *offset >= first_kept);
        for (machine, count) in machines.iter_mut().zip([1, 2, 2]) {
            machine.change_files(check::losses::Loss::Files, |disk| {
                let lost = &disk.segment_files(&partition)[..count];
                lost.iter().try_for_each(|file| disk.take(&file.path).map(drop))
            })?;
        }
        try_join_all(machines.iter_mut().map(|machine| machine.boot())).await?;
        // each node stops once, so a repaired replica gets to lead
        for machine in &mut machines {
            // after each start, a broker must hear from both others that they lack the gap too
            sleep(Duration::from_secs(15)).await;
            machine.shut_down(Shutdown::Clean).await;
            let logs = timeout(3 * LIMIT, cluster.clients.read_all()).await;
            assert_eq!(logs.map_err(|_| "the consumer is stuck")??[&0], expected);
            machine.boot().await?;
        }
        Ok(())
    });
}

#[test]
fn a_new_metadata_directory_survives_a_power_loss() {
    with_cluster(Fault::MetadataDir, ALL_MACHINES, async |cluster| {
        let mut machine = cluster.hold(1).await;
        machine.kill().await;
        let synced = machine.disk().restart(Survival::Synced);
        assert!(synced.has_metadata(&Path::new(disk::ROOT).join("metadata")));
        Ok(())
    });
}

#[test]
#[ignore = "gate"]
fn nodes_that_crashed_in_their_first_metadata_write_form_a_cluster() {
    let result = on_simulation_thread(1, async || {
        let options = Options { machines: 3, ..tests::options(&[], &[Workload::Records]) };
        let cluster = Cluster::new(1, &options, &[]);
        let log = Path::new(disk::ROOT).join("a/__cluster_metadata-0");
        for disk in cluster.env.observer.borrow().disks.values() {
            ottla_log::storage::Disk::create_dir_all(disk, &log).expect("a directory");
            disk.restore(&log.join(format!("{:020}.log", 0)), &[]).expect("a segment");
        }
        // each node draws a cluster id of its own before it hears of the others
        let heard = Instant::now() + Duration::from_secs(20);
        for (from, to) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
            cluster.env.net.links.block(from, to, heard);
        }
        let result = cluster.start().await;
        cluster.kill().await;
        result
    });
    assert_eq!(result, Ok(Ok(())));
}

pub(crate) async fn connect(cluster: &Cluster, id: HostId) -> Connection {
    let (net, host) = (cluster.env.net.at(CLIENTS), names::address(id).to_string());
    Connection::connect(&net, &host, CLIENT_PORT, "test", LIMIT).await.expect("it listens")
}

/// Commits an offset for the first partition, at whichever of `brokers` accepts it.
pub(crate) async fn commit(
    cluster: &Cluster,
    brokers: &[HostId],
    group: &'static str,
    offset: i64,
) -> HostId {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(StrBytes::from(topics::TOPIC).into())
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(StrBytes::from(group).into())
        .with_topics(vec![topic]);
    for id in brokers.iter().cycle().take(200) {
        let response = connect(cluster, *id).await.call(8, &request, LIMIT).await;
        if response.expect("a response").topics[0].partitions[0].error_code == 0 {
            return *id;
        }
    }
    panic!("no coordinator among {brokers:?}");
}

pub(crate) fn stable_read(group: &'static str) -> OffsetFetchRequest {
    OffsetFetchRequest::default()
        .with_group_id(StrBytes::from(group).into())
        .with_topics(None)
        .with_require_stable(true)
}

/// Commits an offset for a group whose coordinator is not the active controller, which is never
/// behind. Returns the group, its coordinator and the controller.
async fn coordinator_and_controller(
    cluster: &Cluster,
) -> Result<(&'static str, HostId, HostId), String> {
    cluster.clients.create_topics().await?;
    let (admin, all) = (cluster.admin()?, cluster.members());
    let offsets = [(TopicPartition::new(topics::TOPIC, 0), Offset(0))].into();
    admin.alter_group_offsets("a", &offsets).await.expect("the offsets topic is created");
    sleep(Duration::from_secs(1)).await;
    let quorum = admin.describe_quorum().await.expect("a quorum");
    let leader = quorum.topics[0].partitions[0].leader_id.0;
    let controller = *all.iter().find(|id| i32::from(**id) == leader).expect("a member");
    // The two groups have different coordinators.
    let (group, coordinator) = match commit(cluster, &all, "a", 1).await {
        id if id == controller => ("b", commit(cluster, &all, "b", 1).await),
        id => ("a", id),
    };
    assert_ne!(coordinator, controller);
    Ok((group, coordinator, controller))
}

/// librdkafka does not repeat an OffsetFetch after `NOT_COORDINATOR`.
#[test]
#[ignore = "gate"]
fn an_offset_fetch_outlasts_the_election_of_a_controller() {
    for how in [Shutdown::Kill, Shutdown::Power] {
        with_cluster(Fault::Kill, ALL_MACHINES, async move |cluster| {
            let (group, coordinator, controller) = coordinator_and_controller(cluster).await?;
            cluster.hold(controller).await.shut_down(how).await;
            let reads = (0..20).map(async |step| {
                sleep(Duration::from_millis(200) * step).await;
                let connection = connect(cluster, coordinator).await;
                let request = stable_read(group).with_require_stable(step % 2 == 0);
                connection.call(7, &request, LIMIT).await.expect("a response").error_code
            });
            let codes = join_all(reads).await;
            let loading = ResponseError::CoordinatorLoadInProgress.code();
            assert!(codes.iter().all(|code| [0, loading].contains(code)), "{codes:?}");
            assert_eq!(codes.last(), Some(&0));
            Ok(())
        });
    }
}

#[test]
#[ignore = "gate"]
fn a_replaced_coordinator_returns_no_outdated_stable_offset() {
    with_cluster(Fault::Kill, ALL_MACHINES, async |cluster| {
        let (group, old, _) = coordinator_and_controller(cluster).await?;
        let all = cluster.members();
        let connection = connect(cluster, old).await;
        // The coordinator hands over its partitions, but hears nothing for most of its lease.
        let others: Vec<_> = all.into_iter().filter(|id| *id != old).collect();
        let heard_again = Instant::now() + Duration::from_millis(1_200);
        others.iter().for_each(|id| cluster.env.net.links.block(*id, old, heard_again));
        let read = async {
            commit(cluster, &others, group, 2).await;
            assert!(Instant::now() < heard_again, "the successor took too long");
            connection.call(7, &stable_read(group), LIMIT).await
        };
        let mut machine = cluster.hold(old).await;
        let ((), response) = join(machine.shut_down(Shutdown::Clean), read).await;
        // The broker may close the connection instead, because it stops.
        let is_refused = |code| code == ResponseError::NotCoordinator.code();
        assert!(response.iter().all(|it| is_refused(it.error_code)), "{response:?}");
        Ok(())
    });
}
