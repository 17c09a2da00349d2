//! Tests of voters that come back with an empty disk or an older copy of their log.

use super::*;

#[test]
fn a_deposed_leader_and_a_voter_without_its_disk_are_no_majority() {
    assert_deposed_leader_has_no_majority(Quorum::existing);
}

#[test]
fn a_deposed_leader_and_an_emptied_voter_without_a_voter_list_are_no_majority() {
    assert_deposed_leader_has_no_majority(|_, peers| Quorum::existing(Vec::new(), peers));
}

fn assert_deposed_leader_has_no_majority(quorum: fn(Vec<BrokerId>, Arc<dyn Peers>) -> Quorum) {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.commit("first").await;
        let leads = |id: &BrokerId| cluster.node(*id).is_some_and(|it| it.leader() == Some(*id));
        let old = VOTERS.into_iter().find(leads).expect("a leader");
        *cluster.wires.cut_off.lock() = Some(old);
        cluster.commit("kept").await;
        let new = VOTERS.into_iter().filter(leads).find(|id| *id != old).expect("another");
        let emptied = VOTERS.into_iter().find(|id| ![old, new].contains(id)).expect("a third");
        for id in [new, emptied] {
            cluster.kill(id, Survival::Written).await;
        }
        cluster.disks.insert(emptied, CrashDisk::new());
        while cluster.running(old).leader().is_some() {
            sleep(Duration::from_millis(10)).await;
        }
        *cluster.wires.cut_off.lock() = None;
        cluster.open_as(emptied, quorum).await;
        let deposed = cluster.node(old).expect("the node is running");
        assert!(!propose(&deposed, "instead").await);
        let elected = deposed.node.view.metrics(|metrics| metrics.current_leader);
        assert_eq!(elected, Some(node_id(old)), "the deposed leader has not seen the new term");
        cluster.open(new).await;
        cluster.commit("last").await;
        assert!(cluster.same_image().await.topic("kept").is_some());
    });
}

#[test]
fn a_wiped_voter_does_not_vote_until_it_has_joined() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.commit("first").await;
        let leads = |id: &BrokerId| cluster.node(*id).is_some_and(|it| it.leader() == Some(*id));
        let (leader, others): (Vec<_>, Vec<_>) = VOTERS.into_iter().partition(leads);
        let (leader, emptied) = (leader[0], others[0]);
        cluster.kill(emptied, Survival::Written).await;
        cluster.disks.insert(emptied, CrashDisk::new());
        cluster.open_as(emptied, Quorum::existing).await;
        cluster.commit("second").await;
        cluster.same_image().await;
        // After a restart it cannot tell whether it has all that it once acknowledged.
        cluster.kill(leader, Survival::Written).await;
        cluster.kill(emptied, Survival::Written).await;
        cluster.open(emptied).await;
        sleep(Duration::from_secs(10)).await;
        for id in others {
            assert_ne!(cluster.node(id).expect("the node is running").leader(), Some(id));
        }
        cluster.open(leader).await;
        cluster.commit("last").await;
        assert_eq!(cluster.same_image().await.topic_count(), 3);
    });
}

#[test]
fn a_leader_restored_from_a_backup_loses_leadership() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.commit("first").await;
        let leader = cluster.leader().expect("a leader");
        let copy = cluster.disks[&leader].copy(Survival::Written);
        cluster.commit("kept").await;
        cluster.kill(leader, Survival::Written).await;
        cluster.disks.insert(leader, copy);
        cluster.open(leader).await;
        cluster.commit("last").await;
        assert_eq!(cluster.same_image().await.topic_count(), 3);
    });
}

