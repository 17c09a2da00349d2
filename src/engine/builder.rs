//! Starts an engine from settings under Kafka's names.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use ottla_broker::broker::{Broker, StartError, StartOptions};
use ottla_broker::protocol::how_to_open;
use ottla_broker::restore::{RestoreError, restore_if_empty};
use ottla_config::{Notice, Scope, SettingError, Settings, Sources, Standing, lookup};
use ottla_log::storage::{Disk, RealDisk, ScratchDisk, StorageError};
use ottla_runtime::Clock;
use ottla_wire::base::Principal;
use tempfile::TempDir;

use super::Engine;
use super::clients::parse_principal;

/// The defaults of an ephemeral engine, which the test's own settings override.
const EPHEMERAL: [(&str, &str); 5] = [
    ("listeners", "PLAINTEXT://127.0.0.1:0"),
    ("ottla.cores", "1"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// Sets up an [`Engine`].
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let directory = tempfile::tempdir()?;
/// actix::System::new().block_on(async {
///     let engine = ottla::Engine::builder()
///         .config("log.dirs", directory.path().display())
///         .config("num.partitions", 3)
///         .without_listener()
///         .start()
///         .await?;
///     assert!(engine.listeners().is_empty());
///     engine.stop().await;
///     Ok(())
/// })
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "an engine is made by start()"]
pub struct EngineBuilder {
    pairs: Vec<(String, String)>,
    listens: bool,
    ephemeral: bool,
    on_current_arbiter: bool,
    time: Time,
    principal: Option<Principal>,
    restores: bool,
    restore_time_ms: Option<i64>,
}

/// The kind of clock for an engine. Each start creates its own.
#[derive(Clone, Copy, Debug)]
enum Time {
    System,
    Flowing,
    Still,
}

impl Time {
    fn clock(self) -> Clock {
        match self {
            Self::System => Clock::system(),
            Self::Flowing => Clock::flowing(),
            Self::Still => Clock::still(),
        }
    }
}

impl EngineBuilder {
    pub(super) fn new() -> Self {
        Self {
            pairs: Vec::new(),
            listens: true,
            ephemeral: false,
            on_current_arbiter: false,
            time: Time::System,
            principal: None,
            restores: false,
            restore_time_ms: None,
        }
    }

    pub(super) fn ephemeral() -> Self {
        let pairs = EPHEMERAL.map(|(key, value)| (key.to_owned(), value.to_owned()));
        Self { pairs: pairs.into(), ephemeral: true, time: Time::Flowing, ..Self::new() }
    }

    /// Sets one of Kafka's settings, or one of Ottla's own; a later call for the same key wins.
    /// The start fails for a key that looks misspelt, and logs a warning for others that have no
    /// effect.
    pub fn config(mut self, key: impl Into<String>, value: impl ToString) -> Self {
        self.pairs.push((key.into(), value.to_string()));
        self
    }

    /// Makes every call on its handles and client subject to the ACLs of `principal`, such as
    /// `User:billing`, as if it came from 127.0.0.1. A name without a type is a user. Without this,
    /// the calls have full access.
    ///
    /// The start fails unless `authorizer.class.name` is set.
    pub fn principal(mut self, principal: &str) -> Self {
        self.principal = Some(parse_principal(principal));
        self
    }

    /// Opens no socket: the engine is usable only from within this process.
    pub fn without_listener(mut self) -> Self {
        self.listens = false;
        self
    }

    /// Runs the engine on the arbiter of the thread that calls [`start`](Self::start) instead of on
    /// its own threads. It shares that arbiter with the application's tasks.
    ///
    /// Use this for the lowest latency when the application appends from one thread. An append
    /// across threads takes two wake-ups, which dominate its cost if the CPUs sleep in between;
    /// here it takes none. Throughput does not gain: with its own threads, the engine writes while
    /// the application continues, using one more core.
    ///
    /// Everything else works as with dedicated threads. Other threads may use the same handles,
    /// Kafka clients may connect over TCP, and several engines can share one arbiter. An actor that
    /// panics is restarted without affecting the application's tasks.
    ///
    /// The trade-offs:
    /// - The engine and the application block each other: a handler that computes for 100 ms delays
    ///   Kafka clients by as long. On the arbiter, the engine writes to the page cache and reads
    ///   memory-mapped indexes, which can wait for the disk under memory pressure. Fsyncs,
    ///   recovery, deletion and reads of old records run on worker threads that are started on
    ///   demand.
    /// - The engine has one core. `ottla.cores` must be unset or 1; higher values are rejected.
    /// - If the arbiter stops, the engine ends with it as in a crash, so call [`Engine::stop`]
    ///   first. An engine with persistent data recovers at the next start.
    ///
    /// ```
    /// # use ottla::{Batch, Engine, Offset};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// actix::System::new().block_on(async {
    ///     let engine = Engine::builder()
    ///         .config("log.dirs", directory.path().display())
    ///         .on_current_arbiter()
    ///         .without_listener()
    ///         .start()
    ///         .await?;
    ///     let appended = engine.topic("orders").append(Batch::value("one espresso")).await?;
    ///     assert_eq!(appended.first_offset, Offset(0));
    ///     engine.stop().await;
    ///     Ok(())
    /// })
    /// # }
    /// ```
    pub fn on_current_arbiter(mut self) -> Self {
        self.on_current_arbiter = true;
        self
    }

    /// Freezes the engine's clock, so that time passes only through
    /// [`Clock::advance`](super::Clock::advance). Without this, an ephemeral engine's clock also
    /// runs by itself. The wait of a fetch over TCP uses the same clock.
    pub fn held_clock(mut self) -> Self {
        self.time = Time::Still;
        self
    }

    /// Restores the newest restore point from `ottla.remote.url` if the log directories are empty.
    /// An engine that has data starts on it, and does not wait for the bucket.
    ///
    /// If the bucket is empty too, the engine starts as a new one. If it cannot be read, the start
    /// fails. Unless `ottla.backup.enable` is `true`, the restored engine is a drill: it never
    /// writes to the bucket, and its connectors are stopped.
    pub fn restore_if_empty(mut self) -> Self {
        self.restores = true;
        self
    }

    /// Like [`restore_if_empty`](Self::restore_if_empty), with the newest restore point that is not
    /// after `time`. The start fails if there is none.
    pub fn restore_if_empty_at(mut self, time: SystemTime) -> Self {
        let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        self.restore_time_ms = Some(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX));
        self.restore_if_empty()
    }

    /// Starts the engine, and returns once it is serving. Must be called inside a running actix
    /// system.
    ///
    /// # Errors
    /// Returns why the start failed and what to do about it.
    pub async fn start(mut self) -> Result<Engine, StartError> {
        warn_of_ignored_keys(&self.pairs);
        let directory = if self.ephemeral { Some(self.temporary_directory()?) } else { None };
        let pairs = self.pairs.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let settings = Arc::new(Settings::with(pairs).map_err(StartError::Setting)?);
        // A misspelt key could turn a restore into a drill.
        if self.restores {
            settings.check_spelling().map_err(|it| StartError::Setting(it.error))?;
        }
        if let Some(principal) = self.principal.as_ref().filter(|_| settings.authorizer.is_none()) {
            return Err(StartError::Setting(SettingError::Conflict {
                key: "authorizer.class.name".to_owned(),
                value: String::new(),
                reason: format!("the engine is to act as {principal}, which needs an authorizer"),
            }));
        }
        let options = StartOptions {
            in_process_only: !self.listens,
            on_current_arbiter: self.on_current_arbiter,
            clock: self.time.clock(),
            ..StartOptions::default()
        };
        let disk: Arc<dyn Disk> = match directory {
            // The directory is removed on stop, so nothing in it needs to survive a power loss.
            Some(_) => Arc::new(ScratchDisk),
            None => Arc::new(RealDisk),
        };
        if self.restores {
            let restored = restore_if_empty(&settings, &disk, self.restore_time_ms).await;
            restored.map_err(|error| restore_failure(&settings, error))?;
        }
        let broker = Broker::start_with_options(settings, disk, options).await?;
        let is_local = broker.node().settings.is_local_by_default();
        let local = broker.listeners().first().filter(|_| is_local);
        let advice = local.map(|it| format!("; {}", how_to_open(it.bound.port())));
        tracing::info!(
            node = %broker.node().broker_id,
            listeners = ?broker.listeners().iter().map(|it| it.bound).collect::<Vec<_>>(),
            data = ?broker.node().settings.log_dirs,
            "Ottla engine started in {} ms{}",
            broker.ready_after().as_millis(),
            advice.unwrap_or_default()
        );
        Engine::from_broker(broker, directory, self.principal).start_services().await
    }

    fn temporary_directory(&mut self) -> Result<TempDir, StartError> {
        // The process id in the name shows whether a leftover directory is still in use.
        let prefix = format!("ottla-{}-", std::process::id());
        let directory = tempfile::Builder::new().prefix(&prefix).tempdir();
        let directory = directory.map_err(StartError::TemporaryDirectory)?;
        let path = directory.path().display().to_string();
        // Insert at the front: a later value for the same key wins, so the test's own `log.dirs`
        // overrides this one.
        self.pairs.insert(0, ("log.dirs".to_owned(), path));
        Ok(directory)
    }
}

