//! Takes over the tree of a Kafka cluster whose brokers have stopped.
//!
//! The first broker to start on Kafka's log directories claims the tree, as the founder of a new
//! cluster does, and imports its contents. Until it serves, only `/ottla_bridge` is written, so it
//! can repeat this after a crash. The other brokers then join with the logs that they have.
//!
//! | module | job |
//! |---|---|
//! | `snapshot` | The znodes that a takeover reads |
//! | `plan` | Who owns the tree, and the reasons to refuse |
//! | `topics` | Assignments, partition states and reassignments |
//! | `settings` | The settings of topics and brokers |
//! | `acls` | The ACLs |
//! | `users` | The SCRAM credentials |
//! | `quotas` | The client quotas |
//! | `logs` | Compares the broker's logs with the tree |

mod acls;
mod logs;
mod plan;
mod quotas;
mod settings;
mod snapshot;
#[cfg(test)]
mod tests;
mod topics;
mod users;

use std::collections::BTreeMap;

use ottla_log::storage::start::{ImportHints, UnknownLogsPolicy};
use ottla_metadata::{ConfigRules, KafkaCluster};
use ottla_wire::base::{BrokerId, TopicId, TopicPartition};

use self::snapshot::Snapshot;
use crate::client::Session;
use crate::znode::{Op, ZkError};

/// The remedy for znodes that Kafka has protected because of `zookeeper.set.acl`.
pub const UNPROTECT: &str = "keep clients away from ZooKeeper, stop Kafka, and run its \
     `zookeeper-security-migration.sh --zookeeper.acl unsecure --zookeeper.connect SERVERS` with \
     the brokers' JAAS file";

/// A broker whose log directories were last used by Kafka.
pub struct KafkaBroker {
    /// Its id.
    pub id: BrokerId,
    /// Its id and advertised address, which tell it from any other process.
    pub name: String,
    /// The cluster id in its directories or settings. Kafka stores none there before 2.4.
    pub cluster_id: Option<String>,
    /// Its logs.
    pub logs: BTreeMap<TopicPartition, KafkaLog>,
    /// `delete.topic.enable`.
    pub may_delete_topics: bool,
    /// `ottla.unknown.logs`.
    pub unknown_logs: UnknownLogsPolicy,
    /// Whether `ottla.missing.logs` lets it start without some of its logs.
    pub allows_missing_logs: bool,
    /// Whether `authorizer.class.name` is set.
    pub has_authorizer: bool,
    /// Whether a listener uses SASL.
    pub has_sasl: bool,
    /// `quota.producer.default` and `quota.consumer.default`, under the keys of those quotas.
    pub default_quotas: BTreeMap<String, String>,
    /// `zookeeper.connect`, for the commands in refusals.
    pub connect: String,
    /// Validates settings.
    pub rules: Box<dyn ConfigRules + Send>,
    /// Makes the ids that Kafka lacks.
    pub new_id: fn() -> TopicId,
}

impl KafkaBroker {
    fn allows_unknown_logs(&self) -> bool {
        self.unknown_logs != UnknownLogsPolicy::Refuse
    }
}

/// What the files of one log say.
#[derive(Clone, Copy, Debug, Default)]
pub struct KafkaLog {
    /// The topic id, which Kafka stores from 2.8 on.
    pub topic_id: Option<TopicId>,
    /// The last leader epoch and the highest producer id.
    pub hints: ImportHints,
}

/// A broker's part in a takeover.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Role {
    /// None: the tree holds no cluster.
    #[default]
    Unused,
    /// It forms the cluster, with this metadata.
    Founder(KafkaCluster),
    /// It waits for the founder, for this reason.
    Waiting(String),
    /// It joins the cluster that has taken over.
    Member,
}

/// What starting a broker on Kafka's log directories does.
#[derive(Debug, Default)]
pub struct Takeover {
    /// The broker's part.
    pub role: Role,
    /// The id of the tree's cluster.
    pub cluster_id: String,
    /// The ids that Kafka's topics got, for the logs that store none.
    pub topic_ids: BTreeMap<String, TopicId>,
    /// What happens, in sentences.
    pub summary: Vec<String>,
    /// What does not carry over unchanged.
    pub warnings: Vec<String>,
    /// Why the broker must not start, each with its remedy.
    pub refusals: Vec<String>,
    /// The multis that claim the tree.
    claim: Vec<Vec<Op>>,
}

impl Takeover {
    /// Reads the tree and plans the start of `broker`. Writes nothing.
    ///
    /// # Errors
    /// A read failed, or another broker claimed the tree meanwhile; ask again.
    pub async fn plan(session: &Session, broker: &KafkaBroker) -> Result<Self, ZkError> {
        match Snapshot::read(session).await {
            Err(ZkError::Rejected(reason)) => {
                let refusal = format!(
                    "{reason}; Ottla does not log in to ZooKeeper, so the server must admit it and \
                     the znodes must be open: {UNPROTECT}"
                );
                Ok(Self { refusals: vec![refusal], ..Self::default() })
            }
            tree => Ok(plan::plan(&tree?, broker)),
        }
    }

    /// Claims the tree, if the broker is the founder and nothing is refused.
    ///
    /// # Errors
    /// A write failed, or the tree has changed since it was read; plan again.
    pub async fn claim(&self, session: &Session) -> Result<(), ZkError> {
        for multi in self.claim.iter().filter(|_| self.refusals.is_empty()) {
            session.write(multi).await?;
        }
        Ok(())
    }
}
