//! The simulated clients, which record every result for the checks.
//!
//! | module | clients |
//! |---|---|
//! | `records`, `groups` | those of the plain topic |
//! | `keys` | the producers of the compacted topic |
//! | `transactions` | the transactional applications |
//! | `members` | the members of a KIP-848 group |
//! | `backlog` | the slow members of a group, with every way to commit |
//! | `queue` | the producer and the workers of a share group |
//! | `tenant`, `monitor` | the owners of short-lived topics, and a client that describes them |
//! | `team` | the clients of a user whose ACLs and quotas change |
//! | `watchers` | a consumer that must find new partitions, and members that must be kept |
//! | `committed` | the `read_committed` consumers of the compacted topic and the output topic |

mod backlog;
mod committed;
pub(crate) mod groups;
mod keys;
mod members;
mod monitor;
pub(crate) mod queue;
mod records;
mod team;
mod tenant;
mod transactions;
mod watchers;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::task::JoinHandle;
use kafka_protocol::error::ResponseError;
use ottla_client::admin::NewTopic;
use ottla_client::{Admin, ClientConfig};
use ottla_runtime::random;
use ottla_runtime::spawn;

use crate::environment::Environment;
use crate::net::Socket;
use crate::topics::{OFFSETS_PARTITIONS, TRANSACTIONAL_IDS, ledger_partitions, new_topics};
use crate::workload::Workload;

/// The state shared by all clients of a run.
#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) net: Socket,
    /// The bootstrap servers.
    pub(crate) bootstrap: String,
    pub(crate) env: Rc<Environment>,
    /// Set when the clients should finish.
    pub(crate) done: Rc<Cell<bool>>,
    /// Whether the run has no faults, in which case nothing may be rejected.
    pub(crate) is_fault_free: bool,
}

pub(crate) fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Returns true once in `times` calls, on average.
pub(crate) fn one_in(times: u64) -> bool {
    random().is_multiple_of(times)
}

/// Picks one of `items`, which must not be empty.
pub(crate) fn one_of<T: Clone>(items: &[T]) -> T {
    items[usize::try_from(random() % items.len() as u64).unwrap_or(0)].clone()
}

/// Waits for a random time below `max_ms`.
pub(crate) async fn pause(max_ms: u64) {
    tokio::time::sleep(Duration::from_millis(random() % max_ms)).await;
}

/// Creates the topics of a workload. On a slow link the request can time out, and its retry then
/// finds the topics of the first attempt.
pub(crate) async fn ensure_topics(admin: &Admin, topics: &[NewTopic]) -> Result<(), String> {
    for (name, result) in admin.create_topics(topics, false).await.map_err(text)? {
        if let Err(refusal) = result
            && refusal.error != ResponseError::TopicAlreadyExists
        {
            return Err(format!("cannot create the topic {name}: {refusal}"));
        }
    }
    Ok(())
}

impl Clients {
    /// Returns the configuration of a client with the id `name`.
    pub(crate) fn config(&self, name: &str) -> ClientConfig {
        let transport = Arc::new(self.net.clone());
        let client_id = name.to_owned();
        let request_timeout = Duration::from_secs(5);
        ClientConfig { transport, client_id, request_timeout, ..ClientConfig::new(&self.bootstrap) }
    }

    /// Creates the topics of the run's workloads.
    ///
    /// # Errors
    /// A topic cannot be created.
    pub(crate) async fn create_topics(&self) -> Result<(), String> {
        let admin = Admin::start(self.config("admin")).map_err(text)?;
        if self.env.config.runs(Workload::Queues) {
            self.configure_queue(&admin).await?;
        }
        ensure_topics(&admin, &new_topics(&self.env.config)).await
    }

    /// Starts the clients of the run's workloads. They run until `done` is set.
    pub(crate) fn spawn_all(&self) -> Vec<JoinHandle<Result<(), String>>> {
        let (config, mut tasks) = (&self.env.config, Vec::new());
        if config.runs(Workload::Records) {
            tasks.extend((1..=3).map(|producer| spawn(self.clone().produce(producer))));
            tasks.extend((1..=2).map(|member| spawn(self.clone().consume_in_group(member))));
            tasks.extend([spawn(self.clone().read()), spawn(self.clone().run_admin())]);
            if config.polls_offsets {
                tasks.push(spawn(self.clone().poll_latest_offsets()));
            }
        }
        if config.runs(Workload::Compaction) {
            tasks.extend((0..2).map(|_| spawn(self.clone().produce_keys())));
        }
        if config.runs(Workload::Transactions) {
            tasks.extend((0..TRANSACTIONAL_IDS).map(|id| spawn(self.clone().run_transactions(id))));
        }
        if !ledger_partitions(config).is_empty() {
            tasks.push(spawn(self.clone().read_committed()));
        }
        if config.runs(Workload::Groups) {
            tasks.push(spawn(self.clone().run_members()));
        }
        if config.has_backlog {
            tasks.push(spawn(self.clone().run_backlog()));
        }
        if config.runs(Workload::Queues) {
            tasks.push(spawn(self.clone().run_queue()));
        }
        if config.runs(Workload::Administration) {
            tasks.extend((0..tenant::TENANTS).map(|number| spawn(self.clone().run_tenant(number))));
            tasks.push(spawn(self.clone().run_monitor()));
            if config.has_mild_faults && !self.env.topology.has_late_names {
                tasks.push(spawn(self.clone().watch_tenants()));
            }
        }
        if config.variation.has_team {
            tasks.push(spawn(self.clone().run_team()));
        }
        if config.has_mild_faults && config.demands_progress && !config.has_bucket {
            let indexes = 0..OFFSETS_PARTITIONS;
            tasks.extend(indexes.map(|index| spawn(self.clone().watch_coordinator(index))));
        }
        tasks
    }

    /// Reports `what` as a violation if the run has no faults.
    pub(crate) fn forbid_without_faults(&self, what: String) {
        tracing::debug!("{what}");
        if self.is_fault_free {
            self.env.add_violation(format!("in a run without faults, {what}"));
        }
    }
}
