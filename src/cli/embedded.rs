//! Lets the benchmarks run an in-process broker, by implementing their traits for the embeddable
//! `Engine`.

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla::{Acks, Batch, Engine, EngineError, NewTopic, Offset, Partition};
use ottla_benches::{AppendPayload, Appender, BrokerThreads, Embedded, Embedder, LocalFuture};

/// Starts in-process brokers (`Engine`s) for the benchmarks.
pub(crate) struct Engines;

type Started = Result<Box<dyn Embedded>, String>;

impl Embedder for Engines {
    fn start(&self, place: BrokerThreads, dir: Option<PathBuf>) -> LocalFuture<Started> {
        Box::pin(async move {
            let directory = match dir {
                Some(dir) => tempfile::tempdir_in(dir),
                None => tempfile::tempdir(),
            };
            let directory = directory.map_err(|error| error.to_string())?;
            // Start from `Engine::builder`, which has the settings of a production broker, rather
            // than from `Engine::ephemeral`, which is meant for tests. An fsync would hide the
            // differences between the paths that are measured.
            let builder = Engine::builder()
                .config("log.dirs", directory.path().display())
                .config("ottla.fsync.enable", false)
                .without_listener();
            let builder = match place {
                BrokerThreads::Threads(cores) => builder.config("ottla.cores", cores),
                BrokerThreads::CurrentArbiter => builder.on_current_arbiter(),
            };
            let engine = builder.start().await.map_err(|error| error.to_string())?;
            Ok(Box::new(EmbeddedEngine { engine, _directory: directory }) as Box<dyn Embedded>)
        })
    }
}

struct EmbeddedEngine {
    engine: Engine,
    /// The data directory, deleted on drop.
    _directory: tempfile::TempDir,
}

impl Embedded for EmbeddedEngine {
    fn create(&self, topic: &str, partitions: u16) -> LocalFuture<Result<(), String>> {
        let topic = NewTopic::new(topic).partitions(partitions.into());
        let admin = self.engine.admin();
        stringify_error(async move { admin.create_topic(topic).await })
    }

    fn appender(
        &self,
        topic: &str,
        partition: i32,
        acks: i16,
        load: &AppendPayload,
    ) -> Box<dyn Appender> {
        let acks = match acks {
            0 => Acks::None,
            1 => Acks::Leader,
            _ => Acks::All,
        };
        let partition = self.engine.topic(topic).acks(acks).partition(partition);
        let what = match load {
            AppendPayload::Encoded(bytes) => Payload::Ready(Batch::encoded(bytes.clone())),
            AppendPayload::Sealed(values) => {
                Payload::Ready(values.iter().collect::<Batch>().sealed())
            }
            AppendPayload::Values(values) => Payload::Values(Arc::clone(values)),
        };
        Box::new(PartitionAppender(partition, what))
    }

    fn record_count(&self, topic: &str, partition: i32) -> LocalFuture<Result<i64, String>> {
        let partition = self.engine.topic(topic).partition(partition);
        stringify_error(async move { partition.latest().await.map(|Offset(offset)| offset) })
    }

    fn stop(self: Box<Self>) -> LocalFuture<()> {
        Box::pin(self.engine.stop())
    }
}

fn stringify_error<T>(
    call: impl Future<Output = Result<T, EngineError>> + 'static,
) -> LocalFuture<Result<T, String>>
where
    T: 'static,
{
    Box::pin(async move { call.await.map_err(|error| error.to_string()) })
}

/// The handle through which a bench actor appends to a partition.
struct PartitionAppender(Partition, Payload);

/// The data that each append writes.
enum Payload {
    Ready(Batch),
    Values(Arc<[Bytes]>),
}

impl Appender for PartitionAppender {
    fn append(&self) -> LocalFuture<i16> {
        let batch = match &self.1 {
            Payload::Ready(batch) => batch.clone(),
            Payload::Values(values) => values.iter().collect(),
        };
        let appended = self.0.append(batch);
        Box::pin(async move { appended.await.map_or_else(|error| error.code().code(), |_| 0) })
    }
}