fn restore_failure(settings: &Settings, error: RestoreError) -> StartError {
    StartError::LogDir(match error {
        RestoreError::Storage(error) => error,
        other => StorageError::Io {
            action: "restore",
            path: settings.metadata_log_dir.clone(),
            source: std::io::Error::other(other),
        },
    })
}

/// Logs the notices that the binary gives for the same settings.
pub(super) fn warn_of_ignored_keys(pairs: &[(String, String)]) {
    ignored_keys(pairs).iter().for_each(|notice| tracing::warn!("{notice}"));
}

fn ignored_keys(pairs: &[(String, String)]) -> Vec<Notice> {
    let applies = |key: &str| {
        lookup(Scope::Broker, key).is_some_and(|it| matches!(it.standing, Standing::Honoured))
    };
    let others = pairs.iter().filter(|(key, _)| !applies(key));
    let overrides: Vec<_> = others.map(|(key, value)| format!("{key}={value}")).collect();
    if overrides.is_empty() {
        return Vec::new();
    }
    let mut notices = match Settings::load(&Sources { overrides, ..Sources::default() }) {
        Ok(loaded) => loaded.notices,
        Err(error) => error.beside.notices,
    };
    notices.retain(|it| it.not_needed().is_none() && !matches!(it, Notice::Replaced { .. }));
    notices
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_keys_are_reported_with_the_nearest_known_key() {
        let builder = Engine::ephemeral().config("listener.name.a.max.connections", 5);
        assert_eq!(ignored_keys(&builder.pairs), []);
        let builder = builder.config("log.retension.hour", 1).config("bootstrap.servers", "x:1");
        let lines: Vec<_> = ignored_keys(&builder.pairs).iter().map(Notice::to_string).collect();
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines.iter().any(|line| line.contains("mean log.retention.hours")), "{lines:?}");
    }

    #[actix::test]
    async fn a_misspelt_key_stops_the_start() {
        let started = Engine::ephemeral().config("ottla.backup.enabled", true).start().await;
        let error = started.err().unwrap().to_string();
        assert!(error.contains("did you mean ottla.backup.enable?"), "{error}");
    }
}
