//! Tests of whole topologies, through the test driver.

mod determinism;
mod failures;
mod steps;
mod table_versions;
mod topology;
mod watermarks;
mod windows;

use std::time::Duration;

use ottla_codec::{Codec, TopicSpec};

use crate::driver::{self, TestDriver};
use crate::dsl::*;
use crate::task::Settings;

const LEFT: TopicSpec<String, String> = TopicSpec::new("left");
const RIGHT: TopicSpec<String, String> = TopicSpec::new("right");
const NOW: i64 = 1_800_000_000_000;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn settings() -> Settings {
    Settings {
        sinks: Vec::new(),
        changelogs: Vec::new(),
        partitioner: |_, _| 0,
        sleep: None,
        skips_failures: true,
        max_clock_skew_ms: 60_000,
        idle_timeout_ms: Some(100),
    }
}

/// A topology with the stream of `LEFT`.
fn app() -> (Graph, Stream<String, String>) {
    let graph = Graph::new("app");
    (graph.clone(), graph.stream("left"))
}

fn drive(graph: &Graph) -> TestDriver {
    driver::start(graph.finish().unwrap(), &settings(), NOW)
}

fn partition_of(key: &[u8], partitions: i32) -> i32 {
    key.iter().map(|byte| i32::from(*byte)).sum::<i32>() % partitions
}

fn drive_partitions(
    graph: &Graph,
    partitions: i32,
    seed: u64,
    idle_timeout_ms: Option<i64>,
) -> TestDriver {
    let settings = Settings { partitioner: partition_of, idle_timeout_ms, ..settings() };
    driver::start_partitioned(graph.finish().unwrap(), &settings, NOW, partitions, Some(seed))
}

fn values<V: Codec>(driver: &mut TestDriver, topic: &str) -> Vec<V> {
    driver.read::<Vec<u8>, V>(topic).unwrap().into_iter().map(|record| record.value).collect()
}
