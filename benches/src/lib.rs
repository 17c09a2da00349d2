//! A load generator for any Kafka-compatible broker that also measures the broker's resource usage.
//! The actors that generate the load are called bench actors.
//!
//! Each bench actor drives one connection with a minimal client (`wire` supports seven request
//! types), so that a broker and its load fit on one small machine. The batch is encoded once, a
//! request is sent unmodified with one vectored write, and responses are parsed in place.
//!
//! The actors are spread over a set of threads, the `Fleet`. The benchmark's main task tells the
//! actors to connect and then to start, and samples the clock, `/proc` and the actors' counters.
//!
//! A closed loop sends whenever an in-flight slot is free. An open loop sends on a fixed schedule
//! and measures latency from the scheduled rather than the actual send time, so a broker stall
//! counts against every request that it delayed.

mod application;
#[cfg(all(target_os = "linux", not(ottla_posix)))]
mod bare;
mod bare_options;
mod batch;
mod batching;
mod clock;
mod cold;
mod conns;
mod consume;
mod e2e;
mod embed;
mod error;
mod fleet;
mod floors;
mod generator;
mod histogram;
mod idle;
mod live;
mod memory;
mod options;
mod os;
mod pairs;
mod paths;
mod produce;
mod report;
mod run;
mod scratch;
mod security;
mod stalls;
mod startup;
mod stop;
mod text;
mod topics;
mod usage;
mod wire;

pub use application::ApplicationOptions;
pub use bare_options::BareOptions;
pub use batching::BatchingOptions;
pub use cold::ColdOptions;
pub use conns::ConnsOptions;
pub use consume::ConsumeOptions;
pub use e2e::E2eOptions;
pub use embed::{AppendPayload, Appender, BrokerThreads, Embedded, Embedder, LocalFuture};
pub use error::BenchError;
pub use floors::{FloorsOptions, floors};
pub use idle::IdleOptions;
pub use options::{Common, RecordOptions, TimeOptions, TopicOptions};
pub use os::bare;
pub use paths::{Paths, PathsOptions, paths};
pub use produce::{Path, ProduceOptions};
pub use report::Report;
pub use startup::StartupOptions;
pub use stop::INTERRUPTED;
use stop::Stop;
pub use topics::TopicsOptions;

/// The benchmark to run.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Bench {
    #[expect(missing_docs, reason = "documented on the options type")]
    Produce(ProduceOptions),
    #[expect(missing_docs, reason = "documented on the options type")]
    Consume(ConsumeOptions),
    #[expect(missing_docs, reason = "documented on the options type")]
    E2e(E2eOptions),
    #[expect(missing_docs, reason = "documented on the options type")]
    Application(ApplicationOptions),
    #[expect(missing_docs, reason = "documented on the options type")]
    Batching(BatchingOptions),
    #[expect(missing_docs, reason = "documented on the options type")]
    Conns(ConnsOptions),
    #[expect(missing_docs, reason = "documented on the options type")]
    Topics(TopicsOptions),
    #[expect(missing_docs, reason = "documented on the options type")]
    Startup(StartupOptions),
    #[expect(missing_docs, reason = "documented on the options type")]
    Idle(IdleOptions),
    #[expect(missing_docs, reason = "documented on the options type")]
    Cold(ColdOptions),
}

impl Bench {
    /// Parses the words after `ottla bench`.
    pub(crate) fn parse(words: &[String]) -> Result<Self, BenchError> {
        #[derive(Debug, clap::Parser)]
        #[command(no_binary_name = true)]
        struct Line {
            #[command(subcommand)]
            bench: Bench,
        }
        let line = <Line as clap::Parser>::try_parse_from(words);
        line.map(|line| line.bench).map_err(|error| BenchError::options(error.to_string()))
    }

    /// Returns the options common to all benchmarks.
    #[must_use]
    pub fn common(&self) -> &Common {
        match self {
            Self::Produce(options) => &options.common,
            Self::Consume(options) => &options.common,
            Self::E2e(options) => &options.common,
            Self::Application(options) => &options.common,
            Self::Batching(options) => &options.common,
            Self::Conns(options) => &options.common,
            Self::Topics(options) => &options.common,
            Self::Startup(options) => &options.common,
            Self::Idle(options) => &options.common,
            Self::Cold(options) => &options.common,
        }
    }

    /// Returns the options common to all benchmarks, mutably.
    pub fn common_mut(&mut self) -> &mut Common {
        match self {
            Self::Produce(ProduceOptions { common, .. })
            | Self::Consume(ConsumeOptions { common, .. })
            | Self::E2e(E2eOptions { common, .. })
            | Self::Application(ApplicationOptions { common, .. })
            | Self::Batching(BatchingOptions { common, .. })
            | Self::Conns(ConnsOptions { common, .. })
            | Self::Topics(TopicsOptions { common, .. })
            | Self::Startup(StartupOptions { common, .. })
            | Self::Idle(IdleOptions { common, .. })
            | Self::Cold(ColdOptions { common, .. }) => common,
        }
    }

    /// Returns the JSON result for a failed benchmark.
    #[must_use]
    pub fn failure(&self, error: &BenchError) -> serde_json::Value {
        let mut report = Report::default();
        report.set("error", error.to_string());
        self.name(&mut report);
        report.json()
    }

    fn name(&self, report: &mut Report) {
        let common = self.common();
        if let Some(label) = &common.label {
            report.set("label", label.as_str());
        }
        if let Some(broker) = &common.broker {
            report.set("broker_name", broker.as_str());
        }
    }

    /// Runs the benchmark. Must be called inside a running actix system. Benchmarks of an embedded
    /// broker require an `embedder`.
    ///
    /// # Errors
    /// The benchmark fails before it has a result.
    pub async fn run(&self, embedder: Option<&dyn Embedder>) -> Result<Report, BenchError> {
        ottla_runtime::raise_file_limit();
        self.run_until(&Stop::listen(), embedder).await
    }

    /// Runs the benchmark until it completes or `stop` is triggered.
    pub(crate) async fn run_until(
        &self,
        stop: &Stop,
        embedder: Option<&dyn Embedder>,
    ) -> Result<Report, BenchError> {
        match self {
            Self::Cold(_) => os::require_linux("bench cold")?,
            Self::Idle(_) => os::require_linux("bench idle")?,
            _ if self.common().pid.is_some() => os::require_linux("--pid")?,
            _ => {}
        }
        security::configure(self.common().command_config.as_deref())?;
        let mut report = match self {
            Self::Produce(options) => produce::run(options, stop, embedder).await,
            Self::Consume(options) => consume::run(options, stop).await,
            Self::E2e(options) => e2e::run(options, stop).await,
            Self::Application(options) => application::run(options, stop).await,
            Self::Batching(options) => batching::run(options, stop).await,
            Self::Conns(options) => conns::run(options, stop).await,
            Self::Topics(options) => topics::run(options, stop).await,
            Self::Startup(options) => startup::run(options, stop).await,
            Self::Idle(options) => idle::run(options, stop).await,
            Self::Cold(options) => cold::run(options, stop).await,
        }?;
        self.name(&mut report);
        if os::IS_LINUX {
            report.number("load1", usage::load());
        }
        Ok(report)
    }
}
