//! Creation and deletion of topics, and deletion of records.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::OffsetSpec;
use ottla_client::{ClientError, Connection};
use tokio::time::{Instant, timeout};

use super::outages::{shut_down, start};
use super::{Done, Operator};
use crate::check::admin::false_answer;
use crate::check::observer::TopicState;
use crate::cluster::Held;
use crate::names::address;
use crate::net::HostId;
use crate::topics::partitions;
use crate::topology::CLIENT_PORT;

/// How long a request may take. In a healthy cluster, a longer wait means that the broker's
/// commands are starved by those of others.
const REQUEST_TIMEOUT_MS: u16 = 3_000;
/// The number of concurrent clients of each broker, and the topics that each creates at least.
const CLIENTS_PER_BROKER: usize = 2;
const TOPICS_PER_CLIENT: u32 = 2;
/// The most topics that a client creates while it waits for the others.
const MAX_TOPICS_PER_CLIENT: u32 = 100;

/// A request about a topic.
#[derive(Clone, Copy, Debug)]
enum Change {
    Create { replicas: i16 },
    Delete,
}

impl Operator<'_> {
    /// Creates and deletes topics through all brokers at once. Each client goes on until all have
    /// had their turns, so that a broker whose commands always lose is noticed.
    pub(super) async fn create_topics(&mut self) -> Done {
        let begun = Instant::now();
        let brokers = self.cluster.brokers().repeat(CLIENTS_PER_BROKER);
        let (waiting, has_failed) = (Cell::new(brokers.len()), Cell::new(false));
        let keeper = self.rng.usize(..brokers.len());
        let clients = brokers.iter().enumerate().map(async |(client, &broker)| {
            for round in 1..=MAX_TOPICS_PER_CLIENT {
                let name = self.new_topic_name();
                let mut result =
                    self.change_topic(broker, &name, Change::Create { replicas: 1 }).await;
                if result.is_ok() && (client != keeper || round > 1) {
                    result = self.change_topic(broker, &name, Change::Delete).await;
                }
                if let Err(error) = result {
                    let what = format!("broker {broker} did not create or delete {name}: {error}");
                    match self.env.is_calm_since(begun) {
                        true => self.env.add_violation(format!("without any fault, {what}")),
                        false => self.env.log(what),
                    }
                    has_failed.set(true);
                }
                waiting.set(waiting.get() - usize::from(round == TOPICS_PER_CLIENT));
                // under faults a broker may be slow for long, which says nothing about fairness
                let is_done = round >= TOPICS_PER_CLIENT && !self.env.is_calm_since(begun);
                if is_done || waiting.get() == 0 || has_failed.get() {
                    return;
                }
            }
            self.env.add_violation(format!(
                "broker {broker} created {MAX_TOPICS_PER_CLIENT} topics before another created \
                 {TOPICS_PER_CLIENT}"
            ));
        });
        join_all(clients).await;
        Ok(())
    }

    /// Creates a topic and deletes it, often while a broker is down. It may then be created again,
    /// so that the broker returns with a directory of the same name but another topic id.
    pub(super) async fn delete_topic(&mut self) -> Done {
        let [broker, other, ..] = self.shuffled(self.cluster.brokers())[..] else { return Ok(()) };
        let (name, create) = (self.new_topic_name(), Change::Create { replicas: -1 });
        if !self.log_change(broker, &name, create).await {
            return Ok(());
        }
        self.wait(0..1_000).await;
        let stopped = self.maybe_stop(other).await;
        if self.log_change(broker, &name, Change::Delete).await && self.rng.bool() {
            self.log_change(broker, &name, create).await;
        }
        self.start_if_stopped(stopped).await
    }

    /// Deletes all records of a partition, often while a broker is down, whose log then ends before
    /// the leader's starts.
    pub(super) async fn delete_records(&mut self) -> Done {
        let (partition, broker) = (self.one_of(&partitions()), self.any_broker());
        let stopped = self.maybe_stop(broker).await;
        self.wait_for_writes().await;
        let admin = self.cluster.admin()?;
        if let Ok(Some((end, _))) = admin.offset(&partition, OffsetSpec::Latest).await {
            self.env.log(format!("delete the records of {partition} before {end}"));
            self.cluster.clients.delete_records_before(&admin, &partition, end).await;
        }
        self.start_if_stopped(stopped).await
    }

    async fn start_if_stopped(&mut self, machine: Option<Held<'_>>) -> Done {
        let Some(mut machine) = machine else { return Ok(()) };
        self.wait(0..1_000).await;
        start(self.env, &mut machine).await
    }

    /// Returns a name that no request has used yet.
    fn new_topic_name(&self) -> String {
        let topics = &mut self.env.observer.borrow_mut().topics;
        let name = format!("topic{}", topics.len());
        topics.insert(name.clone(), TopicState::Unknown);
        name
    }

    /// Like [`Self::change_topic`], but logs the result. Returns whether it was acknowledged.
    async fn log_change(&self, broker: HostId, name: &str, change: Change) -> bool {
        let result = self.change_topic(broker, name, change).await;
        let verb = if matches!(change, Change::Delete) { "delete" } else { "create" };
        let failure = result.as_ref().err().map(|error| format!(": failed: {error}"));
        self.env
            .log(format!("{verb} {name} through broker {broker}{}", failure.unwrap_or_default()));
        result.is_ok()
    }

    /// Sends one request to `broker`, and records what is known about the topic afterwards. There
    /// are no retries, because a delayed first attempt could undo a later request.
    async fn change_topic(
        &self,
        broker: HostId,
        name: &str,
        change: Change,
    ) -> Result<(), ClientError> {
        let set = |state| self.env.observer.borrow_mut().topics.insert(name.to_owned(), state);
        set(TopicState::Unknown);
        let limit = Duration::from_millis(REQUEST_TIMEOUT_MS.into());
        let topic = TopicName(StrBytes::from_string(name.to_owned()));
        let call = async {
            let (net, host) = (&self.cluster.clients.net, address(broker));
            let connection =
                Connection::connect(net, &host, CLIENT_PORT, "operator", limit).await?;
            let code = match change {
                Change::Create { replicas } => {
                    let topic = CreatableTopic::default()
                        .with_name(topic)
                        .with_num_partitions(1)
                        .with_replication_factor(replicas);
                    let request = CreateTopicsRequest::default()
                        .with_topics(vec![topic])
                        .with_timeout_ms(REQUEST_TIMEOUT_MS.into());
                    let response = connection.call(5, &request, limit).await?;
                    response.topics.first().map(|topic| topic.error_code)
                }
                Change::Delete => {
                    let request = DeleteTopicsRequest::default()
                        .with_topic_names(vec![topic])
                        .with_timeout_ms(REQUEST_TIMEOUT_MS.into());
                    let response = connection.call(5, &request, limit).await?;
                    response.responses.first().map(|topic| topic.error_code)
                }
            };
            if let Some(violation) = code.and_then(|code| false_answer(name, code)) {
                self.env.add_violation(violation);
            }
            ClientError::check(code.unwrap_or(-1))
        };
        timeout(limit, call).await.unwrap_or(Err(ClientError::TimedOut))?;
        set(if matches!(change, Change::Delete) {
            TopicState::Deleted
        } else {
            TopicState::Created
        });
        Ok(())
    }
}

impl<'a> Operator<'a> {
    /// Stops or kills a broker in two of three cases, and returns its machine if so.
    async fn maybe_stop(&mut self, broker: HostId) -> Option<Held<'a>> {
        if self.rng.u8(..3) == 0 {
            return None;
        }
        let mut machine = self.cluster.hold(broker).await;
        shut_down(self.env, &mut machine, self.stop_or_kill()).await;
        Some(machine)
    }
}
