//! Mirrored topics with repair, reassignment, backup and tiering.

use std::path::Path;
use std::process::Command;

use ottla_integration::{OttlaOptions, OttlaProcess, binary};

use super::{Site, options};
use crate::monitoring::Observed;
use crate::repair::{RECORD, first_segment, flip};
use crate::transactions_exactly_once::wait_slowly;

#[test]
#[ignore = "gate"]
fn a_copy_is_repaired_and_reassigned_while_it_follows() {
    let broker = options().start();
    let source = Site(broker.bootstrap());
    source.feed("produce t", "first\n");
    source.feed("produce t", "second\n");
    let mut cluster = Observed::start_with(3, &options().set("ottla.scrub.interval.ms", 0));
    let copy = Site(cluster.nodes.bootstrap());
    copy.succeed(&format!("mirror create old --from {} --replication-factor 1", source.0));
    copy.wait_for_end("t", 2);
    cluster.nodes.wait_for_isr("t", 1);
    let leader = cluster.nodes.partitions("t")[0].0;
    let others = Vec::from_iter((1..=3).filter(|id| *id != leader));
    let plan = tempfile::NamedTempFile::new().unwrap();
    let moved = serde_json::json!({"topic": "t", "partition": 0, "replicas": others});
    std::fs::write(&plan, format!(r#"{{"version": 1, "partitions": [{moved}]}}"#)).unwrap();
    let reassign =
        format!("reassign-partitions --reassignment-json-file {}", plan.path().display());
    copy.succeed(&format!("{reassign} --execute"));
    copy.wait_for(&format!("{reassign} --verify"), "is complete");
    source.feed("produce t", "third\n");
    copy.wait_for_end("t", 3);

    for (batch, id) in others.into_iter().enumerate() {
        flip(&first_segment(&mut cluster, id), batch, RECORD);
    }
    copy.succeed("scrub");
    source.feed("produce t", "fourth\n");
    copy.wait_for("mirror verify old", "Equal on both sides: 4 records");
    copy.succeed("replica-verification --once --topic t");
}

pub(super) fn with_bucket(bucket: &Path, backs_up: bool) -> OttlaOptions {
    let url = format!("file://{}", bucket.display());
    options().set("ottla.remote.url", url).set("ottla.backup.enable", backs_up)
}

/// Restores the newest point into `data`, and starts the node. Unless it `backs_up`, it is a drill.
pub(super) fn restore(bucket: &Path, data: &Path, backs_up: bool) -> OttlaProcess {
    let options = with_bucket(bucket, backs_up).data_dir(data);
    let url = options.get("ottla.remote.url").expect("a URL");
    let file = tempfile::NamedTempFile::new().expect("a file");
    let data = data.display();
    let settings =
        format!("log.dirs={data}\nottla.remote.url={url}\nottla.backup.enable={backs_up}");
    std::fs::write(&file, settings).expect("a file");
    let mut command = Command::new(binary::ottla());
    let output = command.args(["restore", url]).arg(file.path()).output().expect("the binary runs");
    assert!(output.status.success(), "{output:?}");
    options.start()
}

#[test]
fn a_topic_that_was_deleted_by_mistake_returns_from_a_drill_node() {
    let [bucket, data] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let broker = with_bucket(bucket.path(), true).start();
    let site = Site(broker.bootstrap());
    site.feed("produce orders", "first\nsecond\n");
    site.feed("produce clicks", "first\n");
    let consume = "consume orders --group billing --max-messages";
    assert_eq!(site.succeed(&format!("{consume} 1")), "first\n");
    site.succeed("backup now");
    let restored = restore(bucket.path(), data.path(), false);
    site.succeed("topics delete orders");

    site.succeed(&format!("mirror create old --from {} --topic orders", restored.bootstrap()));
    site.succeed("mirror promote old --timeout 2m");
    site.succeed("mirror delete old");
    site.feed("produce orders", "third\n");
    assert_eq!(site.values("orders"), "first\nsecond\nthird\n");
    assert_eq!(site.succeed(&format!("{consume} 2")), "second\nthird\n");
    site.succeed("backup now");
}

#[test]
fn a_copy_is_tiered_and_follows_again_after_a_restore() {
    let [bucket, data] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let quick = with_bucket(bucket.path(), true)
        .set("ottla.backup.interval.ms", 1000)
        .set("remote.log.manager.task.interval.ms", 500)
        .set("log.retention.check.interval.ms", 500)
        .set("log.initial.task.delay.ms", 0);
    let mut brokers = [options().start(), quick.start()];
    let [source, copy] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    source.feed("produce t", "first\n");
    copy.mirror(&source);
    copy.wait_for_end("t", 1);
    let tiering = "remote.storage.enable=true,local.retention.ms=1,segment.ms=1";
    copy.succeed(&format!("configs --alter --topic t --add-config {tiering}"));
    source.feed("produce t", "second\n");
    let segment = brokers[1].data_dir().join(format!("t-0/{:020}.log", 0));
    wait_slowly("the first segment to be offloaded", || (!segment.exists()).then_some(()));
    source.feed("produce t", "third\n");
    copy.wait_for("mirror verify old", "Equal on both sides: 3 records");
    copy.succeed("backup now");

    brokers[1].kill();
    let node = restore(bucket.path(), data.path(), true);
    let restored = Site(node.bootstrap());
    restored.wait_for("mirror list", "old paused");
    source.feed("produce t", "fourth\n");
    restored.succeed("mirror resume old");
    restored.succeed("mirror promote old --timeout 2m");
    restored.feed("produce t", "moved\n");
    assert_eq!(restored.values("t"), "first\nsecond\nthird\nfourth\nmoved\n");
}
