//! A program may import `ottla::*` and `ottla::client::*` together. This file compiles only while
//! every name that was unambiguous in a release still is.
#![expect(unused_imports, reason = "resolving the names is the test")]

mod both {
    pub(super) use ottla::client::*;
    pub(super) use ottla::*;
}

use both::{
    AppendAtError, Appended, Batch, ByteStream, ClientConfig, ClientError, Clock, ClusterBuilder,
    CommittedOffset, Compression, Consumer, ConsumerConfig, ConsumerError, ConsumerRecord, Engine,
    EngineBuilder, EngineError, EphemeralCluster, ErrorCode, FetchError, Group, GroupDescription,
    GroupListing, GroupMemberDescription, GroupOffsets, Header, Identity, IsolationLevel, Listener,
    LogDir, LogSize, Membership, MembershipConfig, NewRecord, NewTopic, Offset, Partition,
    Partitions, Position, ProduceError, Producer, ProducerConfig, Read, ReadOptions, Record,
    RecordMetadata, ResetPolicy, Route, Security, SecurityError, SeekTo, Settings, StartAt,
    StartError, Subscription, SubscriptionEnd, Tcp, TimedOffset, Topic, TopicPartition,
    Transaction, TransactionCause, TransactionConfig, TransactionError, TransactionInput,
    Transport, admin, consumer, messages, producer,
};