/// Commits "kept" on two voters, stops all three, and rolls the follower back to the `backup` made
/// before. Returns the only voter that has the entry, the restored one and the lagging one.
async fn restore_one_of_two(
    cluster: &mut Cluster,
    backup: impl Fn(&CrashDisk) -> CrashDisk,
) -> [BrokerId; 3] {
    cluster.commit("first").await;
    cluster.same_image().await;
    let [leader, restored, lagging] = cluster.roles();
    cluster.kill(lagging, Survival::Written).await;
    let copy = backup(&cluster.disks[&restored]);
    cluster.commit("kept").await;
    cluster.kill(restored, Survival::Written).await;
    cluster.kill(leader, Survival::Written).await;
    cluster.disks.insert(restored, copy);
    [leader, restored, lagging]
}

#[test]
fn a_voter_whose_id_another_process_has_used_elects_no_lagging_one() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        // The rollback stands for an entry that only the other process has acknowledged.
        let [third, original, lagging] =
            restore_one_of_two(&mut cluster, |disk| disk.copy(Survival::Written)).await;
        cluster.open(original).await;
        sleep(Duration::from_millis(100)).await;
        cluster.node(original).expect("the node is running").on_duplicate();
        cluster.open(lagging).await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(cluster.leader(), None);
        cluster.open(third).await;
        cluster.commit("last").await;
        assert!(cluster.same_image().await.topic("kept").is_some());
    });
}

#[test]
fn a_leader_does_not_take_over_the_term_of_another_process_with_its_id() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.commit("first").await;
        cluster.same_image().await;
        let [leader, ..] = cluster.roles();
        let original = cluster.wires.nodes.lock().remove(&leader).expect("the node is running");
        let is_muted = Arc::clone(&cluster.wires.muted.lock()[&leader]);
        *is_muted.lock() = true;
        let copy = cluster.disks[&leader].copy(Survival::Written);
        cluster.disks.insert(leader, copy);
        cluster.open(leader).await;
        for _election in 0..20 {
            sleep(Duration::from_secs(2)).await;
            let Some(other) = cluster.leader().filter(|id| *id != leader) else { continue };
            cluster.kill(other, Survival::Written).await;
            cluster.open(other).await;
        }
        cluster.commit("kept").await;
        assert_eq!(cluster.leader(), Some(leader), "the other process is elected");
        cluster.same_image().await;
        cluster.kill(leader, Survival::Written).await;
        cluster.wires.nodes.lock().insert(leader, original);
        *is_muted.lock() = false;
        cluster.commit("last").await;
        assert!(cluster.same_image().await.topic("kept").is_some());
    });
}

#[test]
fn a_restored_voter_and_a_lagging_one_wait_for_the_third() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        let [third, restored, lagging] =
            restore_one_of_two(&mut cluster, CrashDisk::copy_files).await;
        cluster.open(lagging).await;
        for _restart in 0..2 {
            cluster.kill(restored, Survival::Written).await;
            cluster.open(restored).await;
            sleep(Duration::from_secs(10)).await;
            assert_eq!(cluster.leader(), None);
        }
        cluster.open(third).await;
        cluster.commit("last").await;
        cluster.same_image().await;
        cluster.commit("after the confirmation").await;
        assert!(cluster.same_image().await.topic("kept").is_some());

        // Once confirmed, it is an ordinary voter: two of three restart and serve.
        for id in VOTERS {
            cluster.kill(id, Survival::Written).await;
        }
        cluster.open(restored).await;
        cluster.open(lagging).await;
        cluster.commit("without the third").await;
    });
}

#[test]
fn deleting_the_checkpoint_of_a_restored_voter_accepts_the_loss() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        let [_, restored, lagging] = restore_one_of_two(&mut cluster, CrashDisk::copy_files).await;
        let file = Path::new("/m/__cluster_metadata-0").join(checkpoint::FILE);
        cluster.disks[&restored].remove_file(&file).unwrap();
        cluster.open(restored).await;
        cluster.open(lagging).await;
        cluster.commit("last").await;
    });
}

#[test]
fn voters_that_were_all_moved_to_new_disks_elect_a_leader() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.commit("first").await;
        cluster.same_image().await;
        for id in VOTERS {
            cluster.kill(id, Survival::Written).await;
            cluster.disks.insert(id, cluster.disks[&id].copy_files());
        }
        for id in VOTERS {
            cluster.open(id).await;
        }
        cluster.commit("last").await;
        assert_eq!(cluster.same_image().await.topic_count(), 2);
    });
}

