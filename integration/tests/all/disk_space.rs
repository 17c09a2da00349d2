//! Deleting frees disk space or says that it will not, and copies leave the producers theirs.

use std::fs;

use ottla_integration::raw::now_ms;
use ottla_integration::records::{create_topic, produce};
use ottla_integration::{OttlaOptions, OttlaProcess, RawClient};
use serde_json::json;

use crate::cluster_faults::{command_output, wait_for_line};
use crate::monitoring::run;
use crate::resource_limits::SmallDisk;

/// Writes up to `count` records of 500 kB, and returns how many are accepted.
fn write(broker: &OttlaProcess, topic: &str, count: usize) -> usize {
    let mut client = RawClient::connect(broker.port()).expect("the broker serves");
    let large = vec![1; 500_000];
    let is_accepted =
        |_: &usize| produce(&mut client, topic, 0, -1, &large).expect("a response").is_ok();
    (0..count).take_while(is_accepted).count()
}

fn with_topic(options: OttlaOptions, topic: &str) -> OttlaProcess {
    let broker = options.start();
    create_topic(&mut RawClient::connect(broker.port()).expect("the broker serves"), topic, 1);
    broker
}

#[test]
#[ignore = "gate"]
fn a_trim_that_frees_nothing_on_a_full_disk_shows_one_that_does() {
    let disk = SmallDisk::mount();
    let broker = with_topic(disk.broker(), "t");
    let ottla = |words: &str, input: &str| run(words, &broker.bootstrap(), input);
    let old = json!({"value": "old", "timestamp": now_ms() - 2 * 86_400_000});
    ottla("produce t --format records", &format!("{old}\n"));
    let end = 1 + write(&broker, "t", 40);
    wait_for_line("refuses records for t-0", || ottla("cluster status", "").out);
    let size = fs::metadata(disk.path("t-0/00000000000000000000.log")).expect("a segment").len();

    let helpful = format!("trim t --partition 0 --offset {end}");
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let offsets = json!({"partitions": [{"topic": "t", "partition": 0, "offset": 1}]});
    fs::write(&file, offsets.to_string()).expect("the file is written");
    let by_file = format!("delete-records --offset-json-file {}", file.path().display());
    for words in ["trim t --before 1d", "trim t --before 1d --dry-run", &by_file] {
        let refused = ottla(words, "");
        assert!(refused.code == 1 && refused.err.contains(&helpful), "{refused:?}");
    }
    let preview = ottla(&format!("{helpful} --dry-run"), "");
    assert!(preview.out.contains(&format!("frees {size} bytes")), "{preview:?}");
    let purge = ottla("trim t --before 1d --ignore frees-nothing", "");
    assert!(purge.out.starts_with("Deleted 1 record "), "{purge:?}");
    assert!(purge.err.contains("frees 0 bytes"), "{purge:?}");
    assert_eq!(ottla("trim t --before 1d", "").code, 0, "it deletes nothing");

    assert_eq!(ottla(&helpful, "").code, 0);
    wait_for_line("Status: healthy", || ottla("cluster status", "").out);
    assert_eq!(write(&broker, "t", 2), 2);
    let limited = ottla("configs --alter --topic t --add-config retention.bytes=1MB", "");
    assert!(limited.code == 0 && limited.err.contains("below segment.bytes"), "{limited:?}");
}

#[test]
#[ignore = "gate"]
fn a_file_of_offsets_needs_only_one_topic_that_frees_a_full_disk() {
    let disk = SmallDisk::mount();
    let broker = with_topic(disk.broker(), "t");
    let ottla = |words: &str, input: &str| run(words, &broker.bootstrap(), input);
    ottla("produce small", "a\nb\n");
    write(&broker, "t", 40);
    wait_for_line("refuses records for", || ottla("cluster status", "").out);
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let delete = |partitions: &[&serde_json::Value]| {
        fs::write(&file, json!({"partitions": partitions}).to_string()).expect("a file");
        ottla(&format!("delete-records --offset-json-file {}", file.path().display()), "")
    };
    let small = json!({"topic": "small", "partition": 0, "offset": 1});
    assert!(delete(&[&small]).err.contains("frees-nothing"));
    let both = delete(&[&small, &json!({"topic": "t", "partition": 0, "offset": -1})]);
    assert_eq!(both.code, 0, "{both:?}");
}

#[test]
#[ignore = "full"]
fn a_mirror_waits_for_room_and_producers_go_on() {
    let disk = SmallDisk::mount();
    let source = with_topic(OttlaOptions::default(), "copied");
    let broker = with_topic(disk.broker(), "own");
    assert_eq!(write(&source, "copied", 40), 40);
    let ottla = |words: &str| command_output(words, &broker.bootstrap());
    ottla(&format!("mirror create old --from {}", source.bootstrap()));

    wait_for_line("has paused copying copied-0", || ottla("doctor"));
    assert_eq!(write(&broker, "own", 1), 1);
    assert!(ottla("cluster status").contains("Status: healthy"));

    command_output("trim copied --offset 38", &source.bootstrap());
    wait_for_line("copied:0:40", || ottla("get-offsets --topic copied"));
}
