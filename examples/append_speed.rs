//! Benchmarks in-process appends: single records, and batches of 150 records of 100 bytes with 64
//! in flight. Runs once with an engine on its own threads and once on the caller's arbiter. Then
//! compares the CPU time per record of the engine's handles and its client, broker included: on
//! one node, and in a cluster of three with the leader on the caller's node and on another.
//! `cargo run --release --example append_speed`

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use actix::{Actor, Context, Handler};
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla::client::admin::NewTopic;
use ottla::{Acks, Batch, Delivery, Engine, EngineBuilder, EngineError, Partition};
use tokio::sync::watch;

/// An unoptimised build does a hundredth of the work, which only shows that the benchmark runs.
const SCALE: usize = if cfg!(debug_assertions) { 1 } else { 100 };
const SINGLES: usize = 200 * SCALE;
/// The number of appends in the measurement that pauses before each append. The CPUs may go to
/// sleep during a pause.
const RESTED: usize = 1_000;
const REST: Duration = Duration::from_millis(1);
const BATCHES: usize = 200 * SCALE;
const RECORDS: usize = 150;
const IN_FLIGHT: usize = 64;
/// How often each API has its turn in a cluster, and the calls in one turn.
const TURNS: usize = 4;
const CLUSTER_CALLS: usize = 25 * SCALE;

fn batch(records: usize) -> Batch {
    std::iter::repeat_n([b'x'; 100], records).collect()
}

/// Measures the latencies of sequential appends, optionally with a pause before each.
async fn singles(log: &Partition, rest: Option<Duration>) -> Result<Vec<Duration>, EngineError> {
    let count = if rest.is_some() { RESTED } else { SINGLES };
    let mut took = Vec::with_capacity(count);
    for _ in 0..count {
        if let Some(rest) = rest {
            tokio::time::sleep(rest).await;
        }
        let begun = Instant::now();
        log.append(batch(1)).await?;
        took.push(begun.elapsed());
    }
    took.sort_unstable();
    Ok(took)
}

/// Measures the total time for many batches, including building them.
async fn batches(log: &Partition) -> Result<Duration, Box<dyn std::error::Error>> {
    let begun = Instant::now();
    let mut in_flight = VecDeque::with_capacity(IN_FLIGHT);
    for _ in 0..BATCHES {
        if in_flight.len() == IN_FLIGHT
            && let Some(oldest) = in_flight.pop_front()
        {
            oldest.await??;
        }
        in_flight.push_back(actix::spawn(log.append(batch(RECORDS))));
    }
    for last in in_flight {
        last.await??;
    }
    Ok(begun.elapsed())
}

/// Benchmarks one engine and stops it.
async fn measure(what: &str, builder: EngineBuilder) -> Result<(), Box<dyn std::error::Error>> {
    let engine = builder.without_listener().start().await?;
    let topic = engine.topic("log").acks(Acks::Leader);
    let log = topic.partition(0);
    println!("{what}:");
    for (when, rest) in [("back to back", None), ("after a pause", Some(REST))] {
        let took = singles(&log, rest).await?;
        let at = |share: usize| took.get(took.len() * share / 100).copied().unwrap_or_default();
        println!("  one record {when}: p50 {:.1?}, p99 {:.1?}", at(50), at(99));
    }
    let before = log.latest().await?.0;
    let took = batches(&log).await?;
    let rate = (BATCHES * RECORDS) as f64 / took.as_secs_f64();
    println!("  batches of {RECORDS} x 100 bytes: {:.2} million records a second", rate / 1e6);
    assert_eq!(usize::try_from(log.latest().await?.0 - before)?, BATCHES * RECORDS);
    engine.stop().await;
    Ok(())
}

/// The CPU seconds that all threads of this process spend during `work`, in steps of 10 ms.
async fn cpu_seconds<E: Into<Box<dyn std::error::Error>>>(
    work: impl Future<Output = Result<(), E>>,
) -> Result<f64, Box<dyn std::error::Error>> {
    let ticks = || -> Result<f64, Box<dyn std::error::Error>> {
        let stat = std::fs::read_to_string("/proc/self/stat")
            .map_err(|error| format!("this example needs Linux's /proc: {error}"))?;
        let fields = stat.rsplit_once(')').ok_or("unknown format")?.1.split_whitespace();
        // utime and stime
        Ok(fields.skip(11).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()?)
    };
    let before = ticks()?;
    work.await.map_err(Into::into)?;
    Ok((ticks()? - before) / 100.0)
}

/// Makes `calls` calls, with `in_flight` at a time.
async fn repeat<T, E>(
    calls: usize,
    in_flight: usize,
    call: impl AsyncFn() -> Result<T, E>,
) -> Result<(), E> {
    let results = stream::iter(0..calls).map(|_| call()).buffer_unordered(in_flight);
    results.try_for_each(|_| std::future::ready(Ok(()))).await
}

