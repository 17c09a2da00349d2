//! Tests of proposals from several nodes: conflicts, fairness and what the leader rejects.

use ottla_metadata::{METADATA_LEVEL_FEATURE, RegisterBrokerRecord};

use super::*;

/// Allocates ten blocks of producer ids, each decided on this node's own image.
async fn take_blocks(wires: Arc<Wires>, id: BrokerId) -> Vec<i64> {
    let mut taken = Vec::new();
    let start = Instant::now();
    while taken.len() < 10 {
        assert!(start.elapsed() < Duration::from_secs(60), "node {id} cannot write");
        let node = wires.nodes.lock().get(&id).cloned();
        let Some(node) = node else { return taken };
        let image = node.newest();
        let (first, record) = allocate_producer_ids(&image, id);
        match node.propose(image.offset(), vec![record]).await {
            Ok(_) => taken.push(first),
            Err(ProposeError::Stale | ProposeError::OutcomeUnknown) => {}
            // The node was killed.
            Err(ProposeError::Failed(_)) => return taken,
        }
    }
    taken
}

#[test]
fn concurrent_proposals_see_earlier_writes() {
    for seed in 0..20 {
        simulate(seed, async || {
            let mut cluster = Cluster::start(1_000).await;
            cluster.commit("a").await;
            let ids = VOTERS.map(|id| take_blocks(Arc::clone(&cluster.wires), id));
            let tasks = ids.map(actix_rt::spawn);
            sleep(Duration::from_millis(random() % 60)).await;
            if seed % 2 == 1 {
                let leader = VOTERS
                    .into_iter()
                    .find(|id| cluster.node(*id).is_some_and(|node| node.leader() == Some(*id)));
                cluster.kill(leader.expect("a leader is elected"), Survival::Written).await;
            }
            let mut all = Vec::new();
            for task in tasks {
                all.extend(task.await.expect("the task finishes"));
            }
            let count = all.len();
            assert!(count >= 20, "seed {seed}: {count}");
            all.sort_unstable();
            all.dedup();
            assert_eq!(all.len(), count, "seed {seed}: a block was allocated twice");
        });
    }
}

#[test]
fn a_proposer_learns_the_outcome_whenever_it_or_the_leader_is_cut_off() {
    let mut outcomes = BTreeSet::new();
    for (proposer, cut) in [(0, 0), (1, 0), (1, 1)] {
        for cut_ms in (5..50).step_by(10) {
            simulate(1, async || {
                let links = Links { delay: Duration::from_millis(10), ..Links::default() };
                let cluster = Cluster::start_on(links, 1_000).await;
                cluster.commit("a").await;
                cluster.same_image().await;
                let roles = cluster.roles();
                let node = cluster.running(roles[proposer]);
                let outage = async {
                    sleep(Duration::from_millis(cut_ms)).await;
                    *cluster.wires.cut_off.lock() = Some(roles[cut]);
                    sleep(Duration::from_secs(3)).await;
                    *cluster.wires.cut_off.lock() = None;
                };
                let topic = TopicRecord { name: "b".into(), topic_id: new_id() };
                let records = vec![MetadataRecord::Topic(topic)];
                let (result, ()) =
                    tokio::join!(node.propose(node.newest().offset(), records), outage);
                assert!(matches!(result, Ok(_) | Err(ProposeError::Stale)), "{result:?}");
                cluster.commit("c").await;
                let exists = cluster.same_image().await.topic("b").is_some();
                assert_eq!(result.is_ok(), exists, "{proposer} {cut} {cut_ms}");
                outcomes.insert(exists);
            });
        }
    }
    assert_eq!(outcomes.len(), 2, "some proposals are committed, and some are lost");
}

#[test]
fn a_proposer_that_stays_cut_off_reports_that_the_outcome_is_unknown() {
    simulate(1, async || {
        let cluster = Cluster::start(1_000).await;
        cluster.commit("a").await;
        let base = cluster.same_image().await.offset();
        let follower = cluster.roles()[1];
        *cluster.wires.cut_off.lock() = Some(follower);
        let result = cluster.running(follower).propose(base, vec![setting(1)]).await;
        assert!(matches!(result, Err(ProposeError::OutcomeUnknown)), "{result:?}");
    });
}

