//! The API for applications, on an embedded engine or any Kafka cluster.
//!
//! Start with [`Client`]. It gives [typed topics](TopicHandle),
//! [supervised consumers](ConsumerBuilder) and [`Table`]s, and works in any actix or tokio task.
//!
//! ```no_run
//! # async fn run() -> Result<(), ottla::client::Error> {
//! let client = ottla::client::Client::connect("localhost:9092").await?;
//! let stock = client.topic::<String, i64>("stock").create_compacted(3).await?;
//! stock.send("espresso", 12).await?;
//! assert_eq!(stock.table().await?.get("espresso")?, Some(12));
//! # Ok(())
//! # }
//! ```
//!
//! # Producer, consumer and admin client
//!
//! [`Producer`], [`Consumer`], [`ShareConsumer`] and [`Admin`] are the untyped handles underneath.
//! Start a handle inside an actix system or a tokio `LocalSet`. Its actor and connections live on
//! that thread, and the handle may be used from any thread. Dropping a handle never blocks: a
//! producer keeps sending its buffered records while that thread runs, but nothing waits for them,
//! so call [`Producer::close`].
//!
//! ```
//! # use ottla::Engine;
//! use std::time::Duration;
//!
//! use ottla::client::{
//!     Consumer, ConsumerConfig, NewRecord, Producer, ProducerConfig, ResetPolicy,
//! };
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # actix::System::new().block_on(async {
//! # let engine = Engine::ephemeral().start().await?;
//! # let bootstrap = engine.listeners()[0].bound.to_string();
//! let producer = Producer::start(ProducerConfig::new(&bootstrap))?;
//! let sent = producer.send(NewRecord::new("orders", "one espresso").with_key("table 4")).await?;
//! let written = sent.await?;
//! producer.close(Duration::from_secs(5)).await;
//!
//! let mut config = ConsumerConfig::new(&bootstrap);
//! config.fetching.reset = ResetPolicy::Earliest;
//! let consumer = Consumer::start(config)?;
//! consumer.assign(&[written.partition]);
//! assert_eq!(consumer.next().await?.value.as_deref(), Some(&b"one espresso"[..]));
//! consumer.close().await;
//! # engine.stop().await;
//! # Ok(())
//! # })
//! # }
//! ```

// This list is the client's public API. Everything else that `ottla-client` exports is only for the
// broker's own use.
pub use ottla_client::{
    AccumulatorConfig, AcknowledgeResults, AcknowledgeType, Acks, Admin, AppendAtError, Assignor,
    BoxError, BrokerId, ByteStream, Client, ClientBuilder, ClientConfig, ClientError, Codec,
    CodecError, Compression, Consumer, ConsumerBuilder, ConsumerConfig, ConsumerError,
    ConsumerHandle, ConsumerRecord, ConsumerStatus, Delivery, Encode, Error, ErrorPolicy,
    FetchError, FetcherConfig, GroupOffsets, GroupProtocol, HandlerResult, Header, Identity,
    IsolationLevel, Json, LeaderEpoch, Member, MemberAssignment, MemberSubscription,
    MembershipConfig, NewRecord, Offset, Output, PartitionAssignor, PartitionCounts, Partitions,
    Permanent, Position, ProduceError, Producer, ProducerConfig, QueueSettings, RecordError,
    RecordHandler, RecordMetadata, ResetPolicy, Route, Security, SecurityError, SeekTo,
    ShareConsumer, ShareConsumerConfig, ShareRecord, Strategy, Table, TableBuilder, TaskState, Tcp,
    TimestampType, TopicName, TopicPartition, TopicSpec, TransactionCause, TransactionConfig,
    TransactionError, TransactionInput, TransactionalProducer, Transport, UnknownReset, WeakClient,
    WireError, admin, consumer, messages, producer,
};
// The crate's root has a `Record` and a `Topic`, and programs import both modules with `*`.
pub use ottla_client::{Record as TypedRecord, Topic as TopicHandle};
