//! The tenants of the `administration` workload. Each owns one topic name: it creates the topic,
//! writes to it and administers it, checks its records, deletes it, and starts over.
//!
//! Records and deletions name the topic by its id, so a late request cannot hit a successor.

mod administration;
mod writers;

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::DeleteTopicsRequest;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use ottla_client::admin::NewTopic;
use ottla_client::{Admin, ClientConfig, Route};
use ottla_runtime::random;
use ottla_wire::base::{TopicId, TopicPartition};
use tokio::time::Instant;
use writers::Writers;

use super::{Clients, one_in, one_of, pause, text};
use crate::check::tenants::TenantTopic;
use crate::environment::Environment;
use crate::run_config::MIN_ISR;
use crate::swarm::variation::respell;
use crate::topics::with_settings;

/// The number of tenants.
pub(super) const TENANTS: u8 = 3;
/// The retention of the topics. It exceeds the skew of every clock.
const RETENTION_MS: i64 = 2 * 60 * 60 * 1_000;
/// The timeout of an admin call. It is below the request timeout, so that no call is repeated
/// while its first attempt may still take effect.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The `cleanup.policy` of a tenant's topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Policy {
    Delete,
    Compact,
    CompactAndDelete,
}

struct Tenant {
    clients: Clients,
    admin: Admin,
    name: String,
    policy: Policy,
    replicas: u8,
    /// Whether the tenant never deletes records, so that retention judges its first segment.
    keeps_oldest_records: bool,
    /// The highest offset of a DeleteRecords without a response, which names no topic id.
    deletion_in_doubt: i64,
    /// Whether the tenant's group has an acknowledged offset for the current topic.
    has_group_offset: bool,
}

impl Clients {
    /// Runs one tenant until the run ends, and leaves its last topic to the final checks.
    ///
    /// # Errors
    /// The client cannot be started.
    pub(crate) async fn run_tenant(self, number: u8) -> Result<(), String> {
        let name = format!("tenant{number}");
        let config = ClientConfig { api_timeout: CALL_TIMEOUT, ..self.config(&name) };
        let mut tenant = Tenant {
            admin: Admin::start(config).map_err(text)?,
            name,
            policy: one_of(&[
                Policy::Delete,
                Policy::Delete,
                Policy::Compact,
                Policy::CompactAndDelete,
            ]),
            replicas: if one_in(3) { 1 } else { self.env.topology.brokers.min(3) },
            keeps_oldest_records: one_in(2),
            deletion_in_doubt: 0,
            has_group_offset: false,
            clients: self,
        };
        // retention and compaction need a topic that lasts
        let max_life_ms = one_of(&[1_000, 3_000, 60_000]);
        while let Some(mut topic) = tenant.create().await {
            tenant.use_for(&mut topic, Duration::from_millis(random() % max_life_ms)).await;
            topic.verify(tenant.env()).await;
            tenant.check_group_offset(&topic).await;
            if tenant.is_done() {
                tenant.env().tenant_topics.borrow_mut().push(topic);
                break;
            }
            tenant.delete(topic.id).await;
            pause(one_of(&[1, 1, 1_500])).await;
        }
        tenant.admin.close().await;
        Ok(())
    }
}

impl Tenant {
    fn env(&self) -> &Environment {
        &self.clients.env
    }

    fn is_done(&self) -> bool {
        self.clients.done.get()
    }

    /// Whether a broker may take an expired producer for an active one, after compaction has
    /// removed its last batch. Without the producer snapshots, only the clock can tell them apart.
    fn may_revive_producers(&self) -> bool {
        let env = self.env();
        self.policy != Policy::Delete && env.has_lost_snapshots.get() && env.config.has_clock_skew
    }

    /// The id of the topic that has the tenant's name now.
    fn current_id(&self) -> Option<TopicId> {
        let mut observer = self.env().observer.borrow_mut();
        observer.refresh();
        observer.image.topic(&self.name).map(|topic| topic.id)
    }

    /// Creates the topic. Returns `None` if the run ends first.
    async fn create(&mut self) -> Option<TenantTopic> {
        let earlier_losses = self.env().observer.borrow().disk_losses.len();
        let copies = MIN_ISR.min(self.replicas.into());
        let (policy, segment_ms) = match self.policy {
            Policy::Delete => ("delete", "604800000"),
            Policy::Compact => ("compact", "700"),
            Policy::CompactAndDelete => ("compact,delete", "700"),
        };
        let settings = [
            ("cleanup.policy", policy),
            ("segment.ms", &respell(segment_ms, random())),
            ("retention.ms", &respell(&RETENTION_MS.to_string(), random())),
            ("retention.bytes", "-1"),
            ("min.insync.replicas", &respell(&copies.to_string(), random())),
        ];
        let mut new = with_settings(NewTopic::new(&self.name, 1), &settings);
        new.replication_factor = self.replicas.into();
        self.has_group_offset = false;
        while !self.is_done() {
            // the metadata shows the result, also of an attempt without a response
            drop(self.admin.create_topics(std::slice::from_ref(&new), false).await);
            if let Some(id) = self.current_id() {
                self.env().log(format!("{} is created as {id}", self.name));
                return Some(TenantTopic {
                    id,
                    partition: TopicPartition::new(self.name.as_str(), 0),
                    copies,
                    earlier_losses,
                    earlier_unclean_elections: None,
                    required: BTreeMap::new(),
                });
            }
            pause(500).await;
        }
        None
    }

    async fn use_for(&mut self, topic: &mut TenantTopic, duration: Duration) {
        let until = Instant::now() + duration;
        // the cleaner merges the small segments of a quiet topic
        let is_quiet = self.policy != Policy::Delete && one_in(3);
        let max_pause_ms = if is_quiet { 800 } else { 150 };
        let mut writers = Writers::default();
        writers.write_expired_records(self, topic).await;
        while !self.is_done() && Instant::now() < until {
            writers.write(self, topic).await;
            if one_in(4) {
                self.administer(topic).await;
            }
            pause(max_pause_ms).await;
        }
    }

    /// Deletes the topic, unless the run ends first.
    async fn delete(&self, id: TopicId) {
        self.env().log(format!("delete {}", self.name));
        let topic = DeleteTopicState::default().with_name(None).with_topic_id(id);
        let request = DeleteTopicsRequest::default().with_topics(vec![topic]);
        while !self.is_done() {
            // the metadata shows the result, also of an attempt without a response
            drop(self.admin.ask(Route::Controller, request.clone().with_timeout_ms(2_000)).await);
            if self.current_id() != Some(id) {
                return;
            }
            pause(500).await;
        }
    }
}
