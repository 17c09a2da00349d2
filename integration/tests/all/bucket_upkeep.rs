//! A broker replaces lost objects, erases what compaction has removed, and reports what it cannot.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use ottla_integration::{OttlaOptions, OttlaProcess, binary, wait_for};

use crate::cluster_faults::{command_output, wait_for_line};
use crate::compaction::{produce, run};

const PATIENCE: Duration = Duration::from_secs(120);

fn start(bucket: &Path, retention_ms: u32) -> OttlaProcess {
    let options = OttlaOptions::default()
        .set("ottla.remote.url", format!("file://{}", bucket.display()))
        .set("ottla.backup.enable", true)
        .set("ottla.backup.interval.ms", 300)
        .set("ottla.backup.retention.ms", retention_ms)
        .set("remote.log.manager.task.interval.ms", 300)
        .set("log.retention.check.interval.ms", 300)
        .set("log.cleaner.backoff.ms", 300)
        .set("log.initial.task.delay.ms", 0);
    options.start()
}

/// The packs that contain `text`.
fn holding(bucket: &Path, text: &str) -> Vec<PathBuf> {
    let packs = fs::read_dir(bucket.join("packs")).expect("the folder of packs");
    let holds = |path: &PathBuf| {
        String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(text)
    };
    packs.map(|entry| entry.expect("an entry").path()).filter(holds).collect()
}

fn remove_packs(bucket: &Path, text: &str) {
    holding(bucket, text).iter().for_each(|path| fs::remove_file(path).expect("removed"));
}

fn is_intact(bucket: &Path) -> bool {
    let url = format!("file://{}", bucket.display());
    let output = Command::new(binary::ottla()).args(["backup", "verify", &url]).output();
    output.expect("it runs").status.success()
}

#[test]
#[ignore = "gate"]
fn a_requested_point_replaces_lost_objects_or_names_the_lost_records() {
    let bucket = tempfile::tempdir().expect("a directory");
    let broker = start(bucket.path(), 3_600_000);
    let at = broker.bootstrap();
    run(&at, "topics --create --topic bills --partitions 1 --config remote.storage.enable=true");
    for line in ["a:first", "b:second", "c:third"] {
        produce(&at, "bills", "none", &[line.to_owned()]);
        run(&at, "backup now");
    }
    // The topic's name is in the pack of the metadata.
    for text in ["second", "bills"] {
        remove_packs(bucket.path(), text);
        run(&at, "backup now");
        assert!(is_intact(bucket.path()));
    }

    run(&at, "configs --alter --topic bills --add-config local.retention.ms=1");
    let local_start = "get-offsets --topic bills --time earliest-local";
    wait_for_line("bills:0:3", || command_output(local_start, &at));
    remove_packs(bucket.path(), "first");
    let gap = "lacks records of bills-0 between offsets 0 and 1";
    let mut now = Command::new(binary::ottla());
    let refused = now.args(["backup", "now", "--bootstrap-server", &at]).output().expect("it runs");
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains(gap));
    assert!(command_output("doctor", &at).contains(gap));
    wait_for_line(gap, || broker.log());

    run(&at, "trim bills --offset 1");
    run(&at, "backup now");
    assert!(is_intact(bucket.path()));
    assert!(!command_output("doctor", &at).contains(gap));
}

#[test]
#[ignore = "gate"]
fn a_value_that_the_cleaner_has_removed_leaves_the_bucket_of_an_idle_broker() {
    let bucket = tempfile::tempdir().expect("a directory");
    let broker = start(bucket.path(), 1_000);
    let at = broker.bootstrap();
    let settings = "--config cleanup.policy=compact --config max.compaction.lag.ms=500";
    run(&at, &format!("topics --create --topic users --partitions 1 {settings}"));
    produce(&at, "users", "none", &["a:private".to_owned(), "b:stays".to_owned()]);
    run(&at, "backup now");
    assert!(!holding(bucket.path(), "private").is_empty());
    produce(&at, "users", "none", &["a:public".to_owned()]);
    wait_for("the erasure", PATIENCE, || {
        holding(bucket.path(), "private").is_empty().then_some(())
    });
    wait_for("an intact point", PATIENCE, || is_intact(bucket.path()).then_some(()));
    assert!(!holding(bucket.path(), "stays").is_empty());
}

#[test]
fn a_deletion_that_fails_shows_in_the_log_and_in_doctor_until_it_works() {
    let bucket = tempfile::tempdir().expect("a directory");
    // A directory in the place of an unused pack cannot be deleted.
    let obstacle = bucket.path().join(format!("packs/{:020}-{:016x}", 0, u64::MAX));
    fs::create_dir_all(&obstacle).expect("created");
    let broker = start(bucket.path(), 1_000);
    let doctor = || command_output("doctor", &broker.bootstrap());
    let stall = "cannot clean up the bucket";
    wait_for_line(stall, || broker.log());
    wait_for_line(stall, doctor);
    fs::remove_dir(obstacle).expect("removed");
    wait_for("the end of the stall", PATIENCE, || (!doctor().contains(stall)).then_some(()));
}

#[test]
#[ignore = "gate"]
fn only_an_explicit_false_lets_the_last_restore_point_expire() {
    let (bucket, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut first = start(bucket.path(), 1000);
    run(&first.bootstrap(), "topics --create --topic bills --partitions 1");
    produce(&first.bootstrap(), "bills", "none", &["a:first".to_owned()]);
    run(&first.bootstrap(), "backup now");
    first.stop();
    let without_bucket = OttlaOptions::default().data_dir(first.data_dir());
    let without_line = without_bucket
        .clone()
        .set("ottla.remote.url", format!("file://{}", bucket.path().display()))
        .set("ottla.backup.retention.ms", 1000)
        .set("remote.log.manager.task.interval.ms", 100);
    let mut refused = without_line.spawn(dir.path());
    assert!(!refused.wait_for_exit(PATIENCE).success());
    assert!(refused.output().contains("had a backup in its last run"), "{}", refused.output());

    // After this run, only the bucket tells of the backup.
    without_bucket.start().stop();
    let mut broker = without_line.start();
    wait_for_line("nothing in the bucket expires", || broker.log());
    assert!(is_intact(bucket.path()));
    broker.set("ottla.backup.enable", false);
    broker.restart();
    wait_for("the point to expire", PATIENCE, || (!is_intact(bucket.path())).then_some(()));
}