#[test]
fn distant_proposers_get_their_turns_while_the_leader_never_stops_writing() {
    for (delay_ms, limit_ms) in [(0, 100), (150, 5_000)] {
        simulate(1, async || {
            let links = Links { delay: Duration::from_millis(delay_ms), ..Links::default() };
            let cluster = Cluster::start_on(links, 1_000).await;
            cluster.commit("a").await;
            cluster.same_image().await;
            let [leader, second, third] = cluster.roles().map(|id| cluster.running(id));
            let busy = actix_rt::spawn(async move {
                loop {
                    write(&leader, vec![MetadataRecord::NoOp]).await;
                }
            });
            let proposers = [second, third].map(|node| {
                actix_rt::spawn(async move {
                    for records in [vec![setting(1)], Vec::new()].into_iter().cycle().take(10) {
                        let took = write(&node, records).await;
                        assert!(took < Duration::from_millis(limit_ms), "{took:?}");
                    }
                })
            });
            for proposer in proposers {
                proposer.await.expect("each proposal is committed in time");
            }
            assert!(!busy.is_finished());
            busy.abort();
        });
    }
}

#[test]
fn a_proposer_that_lost_and_fell_silent_delays_the_others_briefly() {
    simulate(1, async || {
        let cluster = Cluster::start(1_000).await;
        cluster.commit("a").await;
        let stale = cluster.same_image().await.offset();
        cluster.commit("b").await;
        let [leader, follower, _] = cluster.roles().map(|id| cluster.running(id));
        assert!(matches!(
            follower.propose(stale, vec![setting(1)]).await,
            Err(ProposeError::Stale)
        ));
        let took = write(&leader, vec![setting(1)]).await;
        assert!((150..300).contains(&took.as_millis()), "{took:?}");
    });
}

#[test]
fn a_node_that_starts_from_a_snapshot_ending_in_a_leader_change_can_write() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.commit("a").await;
        let offset = cluster.same_image().await.offset();
        let first = cluster.roles()[0];
        cluster.kill(first, Survival::Written).await;
        cluster.open(first).await;
        sleep(Duration::from_secs(1)).await;
        let [leader, restarted, other] = cluster.roles();
        cluster.running(restarted).node.raft.trigger().snapshot().await.unwrap();
        sleep(Duration::from_secs(1)).await;
        cluster.kill(restarted, Survival::Written).await;
        cluster.open(restarted).await;
        sleep(Duration::from_secs(1)).await;
        let node = cluster.running(restarted);
        let base = node.newest().offset();
        assert!(base > offset && cluster.running(leader).newest().offset() == offset);
        assert_eq!(node.propose(base, Vec::new()).await.expect("the base is current").offset, base);

        // The same holds if that node leads.
        *cluster.wires.cut_off.lock() = Some(leader);
        sleep(Duration::from_millis(250)).await;
        node.node.raft.trigger().elect(false).await.unwrap();
        sleep(Duration::from_millis(500)).await;
        assert_eq!(node.leader(), Some(restarted));
        let other = cluster.running(other);
        assert_eq!(other.propose(offset, Vec::new()).await.expect("it is current").offset, offset);
        other.propose(offset, vec![setting(1)]).await.expect("the base is current");
    });
}

#[test]
fn the_leader_rejects_the_registration_of_a_node_below_the_metadata_level() {
    simulate(1, async || {
        let cluster = Cluster::start(1_000).await;
        cluster.commit("a").await;
        let [leader, follower, _] = cluster.roles().map(|id| cluster.running(id));
        let name = METADATA_LEVEL_FEATURE.to_owned();
        let register = |features| {
            let broker_id = BrokerId(7);
            let record = RegisterBrokerRecord { broker_id, features, ..Default::default() };
            vec![MetadataRecord::RegisterBroker(record)]
        };
        write(&leader, register(Vec::new())).await;
        write(&leader, vec![MetadataRecord::FeatureLevel { name: name.clone(), level: 2 }]).await;
        let (base, last) = (cluster.same_image().await.offset(), leader.node.log.last_log_id());
        for features in [Vec::new(), vec![(name.clone(), 1, 1)]] {
            let result = follower.propose(base, register(features)).await;
            assert!(matches!(result, Err(ProposeError::Failed(ConsensusError::Rejected))));
        }
        assert_eq!(leader.node.log.last_log_id(), last, "nothing is written");
        follower.propose(base, register(vec![(name, 1, 2)])).await.expect("it is supported");
    });
}
