//! A mirror of a second cluster, with transactions and compaction, through faults on both sides.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use ottla_broker::broker::{Broker, Network, StartOptions};
use ottla_client::admin::NewTopic;
use ottla_client::{
    Admin, ClientConfig, Consumer, ConsumerConfig, HandlerResult, IsolationLevel, NewRecord,
    Producer, ProducerConfig, ResetPolicy, Route, TransactionConfig, TransactionalProducer,
};
use ottla_config::Settings;
use ottla_log::storage::crash::Survival;
use ottla_metadata::mirror::{MirrorOptions, MirrorPlan, MirrorRequest, Promotion};
use ottla_runtime::{Clock, random};
use ottla_wire::base::TopicPartition;
use tokio::time::{sleep, timeout};

use super::*;
use crate::disk::{ROOT, SimDisk};
use crate::machine::Shutdown;
use crate::names::address;
use crate::net::HostId;
use crate::plan::ALL_MACHINES;

const SOURCE_HOSTS: [HostId; 3] = [21, 22, 23];
pub(crate) const EVENTS: &str = "events";
pub(crate) const TABLE: &str = "table";
const ROUNDS: usize = 6;
pub(crate) const LAST_VALUE: &str = "written after the failover";

/// A node of the source cluster, which the checks of a run know nothing of.
struct SourceNode {
    host: HostId,
    clock: Clock,
    disk: SimDisk,
    broker: Broker,
}

impl SourceNode {
    async fn start(
        cluster: &Cluster,
        host: HostId,
        clock: Clock,
        disk: SimDisk,
    ) -> HandlerResult<Self> {
        let voters = SOURCE_HOSTS.map(|id| format!("{id}@{}:9093", address(id))).join(",");
        let mut pairs = cluster.env.config.settings(3);
        pairs.retain(|(key, _)| *key != "transactional.id.expiration.ms");
        pairs.extend([
            ("node.id", host.to_string()),
            ("process.roles", "broker,controller".to_owned()),
            ("controller.listener.names", "C".to_owned()),
            ("controller.quorum.voters", voters),
            ("listeners", format!("PLAINTEXT://{0}:9092,C://{0}:9093", address(host))),
            ("log.dirs", format!("{ROOT}/a")),
        ]);
        let settings = Settings::with(pairs.iter().map(|(key, value)| (*key, value.as_str())));
        let settings = Arc::new(settings.map_err(|error| error.to_string())?);
        let options = StartOptions {
            on_current_arbiter: true,
            clock: clock.clone(),
            network: Network::Simulated(Arc::new(cluster.env.net.at(host))),
            entries_per_snapshot: None,
            first_level: None,
            ..StartOptions::default()
        };
        let broker = Broker::start_with_options(settings, Arc::new(disk.clone()), options).await;
        Ok(Self { host, clock, disk, broker: broker.map_err(|error| error.to_string())? })
    }

    async fn kill(self, cluster: &Cluster) -> SimDisk {
        let disk = self.disk.restart(Survival::Written);
        cluster.env.net.at(self.host).close();
        self.broker.kill().await;
        disk
    }

    async fn restart(self, cluster: &Cluster) -> HandlerResult<Self> {
        let host = self.host;
        let clock = self.clock.clone();
        let disk = self.kill(cluster).await;
        sleep(Duration::from_millis(random() % 2_000)).await;
        Self::start(cluster, host, clock, disk).await
    }
}

pub(crate) fn producer_config(client: &ClientConfig) -> ProducerConfig {
    let mut config = ProducerConfig::new("");
    config.client = client.clone();
    config
}

pub(crate) fn record(topic: &str, key: &str, value: &str) -> NewRecord {
    NewRecord { key: Some(key.to_owned().into()), ..NewRecord::new(topic, value.to_owned()) }
}

/// What was committed in the source.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Contents {
    events: BTreeMap<i64, Bytes>,
    table: BTreeMap<Bytes, Bytes>,
}

