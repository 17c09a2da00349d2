//! Replicas whose segments were cut while their broker was down.

use std::fs::{self, OpenOptions};
use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use ottla_integration::raw::{RawClient, batch};
use ottla_integration::wait_for;

use crate::monitoring::{Observed, monitored};
use crate::repair::{DAMAGED, contents, first_segment, segments, with_topic};
use crate::replication::reassign;

const LIMIT: Duration = Duration::from_secs(60);

/// Shortens a segment to the length that `keep` gives for its present one.
fn cut(segment: &Path, keep: impl FnOnce(u64) -> u64) {
    let file = OpenOptions::new().write(true).open(segment).expect("a segment");
    file.set_len(keep(file.metadata().expect("a length").len())).expect("cut");
}

/// Writes a batch to a partition of `t` that broker 1 leads.
fn write(cluster: &mut Observed, partition: i32, value_bytes: usize) {
    let mut client = RawClient::connect(cluster.nodes.node(1).port()).expect("it listens");
    let records = batch(None, &[vec![b'v'; value_bytes].into(), "last".into()]);
    wait_for("an acknowledgement", LIMIT, || {
        client.send_batch("t", partition, -1, records.clone()).expect("sent");
        (client.produced().expect("a response").error == 0).then_some(())
    });
}

/// Cuts each of `partitions` logs of broker 3 once per seed, after a clean stop or a kill in turn.
fn cut_replicas_heal(partitions: i32, seeds: u64) {
    let mut cluster = Observed::start_with(3, &monitored().set("ottla.scrub.interval.ms", 0));
    let replicas = vec!["1:2:3"; partitions as usize].join(",");
    let create = format!("topics create t --replica-assignment {replicas}");
    cluster.succeed(&format!("{create} --config segment.bytes=1048576"), "");
    for seed in 0..seeds {
        let mut rng = Rng::with_seed(seed);
        cluster.nodes.wait_for_isr("t", 3);
        for partition in 0..partitions {
            // Every other partition has several segments.
            let sizes = if seed == 0 && partition % 2 == 0 { 400_000..600_000 } else { 0..100 };
            (0..3).for_each(|_| write(&mut cluster, partition, rng.usize(sizes.clone())));
        }
        match seed % 2 {
            0 => cluster.nodes.node(3).stop(),
            _ => cluster.nodes.node(3).kill(),
        }
        for partition in 0..partitions {
            let segment = rng.choice(segments(&mut cluster, 3, partition)).expect("a segment");
            cut(&segment, |length| rng.u64(..length.max(1)));
            if rng.bool() {
                write(&mut cluster, partition, 10);
            }
        }
        cluster.nodes.start_again(&[3]);
        for partition in 0..partitions {
            let whole = contents(&segments(&mut cluster, 1, partition));
            wait_for(&format!("t-{partition} to be whole with seed {seed}"), LIMIT, || {
                (contents(&segments(&mut cluster, 3, partition)) == whole).then_some(())
            });
        }
        cluster.wait_for_metric(DAMAGED, 0.0);
    }
}

#[test]
#[ignore = "gate"]
fn one_of_three_replicas_is_cut_anywhere_and_heals() {
    cut_replicas_heal(8, 2);
}

#[test]
#[ignore = "full"]
fn one_of_three_replicas_is_cut_again_and_again_and_heals() {
    cut_replicas_heal(30, 10);
}

#[test]
#[ignore = "gate"]
fn a_reassignment_to_a_damaged_replica_waits_for_its_repair() {
    let mut cluster = with_topic(3);
    reassign(&mut cluster.nodes, "t", "1,3");
    cluster.succeed("configs --alter --topic t --add-config segment.bytes=1048576", "");
    (0..3).for_each(|_| write(&mut cluster, 0, 600_000));
    let whole = contents(&segments(&mut cluster, 1, 0));
    cluster.nodes.node(1).stop();
    cut(&first_segment(&mut cluster, 1), |length| length / 2);
    cluster.nodes.node(3).stop();
    cluster.nodes.start_again(&[1]);
    reassign(&mut cluster.nodes, "t", "1");
    wait_for("the reason", LIMIT, || {
        cluster.run("doctor").out.contains("broker 3 may have the records").then_some(())
    });

    let obstacle = first_segment(&mut cluster, 1).with_extension("log.cleaned");
    fs::create_dir(&obstacle).expect("a directory");
    cluster.nodes.start_again(&[3]);
    cluster.nodes.wait_for_isr("t", 2);
    assert!(cluster.succeed("reassign-partitions --list", "").contains("t-0"));
    fs::remove_dir(&obstacle).expect("removed");
    wait_for("the reassignment", LIMIT, || {
        (!cluster.succeed("reassign-partitions --list", "").contains("t-0")).then_some(())
    });
    assert!(contents(&segments(&mut cluster, 1, 0)) == whole, "records are lost");
}

#[test]
#[ignore = "gate"]
fn followers_pass_a_range_that_was_cut_from_all_replicas() {
    let mut cluster = with_topic(3);
    (0..2).for_each(|_| write(&mut cluster, 0, 10));
    for id in [3, 2, 1] {
        cluster.nodes.node(id).stop();
        cut(&first_segment(&mut cluster, id), |length| length - 7);
    }
    cluster.nodes.start_again(&[1, 2, 3]);
    cluster.succeed("configs --alter --topic t --add-config min.insync.replicas=3", "");
    cluster.nodes.wait_for_isr("t", 3);
    cluster.succeed("produce t", "later\n");
    assert_eq!(cluster.succeed("cat -C -t t -o 4 -e -q", ""), "later\n");
    assert!(cluster.run("doctor").out.contains("no other replica has them"));
}

#[test]
#[ignore = "gate"]
fn doctor_names_whole_batches_that_were_cut_from_all_replicas() {
    let mut cluster = with_topic(3);
    (0..2).for_each(|_| write(&mut cluster, 0, 10));
    for id in [3, 2, 1] {
        cluster.nodes.node(id).stop();
        cut(&first_segment(&mut cluster, id), |length| length / 2);
    }
    cluster.nodes.start_again(&[1, 2, 3]);
    wait_for("the report", LIMIT, || cluster.run("doctor").out.find("offsets 2 to 3 were lost"));
}
