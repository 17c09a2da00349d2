//! The entry point: an application's sources and settings.

use std::path::PathBuf;
use std::time::Duration;

use ottla_client::{Client, Codec, ErrorPolicy};
use ottla_streams_core::dsl::Graph;
use ottla_streams_core::task::Settings;
use ottla_streams_core::{driver, millis};

use crate::{
    Description, GlobalTable, KeyValueStore, Stream, Streams, StreamsError, Table, TestDriver,
    TypedTopic,
};

/// The smallest memory budget per thread.
const MIN_BUDGET: usize = 1 << 20;

const MAX_TEST_PARTITIONS: i32 = 1_000;

#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) state_dir: Option<PathBuf>,
    pub(crate) memory_budget: usize,
    pub(crate) threads: usize,
    pub(crate) standbys: usize,
    pub(crate) endpoint: Option<String>,
    pub(crate) commit_interval: Duration,
    pub(crate) is_exactly_once: bool,
    pub(crate) on_error: ErrorPolicy,
    pub(crate) idle_timeout: Option<Duration>,
    pub(crate) max_clock_skew: Duration,
    pub(crate) replication_factor: i16,
    pub(crate) trusts_partitioning: bool,
    pub(crate) skips_deleted_input: bool,
}

/// How one thread's part of the memory budget is divided, in bytes. The rest is left for copies
/// during commits and checkpoints, and for the disk's compactions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub(crate) stores: usize,
    /// The part of `stores` for records that are ahead of the watermark.
    pub(crate) lead: usize,
    pub(crate) block_cache: usize,
    pub(crate) uncommitted: usize,
    pub(crate) fetched: usize,
}

impl Config {
    pub(crate) fn budget(&self) -> Budget {
        let total = self.memory_budget / self.threads;
        let stores = if self.state_dir.is_some() { total / 4 } else { total / 4 * 3 };
        let (uncommitted, fetched) = ((total / 32).min(4 << 20), (total / 32).min(2 << 20));
        Budget { stores, lead: total / 4, block_cache: total / 8, uncommitted, fetched }
    }

    /// The settings of tasks, still without the limits of their topics.
    pub(crate) fn settings(&self) -> Settings {
        Settings {
            sinks: Vec::new(),
            changelogs: Vec::new(),
            partitioner: ottla_client::machine::partition_for_key,
            sleep: Some(|time| Box::pin(tokio::time::sleep(time))),
            skips_failures: self.on_error != ErrorPolicy::Stop,
            max_clock_skew_ms: millis(self.max_clock_skew),
            idle_timeout_ms: self.idle_timeout.map(millis),
        }
    }
}

/// A stream processing application: its steps and its settings.
///
/// Every stateful step takes a name, under which its state is kept. All instances with the same
/// application id share the work.
#[derive(Clone)]
#[must_use]
pub struct Topology {
    graph: Graph,
    config: Config,
}

impl Topology {
    /// Starts a topology. The id names the consumer group, and prefixes the internal topics and the
    /// transactional ids.
    pub fn new(application_id: &str) -> Self {
        let config = Config {
            state_dir: None,
            memory_budget: 256 << 20,
            threads: 1,
            standbys: 0,
            endpoint: None,
            commit_interval: Duration::from_millis(100),
            is_exactly_once: true,
            on_error: ErrorPolicy::Stop,
            idle_timeout: None,
            max_clock_skew: Duration::from_secs(60),
            replication_factor: -1,
            trusts_partitioning: false,
            skips_deleted_input: false,
        };
        Self { graph: Graph::new(application_id), config }
    }

    /// Reads a topic as a stream. Null keys and values need an `Option` type.
    pub fn stream<K: Codec, V: Codec>(
        &self,
        topic: &(impl TypedTopic<K, V> + ?Sized),
    ) -> Stream<K, V> {
        self.graph.input_stream(topic.topic_name())
    }

    /// Reads a topic as a table: the last value of each key, which a tombstone deletes.
    pub fn table<K: Codec, V: Codec>(
        &self,
        name: &str,
        topic: &(impl TypedTopic<K, V> + ?Sized),
    ) -> Table<K, V> {
        self.graph.input_table(name, topic.topic_name())
    }

    /// Reads all partitions of a topic into a table on every instance.
    pub fn global_table<K: Codec, V: Codec>(
        &self,
        name: &str,
        topic: &(impl TypedTopic<K, V> + ?Sized),
    ) -> GlobalTable<K, V> {
        self.graph.global_table(name, topic.topic_name())
    }

    /// Adds a store for [`Stream::process`].
    pub fn store<K: Codec, V: Codec>(&self, name: &str) -> KeyValueStore<K, V> {
        self.graph.store(name)
    }

    /// Lets the start delete the internal topics of a step that the topology no longer has. Without
    /// this, a missing step stops the start.
    pub fn retire(self, name: &str) -> Self {
        self.graph.retire(name);
        self
    }

    /// Places all input by key before it reaches state, whatever partitioners and partition counts
    /// it was written with. Call it before the first stream or table. Each stateful step that reads
    /// an input then gets a repartition topic.
    pub fn repartition_inputs(self) -> Self {
        self.graph.repartition_inputs();
        self
    }

    /// Warns instead of stopping when a key is not in the partition of its state, as is intended
    /// for partial aggregates by partition.
    pub fn trust_partitioning(mut self) -> Self {
        self.config.trusts_partitioning = true;
        self
    }