/// Creates the topics, and starts their producer.
pub(crate) async fn start_writer(client: &ClientConfig) -> HandlerResult<TransactionalProducer> {
    let topics = [(EVENTS, "delete"), (TABLE, "compact")].map(|(name, policy)| {
        let configs = [
            ("cleanup.policy", policy),
            ("retention.bytes", "-1"),
            ("delete.retention.ms", "3600000"),
        ];
        let configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        NewTopic { configs, ..NewTopic::new(name, 1) }
    });
    Admin::start(client.clone())?.create_topics(&topics, false).await?;
    let mut transactions = TransactionConfig::new("writer");
    transactions.timeout = Duration::from_secs(600);
    Ok(TransactionalProducer::start(producer_config(client), transactions).await?)
}

/// Commits and aborts transactions until `is_done`.
pub(crate) async fn write(
    producer: &mut TransactionalProducer,
    is_done: &Cell<bool>,
) -> HandlerResult<Contents> {
    let mut committed = Contents::default();
    while !is_done.get() {
        let key = (random() % 5).to_string();
        let value = format!("{:0300}", random());
        producer.begin().await?;
        producer.send(record(TABLE, &key, &value)).await?.await?;
        let offset = producer.send(record(EVENTS, &key, &value)).await?.await?.offset;
        sleep(Duration::from_millis(random() % 300)).await;
        if random().is_multiple_of(3) {
            producer.abort().await?;
        } else {
            producer.commit().await?;
            committed.events.insert(offset.0, value.clone().into());
            committed.table.insert(key.into(), value.into());
        }
    }
    Ok(committed)
}

/// Reads `topic` into `found` up to the record after the failover. Returns the number of repeats.
pub(crate) async fn read(
    cluster: &Cluster,
    topic: &str,
    found: &RefCell<Contents>,
) -> HandlerResult<usize> {
    let mut config = ConsumerConfig::new("");
    config.client = cluster.clients.config("reader");
    config.fetching.reset = ResetPolicy::Earliest;
    config.fetching.isolation = IsolationLevel::ReadCommitted;
    let consumer = Consumer::start(config)?;
    consumer.assign(&[TopicPartition::new(topic, 0)]);
    let mut repeats = 0;
    loop {
        for record in consumer.poll(Duration::from_secs(1)).await? {
            let value = record.value.unwrap_or_default();
            let mut found = found.borrow_mut();
            if value == LAST_VALUE {
                return Ok(repeats);
            } else if topic == TABLE {
                found.table.insert(record.key.unwrap_or_default(), value);
            } else {
                repeats += usize::from(found.events.insert(record.offset.0, value).is_some());
            }
        }
    }
}

async fn disturb(
    cluster: &Cluster,
    source: &mut Vec<SourceNode>,
    loses_power: bool,
) -> HandlerResult {
    let faults = [Fault::Kill, Fault::Kill, Fault::Restart, Fault::Pause, Fault::Cut, Fault::Dirs];
    let brokers = cluster.brokers();
    for round in 0..ROUNDS {
        sleep(Duration::from_millis(random() % 3_000)).await;
        let local = async {
            if loses_power && round % 2 == 1 {
                let mut machines = cluster.hold_all(&brokers).await;
                for machine in &mut machines {
                    machine.shut_down(Shutdown::Power).await;
                }
                return try_join_all(machines.iter_mut().map(|it| it.boot())).await.map(drop);
            }
            let fault = faults[usize::from(random().to_le_bytes()[0]) % faults.len()];
            cluster.hold(brokers[round % brokers.len()]).await.inject(fault).await
        };
        let (injected, restarted) = tokio::join!(local, source.remove(0).restart(cluster));
        source.push(restarted?);
        injected?;
    }
    Ok(())
}

