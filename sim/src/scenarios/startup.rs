//! Nodes that have trouble rejoining their cluster.

use std::path::Path;
use std::time::Duration;

use futures_util::future::try_join;
use ottla_client::NewRecord;
use ottla_client::admin::{ConfigChange, NewTopic, ResourceKind};
use ottla_config::UNCLEAN_ELECTION;
use ottla_runtime::timeout;
use ottla_wire::base::{BrokerId, TopicPartition};
use tokio::time::{Instant, sleep};

use super::driver::{Driver, MOMENT, TIMEOUT, text, until};
use super::{Scenario, Step, require};
use crate::Fault;
use crate::check::losses::Loss;
use crate::check::observer::TopicState;
use crate::clients::ensure_topics;
use crate::disk::{ROOT, SimDisk};
use crate::links::LinkQuality;
use crate::machine::{Machine, Shutdown};
use crate::net::HostId;
use crate::topology::DUPLICATE;

/// The leader of the quorum, and then the other voters.
async fn voters(driver: &Driver<'_>) -> Step<[HostId; 3]> {
    let quorum = driver.cluster.admin()?.describe_quorum().await.map_err(text)?;
    let leader = quorum.topics[0].partitions[0].leader_id.0;
    let mut voters: [HostId; 3] = driver.env.topology.voters[..].try_into().map_err(text)?;
    voters.sort_by_key(|id| i32::from(*id) != leader);
    Ok(voters)
}

async fn reassign(driver: &Driver<'_>, target: Option<&[HostId]>) -> Step {
    let target = target.map(|target| target.iter().copied().map(i32::from).collect());
    let targets = [(driver.partition.clone(), target)].into();
    for (_, result) in driver.cluster.admin()?.reassign(&targets, false).await.map_err(text)? {
        result.map_err(text)?;
    }
    sleep(MOMENT * 3).await;
    Ok(())
}

/// A replica is added, removed and added again while its broker receives metadata but cannot
/// register, because the names of the other nodes do not resolve. Nor can it learn whether that
/// metadata is current, so it must not act on it.
pub(crate) fn reassignments_before_registration() -> Scenario {
    Scenario::new(3, async |driver| {
        driver.write().await?;
        let all @ [one, other, starting] = voters(driver).await?;
        let logs = || driver.disk(starting).log_dirs(&driver.partition).collect::<Vec<_>>();
        reassign(driver, Some(&[one, other])).await?;
        until("the replica is deleted", || logs().is_empty()).await?;
        driver.fence(starting, Shutdown::Clean).await?;
        let publish = |at| [one, other].map(|id| driver.env.net.names.publish(id, at));
        publish(None);
        let reassignments = async {
            reassign(driver, Some(&all)).await?;
            sleep(MOMENT * 3).await;
            assert!(logs().is_empty(), "a log is created before the metadata is current");
            reassign(driver, None).await?;
            reassign(driver, Some(&all)).await?;
            require("the broker has not registered", !driver.is_alive(starting))?;
            publish(Some(Instant::now()));
            until("the replica has a log", || !logs().is_empty()).await?;
            Ok(logs())
        };
        let ((), first) = try_join(driver.boot(&[starting]), reassignments).await?;
        sleep(MOMENT * 3).await;
        assert_eq!(logs(), first);
        Ok(())
    })
    .configured_for(Fault::SwappedNames)
}

/// A broker is fenced after it has registered, and learns of it before its start is complete.
pub(crate) fn fencing_during_start() -> Scenario {
    Scenario::new(3, async |driver| {
        let [.., node] = voters(driver).await?;
        driver.fence(node, Shutdown::Clean).await?;
        let clock = driver.cluster.hold(node).await.clock.clone();
        // the start ends with writes to the log directories
        driver.env.world.slow_work(&clock, 20);
        let pause = async {
            until("the broker has registered", || driver.is_alive(node)).await?;
            until("the broker is fenced", || {
                driver.env.world.pause(&clock, MOMENT * 5);
                !driver.is_alive(node)
            })
            .await
        };
        try_join(driver.boot(&[node]), pause).await?;
        driver.env.world.slow_work(&clock, 1);
        let image = driver.env.observer.borrow().running[&node].image.load_full();
        require("the start ends fenced", !image.is_alive(BrokerId(node.into())))
    })
}

