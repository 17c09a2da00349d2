//! The bridge between a cluster and the ZooKeeper ensemble of `zookeeper.connect`. Brokers register
//! there and find each other. The one that holds `/controller` mirrors the metadata into Kafka's
//! znodes, and executes what tools write to them. The metadata quorum remains the authority.
//!
//! | module | job |
//! |---|---|
//! | [`layout`] | The paths and the JSON of the znodes |
//! | `znode` | Reads and writes, as plain data |
//! | `command` | What tools ask for, and the metadata records that carry it out exactly once |
//! | `machine` | The pure state machine that compares the znodes with the metadata |
//! | `client` | The ZooKeeper client |
//! | `discovery` | Finds the cluster for a node without metadata, and the brokers for a tool |
//! | `offsets` | The offsets under `/consumers`, for version 0 of OffsetCommit and OffsetFetch |
//! | `takeover` | Reads the tree of a stopped Kafka cluster, and claims it |
//! | `acl_znodes` | Makes the znodes of Kafka's ACLs read-only |
//! | `actor` | `BridgeActor`: runs the machine |

mod acl_znodes;
mod actor;
mod client;
mod command;
mod discovery;
pub mod layout;
mod machine;
mod offsets;
mod takeover;
#[cfg(test)]
mod test_kit;
mod znode;

pub use actor::{BridgeHandle, Host};
pub use client::{Acl, CreateMode, Ensemble, RequestError, Session, Stat};
pub use command::Command;
pub use discovery::{find_brokers, generate_broker_id, survey};
pub use layout::Listeners;
pub use machine::{Identity, Newcomer, Start, Status};
pub use offsets::{ConsumerOffsets, OffsetAccess, OffsetResults};
pub use takeover::{KafkaBroker, KafkaLog, Role, Takeover, UNPROTECT};
pub use znode::{Op, Read, Value, ZkError, Znode};