/// Waits until every replica of the copy has exactly the batches of the source.
async fn await_equal_logs(cluster: &Cluster, source: &[SourceNode]) -> HandlerResult {
    let [events, table] = [EVENTS, TABLE].map(|topic| TopicPartition::new(topic, 0));
    let summary = |disk: &SimDisk| (disk.batches(&events), disk.log_end(&table));
    let mut logs = Vec::new();
    for _ in 0..60 {
        sleep(Duration::from_secs(1)).await;
        let observer = cluster.env.observer.borrow();
        let copies = cluster.brokers().into_iter().map(|id| &observer.disks[&id]);
        logs = source.iter().map(|it| &it.disk).chain(copies).map(summary).collect();
        if logs.iter().all(|log| *log == logs[0]) {
            return Ok(());
        }
    }
    let sizes: Vec<_> = logs.iter().map(|(batches, end)| (batches.len(), end)).collect();
    Err(format!("the logs differ: {sizes:?}").into())
}

/// Fails over while a producer is already waiting for the topics.
async fn fail_over(cluster: &Cluster, admin: &Admin) -> HandlerResult {
    let producer = Producer::start(producer_config(&cluster.clients.config("moved")))?;
    let event = producer.send(record(EVENTS, "last", LAST_VALUE)).await?;
    let row = producer.send(record(TABLE, "last", LAST_VALUE)).await?;
    let request = MirrorRequest::Failover { name: "m".to_owned(), topics: Vec::new() };
    loop {
        sleep(Duration::from_secs(1)).await;
        let promotion: Promotion =
            admin.operation(Route::Controller, MirrorRequest::TAG, &request).await??;
        if promotion.waiting_for.is_empty() {
            event.await?;
            row.await?;
            return Ok(());
        }
    }
}

/// Starts both clusters. Returns the nodes of the source, and how a client reaches them.
async fn start_clusters(cluster: &Cluster) -> HandlerResult<(Vec<SourceNode>, ClientConfig)> {
    let env = &cluster.env;
    cluster.start().await?;
    let start = |id| {
        SourceNode::start(cluster, id, env.world.clock_of(id), SimDisk::new(env.trace.clone()))
    };
    let source = try_join_all(SOURCE_HOSTS.map(start)).await?;
    let bootstrap = SOURCE_HOSTS.map(|id| format!("{}:9092", address(id))).to_vec();
    Ok((source, ClientConfig { bootstrap, ..cluster.clients.config("source") }))
}

async fn create_mirror(cluster: &Cluster, source: &ClientConfig) -> HandlerResult<Admin> {
    let options = MirrorOptions { from: source.bootstrap.join(","), ..MirrorOptions::default() };
    let admin = Admin::start(cluster.clients.config("operator"))?;
    let create = MirrorRequest::Create {
        name: "m".to_owned(),
        options,
        client_settings: Default::default(),
        acl_choice: Default::default(),
        dry_run: false,
    };
    let _: MirrorPlan = admin.operation(Route::Controller, MirrorRequest::TAG, &create).await??;
    Ok(admin)
}

async fn mirror_through_faults(cluster: &Cluster, loses_power: bool) -> HandlerResult {
    let (mut source, client) = start_clusters(cluster).await?;
    let mut producer = start_writer(&client).await?;
    let admin = create_mirror(cluster, &client).await?;
    let story = async {
        let is_done = Cell::new(false);
        let faults =
            async { disturb(cluster, &mut source, loses_power).await.map(|()| is_done.set(true)) };
        let (committed, ()) = tokio::try_join!(write(&mut producer, &is_done), faults)?;
        producer.begin().await?;
        producer.send(record(EVENTS, "open", "never committed")).await?.await?;
        // By then the sweeper would have aborted a local transaction without a coordinator.
        sleep(Duration::from_secs(25)).await;
        await_equal_logs(cluster, &source).await?;
        for node in source.drain(..) {
            node.kill(cluster).await;
        }
        fail_over(cluster, &admin).await.map(|()| committed)
    };
    let found = RefCell::default();
    let (committed, repeats) = tokio::try_join!(story, read(cluster, EVENTS, &found))?;
    read(cluster, TABLE, &found).await?;
    assert!(!committed.events.is_empty());
    assert_eq!(found.into_inner(), committed);
    assert!(repeats == 0 || loses_power, "{repeats} records were read again");
    Ok(())
}

