//! A broker embedded in an actix application, and its typed API.
//!
//! | file | provides |
//! |---|---|
//! | `builder` | starts an [`Engine`] from settings |
//! | `clients` | the application's clients, which reach this node without a socket |
//! | `topic`, `append`, `read` | topic and partition handles; appends and reads |
//! | `subscribe` | batches pushed to an actor, one at a time |
//! | `group`, `member` | committed offsets and group membership, over the client |
//! | `transaction` | appends and offsets that are committed together, over the client |
//! | `admin`, `log_dirs` | topics and settings; log directories |
//! | `group_admin`, `group_types` | lists, describes and deletes groups |
//! | `admin_client` | the client's admin handles, through which those calls go |
//! | `routing` | in a cluster: takes appends and reads to leaders on other brokers |
//! | `cluster` | several engines that form a cluster, for tests |
//! | `clock` | the engine's clock, which tests can advance |
//!
//! This module holds no broker state: every call is one message to the actor that owns the state,
//! or a request to the broker that has it.
//!
//! Appends reserve bytes from the same memory budget as network requests, and a `Topic` has the
//! same in-flight limit as a connection. A batch built in this process (`BuiltBatch`) is not
//! validated or checksummed again. A subscription runs one task per partition, which reads again
//! once the subscribing actor has handled the previous `Delivery`.

mod admin;
mod admin_client;
mod append;
mod backup;
mod batch;
mod builder;
mod clients;
mod clock;
mod cluster;
mod error;
mod group;
mod group_admin;
mod group_types;
mod log_dirs;
mod member;
mod read;
#[cfg(feature = "schemas")]
mod registry;
mod routing;
mod shared;
mod stream;
mod subscribe;
mod topic;
mod transaction;

#[cfg(test)]
mod acl_tests;
#[cfg(test)]
mod arbiter_tests;
#[cfg(test)]
mod changes_tests;
#[cfg(test)]
mod client_tests;
#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod metrics_tests;
#[cfg(test)]
mod restart_tests;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub use admin::{Admin, NewTopic};
pub use append::{Acks, Appended};
pub use batch::{Batch, Record};
pub use builder::EngineBuilder;
pub use clock::Clock;
pub use cluster::{ClusterBuilder, EphemeralCluster};
pub use error::EngineError;
pub use group::{CommittedOffset, Group};
pub use group_admin::{GroupDescription, GroupListing, GroupMemberDescription};
pub use log_dirs::{LogDir, LogSize};
pub use member::Membership;
use ottla_broker::broker::{Broker, InProcess, StartError};
use ottla_broker::protocol::Listener;
use ottla_config::Settings;
use ottla_log::storage::{RealDisk, ScratchDisk};
use ottla_wire::base::Principal;
pub use read::{Read, ReadOptions, TimedOffset};
use shared::Shared;
pub use subscribe::{Delivery, StartAt, Subscription, SubscriptionEnd};
use tempfile::TempDir;
pub use topic::{Partition, Topic};
pub use transaction::{Transaction, TransactionalProducer};

/// A running broker inside this process.
///
/// By default it runs on its own arbiters, so that the application's actors and the broker's do not
/// block each other. With [`EngineBuilder::on_current_arbiter`] it runs on the caller's, where an
/// append wakes no other thread. [`Engine::stop`] releases its threads, files and memory. A dropped
/// engine stops in the background, provided that the actix system is still running.
///
/// ```
/// # use ottla::{Batch, Engine};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let data = tempfile::tempdir()?;
/// actix::System::new().block_on(async {
///     let engine = Engine::builder()
///         .config("log.dirs", data.path().display())
///         .config("listeners", "PLAINTEXT://127.0.0.1:0")
///         .start()
///         .await?;
///     println!("Kafka clients use {}", engine.listeners()[0].bound);
///     engine.topic("orders").append(Batch::value("one espresso")).await?;
///     engine.stop().await;
///     Ok(())
/// })
/// # }
/// ```
pub struct Engine {
    shared: Arc<Shared>,
    /// The broker and its temporary directory; `None` once shutdown has begun.
    running: Option<Running>,
    #[cfg(feature = "http")]
    pub(crate) http: crate::http::Service,
}

/// The resources that a shutdown releases.
struct Running {
    broker: Broker,
    directory: Option<TempDir>,
    /// Whether all data is in the temporary directory, and so can be discarded.
    discards: bool,
}

