//! Clients that only watch: a consumer that must find new partitions in time, and group members
//! that their coordinator must keep.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, HeartbeatRequest, JoinGroupRequest, OffsetCommitRequest};
use kafka_protocol::protocol::{Request, StrBytes};
use ottla_client::{Connection, Consumer, ConsumerConfig, MembershipConfig};
use ottla_coordinator::runtime::partition_for;
use ottla_metadata::CONSUMER_OFFSETS;
use ottla_wire::base::{LeaderEpoch, TopicPartition};
use tokio::time::{Instant, sleep, timeout};

use super::{Clients, pause, text};
use crate::check::observer::machine_of;
use crate::names::address;
use crate::net::HostId;
use crate::topics::{OFFSETS_PARTITIONS, TOPIC};
use crate::topology::CLIENT_PORT;

const METADATA_MAX_AGE: Duration = Duration::from_millis(500);
/// The time for the rebalance that follows a refresh, also while the coordinator moves.
const REBALANCE_MARGIN: Duration = Duration::from_secs(3);
/// How long after the run the consumer may go on. The effects of all faults end earlier.
const OVERTIME: Duration = Duration::from_secs(60);
/// The longest session that a broker allows by default.
const SESSION_MS: i32 = 30 * 60 * 1_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The last version of JoinGroup that needs no member id. The other requests have it too.
const VERSION: i16 = 3;

/// One unbroken leadership of a partition of the offsets topic.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Term {
    leader: HostId,
    epoch: LeaderEpoch,
    /// The number of broker starts so far.
    starts: usize,
}

fn is_tenants(topic: &str) -> bool {
    topic.starts_with("tenant")
}

impl Clients {
    /// Follows the tenants' topics by a pattern, and must be assigned each of their partitions.
    ///
    /// # Errors
    /// The client cannot be started, or misses a partition although no fault explains it.
    pub(crate) async fn watch_tenants(self) -> Result<(), String> {
        let mut config = ConsumerConfig::new(&self.bootstrap);
        config.client = self.config("watcher");
        config.client.metadata_max_age = METADATA_MAX_AGE;
        config.auto_commit = None;
        config.group = Some(MembershipConfig {
            session_timeout_ms: 6_000,
            heartbeat_interval_ms: 500,
            max_poll_interval_ms: 2_000,
            ..MembershipConfig::new("watcher")
        });
        let consumer = Consumer::start(config).map_err(text)?;
        consumer.subscribe_pattern(is_tenants).map_err(text)?;
        let mut missing_since = BTreeMap::<TopicPartition, Instant>::new();
        let mut end = Instant::now() + OVERTIME;
        while !self.done.get() || !missing_since.is_empty() && Instant::now() < end {
            drop(consumer.poll(Duration::from_millis(100)).await);
            let (now, limit) = (Instant::now(), METADATA_MAX_AGE + REBALANCE_MARGIN);
            let missing = &self.tenant_partitions() - &consumer.assignment();
            missing_since.retain(|partition, _| missing.contains(partition));
            for partition in missing {
                let since = *missing_since.entry(partition.clone()).or_insert(now);
                if now > since + limit && self.env.is_calm_since(now - limit) {
                    return Err(format!("a pattern has not found {partition} in {limit:?}"));
                }
            }
            if !self.done.get() {
                end = now + OVERTIME;
            }
            pause(100).await;
        }
        consumer.close().await;
        Ok(())
    }

    fn tenant_partitions(&self) -> BTreeSet<TopicPartition> {
        let observer = self.env.observer.borrow();
        let mut all = BTreeSet::new();
        for topic in observer.image.topics().filter(|it| is_tenants(&it.name)) {
            let indexes = (0..).take(topic.partitions.len());
            all.extend(indexes.map(|index| TopicPartition::new(topic.name.clone(), index)));
        }
        all
    }

    /// Keeps a member at the coordinator of one partition of the offsets topic, while another group
    /// writes to that partition. The member never syncs, so it is not in the log, and a reload
    /// would lose it.
    ///
    /// # Errors
    /// The coordinator has forgotten the member within one term.
    pub(crate) async fn watch_coordinator(self, index: i32) -> Result<(), String> {
        let mut groups = (0_u64..)
            .map(|number| format!("watcher-{number}"))
            .filter(|name| partition_for(name, OFFSETS_PARTITIONS) == index)
            .map(|name| GroupId(StrBytes::from_string(name)));
        let topic = OffsetCommitRequestTopic::default()
            .with_name(StrBytes::from(TOPIC).into())
            .with_partitions(vec![OffsetCommitRequestPartition::default()]);
        let commit = OffsetCommitRequest::default()
            .with_group_id(groups.next().unwrap_or_default())
            .with_topics(vec![topic]);
        while !self.done.get() {
            let term = self.term(index);
            // the coordinator of an earlier term may still run for a moment
            sleep(Duration::from_secs(1)).await;
            let (Some(term), Some(group)) = (term, groups.next()) else { continue };
            let Some(heartbeat) = self.join_without_sync(term.leader, group).await else {
                continue;
            };
            // a write that is slow when the run ends has yet to time out
            let (mut is_slow, mut end) = (false, Instant::now() + OVERTIME);
            while (!self.done.get() || is_slow && Instant::now() < end)
                && self.term(index) == Some(term)
            {
                if !self.done.get() {
                    end = Instant::now() + OVERTIME;
                }
                let response = self.call_once(term.leader, &commit).await;
                is_slow = response.is_none_or(|it| it.topics[0].partitions[0].error_code != 0);
                if let Some(response) = self.call_once(term.leader, &heartbeat).await
                    && response.error_code == ResponseError::UnknownMemberId.code()
                    && self.term(index) == Some(term)
                {
                    let leader = term.leader;
                    return Err(format!("coordinator {index} on node {leader} has lost a member"));
                }
                pause(1_000).await;
            }
        }
        Ok(())
    }

    fn term(&self, index: i32) -> Option<Term> {
        let mut observer = self.env.observer.borrow_mut();
        observer.refresh();
        let partition = observer.image.partition(CONSUMER_OFFSETS, index)?;
        let leader = machine_of(partition.leader).filter(|it| observer.running.contains_key(it))?;
        Some(Term { leader, epoch: partition.leader_epoch, starts: observer.starts })
    }

    /// Joins a new group, and returns the member's heartbeat.
    async fn join_without_sync(&self, broker: HostId, group: GroupId) -> Option<HeartbeatRequest> {
        let protocol = JoinGroupRequestProtocol::default().with_name("idle".into());
        let request = JoinGroupRequest::default()
            .with_group_id(group.clone())
            .with_session_timeout_ms(SESSION_MS)
            .with_rebalance_timeout_ms(SESSION_MS)
            .with_protocol_type("watcher".into())
            .with_protocols(vec![protocol]);
        let joined = self.call_once(broker, &request).await.filter(|it| it.error_code == 0)?;
        let heartbeat = HeartbeatRequest::default().with_group_id(group);
        Some(heartbeat.with_generation_id(joined.generation_id).with_member_id(joined.member_id))
    }

    /// Sends a request without retries, on a connection of its own.
    async fn call_once<R: Request>(&self, broker: HostId, request: &R) -> Option<R::Response> {
        let call = async {
            let host = address(broker);
            let connection =
                Connection::connect(&self.net, &host, CLIENT_PORT, "watcher", CALL_TIMEOUT).await;
            connection.ok()?.call(VERSION, request, CALL_TIMEOUT).await.ok()
        };
        timeout(CALL_TIMEOUT, call).await.ok().flatten()
    }
}