/// `OTTLA_TEST_SEEDS` sets the number of runs. In every second one all nodes lose power, and every
/// third has a single broker.
#[test]
#[ignore = "gate"]
fn a_mirror_stays_a_prefix_of_its_source_through_faults() {
    let seeds = std::env::var("OTTLA_TEST_SEEDS").map_or(2, |count| count.parse().unwrap());
    for seed in (scenarios::first_seed() + 1..).take(seeds) {
        let result = on_simulation_thread(seed, async move || {
            let machines = if seed.is_multiple_of(3) { 1 } else { 3 };
            let workloads = [Workload::Transactions, Workload::Compaction];
            let options = Options { machines, ..tests::options(&[], &workloads) };
            let kills = Event { at: Duration::ZERO, fault: Fault::Kill, machine: ALL_MACHINES };
            let cluster = Cluster::new(seed, &options, &[kills]);
            let run = Box::pin(mirror_through_faults(&cluster, seed.is_multiple_of(2)));
            let result = timeout(Duration::from_secs(400), run).await;
            cluster.kill().await;
            let result = result.expect("the run ends").map_err(|error| error.to_string());
            (result, check::panics::take())
        });
        assert_eq!(result, Ok((Ok(()), Vec::new())), "seed {seed}");
    }
}

/// Asks for a promotion while a producer still writes at random. Returns how many of its records
/// stay behind in the source.
async fn promote_beside_a_producer(cluster: &Cluster) -> HandlerResult<i64> {
    const RECORDS: i64 = 20;
    let (source, client) = start_clusters(cluster).await?;
    Admin::start(client.clone())?.create_topics(&[NewTopic::new(EVENTS, 1)], false).await?;
    let producer = Producer::start(producer_config(&client))?;
    let write_half = async || -> HandlerResult {
        for _ in 0..RECORDS / 2 {
            sleep(Duration::from_millis(random() % 3_000)).await;
            producer.send(record(EVENTS, "key", "value")).await?.await?;
        }
        Ok(())
    };
    let promote = async || -> HandlerResult<i64> {
        let admin = create_mirror(cluster, &client).await?;
        let request =
            MirrorRequest::Promote { name: "m".to_owned(), topics: Vec::new(), ignore: None };
        loop {
            sleep(Duration::from_millis(200)).await;
            let promotion: Promotion =
                admin.operation(Route::Controller, MirrorRequest::TAG, &request).await??;
            if promotion.waiting_for.is_empty() {
                return Ok(promotion.topics[0].cut_over.end_offsets[0]);
            }
        }
    };
    write_half().await?;
    let ((), copied) = tokio::try_join!(write_half(), promote())?;
    for node in source {
        node.kill(cluster).await;
    }
    Ok(RECORDS - copied)
}

fn records_left_behind(seed: u64, prepare: fn()) -> i64 {
    let result = on_simulation_thread(seed, async move || {
        prepare();
        let options = Options { machines: 1, ..tests::options(&[], &[Workload::Transactions]) };
        let cluster = Cluster::new(seed, &options, &[]);
        let run = Box::pin(promote_beside_a_producer(&cluster));
        let result = timeout(Duration::from_secs(200), run).await;
        cluster.kill().await;
        assert!(check::panics::take().is_empty());
        result.expect("the run ends").map_err(|error| error.to_string())
    });
    result.unwrap().unwrap()
}

#[test]
#[ignore = "gate"]
fn a_promotion_waits_for_a_producer_that_pauses() {
    let seeds = std::env::var("OTTLA_TEST_SEEDS").map_or(1, |count| count.parse().unwrap());
    for seed in (scenarios::first_seed() + 1..).take(seeds) {
        assert_eq!(records_left_behind(seed, || {}), 0, "seed {seed}");
    }
}

#[test]
#[cfg(debug_assertions)]
#[ignore = "full"]
fn a_planted_early_promotion_is_found() {
    use ottla_wire::base::{Bug, plant};

    assert!(records_left_behind(1, || plant(Some(Bug::EarlyPromotion))) > 0);
}