impl Engine {
    /// Returns a builder for a broker. By default it listens on port 9092 and stores its data in
    /// `data/` under the current directory, as the binary does.
    pub fn builder() -> EngineBuilder {
        EngineBuilder::new()
    }

    /// Returns a builder for a test broker: one core, a free port on 127.0.0.1, and a temporary
    /// directory that is removed on stop. Any number can run in one process, each with its own
    /// [`clock`](Self::clock) that the test can advance. It never fsyncs: its data would survive a
    /// process crash but not a power loss.
    ///
    /// ```
    /// # fn main() -> Result<(), ottla::StartError> {
    /// actix::System::new().block_on(async {
    ///     let engine = ottla::Engine::ephemeral().config("num.partitions", 3).start().await?;
    ///     assert_ne!(engine.listeners()[0].bound.port(), 0);
    ///     engine.stop().await;
    ///     Ok(())
    /// })
    /// # }
    /// ```
    pub fn ephemeral() -> EngineBuilder {
        EngineBuilder::ephemeral()
    }

    /// Returns a builder for a test cluster of `count` engines in this process. They can be killed,
    /// restarted and partitioned from each other.
    ///
    /// To make an embedded engine a node of a real cluster, use the same settings as for any
    /// broker: `controller.quorum.voters` or `controller.quorum.bootstrap.servers`.
    pub fn ephemeral_cluster(count: u8) -> ClusterBuilder {
        ClusterBuilder::new(count)
    }

    /// Starts a broker from complete settings, and returns once it is serving. Must be called
    /// inside a running actix system.
    ///
    /// # Errors
    /// Returns why the start failed and what to do about it.
    pub async fn start(settings: Settings) -> Result<Self, StartError> {
        let broker = Broker::start(Arc::new(settings), Arc::new(RealDisk)).await?;
        Self::from_broker(broker, None, None).start_services().await
    }

    /// Like [`Self::start`], for log directories that the caller deletes afterwards: nothing is
    /// fsynced, and the stop does not close the logs.
    #[doc(hidden)]
    pub async fn start_disposable(settings: Settings) -> Result<Self, StartError> {
        let broker = Broker::start(Arc::new(settings), Arc::new(ScratchDisk)).await?;
        let mut engine = Self::from_broker(broker, None, None);
        if let Some(running) = &mut engine.running {
            running.discards = true;
        }
        engine.start_services().await
    }

    /// Starts what runs on top of the broker. A failure stops the engine.
    #[cfg_attr(not(feature = "http"), expect(unused_mut, reason = "only HTTP changes the engine"))]
    async fn start_services(mut self) -> Result<Self, StartError> {
        #[cfg(feature = "http")]
        if let Err(error) = self.listen_for_http().await {
            self.stop().await;
            return Err(error);
        }
        if cfg!(not(feature = "http")) && self.broker_node().settings.http_listener.is_some() {
            tracing::warn!("setting ottla.http.listener: no effect without the feature `http`");
        }
        Ok(self)
    }

    pub(crate) fn broker_node(&self) -> &Arc<ottla_broker::node::Node> {
        self.shared.node_until_shutdown()
    }

    /// The number of voters in the metadata quorum.
    fn voters(&self) -> i32 {
        let voters = self.running.as_ref().map_or(0, |running| running.broker.voters().len());
        i32::try_from(voters).unwrap_or(i32::MAX)
    }

    fn controller_address(&self) -> Option<(String, u16)> {
        self.running.as_ref()?.broker.controller_address()
    }

    /// Stops abruptly, as if the process were killed.
    async fn kill(mut self) {
        #[cfg(feature = "http")]
        self.http.stop().await;
        self.shared.stop();
        if let Some(running) = self.running.take() {
            running.broker.kill().await;
        }
        self.shared.clients.abandon().await;
        self.shared.close_client().await;
    }

    fn from_broker(
        broker: Broker,
        directory: Option<TempDir>,
        principal: Option<Principal>,
    ) -> Self {
        let shared = Arc::new(Shared::new(&broker, InProcess::new(&broker), principal));
        let discards = directory.as_ref().is_some_and(|directory| {
            let settings = &broker.node().settings;
            let mut paths = settings.log_dirs.iter().chain([&settings.metadata_log_dir]);
            paths.all(|path| path.starts_with(directory.path()))
        });
        Self {
            shared,
            #[cfg(feature = "http")]
            http: crate::http::Service::new(&broker),
            running: Some(Running { broker, directory, discards }),
        }
    }

