//! Tests at 300 ms of round trip and 10 Mbit/s.

use super::*;

const SLOW: Links = Links { delay: Duration::from_millis(150), distant: None, is_narrow: true };

/// Asserts for `seconds` that no node's lease expires and that the leader stays.
async fn assert_stable(cluster: &Cluster, seconds: u64) {
    let leader = cluster.running(cluster.roles()[0]).leader_and_epoch();
    for _ in 0..seconds * 10 {
        sleep(Duration::from_millis(100)).await;
        for node in VOTERS.map(|id| cluster.running(id)) {
            assert_eq!(node.leader_and_epoch(), leader);
            assert!(monotonic_ms() < node.lease_renewed_ms() + 2_000, "the lease has expired");
        }
    }
}

#[test]
fn distant_voters_keep_their_leader_and_replace_a_killed_one() {
    for seed in 0..24 {
        simulate(seed, async || {
            let distant = VOTERS.get(usize::try_from(seed % 4).unwrap()).copied();
            let mut cluster = Cluster::start_on(Links { distant, ..SLOW }, 1_000).await;
            cluster.commit("a").await;
            sleep(Duration::from_millis(3_000 + random() % 300)).await;
            assert_stable(&cluster, 10).await;
            let killed = cluster.roles()[0];
            cluster.kill(killed, Survival::Written).await;
            let start = Instant::now();
            cluster.commit("b").await;
            assert!(start.elapsed() < Duration::from_secs(3), "seed {seed}: {:?}", start.elapsed());
            cluster.open(killed).await;
            assert_eq!(cluster.same_image().await.topic_count(), 2);
        });
    }
}

#[test]
fn an_entry_of_megabytes_is_replicated_without_an_election_or_an_expired_lease() {
    simulate(1, async || {
        let cluster = Cluster::start_on(SLOW, 1_000).await;
        cluster.commit("a").await;
        sleep(Duration::from_secs(3)).await;
        let leader = cluster.running(cluster.roles()[0]);
        let records = (0..400).map(|_| setting(10_000)).collect();
        let writing = actix_rt::spawn(async move { write(&leader, records).await });
        assert_stable(&cluster, 20).await;
        assert!(writing.await.unwrap() > REQUEST_TIMEOUT);
        cluster.same_image().await;
    });
}

#[test]
fn a_node_catches_up_on_megabytes_of_log_or_snapshot() {
    for entries_per_snapshot in [1_000, 50] {
        simulate(1, async || {
            let mut cluster = Cluster::start(entries_per_snapshot).await;
            cluster.commit("a").await;
            cluster.same_image().await;
            let [leader, lagging, _] = cluster.roles();
            cluster.kill(lagging, Survival::Written).await;
            let leader = cluster.running(leader);
            for _ in 0..200 {
                write(&leader, vec![setting(20_000)]).await;
            }
            let (before, start) = (leader.leader_and_epoch(), Instant::now());
            *cluster.wires.links.lock() = Links { distant: Some(lagging), ..SLOW };
            cluster.open(lagging).await;
            cluster.same_image().await;
            assert!(start.elapsed() < Duration::from_secs(20), "{:?}", start.elapsed());
            assert_eq!(leader.leader_and_epoch(), before);
        });
    }
}

#[test]
fn a_node_publishes_no_image_from_before_it_has_caught_up() {
    for loss in ["nothing", "a rollback", "the whole log"] {
        simulate(1, async || {
            let mut cluster = Cluster::start(1_000).await;
            cluster.commit("a").await;
            cluster.same_image().await;
            let [leader, node, _] = cluster.roles();
            let backup = cluster.disks[&node].copy_files();
            cluster.commit("b").await;
            cluster.same_image().await;
            cluster.kill(node, Survival::Written).await;
            // These entries need many requests.
            for _ in 0..100 {
                write(&cluster.running(leader), vec![setting(20_000)]).await;
            }
            cluster.commit("last").await;
            match loss {
                "a rollback" => cluster.disks.insert(node, backup),
                "the whole log" => cluster.disks.insert(node, CrashDisk::new()),
                _ => None,
            };
            *cluster.wires.links.lock() = Links { distant: Some(node), ..SLOW };
            cluster.open_as(node, Quorum::existing).await;
            let first = cluster.running(node).catch_up().await.unwrap();
            assert!(first.topic("last").is_some(), "after {loss}");
        });
    }
}