#[test]
fn a_node_stops_rather_than_truncate_entries_lost_by_an_undetectable_rollback() {
    for rival_entries in [0, 30] {
        simulate(1, async || {
            let mut cluster = Cluster::start(1_000).await;
            let snapshot = |disk: &CrashDisk| disk.copy(Survival::Written);
            let [third, restored, lagging] = restore_one_of_two(&mut cluster, snapshot).await;
            cluster.open(restored).await;
            cluster.open(lagging).await;
            cluster.commit("rival").await;
            for number in 0..rival_entries {
                cluster.commit(&format!("rival{number}")).await;
            }
            cluster.open(third).await;
            let error = cluster.running(third).catch_up().await.expect_err("the node stops");
            assert!(error.to_string().contains("lacks metadata that was committed"), "{error}");

            // Follow the advice of the error.
            for id in VOTERS {
                cluster.kill(id, Survival::Written).await;
            }
            for id in [restored, lagging] {
                cluster.disks.insert(id, cluster.disks[&third].copy_files());
            }
            for id in VOTERS {
                cluster.open(id).await;
            }
            cluster.commit("last").await;
            assert!(cluster.same_image().await.topic("kept").is_some());
        });
    }
}

#[test]
fn a_node_that_stopped_for_lost_entries_follows_once_its_checkpoint_is_deleted() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        let snapshot = |disk: &CrashDisk| disk.copy(Survival::Written);
        let [third, restored, lagging] = restore_one_of_two(&mut cluster, snapshot).await;
        cluster.open(restored).await;
        cluster.open(lagging).await;
        cluster.commit("rival").await;
        for _restart in 0..2 {
            cluster.open(third).await;
            let error = cluster.running(third).catch_up().await.expect_err("the node stops");
            assert!(error.to_string().contains("delete the file ottla.committed"), "{error}");
            cluster.kill(third, Survival::Written).await;
        }
        let file = Path::new("/m/__cluster_metadata-0").join(checkpoint::FILE);
        cluster.disks[&third].remove_file(&file).unwrap();
        cluster.open(third).await;
        assert!(cluster.same_image().await.topic("rival").is_some());
    });
}

#[test]
fn a_node_with_lost_entries_in_its_snapshot_follows_once_its_disk_is_emptied() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.commit("first").await;
        cluster.same_image().await;
        let [third, restored, lagging] = cluster.roles();
        cluster.kill(lagging, Survival::Written).await;
        let copy = cluster.disks[&restored].copy(Survival::Written);
        cluster.commit("lost").await;
        cluster.running(third).node.raft.trigger().snapshot().await.unwrap();
        sleep(Duration::from_secs(1)).await;
        cluster.kill(restored, Survival::Written).await;
        cluster.kill(third, Survival::Written).await;
        cluster.disks.insert(restored, copy);
        cluster.open(restored).await;
        cluster.open(lagging).await;
        cluster.commit("rival").await;
        cluster.open(third).await;
        let error = cluster.running(third).catch_up().await.expect_err("the node stops");
        assert!(error.to_string().contains("with empty log directories"), "{error}");

        cluster.kill(third, Survival::Written).await;
        cluster.disks.insert(third, CrashDisk::new());
        cluster.open_as(third, Quorum::existing).await;
        let image = cluster.same_image().await;
        assert!(image.topic("rival").is_some() && image.topic("lost").is_none());
    });
}

