//! Leaders and coordinators that are replaced at a bad moment.

use std::time::Duration;

use futures_util::future::try_join;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::protocol::StrBytes;
use ottla_client::NewRecord;
use ottla_client::admin::{NewTopic, OffsetSpec};
use ottla_metadata::CONSUMER_OFFSETS;
use ottla_wire::base::Offset;
use tokio::time::{Instant, sleep, timeout};

use super::driver::{Driver, MOMENT, TIMEOUT, text, until};
use super::{Scenario, Step, Stop, require};
use crate::Fault;
use crate::clients::groups::GROUP;
use crate::directed_tests::{commit, connect, stable_read};
use crate::machine::Shutdown;
use crate::net::{CLIENTS, HostId};
use crate::topics::{OFFSETS_PARTITIONS, partitions_of};

/// The leader goes down when all replicas have a record but its producer has no response, so the
/// next leader gets the record again.
pub(crate) fn lost_acknowledgement(brokers: u8, how: Shutdown) -> Scenario {
    Scenario::new(brokers, async move |driver| {
        let offset = driver.write().await? + 1;
        let leader = driver.leader(&driver.partition).expect("a leader");
        driver.block(leader, &[CLIENTS], TIMEOUT);
        let fault = async {
            let is_copied =
                || (1..=brokers).all(|id| driver.has_batch(id, &driver.partition, offset));
            until("all replicas have the record", is_copied).await?;
            driver.shut_down(leader, how).await;
            driver.block(leader, &[CLIENTS], Duration::ZERO);
            driver.boot(&[leader]).await
        };
        try_join(driver.write(), fault).await.map(drop)
    })
}

/// The leader dies with a record that no follower has, and returns when its successor has written.
pub(crate) fn unreplicated_record() -> Scenario {
    Scenario::new(3, async |driver| {
        let offset = driver.write().await? + 1;
        let [leader, followers @ ..] = driver.replicas(&driver.partition);
        driver.block(leader, &followers, MOMENT * 3);
        let fault = async {
            until("the leader has the record", || {
                driver.has_batch(leader, &driver.partition, offset)
            })
            .await?;
            sleep(MOMENT).await;
            driver.shut_down(leader, Shutdown::Kill).await;
            let is_copied =
                followers.iter().any(|id| driver.has_batch(*id, &driver.partition, offset));
            require("no follower has the record", !is_copied)
        };
        try_join(driver.write(), fault).await?;
        driver.write().await?;
        driver.boot(&[leader]).await
    })
}

/// The leader acknowledges a record and dies before its followers learn the high watermark. They
/// cannot reach each other for a while, so theirs stays behind.
pub(crate) fn lagging_high_watermark() -> Scenario {
    const CUT: Duration = Duration::from_secs(3);
    Scenario::new(3, async |driver| {
        let offset = driver.write().await? + 1;
        let [leader, successor, follower] = driver.replicas(&driver.partition);
        // a fetch that waits at the leader gets the record, and the next one is held back
        sleep(MOMENT).await;
        driver.block(follower, &[leader], MOMENT);
        let cut_off_leader = async {
            let has_record = |id| driver.has_batch(id, &driver.partition, offset);
            until("the record is copied", || has_record(successor) && has_record(follower)).await?;
            driver.block(leader, &[successor, follower], CUT);
            Ok(())
        };
        try_join(driver.write(), cut_off_leader).await?;
        list_latest_offset(driver).await?;

        let healed = Instant::now() + CUT;
        driver.block(follower, &[successor], CUT);
        driver.fence(leader, Shutdown::Kill).await?;
        sleep(MOMENT).await;
        // a correct leader names no offset yet
        timeout(MOMENT * 3, list_latest_offset(driver)).await.unwrap_or(Ok(()))?;
        driver.boot(&[leader]).await?;
        require("the followers are still cut off", Instant::now() < healed)
    })
    .with_separate_quorum()
}

async fn list_latest_offset(driver: &Driver<'_>) -> Step {
    let wanted = [(driver.partition.clone(), OffsetSpec::Latest)].into();
    for (at, listed) in driver.cluster.admin()?.offsets(&wanted).await.map_err(text)? {
        if let Ok(Some(latest)) = listed {
            let mut history = driver.env.history.borrow_mut();
            history.check_latest(at.partition, latest.leader_epoch, latest.offset.0);
        }
    }
    Ok(())
}

