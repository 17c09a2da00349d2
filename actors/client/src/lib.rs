//! A client for Ottla or any other Kafka cluster: `ottla::client` without the broker.
//!
//! Start with [`Client`], the application API. It gives [typed topics](Topic),
//! [supervised consumers](ConsumerBuilder) and [`Table`]s. [`Producer`], [`Consumer`],
//! [`ShareConsumer`] and [`Admin`] are the untyped handles underneath.
//!
//! # Features
//!
//! TLS with PEM or JKS stores, and every SASL mechanism, need no feature. These are on by default:
//!
//! - `pkcs12`: PKCS#12 stores and encrypted PEM keys.
//! - `p521`: certificates with ECDSA signatures on P-521 or with SHA-512.
//!
//! # Internals
//!
//! Items that are hidden from this documentation are for Ottla's other crates, and have no stable
//! API. The state machines in `machine` do no I/O and decide what to send and when; actors carry
//! out those decisions. `task` runs the consumers and tables of a [`Client`].
//!
//! ```text
//! Producer ─► inbox ─► ProducerActor ─► Accumulator (crate::machine) ─► Cluster ─► Connection
//! Consumer ─► state ─► ConsumerActor ─► Fetcher (crate::machine) ─────► Cluster ─► Connection
//! Admin ────────────► AdminActor ─────────────────────────────────────────► Cluster ─► Connection
//! ```

pub mod admin;
mod app;
#[doc(hidden)]
pub mod brokers;
mod cluster;
mod config;
mod connection;
pub mod consumer;
mod error;
mod http;
mod login;
#[doc(hidden)]
pub mod machine;
pub mod producer;
mod properties;
mod security;
mod share;
#[doc(hidden)]
pub mod staggered;
#[doc(hidden)]
pub mod task;
mod throttle;
mod transport;

#[cfg(test)]
mod kafka_tests;
#[cfg(test)]
mod mock_broker;

pub use admin::Admin;
pub use app::{
    BoxError, Client, ClientBuilder, ConsumerBuilder, ConsumerHandle, ConsumerStatus, Error,
    HandlerResult, Output, Permanent, QueueSettings, Record, RecordHandler, Table, TableBuilder,
    Topic, WeakClient,
};
// The names that `ottla::client` has for these two.
pub use app::{Record as TypedRecord, Topic as TopicHandle};
pub use cluster::Route;
pub use config::ClientConfig;
#[doc(hidden)]
pub use connection::{
    CONDITIONAL_APPEND_TAG, Connection, IDENTITY_TAG, IN_DOUBT_TAG, LOG_END_TAG, LOGIN_TAG,
    STARTUP_PROBE_CLIENT_ID, STARTUP_TAG, SerialConnection,
};
pub use consumer::{Consumer, ConsumerConfig, ConsumerError, TransactionInput};
pub use error::ClientError;
#[doc(hidden)]
pub use http::{HttpBody, HttpClient, HttpEndpoint, HttpProgress, HttpResponse, web_url};
pub use kafka_protocol::error::ResponseError as ErrorCode;
pub use kafka_protocol::messages;
#[doc(hidden)]
pub use login::Login;
#[doc(hidden)]
pub use login::stream::log_in;
pub use ottla_codec::{Codec, CodecError, Encode, Json, TopicSpec};
pub use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicName, TopicPartition};
pub use ottla_wire::codec::WireError;
pub use ottla_wire::record::{Compression, Header, RecordError, TimestampType};
pub use producer::{
    Acks, AppendAtError, Delivery, Producer, ProducerConfig, TransactionalProducer,
};
#[doc(hidden)]
pub use properties::{Properties, PropertyError};
pub use security::{Security, SecurityError};
pub use share::{ShareConsumer, ShareConsumerConfig};
#[doc(inline)]
pub use task::{ErrorPolicy, TaskState};
#[doc(hidden)]
pub use transport::LocalNode;
pub use transport::{ByteStream, Tcp, Transport};

#[doc(inline)]
pub use crate::machine::Strategy;
#[doc(inline)]
pub use crate::machine::accumulator::{AccumulatorConfig, NewRecord, ProduceError, RecordMetadata};
#[doc(inline)]
pub use crate::machine::assignor::{
    Assignor, Member, MemberAssignment, MemberSubscription, PartitionAssignor, PartitionCounts,
};
#[doc(hidden)]
pub use crate::machine::fetcher::FetchedBatches;
#[doc(inline)]
pub use crate::machine::fetcher::{
    ConsumerRecord, FetchError, FetcherConfig, IsolationLevel, Position, ResetPolicy, SeekTo,
    UnknownReset,
};
#[doc(inline)]
pub use crate::machine::membership::{GroupProtocol, Identity, MembershipConfig, Partitions};
#[doc(inline)]
pub use crate::machine::share::{AcknowledgeResults, AcknowledgeType, ShareRecord};
#[doc(inline)]
pub use crate::machine::transactor::{
    GroupOffsets, TransactionCause, TransactionConfig, TransactionError,
};
