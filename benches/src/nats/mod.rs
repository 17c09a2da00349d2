//! The same benchmarks for NATS JetStream, which has its own protocol.
//!
//! `protocol` encodes and parses NATS operations, `link` manages a connection, and `client` makes
//! the few JetStream API requests. The `publisher` actor repeats one pre-encoded message, and the
//! `puller` actor, a pull consumer, parses messages in place. Streams use file storage, one replica
//! and otherwise the server's defaults.

mod client;
mod e2e;
mod link;
mod protocol;
mod publish;
mod publisher;
mod pull;
mod puller;
mod streams;

pub(crate) use client::Client;
pub use e2e::NatsE2eOptions;
pub use publish::PublishOptions;
pub use pull::PullOptions;
pub use streams::StreamOptions;

use crate::conns::{self, ConnsOptions};
use crate::error::BenchError;
use crate::handshake::Protocol;
use crate::options::Common;
use crate::report::Report;
use crate::startup::{self, StartupOptions};
use crate::stop::Stop;

/// The benchmark to run on a NATS server.
#[derive(Clone, Debug, clap::Subcommand)]
#[command(mut_subcommands(|command| {
    command.mut_arg("bootstrap_server", |argument| argument.default_value("localhost:4222"))
}))]
pub enum NatsBench {
    #[expect(missing_docs, reason = "documented on the options type")]
    Produce(PublishOptions),
    #[expect(missing_docs, reason = "documented on the options type")]
    Consume(PullOptions),
    #[expect(missing_docs, reason = "documented on the options type")]
    E2e(NatsE2eOptions),
    /// Benchmark idle connections: each sends PING, waits, and sends PING again
    #[command(long_about = None)]
    Conns(ConnsOptions),
    /// Benchmark startup: run the command, poll until JetStream responds, then stop it
    #[command(long_about = None)]
    Startup(StartupOptions),
}

impl NatsBench {
    /// Returns the options common to all benchmarks.
    pub(crate) fn common(&self) -> &Common {
        match self {
            Self::Produce(options) => &options.common,
            Self::Consume(options) => &options.common,
            Self::E2e(options) => &options.common,
            Self::Conns(options) => &options.common,
            Self::Startup(options) => &options.common,
        }
    }

    /// Runs the benchmark until it completes or `stop` is triggered.
    pub(crate) async fn run(&self, stop: &Stop) -> Result<Report, BenchError> {
        match self {
            Self::Produce(options) => publish::run(options, stop).await,
            Self::Consume(options) => pull::run(options, stop).await,
            Self::E2e(options) => e2e::run(options, stop).await,
            Self::Conns(options) => conns::run(options, Protocol::Nats, stop).await,
            Self::Startup(options) => startup::run(options, Protocol::Nats, stop).await,
        }
    }
}

#[cfg(test)]
#[path = "scripted_tests.rs"]
mod tests;
