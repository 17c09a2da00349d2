//! The Kafka client behind `ottla::client`, which brokers also use to talk to each other. The state
//! machines in [`machine`] do no I/O and decide what to send and when; actors carry out those
//! decisions.
//!
//! Internal to Ottla: only what `ottla::client` re-exports is a stable API.
//!
//! [`Client`] is the application API on top of these three handles and [`ShareConsumer`], and
//! [`task`] runs its consumers and tables.
//!
//! ```text
//! Producer ─► inbox ─► ProducerActor ─► Accumulator (crate::machine) ─► Cluster ─► Connection
//! Consumer ─► state ─► ConsumerActor ─► Fetcher (crate::machine) ─────► Cluster ─► Connection
//! Admin ────────────► AdminActor ─────────────────────────────────────────► Cluster ─► Connection
//! ```

pub mod admin;
mod app;
pub mod brokers;
mod cluster;
mod config;
mod connection;
pub mod consumer;
mod error;
mod http;
mod login;
pub mod machine;
pub mod producer;
mod properties;
mod security;
mod share;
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
pub use cluster::Route;
pub use config::ClientConfig;
pub use connection::{
    CONDITIONAL_APPEND_TAG, Connection, IDENTITY_TAG, IN_DOUBT_TAG, LOGIN_TAG,
    STARTUP_PROBE_CLIENT_ID, STARTUP_TAG,
};
pub use consumer::{Consumer, ConsumerConfig, ConsumerError, TransactionInput};
pub use error::ClientError;
pub use http::{HttpEndpoint, HttpResponse};
pub use kafka_protocol::messages;
pub use login::Login;
pub use login::stream::log_in;
pub use ottla_codec::{Codec, CodecError, Encode, Json, TopicSpec};
pub use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicName, TopicPartition};
pub use ottla_wire::codec::WireError;
pub use ottla_wire::record::{Compression, Header, RecordError, TimestampType};
pub use producer::{
    Acks, AppendAtError, Delivery, Producer, ProducerConfig, TransactionalProducer,
};
pub use properties::{Properties, PropertyError};
pub use security::{Security, SecurityError};
pub use share::{ShareConsumer, ShareConsumerConfig};
pub use task::{ErrorPolicy, TaskState};
pub use transport::{ByteStream, LocalNode, Tcp, Transport};

pub use crate::machine::Strategy;
pub use crate::machine::accumulator::{AccumulatorConfig, NewRecord, ProduceError, RecordMetadata};
pub use crate::machine::assignor::{
    Assignor, Member, MemberAssignment, MemberSubscription, PartitionAssignor, PartitionCounts,
};
pub use crate::machine::fetcher::{
    ConsumerRecord, FetchError, FetchedBatches, FetcherConfig, IsolationLevel, Position,
    ResetPolicy, SeekTo, UnknownReset,
};
pub use crate::machine::membership::{GroupProtocol, Identity, MembershipConfig, Partitions};
pub use crate::machine::share::{AcknowledgeResults, AcknowledgeType, ShareRecord};
pub use crate::machine::transactor::{
    GroupOffsets, TransactionCause, TransactionConfig, TransactionError,
};
