//! `create --adopt`: the way back to a former source, and a standby after a rehearsal.

use ottla_integration::tools::Python;
use ottla_integration::{ClientProgram, OttlaProcess};
use serde_json::{Value, json};

use super::storage::{restore, with_bucket};
use super::{Site, options};
use crate::monitoring::Observed;
use crate::transactions_exactly_once::wait_slowly;

fn adopt_command(source: &Site) -> String {
    format!("mirror create old --from {} --adopt", source.0)
}

impl Site {
    /// Returns the report on the first adopted topic.
    #[track_caller]
    fn adopt(&self, source: &Self) -> Value {
        self.json(&format!("{} --yes", adopt_command(source)))["adopted"][0].clone()
    }

    /// Copies `t` up to `end`, and fails over.
    #[track_caller]
    fn fork_from(&self, source: &Self, end: usize) {
        self.mirror(source);
        self.wait_for_end("t", end);
        self.succeed("mirror delete old");
    }

    /// The values that adoptions have saved.
    fn saved(&self) -> String {
        let topics = self.succeed("topics --list");
        let saved = topics.split_whitespace().filter(|it| it.starts_with("diverged."));
        saved.map(|topic| self.values(topic)).collect()
    }

    fn set_offset(&self, group: &str, offset: usize) {
        let target = format!("--group {group} --topic t --to-offset {offset}");
        self.succeed(&format!("consumer-groups --reset-offsets {target} --execute"));
    }
}

fn topic_id(broker: &OttlaProcess) -> String {
    std::fs::read_to_string(broker.data_dir().join("t-0/partition.metadata")).expect("a log")
}

#[test]
fn a_former_source_sets_its_tail_aside_and_follows() {
    let mut brokers = [options().start(), options().start()];
    let [home, standby] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    home.feed("produce t", "a\nb\n");
    standby.fork_from(&home, 2);
    home.feed("produce t", "lost\ntoo\n");
    home.set_offset("moved", 4);
    home.set_offset("stayed", 4);
    standby.feed("produce t", "x\ny\nz\n");
    standby.set_offset("moved", 1);

    home.fail(&adopt_command(&standby), "pass --yes");
    assert_eq!(home.values("t"), "a\nb\nlost\ntoo\n");
    assert_eq!(home.adopt(&standby)["partitions"][0]["only_here"], 2);
    assert_eq!(home.adopt(&standby), Value::Null);
    brokers[0].crash();
    home.succeed("mirror promote old --timeout 2m");
    assert_eq!(home.values("t"), "a\nb\nx\ny\nz\n");
    assert_eq!(home.saved(), "lost\ntoo\n");
    home.wait_for("consumer-groups --describe --group moved", "t 0 1 5");
    home.wait_for("consumer-groups --describe --group stayed", "t 0 2 5");
    assert_eq!(topic_id(&brokers[0]), topic_id(&brokers[1]));
}

#[test]
#[ignore = "gate"]
fn a_promoted_mirror_does_not_miss_the_records_that_its_source_copies_back() {
    let brokers = [options().start(), options().start()];
    let [home, standby] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    home.feed("produce t", "a\n");
    standby.mirror(&home);
    standby.succeed("mirror promote old");
    home.feed("produce t", "forgotten\n");
    standby.wait_for("mirror status old", "only the source has");
    standby.feed("produce t", "x\ny\n");
    home.adopt(&standby);
    home.wait_for_end("t", 3);
    wait_slowly("the warning to end", || {
        (!standby.succeed("mirror status old").contains("only the source has")).then_some(())
    });
}

#[test]
fn another_history_and_the_wrong_direction_are_refused() {
    let brokers = [options().start(), options().start()];
    let [home, other] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    home.feed("produce t", "a\n");
    other.feed("produce t", "b\nc\n");
    let adopt = format!("{} --yes", adopt_command(&other));
    home.fail(&adopt, "another history");
    other.succeed("topics delete t");
    other.mirror(&home);
    home.fail(&adopt, "still copies it from here");
    home.feed("produce t", "d\n");
    assert_eq!(home.values("t"), "a\nd\n");
    home.fail("mirror status old", "no mirror");
}

