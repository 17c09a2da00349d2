//! Descriptions, mistakes in a topology, and its conflicts with a cluster.

use super::*;
use crate::layout::{Existing, Layout};

fn layout(
    existing: &Existing,
    build: impl Fn(&Graph, Stream<String, String>),
) -> Result<Layout, String> {
    let (graph, input) = app();
    build(&graph, input);
    Layout::new(&*graph.finish()?, existing)
}

fn cluster() -> Existing {
    Existing { partitions: [("left".into(), 2), ("right".into(), 3)].into(), ..Existing::default() }
}

#[track_caller]
fn assert_refused(result: Result<Layout, String>, words: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(words), "{error}");
}

#[test]
fn a_description_shows_the_repartitioning() {
    let (graph, input) = app();
    input.group_by(|_, value| value.clone()).to_table("t");
    let text = "Sub-topology 0\n  0: from left\n  1: select_key <- 0\n  \
                2: to app-t-repartition <- 1\n\
                Sub-topology 1\n  3: from app-t-repartition <- 2\n  4: table t <- 3\n";
    assert_eq!(graph.describe().to_string(), text);
    assert!(graph.describe().mermaid().contains("  n1 --> n2\n  n2 -.-> n3\n"));
}

#[test]
fn invalid_topologies_are_refused() {
    assert_refused(layout(&cluster(), |_, it| drop([it.count("n"), it.count("n")])), "two steps");
    assert_refused(layout(&cluster(), |_, it| drop(it.count("a/b"))), "topic name");
    let empty = Windows::tumbling(ms(0), ms(0));
    assert_refused(layout(&cluster(), |_, it| drop(it.windowed_by(empty))), "at least 1 ms");
}

#[test]
fn a_join_needs_equal_partition_counts_or_a_repartitioning() {
    let join = |graph: &Graph, input: Stream<String, String>| {
        input.join("j", &graph.table::<String, String>("t", "right"), |_, _| ());
    };
    assert_refused(layout(&cluster(), join), "left and right are not co-partitioned");
    assert_eq!(
        layout(&cluster(), |graph, it| join(graph, it.repartition("r"))).unwrap().tasks,
        [2, 3]
    );
}

#[test]
fn an_edit_keeps_its_state_or_is_refused() {
    let count = |input: Stream<String, String>, name, size| {
        input.windowed_by(Windows::tumbling(ms(size), ms(0))).count(name);
    };
    let (mut existing, topic) = (cluster(), "app-n-changelog".to_owned());
    existing.partitions.insert(topic.clone(), 2);
    existing.written.insert(topic.clone());
    assert_refused(layout(&existing, |_, it| count(it, "n", 10)), "did not write");
    existing.definitions.insert(
        topic.clone(),
        "count tumbling size=10ms, key=String, value=i64, partitions=2".into(),
    );
    layout(&existing, |_, it| count(it.filter(|_, _| true), "n", 10)).unwrap();
    assert_refused(layout(&existing, |_, it| count(it, "n", 20)), "definition of app-n-changelog");
    assert_refused(layout(&existing, |_, it| count(it, "m", 10)), "retire(\"n\")");
    assert_eq!(layout(&existing, |graph, _| graph.retire("n")).unwrap().retired, [topic.as_str()]);
    existing.definitions.insert("app-n-repartition".into(), "repartition, partitions=2".into());
    assert_refused(layout(&existing, |_, it| count(it, "n", 10)), "restore its key change");
    existing.partitions.insert("left".into(), 4);
    assert_refused(layout(&existing, |_, it| count(it, "n", 10)), "partition count has changed");
    existing.partitions.extend([("left".into(), 2)]);
    existing.partitions.remove(&topic);
    assert_refused(layout(&existing, |_, it| count(it, "n", 10)), "has been deleted");
}

#[test]
fn a_query_orders_signed_keys_by_value() {
    let graph = Graph::new("app");
    let counts = graph.stream::<i64, ()>("numbers").count("counts");
    let mut driver = drive(&graph);
    (-3..4).for_each(|key| driver.send::<i64, ()>("numbers", key, (), 0).unwrap());
    assert_eq!(driver.range(&counts, -1..2).unwrap(), [(-1, 1), (0, 1), (1, 1)]);
}

#[test]
fn only_a_table_of_a_whole_topic_has_that_as_its_origin() {
    let (graph, input) = app();
    input.to_table("whole");
    input.select_key(|_, value| value.clone()).to_table("derived");
    let inputs = graph.finish().unwrap().origins.table_inputs.clone();
    assert_eq!(inputs, [("app-whole-changelog".to_owned(), "left".to_owned())].into());
}
