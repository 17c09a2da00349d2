//! Stateless steps, tables, processors, async steps, and the choice between inputs.

use std::sync::Arc;
use std::task::{Poll, Waker};

use futures_util::FutureExt;
use ottla_wire::base::Offset;
use ottla_wire::record::BatchBuilder;
use parking_lot::Mutex;

use super::*;
use crate::assignment::TaskId;
use crate::fault::ProcessError;
use crate::task::{Input, Task, TopicLimits};

#[test]
fn branches_merge_and_join_a_global_table() {
    let (graph, input) = app();
    let names = graph.global_table::<String, String>("names", "right");
    let (short, long) = input.branch(|_, value| value.len() == 1);
    let named = short.join_global(&names, |_, value| value.clone(), |_, name| name.clone());
    let all = named.merge(&long).reduce("all", |all, value| all + value);
    let mut driver = drive(&graph);
    driver.send(&RIGHT, "1", "one", 0).unwrap();
    for (key, value) in [("a", "1"), ("a", "2"), ("a", "++"), ("b", "--")] {
        driver.send(&LEFT, key, value, 0).unwrap();
    }
    assert_eq!(driver.range(&all, .."b".to_owned()).unwrap(), [("a".into(), "one++".into())]);
}

#[test]
fn deletions_pass_through_filters_joins_and_aggregates_of_one_table() {
    let graph = Graph::new("app");
    let rows = graph.table::<String, String>("rows", "left");
    let lengths = rows.filter(|_, value| value != "hidden").map_values(|value| value.len() as i64);
    let joined = rows.join("joined", &lengths, |_, length| *length);
    let counts = joined.group_by(|_, length| (*length, ())).count("by-length");
    let mut driver = drive(&graph);
    for (key, value) in
        [("a", "x"), ("b", "y"), ("c", "z"), ("d", "z"), ("a", "xx"), ("b", "hidden")]
    {
        driver.send(&LEFT, key, value, 0).unwrap();
    }
    driver.send::<String, ()>("left", "c", (), 0).unwrap();
    assert_eq!(driver.range(&counts, ..).unwrap(), [(1, 1), (2, 1)]);
    assert!(driver.get(&lengths, "a").unwrap_err().to_string().contains("materialize"));
}

/// Reports a key that has been silent for 10 ms of event time, and again by the wall clock.
struct Silence(KeyValueStore<String, i64>);

type Cx<'a> = ProcessorContext<'a, String, String>;

impl Processor<String, String> for Silence {
    type Output = String;

    fn process(&self, cx: &mut Cx<'_>, key: &String, _: &String) -> Result<(), ProcessError> {
        if let Some(due) = cx.get(&self.0, key)? {
            cx.cancel(Timer::EventTime(due))?;
        }
        cx.put(&self.0, key, &(cx.timestamp() + 10))?;
        cx.schedule(Timer::EventTime(cx.timestamp() + 10))
    }

    fn on_timer(&self, cx: &mut Cx<'_>, key: &String, timer: Timer) -> Result<(), ProcessError> {
        let Timer::EventTime(time) = timer else { return cx.forward(&format!("{key} again")) };
        cx.delete(&self.0, key)?;
        cx.schedule(Timer::WallClock(cx.wall_clock() + 5))?;
        cx.forward(&format!("{key} at {time}"))
    }
}

#[test]
fn timers_survive_restarts_and_can_be_cancelled() {
    let (graph, input) = app();
    let store = graph.store("due");
    input.process("silence", &[store.id()], Silence(store.clone())).to("out");
    let mut driver = drive(&graph);
    for (key, time) in [("a", 0), ("b", 1), ("a", 5), ("c", 20)] {
        driver.send(&LEFT, key, "", time).unwrap();
        driver.restart();
    }
    assert_eq!(values::<String>(&mut driver, "out"), ["b at 11", "a at 15"]);
    driver.advance_clock(ms(5)).unwrap();
    assert_eq!(values::<String>(&mut driver, "out"), ["a again", "b again"]);
    assert_eq!(driver.range(&store, ..).unwrap(), [("c".into(), 30)]);
}

#[test]
fn async_calls_are_bounded_and_keep_their_order() {
    let ((graph, input), pending) = (app(), Arc::new(Mutex::new(Vec::<Waker>::new())));
    let wakers = pending.clone();
    let letters = input.flat_map_values(|word| Vec::from_iter(word.chars().map(String::from)));
    let called = letters.map_async(AsyncLimits::new(3).retries(1), move |_, letter| {
        let mut wakers = Some(wakers.clone());
        std::future::poll_fn(move |cx| {
            let Some(wakers) = wakers.take() else {
                return Poll::Ready(if letter == "!" {
                    Err("refused")
                } else {
                    Ok(letter.clone())
                });
            };
            wakers.lock().push(cx.waker().clone());
            Poll::Pending
        })
    });
    called.to("out");
    let (mut driver, mut calls) = (drive(&graph), 0);
    driver.send(&LEFT, "k", "abcd", 0).unwrap();
    driver.send(&LEFT, "k", "e!f", 0).unwrap();
    assert_eq!(pending.lock().len(), 3);
    while driver.settle().now_or_never().is_none() {
        assert!(pending.lock().len() <= 3);
        pending.lock().pop().unwrap().wake();
        calls += 1;
    }
    assert_eq!((values::<String>(&mut driver, "out").concat().as_str(), calls), ("abcdef", 8));
    assert_eq!(driver.failures()[0].offset, 1);
}

#[test]
fn a_task_waits_for_a_lagging_table_and_merges_inputs_by_time() {
    let (graph, input) = app();
    input.join("j", &graph.table::<String, String>("t", "right"), |_, row| row.clone()).to("out");
    let limits = vec![TopicLimits { partitions: 4, max_record_bytes: 1_000 }];
    let settings = Settings { sinks: limits.clone(), changelogs: limits, ..settings() };
    let mut task =
        Task::new(graph.finish().unwrap(), settings.into(), TaskId::new(0, 3), Vec::new());
    task.start(NOW, vec![Input::new(1, Offset::ZERO), Input::new(0, Offset::ZERO)]);
    for input in [1, 0] {
        let mut batch = BatchBuilder::new();
        batch.push(1, Some(b"k"), Some(b"old"), &[("trace", None)]);
        batch.push(2, Some(b"k"), Some(b"new"), &[]);
        assert!(task.prepare().unwrap().is_none());
        task.inputs[input].push(vec![driver::cursor(&batch, Offset::ZERO)], Offset(3), Some(0));
        task.run(NOW, 10, false, Waker::noop()).unwrap();
    }
    let prepared = task.prepare().unwrap().unwrap();
    assert_eq!(prepared.positions, [Offset(3); 2], "positions pass the markers");
    assert_eq!((prepared.changelogs[0].partition, prepared.output[0].partition), (3, 0));
    let output = driver::cursor(&prepared.output[0].batch, Offset::ZERO);
    let first = output.peek().unwrap();
    assert_eq!((first.value, first.headers().len()), (Some(&b"old"[..]), 1));
}
