//! Tests of proposals: conflicts, and how a deposed leader learns the outcome of its last one.

use ottla_metadata::{LogEntry, encode_entry};
use ottla_wire::base::LeaderEpoch;
use ottla_wire::base::fields::Writer;

use super::*;

/// Allocates ten blocks of producer ids, each decided on the image of whichever node leads.
async fn take_blocks(wires: Arc<Wires>, id: BrokerId) -> Vec<i64> {
    let mut taken = Vec::new();
    let start = Instant::now();
    while taken.len() < 10 {
        assert!(start.elapsed() < Duration::from_secs(60), "node {id} cannot write");
        let leads = |(id, node): &(&BrokerId, &Arc<RaftConsensus>)| node.leader() == Some(**id);
        let leader = wires.nodes.lock().iter().find(leads).map(|(_, node)| Arc::clone(node));
        let Some(node) = leader else {
            sleep(Duration::from_millis(10)).await;
            continue;
        };
        let image = node.newest();
        let (first, record) = allocate_producer_ids(&image, id);
        if node.propose(image.offset(), vec![record]).await.is_ok() {
            taken.push(first);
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
            all.sort_unstable();
            all.dedup();
            assert_eq!(all.len(), count, "seed {seed}: a block was allocated twice");
        });
    }
}

#[test]
fn a_leader_learns_the_outcome_whenever_it_is_cut_off() {
    let mut outcomes = BTreeSet::new();
    for cut_ms in (5..50).step_by(10) {
        simulate(1, async || {
            let links = Links { delay: Duration::from_millis(10), ..Links::default() };
            let cluster = Cluster::start_on(links, 1_000).await;
            cluster.commit("a").await;
            cluster.same_image().await;
            let [leader, ..] = cluster.roles();
            let node = cluster.running(leader);
            let outage = async {
                sleep(Duration::from_millis(cut_ms)).await;
                *cluster.wires.cut_off.lock() = Some(leader);
                sleep(Duration::from_secs(3)).await;
                *cluster.wires.cut_off.lock() = None;
            };
            let topic = TopicRecord { name: "b".into(), topic_id: new_id() };
            let records = vec![MetadataRecord::Topic(topic)];
            let (result, ()) = tokio::join!(node.propose(node.newest().offset(), records), outage);
            assert!(matches!(result, Ok(_) | Err(ProposeError::Stale)), "{result:?}");
            cluster.commit("c").await;
            let exists = cluster.same_image().await.topic("b").is_some();
            assert_eq!(result.is_ok(), exists, "{cut_ms}");
            outcomes.insert(exists);
        });
    }
    assert_eq!(outcomes.len(), 2, "some proposals are committed, and some are lost");
}

#[test]
fn a_proposal_from_a_follower_is_never_appended_but_a_no_op_of_the_previous_release_is() {
    simulate(1, async || {
        let cluster = Cluster::start(1_000).await;
        cluster.commit("a").await;
        let base = cluster.same_image().await.offset();
        let [leader, follower, _] = cluster.roles().map(|id| cluster.running(id));
        let result = follower.propose(base, vec![setting(1)]).await;
        assert!(matches!(result, Err(ProposeError::Stale)), "{result:?}");
        for (record, is_appended) in [(setting(1), false), (MetadataRecord::NoOp, true)] {
            let mut write = Writer::default();
            write.i8(3);
            write.i64(base.0);
            write.bool(true);
            let entry = LogEntry::Records(vec![record]);
            write.bytes(&encode_entry(&entry, Offset::ZERO, LeaderEpoch(0), 0));
            write.no_tagged();
            leader.handle_request(&write.into_bytes()).await.expect("a response");
            assert_eq!(leader.newest().offset() > base, is_appended);
        }
    });
}
