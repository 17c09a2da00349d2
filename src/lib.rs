//! Embeds a Kafka-compatible broker in your program. It runs as actors in your actix system, with
//! no separate process and, optionally, no socket.
//!
//! ```
//! use ottla::{Batch, Engine, Offset};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! actix::System::new().block_on(async {
//!     let engine = Engine::ephemeral().without_listener().start().await?;
//!     let orders = engine.topic("orders");
//!
//!     let appended = orders.append(Batch::value("one espresso")).await?;
//!     let read = orders.partition(appended.partition).read(Offset(0)).await?;
//!     assert_eq!(read.records[0].value.as_deref(), Some(&b"one espresso"[..]));
//!
//!     engine.stop().await;
//!     Ok(())
//! })
//! # }
//! ```
//!
//! Any Kafka client can read over TCP what the application appends, and vice versa: both use the
//! same internal messages, partitions and limits. [`Engine::builder`] starts a broker that persists
//! its data; [`Engine::ephemeral`] starts one for a test.

pub mod client;
#[cfg(feature = "connect")]
pub mod connect;
mod engine;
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
/// ```
/// # use ottla::{Engine, StartError};
/// actix::System::new().block_on(async {
///     let start = Engine::ephemeral().config("num.partitions", "many").start().await;
///     let Err(error @ StartError::Setting(_)) = start else { panic!("it started") };
///     assert!(error.to_string().contains("num.partitions"));
/// });
/// ```
pub use ottla_broker::broker::StartError;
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
/// ```
/// # use ottla::{Engine, IsolationLevel};
/// # fn main() -> Result<(), ottla::StartError> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let orders = engine.topic("orders").isolation(IsolationLevel::ReadCommitted);
/// # drop(orders);
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
pub use ottla_client::IsolationLevel;
/// ```
/// use ottla::Settings;
///
/// let settings = Settings::with([("num.partitions", "3"), ("log.retention.hours", "24")]);
/// assert_eq!(settings.expect("both can be read").get("num.partitions"), Some("3"));
/// assert!(Settings::with([("num.partitions", "many")]).is_err());
/// ```
pub use ottla_config::Settings;
/// ```
/// use ottla::Offset;
///
/// assert!(Offset(7) < Offset(8) && Offset::ZERO == Offset(0));
/// ```
pub use ottla_wire::base::Offset;
/// ```
/// use ottla::{Batch, Compression};
///
/// assert_eq!(Compression::from_name("zstd"), Some(Compression::Zstd));
/// let batch = Batch::value("one espresso").compressed(Compression::Zstd);
/// assert_eq!(batch.len(), Some(1));
/// ```
pub use ottla_wire::record::Compression;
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