/// All log directories of a node are emptied, and it keeps only its metadata directory.
pub(crate) fn only_metadata_left() -> Scenario {
    Scenario::new(3, async |driver| {
        driver.write().await?;
        driver.shut_down(1, Shutdown::Clean).await;
        let empty = SimDisk::new(driver.env.trace.clone());
        driver.cluster.hold(1).await.change_files(Loss::Files, |disk| {
            let mut dirs = disk.subdirs(Path::new(ROOT));
            dirs.retain(|dir| !disk.has_metadata(dir));
            assert_eq!(dirs.len(), 2);
            dirs.iter().try_for_each(|dir| disk.replace_dir(dir, &empty))
        })?;
        driver.boot(&[1]).await
    })
    .configured_for(Fault::MetadataDir)
}

/// A node loses its metadata log, and copies the history of a topic that was deleted and created
/// again. It has the only replica of that topic. Thousands of swarm seeds do not reach this.
pub(crate) fn lost_history_of_a_recreated_topic() -> Scenario {
    const NAME: &str = "recreated";
    /// More entries than the leader of the quorum sends in one request.
    const CHANGES: u32 = 350;
    Scenario::new(3, async |driver| {
        let ([.., node], admin) = (voters(driver).await?, driver.cluster.admin()?);
        let assignments = vec![vec![node.into()]];
        let new = [NewTopic { assignments, ..NewTopic::new(NAME, 1) }];
        ensure_topics(&admin, &new).await?;
        for number in 0..CHANGES {
            driver.configure(NAME, "index.interval.bytes", &number.to_string()).await?;
        }
        admin.delete_topics(&[NAME]).await.map_err(text)?;
        ensure_topics(&admin, &new).await?;
        driver.configure(NAME, "min.insync.replicas", "1").await?;
        driver.produce(NewRecord::new(NAME, "only copy")).await?;

        require("all nodes vote", driver.cluster.can_lose_metadata(node).await?)?;
        driver.fence(node, Shutdown::Clean).await?;
        driver.cluster.hold(node).await.remove_metadata_log().map_err(text)?;
        // the node has time to act between two requests
        driver.env.net.links.set_quality(LinkQuality { slow: None, distant: Some(node) });
        driver.boot(&[node]).await?;
        driver.env.net.links.set_quality(LinkQuality::default());
        let partition = TopicPartition::new(NAME, 0);
        until("the node leads", || driver.leader(&partition) == Some(node)).await?;
        if !driver.has_batch(node, &partition, 0) {
            return Err(format!("the record of {partition} is lost").into());
        }
        Ok(())
    })
}

/// While a voter is paused, a second process registers under its id and is killed again.
pub(crate) fn replaced_voter() -> Scenario {
    Scenario::new(3, async |driver| {
        let [.., node] = voters(driver).await?;
        require("all nodes vote", driver.cluster.can_lose_metadata(node).await?)?;
        let original = driver.cluster.hold(node).await;
        driver.env.disturb();
        let resumed = Instant::now() + TIMEOUT / 2;
        original.pause(TIMEOUT / 2);
        until("the voter is fenced", || !driver.is_alive(node)).await?;
        // otherwise the duplicate waits for a response from the original
        driver.env.net.names.publish(node, None);
        let mut duplicate = Machine::new(DUPLICATE, node, &driver.cluster.env);
        let has_started = duplicate.try_start().await?.is_ok();
        sleep(Duration::from_secs(1)).await;
        duplicate.discard().await;
        driver.env.net.names.publish(node, Some(Instant::now()));
        require("the duplicate replaces the voter", has_started && Instant::now() < resumed)?;
        let incarnation = driver.env.observer.borrow().running[&node].incarnation_id;
        until("the voter exits, or takes its id back", || {
            let image = driver.image();
            let registered = image.broker(BrokerId(node.into())).map(|it| it.incarnation_id);
            original.has_failed() || registered == Some(incarnation)
        })
        .await
    })
    // with a voter list, the leader would never look for the voter at another address
    .configured_for(Fault::BootstrapServers)
    .configured_for(Fault::SwappedNames)
}