/// Every fetch of the followers returns records of one partition. They must still learn the high
/// watermark of another, because a successor below the minimum ISR could not raise it.
pub(crate) fn idle_partition_beside_a_busy_one() -> Scenario {
    const NAME: &str = "uneven";
    Scenario::new(3, async |driver| {
        let mut topic = NewTopic::new(NAME, 2);
        topic.assignments = vec![vec![1, 2, 3]; 2];
        driver.cluster.admin()?.create_topics(&[topic], false).await.map_err(text)?;
        let write = |index| {
            driver.produce(NewRecord { partition: Some(index), ..NewRecord::new(NAME, "value") })
        };
        write(1).await?;
        let follower = connect(driver.cluster, 2).await;
        let idle = FetchTopic::default()
            .with_topic(StrBytes::from_static_str(NAME).into())
            .with_partitions(vec![FetchPartition::default()]);
        let request = FetchRequest::default().with_topics(vec![idle]);
        for _ in 0..5 {
            let offset = write(0).await?;
            let deadline = Instant::now() + MOMENT;
            while Instant::now() < deadline {
                write(1).await?;
            }
            let response = follower.call(11, &request, TIMEOUT).await.map_err(text)?;
            let known = response.responses[0].partitions[0].high_watermark;
            if known <= offset {
                return Err(Stop::Violation(format!("a high watermark stays at {known}")));
            }
        }
        Ok(())
    })
    .with_settings(|config| config.retention.is_none() && config.fetchers == 1)
}

/// A group coordinator is cut off from the other nodes, but not from clients, and is replaced.
pub(crate) fn isolated_coordinator() -> Scenario {
    Scenario::new(3, async |driver| {
        let (old, others) = find_coordinator(driver).await?;
        let isolate = |duration| {
            driver.block(old, &others, duration);
            others.iter().for_each(|id| driver.block(*id, &[old], duration));
        };
        isolate(TIMEOUT);
        read_from_replaced_coordinator(driver, old, &others).await?;
        isolate(Duration::ZERO);
        driver.env.net.at(old).reset();
        Ok(())
    })
}

/// The metadata disk of a group coordinator fails, so that it does not learn of its successor.
pub(crate) fn coordinator_with_failed_metadata_disk() -> Scenario {
    Scenario::new(3, async |driver| {
        let (old, others) = find_coordinator(driver).await?;
        // holding the machine keeps its failed broker from being restarted
        let machine = driver.cluster.hold(old).await;
        driver.env.disturb();
        machine.disk().set_broken(Some("metadata"));
        // only the attempt to write metadata matters
        let admin = driver.cluster.admin()?;
        _ = timeout(MOMENT, admin.create_topics(&[NewTopic::new("other", 1)], false)).await;
        until("the broker has failed", || machine.has_failed()).await?;
        read_from_replaced_coordinator(driver, old, &others).await?;
        machine.disk().set_broken(None);
        Ok(())
    })
    .configured_for(Fault::MetadataDir)
}

/// Commits offset 1. Returns the group's coordinator and the other brokers.
async fn find_coordinator(driver: &Driver<'_>) -> Step<(HostId, Vec<HostId>)> {
    // this creates the offsets topic
    let offsets = [(driver.partition.clone(), Offset(0))].into();
    driver.cluster.admin()?.alter_group_offsets(GROUP, &offsets).await.map_err(text)?;
    let mut brokers = driver.cluster.brokers();
    let coordinator = commit(driver.cluster, &brokers, GROUP, 1).await;
    brokers.retain(|id| *id != coordinator);
    Ok((coordinator, brokers))
}

/// Commits offset 2 at the successor of `old`, and checks what `old` says afterwards.
async fn read_from_replaced_coordinator(
    driver: &Driver<'_>,
    old: HostId,
    others: &[HostId],
) -> Step {
    let logs = partitions_of(CONSUMER_OFFSETS, OFFSETS_PARTITIONS);
    until("the coordinator is replaced", || logs.iter().all(|log| driver.leader(log) != Some(old)))
        .await?;
    commit(driver.cluster, others, GROUP, 2).await;
    driver.env.history.borrow_mut().commit(driver.partition.partition, 2);
    let request = stable_read(GROUP).with_require_stable(false);
    let response =
        connect(driver.cluster, old).await.call(7, &request, TIMEOUT).await.map_err(text)?;
    for found in response.topics.iter().flat_map(|topic| &topic.partitions) {
        let mut history = driver.env.history.borrow_mut();
        history.check_committed(found.partition_index, found.committed_offset, 2);
    }
    Ok(())
}
