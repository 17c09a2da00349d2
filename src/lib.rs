//! Embeds a Kafka-compatible broker in your program. It runs as actors in your actix system, with
//! no separate process and, optionally, no socket.
//!
//! ```
//! #[actix::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // `Engine::builder().config("log.dirs", "data")` keeps the data.
//!     let engine = ottla::Engine::ephemeral().without_listener().start().await?;
//!     // For any Kafka cluster: `ottla::client::Client::connect("host:9092").await?`.
//!     let client = engine.client();
//!
//!     let orders = client.topic::<String, String>("orders").create(3).await?;
//!     orders.send("table 4", "one espresso").await?;
//!     let kitchen = orders.consume("kitchen").for_each(async |order, _| {
//!         println!("{} wants {}", order.key, order.value);
//!         Ok(())
//!     }).await?;
//!     kitchen.caught_up().await?;
//!
//!     engine.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! # Where to start
//!
//! - [`Engine`] runs the broker. Without `without_listener`, Kafka clients can use it too.
//! - [`client::Client`] is the API for applications: typed topics, supervised consumers, tables and
//!   transactions. The same code runs on an engine and against any Kafka cluster.
//! - [`Engine::topic`] and the other types on this page are the engine's own handles, for raw
//!   batches and the lowest latency. Their [`Admin`], [`Acks`], [`Delivery`] and
//!   [`TransactionalProducer`] are not the types of the same names in [`client`].
//!
//! # Features
//!
//! All are on by default, including the command line. With `default-features = false`, a program
//! gets the engine and the client, and adds what it uses:
//!
//! | Feature | Adds |
//! |---|---|
//! | `s3` | `s3://` URLs for backup and tiered storage |
//! | `streams` | `ottla::streams`: stream processing |
//! | `schemas` | `ottla::schemas`: the schema registry, its codecs, and the validation of records |
//! | `http` | `ottla::http`: the HTTP API and the web console; includes `schemas` |
//! | `connect` | `ottla::connect`: connectors; includes `schemas` |
//! | `cli` | The `ottla` binary; includes all others |
//!
//! # Effects on your program
//!
//! - **rustls** gets its feature `ring`. Beside its default features, that makes two providers, and
//!   your own `ServerConfig::builder()` or `ClientConfig::builder()` panics until you choose one.
//!   Call `rustls::crypto::aws_lc_rs::default_provider().install_default()` first in `main`.
//! - **Panics** must unwind. With `panic = "abort"`, a failed actor or handler ends the process
//!   instead of being restarted. The engine adds a panic hook that logs the panics of its own
//!   threads, and passes all others to the previous hook.
//! - **The runtime** is an actix system: `#[actix::main]` or `#[actix_web::main]`, not
//!   `#[tokio::main]`. The engine starts threads of its own, and `ottla.cores` sets how many event
//!   loops it has.
//! - **The limit of open files** is raised to the process's hard limit.
//! - **The build** needs a C compiler, pins `actix` to one version, and turns on the features
//!   `float_roundtrip` and `raw_value` of `serde_json`.
//!
//! The library sets no allocator, signal handler or `tracing` subscriber.

pub mod client;
#[cfg(feature = "connect")]
pub mod connect;
mod engine;
pub mod errors;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "schemas")]
pub mod schemas;
#[cfg(feature = "streams")]
pub mod streams;

/// Runs the code of the manual's embedding page as doctests.
#[cfg(all(doctest, feature = "http"))]
#[doc = include_str!("../docs/embed.md")]
struct Manual;

/// Runs the code of the manual's application page.
#[cfg(doctest)]
#[doc = include_str!("../docs/applications.md")]
struct ApplicationManual;

/// Compiles the code of the backup page.
#[cfg(doctest)]
#[doc = include_str!("../docs/backup.md")]
struct BackupManual;

/// Runs the code of the engine's reference page.
#[cfg(doctest)]
#[doc = include_str!("../docs/reference/embed.md")]
struct EngineReference;