/// A second process starts with the id of the active controller, and knows only bootstrap servers.
pub(crate) fn duplicate_of_the_leader() -> Scenario {
    Scenario::new(3, async |driver| {
        let [leader, ..] = voters(driver).await?;
        let mut duplicate = Machine::new(DUPLICATE, leader, &driver.cluster.env);
        let started = timeout(TIMEOUT, duplicate.try_start()).await.transpose()?;
        duplicate.discard().await;
        require("the duplicate is refused", matches!(started, Some(Err(_))))?;
        require("the leader stays", voters(driver).await?[0] == leader)
    })
    .configured_for(Fault::BootstrapServers)
}

/// All voters restart: one from a backup, one with a short log, and last the one with a whole log.
pub(crate) fn election_with_restored_voter() -> Scenario {
    Scenario::new(3, async |driver| {
        let [complete, laggard, restored] = voters(driver).await?;
        let backup = driver.disk(restored).backup();
        driver.fence(laggard, Shutdown::Kill).await?;
        let mut topic = NewTopic::new("missed", 1);
        topic.replication_factor = 2;
        driver.cluster.admin()?.create_topics(&[topic], false).await.map_err(text)?;
        require("the laggard misses a topic", driver.image().topic("missed").is_some())?;
        driver.env.observer.borrow_mut().topics.insert("missed".to_owned(), TopicState::Created);
        driver.shut_down(complete, Shutdown::Kill).await;
        driver.shut_down(restored, Shutdown::Kill).await;
        driver.restore(restored, &backup).await?;
        let late_start = async {
            sleep(Duration::from_secs(2)).await;
            driver.boot(&[complete]).await
        };
        try_join(driver.boot(&[laggard, restored]), late_start).await.map(drop)
    })
}

/// The active controller decides on an unclean election when it has just lost its majority, and
/// dies. The election is committed while the controllers start again.
pub(crate) fn unclean_election_without_a_majority() -> Scenario {
    Scenario::new(3, async |driver| {
        driver.write().await?;
        let enable = [ConfigChange::Set(UNCLEAN_ELECTION.to_owned(), "true".to_owned())];
        let (admin, topic) = (driver.cluster.admin()?, &driver.partition.topic);
        let altered = admin.alter_configs(ResourceKind::Topic, topic, &enable).await;
        altered.map_err(text)?.map_err(text)?;
        let [leader, follower, laggard] = driver.replicas(&driver.partition);
        driver.fence(laggard, Shutdown::Clean).await?;
        driver.fence(follower, Shutdown::Clean).await?;
        driver.block(laggard, &[leader], TIMEOUT);
        driver.boot(&[laggard]).await?;

        let [active, second, third] = voters(driver).await?;
        let metadata = TopicPartition::new("__cluster_metadata", 0);
        let entries = || driver.disk(active).batches(&metadata).len();
        let committed = entries();
        let unclean_elections = || driver.env.observer.borrow_mut().unclean_elections();
        for node in [second, third, leader] {
            driver.shut_down(node, Shutdown::Kill).await;
        }
        until("the election is proposed", || entries() > committed).await?;
        driver.shut_down(active, Shutdown::Kill).await;
        require("no election is committed yet", unclean_elections() == 0)?;

        driver.boot(&[active, second]).await?;
        until("the laggard leads", || driver.leader(&driver.partition) == Some(laggard)).await?;
        until("the election is reported", || unclean_elections() > 0).await?;
        driver.block(laggard, &[leader], Duration::ZERO);
        driver.boot(&[third, leader, follower]).await
    })
    .with_separate_quorum()
}