#[test]
#[ignore = "full"]
fn a_key_that_compaction_has_removed_for_the_tail_returns() {
    let brokers = [options().start(), options().start()];
    let [home, standby] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    home.succeed("topics create t --config cleanup.policy=compact");
    let produce = "produce t --key-separator :";
    home.feed(produce, "key:kept\n");
    standby.fork_from(&home, 1);
    home.succeed("configs --alter --topic t --add-config segment.ms=1,min.cleanable.dirty.ratio=0");
    wait_slowly("the first value to be compacted", || {
        home.feed(produce, "key:lost\n");
        (!home.values("t").contains("kept")).then_some(())
    });
    standby.feed(produce, "other:new\n");
    home.adopt(&standby);
    home.wait_for("cat -C -e -q -t t", "kept new");
    assert!(home.saved().starts_with("lost\n"));
}

#[test]
#[ignore = "gate"]
fn a_split_transaction_leaves_the_tiered_range_and_the_backup() {
    let [bucket, data, logs] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let quick = with_bucket(bucket.path(), true)
        .set("ottla.backup.interval.ms", 1000)
        .set("remote.log.manager.task.interval.ms", 500)
        .set("log.retention.check.interval.ms", 500)
        .set("log.initial.task.delay.ms", 0);
    let mut brokers = [quick.start(), options().start()];
    let [home, standby] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    let await_offloaded = |broker: &OttlaProcess, end: usize| {
        wait_slowly("the segments to be offloaded", || {
            let has = |base| broker.data_dir().join(format!("t-0/{base:020}.log")).exists();
            (!(0..end).any(has)).then_some(())
        });
    };
    home.succeed(
        "topics create t --config remote.storage.enable=true --config local.retention.ms=1",
    );
    home.feed("produce t", "a\n");
    let program = Python::fetch().program("split_transaction.py");
    let mut producer = ClientProgram::start("producer", program, &home.0, logs.path());
    producer.call(&json!({"do": "begin", "value": "split"}));
    home.feed("produce t", "b\n");
    standby.fork_from(&home, 3);
    producer.call(&json!({"do": "commit"}));
    producer.call(&json!({"do": "begin", "value": "aborted"}));
    producer.call(&json!({"do": "abort"}));
    home.feed("produce t", "lost\n");
    await_offloaded(&brokers[0], 7);
    producer.call(&json!({"do": "begin", "value": "open"}));
    standby.feed("produce t", "x\ny\nz\n");

    home.adopt(&standby);
    home.succeed("mirror promote old --timeout 2m");
    await_offloaded(&brokers[0], 7);
    assert_eq!(home.values("t"), "a\nb\nx\ny\nz\n");
    assert_eq!(topic_id(&brokers[0]), topic_id(&brokers[1]));
    home.succeed("backup now");
    brokers[0].kill();
    let node = restore(bucket.path(), data.path(), true);
    let restored = Site(node.bootstrap());
    assert_eq!(restored.values("t"), "a\nb\nx\ny\nz\n");
    assert_eq!(restored.saved(), "split\nlost\n");
}

#[test]
#[ignore = "full"]
fn every_replica_drops_a_rehearsal_although_all_nodes_are_killed() {
    let broker = options().start();
    let home = Site(broker.bootstrap());
    home.feed("produce t", "a\n");
    let mut cluster = Observed::start_with(3, &options().set("default.replication.factor", 3));
    let standby = Site(cluster.nodes.bootstrap());
    standby.fork_from(&home, 1);
    home.feed("produce t", "b\n");
    standby.adopt(&home);
    standby.wait_for_end("t", 2);
    standby.succeed("mirror delete old");
    standby.feed("produce t", "trial\nrun\n");
    home.feed("produce t", "c\nd\ne\n");

    let adopt = format!("{} --yes", adopt_command(&home));
    cluster.nodes.node(3).stop();
    standby.wait_for(&format!("{adopt} --dry-run"), "broker 3 must run");
    cluster.nodes.start_again(&[3]);
    cluster.nodes.wait_for_isr("t", 3);
    cluster.run(&format!("{adopt} --timeout 0"));
    (1..=3).for_each(|id| cluster.nodes.node(id).kill());
    cluster.nodes.start_again(&[1, 2, 3]);
    standby.wait_for("mirror verify old", "Equal on both sides: 5 records");
    cluster.nodes.wait_for_isr("t", 3);
    standby.succeed("replica-verification --once --topic t");
    assert_eq!(standby.saved(), "trial\nrun\n");
}