/// Counts the records that it is sent.
struct Counter(watch::Sender<usize>);

impl Actor for Counter {
    type Context = Context<Self>;
}

impl Handler<Delivery> for Counter {
    type Result = ();

    fn handle(&mut self, delivery: Delivery, _: &mut Context<Self>) {
        self.0.send_modify(|count| *count += delivery.records.len());
    }
}

/// Writes the same calls through both APIs, and consumes one of the topics in a group with each.
async fn compare(per_call: usize, calls: usize) -> Result<(), Box<dyn std::error::Error>> {
    let engine = Engine::ephemeral().without_listener().start().await?;
    let handle = engine.topic("handles");
    let typed = engine.client().topic::<(), bytes::Bytes>("client").create(1).await?;
    let (total, value) = (per_call * calls, &[b'x'; 100][..]);
    let report = |what: &str, handles: f64, client: f64| {
        let [handles, client] = [handles, client].map(|seconds| seconds * 1e9 / total as f64);
        let ratio = client / handles;
        println!("  {what}: handles {handles:.0} ns, client {client:.0} ns, ratio {ratio:.2}");
    };

    let append = async || handle.append(batch(per_call)).await;
    let send = async || match per_call {
        1 => typed.send((), value).await.map(drop),
        _ => typed.send_all(std::iter::repeat_n(((), value), per_call)).await,
    };
    let appended = cpu_seconds(repeat(calls, IN_FLIGHT, append)).await?;
    let sent = cpu_seconds(repeat(calls, IN_FLIGHT, send)).await?;
    report(&format!("write {per_call} per call"), appended, sent);

    let (counter, mut count) = watch::channel(0);
    let delivered = cpu_seconds(async {
        let counter = Counter(counter).start().recipient();
        let member = engine.group("handles").join(&["client"], counter).await?;
        drop(count.wait_for(|count| *count == total).await);
        member.leave().await
    });
    let consumed = cpu_seconds(async {
        let consumer = typed.consume("client").for_each(async |_, _| Ok(())).await?;
        consumer.caught_up().await?;
        consumer.stop().await
    });
    let (delivered, consumed) = (delivered.await?, consumed.await?);
    report("  consume them", delivered, consumed);
    report("  both", appended + delivered, sent + consumed);
    engine.stop().await;
    Ok(())
}

/// Writes the same batches through both APIs by turns, from node 1 to a topic with these replicas.
async fn compare_in_cluster(replicas: Vec<i32>) -> Result<(), Box<dyn std::error::Error>> {
    println!("  replicas {replicas:?}:");
    let cluster = Engine::ephemeral_cluster(3).start().await?;
    let engine = cluster.engine(1).ok_or("node 1 is not running")?;
    let topic = NewTopic { assignments: vec![replicas], ..NewTopic::new("log", -1) };
    engine.client().admin().await?.create_topics(&[topic], false).await?.remove(0).1?;
    let (handle, typed) = (engine.topic("log"), engine.client().topic::<(), bytes::Bytes>("log"));
    for (per_call, in_flight) in [(1, 1), (1, IN_FLIGHT), (RECORDS, 1), (RECORDS, IN_FLIGHT)] {
        let append = async || handle.append(batch(per_call)).await;
        let records = || std::iter::repeat_n(((), &[b'x'; 100][..]), per_call);
        let send = async || typed.send_all(records()).await;
        let (mut handles, mut client) = (0.0, 0.0);
        for _ in 0..TURNS {
            handles += cpu_seconds(repeat(CLUSTER_CALLS, in_flight, append)).await?;
            client += cpu_seconds(repeat(CLUSTER_CALLS, in_flight, send)).await?;
        }
        let [handles, client] =
            [handles, client].map(|it| it * 1e6 / (TURNS * CLUSTER_CALLS) as f64);
        println!(
            "    {per_call} per call, {in_flight} in flight: handles {handles:.0} µs, client \
             {client:.0} µs, ratio {:.2}",
            client / handles
        );
    }
    cluster.stop().await;
    Ok(())
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    actix::System::new().block_on(async {
        measure("with threads of its own", Engine::ephemeral()).await?;
        measure("on the caller's arbiter", Engine::ephemeral().on_current_arbiter()).await?;
        println!("CPU per record of 100 bytes, acks=all, {IN_FLIGHT} calls in flight:");
        compare(1, 3_000 * SCALE).await?;
        compare(RECORDS, 2 * BATCHES).await?;
        println!("CPU per call on node 1 of a cluster, acks=all, all three brokers included:");
        compare_in_cluster(vec![1, 2, 3]).await?;
        compare_in_cluster(vec![2, 3, 1]).await
    })
}