    /// Warns instead of stopping when input was deleted before it was processed. A client with an
    /// explicit `auto.offset.reset` has the same effect.
    pub fn skip_deleted_input(mut self) -> Self {
        self.config.skips_deleted_input = true;
        self
    }

    /// Keeps the state on disk, in `{directory}/{application id}`. It may then exceed the memory
    /// budget, and a restart resumes at once. Each instance needs a directory of its own.
    pub fn state_dir(mut self, directory: impl Into<PathBuf>) -> Self {
        self.config.state_dir = Some(directory.into());
        self
    }

    /// Limits the memory of all stores, caches and buffers of this instance; 256 MiB by default.
    pub fn memory_budget(mut self, bytes: usize) -> Self {
        self.config.memory_budget = bytes;
        self
    }

    /// Sets the number of processing threads; 1 by default.
    pub fn threads(mut self, threads: usize) -> Self {
        self.config.threads = threads;
        self
    }

    /// Keeps this many copies of each task's state on other instances; none by default.
    pub fn standby_replicas(mut self, copies: usize) -> Self {
        self.config.standbys = copies;
        self
    }

    /// Sets the address that other instances report for the keys of this one.
    pub fn endpoint(mut self, endpoint: impl Into<String>) -> Self {
        self.config.endpoint = Some(endpoint.into());
        self
    }

    /// Sets the time between commits; 100 ms by default. Results appear when they are committed.
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.config.commit_interval = interval;
        self
    }

    /// Writes to output topics outside transactions, so a failure may repeat results. State stays
    /// exact. A topology without internal topics then uses no transactions at all.
    pub fn at_least_once(mut self) -> Self {
        self.config.is_exactly_once = false;
        self
    }

    /// Sets what happens to a record that does not decode, or for which a closure panics or fails.
    /// By default the instance stops before it.
    pub fn on_error(mut self, policy: ErrorPolicy) -> Self {
        self.config.on_error = policy;
        self
    }

    /// Writes the late records of all windows and stream joins to a topic. Each has the key, value
    /// and timestamp with which it reached its step, and that step in the header `ottla.late.step`.
    pub fn late_records_to(self, topic: &str) -> Self {
        self.graph.late_records_to(topic);
        self
    }

    /// Sets how long a partition without records holds the watermark back, instead of 10 s. It also
    /// lets the watermark follow the wall clock once all partitions are idle, so that the last
    /// window closes without a further record.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.config.idle_timeout = Some(timeout);
        self
    }

    /// Sets how far ahead of the wall clock a timestamp may be; one minute by default. A later one
    /// is processed, but closes no windows.
    pub fn max_clock_skew(mut self, skew: Duration) -> Self {
        self.config.max_clock_skew = skew;
        self
    }

    /// Sets the replication factor of new internal topics, instead of the cluster's default.
    pub fn replication_factor(mut self, replicas: i16) -> Self {
        self.config.replication_factor = replicas;
        self
    }

    /// Lists the steps, as text or as a Mermaid diagram.
    #[must_use]
    pub fn describe(&self) -> Description {
        self.graph.describe()
    }

    /// Runs the topology without a broker, on one partition. The clock starts at the current time.
    /// An input is idle as soon as it is processed, so a record of any input advances event time.
    ///
    /// # Errors
    /// The topology is invalid.
    pub fn test_driver(&self) -> Result<TestDriver, StreamsError> {
        let plan = self.graph.finish().map_err(StreamsError::Topology)?;
        Ok(driver::start(plan, &self.config.settings(), ottla_runtime::now().wall_ms))
    }

    /// Like [`test_driver`](Self::test_driver), but every topic has this many partitions, and the
    /// seed decides in which order the tasks process, commit and learn of each other. As on a
    /// cluster, a partition holds the watermark back until the clock has passed the idle timeout.
    ///
    /// # Errors
    /// The topology is invalid, or `partitions` is not from 1 to 1,000.
    pub fn test_driver_with(&self, partitions: i32, seed: u64) -> Result<TestDriver, StreamsError> {
        if !(1..=MAX_TEST_PARTITIONS).contains(&partitions) {
            return Err(StreamsError::Topology(format!(
                "a test driver has 1 to {MAX_TEST_PARTITIONS} partitions, not {partitions}"
            )));
        }
        let plan = self.graph.finish().map_err(StreamsError::Topology)?;
        let wall_ms = ottla_runtime::now().wall_ms;
        Ok(driver::start_partitioned(
            plan,
            &self.config.settings(),
            wall_ms,
            partitions,
            Some(seed),
        ))
    }

    /// Checks the topology against the cluster, creates its internal topics, and starts it.
    ///
    /// # Errors
    /// The topology is invalid, a topic is missing, starting would lose or mix up state, or the
    /// state directory is in use.
    pub async fn start(&self, client: &Client) -> Result<Streams, StreamsError> {
        let plan = self.graph.finish().map_err(StreamsError::Topology)?;
        if self.config.memory_budget.checked_div(self.config.threads) < Some(MIN_BUDGET) {
            let reason = "an instance needs at least 1 thread, and 1 MiB of memory budget for each";
            return Err(StreamsError::Topology(reason.to_owned()));
        }
        if let ErrorPolicy::DeadLetter(topic) = &self.config.on_error
            && plan.sources.iter().any(|source| source.topic == *topic)
        {
            return Err(StreamsError::Topology(format!(
                "dead letters cannot go to the input {topic}"
            )));
        }
        Box::pin(Streams::start(client, plan, self.config.clone())).await
    }
}

impl std::fmt::Debug for Topology {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Topology").field("config", &self.config).finish_non_exhaustive()
    }
}