#[test]
fn an_emptied_voter_without_a_voter_list_elects_nobody_before_it_has_caught_up() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.commit("first").await;
        cluster.same_image().await;
        let [leader, emptied, lagging] = cluster.roles();
        cluster.kill(lagging, Survival::Written).await;
        write(&cluster.running(leader), (0..100).map(|_| setting(10_000)).collect()).await;
        cluster.commit("kept").await;
        cluster.kill(emptied, Survival::Written).await;
        cluster.disks.insert(emptied, CrashDisk::new());
        cluster.wires.links.lock().is_narrow = true;
        cluster.open_as(emptied, |_, peers| Quorum::existing(Vec::new(), peers)).await;
        while cluster.running(emptied).leader().is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        cluster.kill(leader, Survival::Written).await;
        cluster.open(lagging).await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(cluster.leader(), None);
        cluster.open(leader).await;
        cluster.commit("last").await;
        assert!(cluster.same_image().await.topic("kept").is_some());
    });
}

#[test]
fn a_moved_voter_does_not_wait_for_a_removed_one_that_the_settings_still_list() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.commit("first").await;
        cluster.same_image().await;
        let [leader, moved, removed] = cluster.roles();
        let change = cluster.running(leader).set_role(removed, crate::QuorumRole::NonMember).await;
        change.expect("a follower is removed");
        cluster.kill(removed, Survival::Written).await;
        cluster.commit("second").await;
        cluster.kill(moved, Survival::Written).await;
        cluster.disks.insert(moved, cluster.disks[&moved].copy_files());
        cluster.open(moved).await;
        cluster.commit("last").await;
    });
}

#[test]
fn an_observer_stops_if_its_only_voter_forms_the_cluster_again() {
    for seed in 0..8 {
        simulate(seed, async || {
            let [voter, observer, _] = VOTERS;
            let disks = [voter, observer].map(|id| (id, CrashDisk::new())).into();
            let mut cluster = Cluster { wires: Arc::default(), disks, entries_per_snapshot: 1_000 };
            cluster.open_as(observer, |_, peers| Quorum::existing(Vec::new(), peers)).await;
            for formation in ["first", "second"] {
                cluster.kill(voter, Survival::Written).await;
                cluster.disks.insert(voter, CrashDisk::new());
                cluster.open_as(voter, |_, peers| Quorum::new(vec![VOTERS[0]], peers)).await;
                cluster.running(voter).leave_first_term().await.unwrap();
                cluster.commit(formation).await;
                cluster.running(voter).members().admit(observer, false);
                sleep(Duration::from_secs(5)).await;
            }
            let error = cluster.running(observer).catch_up().await.expect_err("the node stops");
            assert!(error.to_string().contains("lacks metadata that was committed"), "{error}");
        });
    }
}

#[test]
fn a_leader_that_may_have_been_deposed_does_not_say_what_is_current() {
    let status = |silences: [i64; 3]| {
        let voters = VOTERS.into_iter().zip(silences);
        let voters = voters.map(|(id, silent_ms)| crate::wire::ReplicaProgress {
            id,
            log_end_offset: 9,
            silent_ms,
        });
        QuorumStatus { leader: 1, committed: 4, voters: voters.collect(), ..Default::default() }
    };
    assert_eq!(status([0, 100, -1]).read_index(100), Some(8));
    assert_eq!(status([0, 101, -1]).read_index(100), None);
}

#[test]
fn a_wiped_voter_grants_no_pre_vote_while_it_cannot_ask_a_third_voter() {
    use crate::wire::{Probe, ProbeResponse, Request, Response};
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        let [_, wiped, sender] = restore_one_of_two(&mut cluster, |_| CrashDisk::new()).await;
        cluster.open_as(wiped, |_, peers| Quorum::existing(Vec::new(), peers)).await;
        sleep(Duration::from_secs(3)).await;
        let (three, two) = (Some(VOTERS.to_vec()), Some(vec![wiped, sender]));
        for (voters, is_granted) in [(three, false), (two, true), (None, true)] {
            let probe =
                Probe { sender, last_log_id: None, pre_vote_term: Some(9), voters, address: None };
            let request = Request::Probe(probe).encode(0);
            let response = cluster.running(wiped).handle_request(&request).await.unwrap();
            assert_eq!(ProbeResponse::decode(&response).unwrap().granted, Some(is_granted));
            sleep(Duration::from_secs(3)).await;
        }
    });
}