    /// The shared state, for a handle that reads or writes. The first one starts the clean-up after
    /// a crashed run, which a broker without an application does not need.
    fn in_use(&self) -> &Arc<Shared> {
        transaction::recover(&self.shared);
        &self.shared
    }

    /// Returns a handle to a topic, which need not exist yet: with `auto.create.topics.enable`, the
    /// first append creates it. Handles are cheap to create and clone. They may outlive the engine,
    /// and then report it as stopped.
    #[must_use]
    pub fn topic(&self, name: impl AsRef<str>) -> Topic {
        Topic::new(Arc::clone(self.in_use()), name.as_ref())
    }

    /// Returns a handle to a consumer group, for committing offsets and joining.
    #[must_use]
    pub fn group(&self, id: impl AsRef<str>) -> Group {
        Group::new(Arc::clone(self.in_use()), id.as_ref())
    }

    /// Returns the engine's clock, which a test can advance.
    #[must_use]
    pub fn clock(&self) -> Clock {
        Clock::new(Arc::clone(&self.shared))
    }

    /// Returns a handle for administering topics and settings.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(Arc::clone(&self.shared))
    }

    /// The listeners with their bound ports; empty if the engine was started without a listener.
    #[must_use]
    pub fn listeners(&self) -> &[Arc<Listener>] {
        self.running.as_ref().map_or(&[], |running| running.broker.listeners())
    }

    /// The address that serves metrics and health checks, if `ottla.metrics.listener` is set.
    ///
    /// ```
    /// # fn main() -> Result<(), ottla::StartError> {
    /// actix::System::new().block_on(async {
    ///     let engine = ottla::Engine::ephemeral().config("ottla.metrics.listener", "127.0.0.1:0");
    ///     let engine = engine.start().await?;
    ///     assert!(engine.metrics_address().is_some_and(|address| address.port() != 0));
    ///     engine.stop().await;
    ///     Ok(())
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.running.as_ref()?.broker.metrics_address()
    }

    /// How long the start took.
    #[must_use]
    pub fn ready_after(&self) -> Duration {
        self.running.as_ref().map_or(Duration::ZERO, |running| running.broker.ready_after())
    }

    /// Resolves on a fatal error: all log directories have failed, or the metadata log has failed.
    /// The only remedy is [`Engine::stop`] and a new start. [`Engine::why_lost`] gives the cause.
    pub async fn lost(&self) {
        if let Some(running) = &self.running {
            running.broker.fatal_error().await;
        }
    }

    /// The cause of the broker's fatal error, if there was one.
    #[must_use]
    pub fn why_lost(&self) -> Option<Arc<str>> {
        self.running
            .as_ref()
            .and_then(|running| running.broker.node().supervisor.fatal_error().reason())
    }

    /// Shuts down cleanly. First the engine's clients and group members get five seconds to finish
    /// their records, commit and leave their groups. Then it stops accepting, finishes in-flight
    /// requests, closes the logs and marks them clean. Appends not completed by then, and all later
    /// calls, fail with [`EngineError::Stopped`].
    pub async fn stop(mut self) {
        #[cfg(feature = "http")]
        self.http.stop().await;
        self.shared.clients.close().await;
        self.shared.stop();
        if let Some(running) = self.running.take() {
            running.stop(Arc::clone(&self.shared)).await;
        }
    }
}

impl Running {
    async fn stop(self, shared: Arc<Shared>) {
        shared.transactions.drain().await;
        shared.close_client().await;
        if let Some(router) = shared.router() {
            router.drain().await;
        }
        if self.discards {
            self.broker.discard().await;
        } else {
            self.broker.stop().await;
        }
        if let Some(directory) = self.directory {
            let path = directory.path().to_owned();
            let removed = tokio::task::spawn_blocking(move || directory.close()).await;
            if !matches!(removed, Ok(Ok(()))) {
                tracing::warn!(dir = %path.display(), "could not remove the temporary directory");
            }
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.shared.stop();
        let Some(running) = self.running.take() else { return };
        if running.directory.is_none() {
            tracing::warn!(
                "engine dropped without stop().await: if the program exits now, the next start \
                 has to recover its logs"
            );
        }
        // Drop must not block, so the application's system arbiter runs the shutdown.
        if let Some(system) = actix::System::try_current() {
            let shared = Arc::clone(&self.shared);
            system.arbiter().spawn(async move {
                shared.clients.close().await;
                running.stop(shared).await;
            });
        }
    }
}
