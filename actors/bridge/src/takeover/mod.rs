//! Takes over the tree of a Kafka cluster whose brokers have stopped.
//!
//! The first broker to start on Kafka's log directories claims the tree, as the founder of a new
//! cluster does, and imports its contents. Until it serves, only `/ottla_bridge` is written, so it
//! can repeat this after a crash. The other brokers then join with the logs that they have.
//!
//! | module | job |
//! |---|---|
//! | `broker`, `outcome` | The input and the result of a plan |
//! | `snapshot` | The znodes that a takeover reads |
//! | `plan` | Who owns the tree, and the reasons to refuse |
//! | `topics` | Assignments, partition states and reassignments |
//! | `settings` | The settings of topics and brokers |
//! | `acls` | The ACLs |
//! | `users` | The SCRAM credentials |
//! | `quotas` | The client quotas |
//! | `logs` | Compares the broker's logs with the tree |

mod acls;
mod broker;
mod logs;
mod outcome;
mod plan;
mod quotas;
mod settings;
mod snapshot;
#[cfg(test)]
mod tests;
mod topics;
mod users;

pub use self::broker::{KafkaBroker, KafkaLog};
pub use self::outcome::{Role, Takeover};
use self::snapshot::Snapshot;
use crate::client::Session;
use crate::znode::ZkError;

/// The remedy for znodes that Kafka has protected because of `zookeeper.set.acl`.
pub const UNPROTECT: &str = "keep clients away from ZooKeeper, stop Kafka, and run its \
     `zookeeper-security-migration.sh --zookeeper.acl unsecure --zookeeper.connect SERVERS` with \
     the brokers' JAAS file";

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
