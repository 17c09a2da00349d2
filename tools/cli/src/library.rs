//! What the commands need from the crate `ottla`. That crate holds the binary and so depends on
//! this one: it passes these parts to [`run`](crate::run).

use std::sync::{Arc, OnceLock};

use futures_util::future::LocalBoxFuture;
use ottla_benches::Embedder;
use ottla_broker::broker::StartError;
use ottla_broker::protocol::Listener;
use ottla_client::BoxError;
use ottla_config::Settings;
use ottla_connect::Plugins;

use crate::failure::Failure;

/// Global, because the entries in the table of Kafka's tools are plain functions.
static LIBRARY: OnceLock<Library> = OnceLock::new();

/// The parts of the commands that use the public library.
pub struct Library {
    /// Starts a broker with its HTTP listener and connectors.
    pub start_engine: fn(Settings) -> StartingEngine,
    /// The same for data that is deleted afterwards, and so is never fsynced.
    pub start_disposable_engine: fn(Settings) -> StartingEngine,
    /// Starts the engines of `ottla bench`.
    pub bench_engines: &'static (dyn Embedder + Sync),
    /// Returns the built-in connectors.
    pub plugins: fn() -> Plugins,
    /// Runs `ottla demo`.
    pub demo: fn(&DemoArguments) -> Result<(), Failure>,
}

impl Library {
    pub(crate) fn install(self) {
        LIBRARY.get_or_init(|| self);
    }

    pub(crate) fn get() -> &'static Self {
        LIBRARY.get().expect("the library is installed before any command runs")
    }
}

/// Resolves once the engine is serving.
pub type StartingEngine = LocalBoxFuture<'static, Result<Box<dyn RunningEngine>, StartError>>;

/// The methods of `Engine` that `ottla start` uses.
pub trait RunningEngine {
    /// The names of the topics that are not internal.
    fn topics(&self) -> Result<Vec<String>, BoxError>;
    /// The listeners with their bound ports.
    fn listeners(&self) -> &[Arc<Listener>];
    /// The URL of the HTTP listener, if that is open.
    fn http_url(&self) -> Option<String>;
    /// Resolves on a fatal error.
    fn lost(&self) -> LocalBoxFuture<'_, ()>;
    /// The cause of the fatal error, if there was one.
    fn why_lost(&self) -> Option<Arc<str>>;
    /// Shuts down cleanly.
    fn stop(self: Box<Self>) -> LocalBoxFuture<'static, ()>;
}

/// The options of `ottla demo`.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct DemoArguments {
    /// The port for Kafka clients [default: 9092, or a free one]
    #[arg(long, value_name = "N")]
    pub port: Option<u16>,
    /// The port of the console [default: 8081, or a free one]
    #[arg(long, value_name = "N")]
    pub http_port: Option<u16>,
}
