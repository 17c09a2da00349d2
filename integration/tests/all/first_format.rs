//! Data written by the first release, `integration/fixtures/format-1.tar.gz`, must open intact.
//!
//! `stopped` comes from a cleanly stopped broker and `killed` from a killed one. Each has topic
//! `plain` with the numbers 1 to 600 over three partitions, topic `packed` with the numbers 1 to
//! 200 in batches of every codec from an idempotent producer, and group `readers` committed at the
//! end of `plain`.

use std::path::Path;
use std::process::Command;

use ottla_integration::{OttlaOptions, OttlaProcess, binary};

use crate::cli::ottla;

fn tool(broker: &OttlaProcess, line: &str) -> String {
    let (name, words) = line.split_once(' ').expect("a command and its words");
    let mut words: Vec<String> = words.split(' ').map(str::to_owned).collect();
    words.extend(["--bootstrap-server".to_owned(), broker.bootstrap()]);
    let outcome = ottla(name, &words, "");
    assert_eq!(outcome.exit, 0, "{line}: {outcome:?}");
    outcome.out
}

fn numbers(broker: &OttlaProcess, topic: &str, count: u32) {
    let words = format!("console-consumer --topic {topic} --from-beginning --max-messages {count}");
    let output = tool(broker, &words);
    let mut found: Vec<u32> = output.lines().map(|line| line.parse().expect("a number")).collect();
    found.sort_unstable();
    assert!(found.iter().copied().eq(1..=count), "{topic} has {found:?}");
}

fn assert_intact(broker: &OttlaProcess) {
    numbers(broker, "plain", 600);
    numbers(broker, "packed", 200);
    let group = tool(broker, "consumer-groups --describe --group readers");
    let rows: Vec<Vec<&str>> = group
        .lines()
        .map(|line| line.split_whitespace().collect())
        .filter(|row: &Vec<&str>| row.get(1) == Some(&"plain"))
        .collect();
    let sum = |column: usize| rows.iter().map(|row| row[column].parse::<u32>().unwrap_or(0)).sum();
    let (committed, end): (u32, u32) = (sum(3), sum(4));
    assert_eq!((rows.len(), committed, end), (3, 600, 600), "{group}");
    let settings = tool(broker, "configs --describe --entity-type topics --entity-name plain");
    assert!(settings.contains("retention.ms=-1"), "{settings}");
}

fn assert_opens_intact(state: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let archive = binary::workspace_dir().join("integration/fixtures/format-1.tar.gz");
    let unpacked = Command::new("tar").arg("xzf").arg(archive).arg("-C").arg(dir.path()).status();
    assert!(unpacked.expect("tar runs").success());
    let data: &Path = &dir.path().join(state);
    // The group has been empty since the fixture was made, so keep its offsets from expiring.
    let options = OttlaOptions::default().set("offsets.retention.minutes", i32::MAX);
    let mut broker = options.data_dir(data).start();
    assert_intact(&broker);
    // Check again with the data as this release has written it.
    broker.restart();
    assert_intact(&broker);
    broker.stop();
    let said = broker.log();
    assert!(!said.contains("ERROR") && !said.contains("aside"), "{said}");
}

#[test]
fn what_a_stopped_broker_left_opens_whole() {
    assert_opens_intact("stopped");
}

#[test]
fn what_a_killed_broker_left_opens_whole() {
    assert_opens_intact("killed");
}
