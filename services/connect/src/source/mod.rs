//! Source tasks. The connector fills an `output` of encoded batches, and the `writer` commits them
//! together with the connector's `offsets`.
//!
//! Each connector has one transactional id. An attempt first takes that id over, which fences every
//! predecessor and ends its transaction, and only then reads the offsets.

mod context;
mod encodings;
pub(crate) mod offsets;
mod output;
mod signals;
mod topics;
mod writer;

use std::pin::pin;

pub use context::{Commits, SourceContext};
use futures_util::future::LocalBoxFuture;
use ottla_client::{Client, TransactionalProducer};
use tokio::time::timeout;

use crate::task::{STOP_GRACE, Task};
use crate::{Config, Problem, Result, Setting};

pub(crate) const SETTINGS: &[Setting] = &[
    Setting::int("transaction.boundary.interval.ms", "The least time between two commits.")
        .default("100")
        .range(0, 600_000),
    Setting::int(offsets::TIMEOUT, "The longest transaction.").range(1, i32::MAX as i64),
    Setting::list("topic.creation.groups", "Names for further rules for new topics."),
];

/// A connector that brings records into topics, each exactly once. It has one task, on a thread of
/// its own with an actix system.
#[expect(async_fn_in_trait, reason = "a task never leaves its thread")]
pub trait Source: 'static {
    /// The `connector.class`, followed by other names for it.
    const CLASSES: &'static [&'static str];
    /// The connector's own settings.
    const SETTINGS: &'static [Setting];

    /// Whether a key that is not the runtime's has an effect. If not, it is reported as ignored.
    #[doc(hidden)]
    fn uses_setting(_: &Config, _: &str) -> bool {
        true
    }

    /// Checks the settings against the outside world, before they are stored.
    async fn validate(config: &Config) -> Vec<Problem> {
        _ = config;
        Vec::new()
    }

    /// Describes what a connector with these valid settings will create in the other system.
    async fn planned_resources(config: &Config) -> Result<Vec<String>> {
        _ = config;
        Ok(Vec::new())
    }

    /// What validation reports as `review` about valid settings, such as `warnings`.
    #[doc(hidden)]
    async fn review(_: &Config) -> Result<serde_json::Value> {
        Ok(serde_json::Value::Null)
    }

    /// Removes what the stopped connector has created in the other system, and describes it.
    /// Without offsets, a resource of the configured name may be another connector's.
    async fn remove_resources(config: &Config, has_offsets: bool) -> Result<Vec<String>> {
        _ = (config, has_offsets);
        Ok(Vec::new())
    }

    /// Sends records from the committed offsets on, and returns if no more will ever come. The
    /// future is dropped when the task stops or a write fails; a new call then takes over.
    async fn run(config: &Config, context: &mut SourceContext) -> Result<()>;

    /// Compares the source's data with a copy, for `ottla connect verify`.
    #[doc(hidden)]
    async fn verify_copy(_: crate::Verification) -> Result<serde_json::Value> {
        Err(crate::Error::fatal("only a PostgreSQL source can be verified"))
    }
}

pub(crate) type Run =
    for<'a> fn(&'a Config, &'a mut SourceContext) -> LocalBoxFuture<'a, Result<()>>;

pub(crate) fn check(task: &Task) -> Result<(), Problem> {
    const KEY: &str = "offsets.storage.topic";
    if task.config.get(KEY).is_some_and(|topic| topic != task.storage.offsets) {
        return Err(Problem::new(KEY, "all connectors share the worker's topic: remove it"));
    }
    topics::Rules::new(&task.config).map(drop)
}

/// Runs a source with the producer that has fenced its predecessors. `worker` reads the offsets.
pub(crate) async fn run(
    task: &Task,
    source: Run,
    worker: &Client,
    producer: &mut TransactionalProducer,
) -> Result<()> {
    let (writer, outlet) = writer::Writer::new(task, producer);
    let mut writing = pin!(writer.run());
    let reading = async {
        let offsets = offsets::read(worker, &task.storage, task.config.name()).await?;
        let mut context = SourceContext::new(task.clone(), offsets, outlet).await?;
        task.monitor.started();
        source(&task.config, &mut context).await?;
        let last = context.checkpoint().await?;
        context.commits().reached(last).await;
        Ok(())
    };
    let result = tokio::select! {
        biased;
        () = task.stop.requested() => Ok(()),
        result = &mut writing => return result,
        result = reading => result,
    };
    // Committing the last checkpoint spares consumers that read aborted records a repetition.
    _ = timeout(STOP_GRACE, writing).await;
    result
}
