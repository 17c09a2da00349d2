//! The bodies of the HTTP API's cluster routes, and the admin calls behind them. A value that the
//! caller may not see, or that no broker reports in time, is `None` and never 0.

mod brokers;
mod groups;
mod reassignments;
mod resets;
mod security;
mod settings;
mod topics;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub use brokers::{Clients, LogDir};
use futures_util::future::join_all;
pub use groups::{Group, GroupSummary};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::admin::Refusal;
use ottla_client::{Admin, Transport};
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::{Offset, TopicPartition};
pub use reassignments::{Moves, PlanRequest, RunningMove};
pub use resets::{NewOffset, NewOffsets, Positions, Reader, ResetRequest};
pub use security::{AclEntry, AclList, AddedUser, DeletedUser, User, UserSetup};
use serde::{Deserialize, Serialize};
pub use settings::Setting;
pub use topics::{Topic, TopicSummary};
pub use transactions::Transactions;
use utoipa::ToSchema;

use crate::transactions::HeldBack;
use crate::{Error, sample};

/// How long a view waits for a value that it can do without.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the caller has a right.
pub type Rights = Box<dyn Fn(Operation, Resource<'_>) -> bool>;

/// One caller's access to a cluster.
pub struct Viewer {
    /// The admin client, which acts as the caller.
    pub admin: Admin,
    /// Its transport.
    pub transport: Arc<dyn Transport>,
    /// Avoids optional requests that the brokers would deny and log.
    pub may: Rights,
}

/// A 64-bit integer. It is written as a string, which JavaScript does not round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(into = "String", try_from = "serde_json::Value")]
#[schema(value_type = String)]
pub struct Int64(pub i64);

impl From<Int64> for String {
    fn from(number: Int64) -> Self {
        number.0.to_string()
    }
}

impl From<&Offset> for Int64 {
    fn from(offset: &Offset) -> Self {
        Self(offset.0)
    }
}

impl TryFrom<serde_json::Value> for Int64 {
    type Error = &'static str;

    fn try_from(value: serde_json::Value) -> Result<Self, Self::Error> {
        let number = value.as_i64().or_else(|| value.as_str()?.trim().parse().ok());
        number.map(Self).ok_or("expected a 64-bit integer")
    }
}

/// The size of each replica in bytes, by broker.
#[derive(Default)]
struct Sizes(BTreeMap<i32, BTreeMap<TopicPartition, i64>>);

impl Sizes {
    fn of(&self, broker: i32, partition: &TopicPartition) -> Option<i64> {
        self.0.get(&broker)?.get(partition).copied()
    }
}

impl Viewer {
    /// The brokers that respond. Asking another would wait for the client's timeout.
    async fn live_brokers(&self) -> Result<BTreeSet<i32>, Error> {
        Ok(sample::brokers(&self.admin, &*self.transport).await?.reached)
    }

    /// Fails if a list that all brokers contribute to would wait for one.
    async fn require_all_brokers(&self) -> Result<(), Error> {
        match sample::brokers(&self.admin, &*self.transport).await?.unreachable.first() {
            Some(id) => Err(Error::Unavailable(format!("broker {id} is unreachable"))),
            None => Ok(()),
        }
    }

    /// Says what open transactions hold back, in the words of the commands.
    async fn held_back(
        &self,
        ends: &BTreeMap<TopicPartition, Offset>,
        mut stable_ends: BTreeMap<TopicPartition, Offset>,
    ) -> Option<String> {
        stable_ends.retain(|at, stable| {
            ends.get(at) > Some(stable) && (self.may)(Operation::Read, Resource::topic(&at.topic))
        });
        if stable_ends.is_empty() {
            return None;
        }
        let found = HeldBack::find(&self.admin, ends, &stable_ends);
        Some(tokio::time::timeout(OPTIONAL_TIMEOUT, found).await.ok()??.to_string())
    }

    async fn sizes(&self, brokers: &BTreeSet<i32>) -> Sizes {
        if !(self.may)(Operation::Describe, Resource::CLUSTER) {
            return Sizes::default();
        }
        let each = brokers.iter().map(async |id| {
            let dirs = optional(self.admin.describe_log_dirs(*id)).await;
            let replicas = dirs.into_iter().flat_map(|dir| dir.replicas).filter(|it| !it.is_future);
            (*id, replicas.map(|it| (it.partition, it.size)).collect())
        });
        Sizes(join_all(each).await.into_iter().collect())
    }
}

/// The result of a call, or an empty one if the call fails or takes too long.
async fn optional<T: Default, E>(call: impl Future<Output = Result<T, E>>) -> T {
    tokio::time::timeout(OPTIONAL_TIMEOUT, call).await.ok().and_then(Result::ok).unwrap_or_default()
}

fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_ref().map_or("", |name| name.as_str())
}

/// Fails with the first rejected partition, and says how many others were changed.
fn all_accepted(results: Vec<(TopicPartition, Result<(), Refusal>)>) -> Result<(), Error> {
    let (total, accepted) = (results.len(), results.iter().filter(|it| it.1.is_ok()).count());
    let rejected = results.into_iter().find_map(|(at, result)| Some((at, result.err()?)));
    let Some((at, refusal)) = rejected else { return Ok(()) };
    let message = format!("{at}: {refusal} ({accepted} of {total} partitions were changed)");
    Err(Refusal { message: Some(message), ..refusal }.into())
}