/// Compiles the code of the application API's reference page.
#[cfg(doctest)]
#[doc = include_str!("../docs/reference/applications.md")]
struct ApplicationReference;

/// Compiles the code of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Compiles the code of the manual's client page.
#[cfg(doctest)]
#[doc = include_str!("../docs/reference/client.md")]
struct ClientManual;

pub use engine::{
    Acks, Admin, Appended, Batch, Clock, ClusterBuilder, CommittedOffset, Delivery, Engine,
    EngineBuilder, EngineError, EphemeralCluster, Group, GroupDescription, GroupListing,
    GroupMemberDescription, LogDir, LogSize, Membership, NewTopic, Partition, Read, ReadOptions,
    Record, StartAt, Subscription, SubscriptionEnd, TimedOffset, Topic, Transaction,
    TransactionalProducer,
};
/// An error code of Kafka's protocol.
///
/// ```
/// # use ottla::{Engine, ErrorCode, NewTopic};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let refused = engine.admin().create_topic(NewTopic::new("two words")).await;
/// assert_eq!(refused.unwrap_err().code(), ErrorCode::InvalidTopicException);
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
pub use kafka_protocol::error::ResponseError as ErrorCode;
/// Why an engine did not start.
///
/// ```
/// # use ottla::{Engine, StartError};
/// actix::System::new().block_on(async {
///     let start = Engine::ephemeral().config("num.partitions", "many").start().await;
///     let Err(error @ StartError::Setting(_)) = start else { panic!("it started") };
///     assert!(error.to_string().contains("num.partitions"));
/// });
/// ```
pub use ottla_broker::broker::StartError;
/// A port on which an engine serves Kafka clients.
///
/// ```
/// # use ottla::{Engine, Listener};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// let engine = Engine::ephemeral().start().await?;
/// let listener: &Listener = &engine.listeners()[0];
/// assert_eq!((&*listener.name, listener.bound.ip().is_loopback()), ("PLAINTEXT", true));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
pub use ottla_broker::protocol::Listener;
/// Whether a reader sees the records of open and aborted transactions.
///
/// ```
/// # use ottla::{Engine, IsolationLevel};
/// # fn main() -> Result<(), ottla::StartError> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let orders = engine.topic("orders").isolation(IsolationLevel::ReadUncommitted);
/// # drop(orders);
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
pub use ottla_client::IsolationLevel;
/// A broker's checked settings, under Kafka's names.
///
/// ```
/// use ottla::Settings;
///
/// let settings = Settings::with([("num.partitions", "3"), ("log.retention.hours", "24")]);
/// assert_eq!(settings.expect("both can be read").get("num.partitions"), Some("3"));
/// assert!(Settings::with([("num.partitions", "many")]).is_err());
/// ```
pub use ottla_config::Settings;
/// A record's position in its partition.
///
/// ```
/// use ottla::Offset;
///
/// assert!(Offset(7) < Offset(8) && Offset::ZERO == Offset(0));
/// ```
pub use ottla_wire::base::Offset;
/// The compression codec of a batch.
///
/// ```
/// use ottla::{Batch, Compression};
///
/// assert_eq!(Compression::from_name("zstd"), Some(Compression::Zstd));
/// let batch = Batch::value("one espresso").compressed(Compression::Zstd);
/// assert_eq!(batch.len(), Some(1));
/// ```
pub use ottla_wire::record::Compression;
/// A name and a value that accompany a record.
///
/// ```
/// # use ottla::{Batch, Engine, Header, Offset};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// # let log = engine.topic("log").partition(0);
/// let mut batch = Batch::new();
/// batch.push_at(1_000, None, Some(b"v"), &[("trace", Some(b"7"))]);
/// log.append(batch).await?;
/// let header: &Header = &log.read(Offset(0)).await?.records[0].headers[0];
/// assert_eq!(header.key, "trace");
/// assert_eq!(header.value.as_deref(), Some(&b"7"[..]));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
pub use ottla_wire::record::Header;
