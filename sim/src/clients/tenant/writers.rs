//! A tenant's idempotent producers. They number their batches themselves, because Ottla's producer
//! hides a wrongly rejected sequence by starting a new epoch, where other clients fail.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest};
use ottla_client::{Connection, Route};
use ottla_runtime::{now, random};
use ottla_wire::base::{ProducerEpoch, ProducerId};
use ottla_wire::record::{BatchBuilder, Compression};
use tokio::time::Instant;

use super::{CALL_TIMEOUT, Policy, RETENTION_MS, Tenant};
use crate::check::observer::machine_of;
use crate::check::tenants::TenantTopic;
use crate::clients::{one_in, pause};
use crate::names::address;
use crate::net::HostId;
use crate::topology::CLIENT_PORT;

/// The first version of Produce that names a topic by its id.
const PRODUCE_VERSION: i16 = 13;
/// The most producers that wait for a broker's restart.
const MAX_QUIET: usize = 16;
/// How long a batch is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(6);
/// The key of each producer's last record, so that compaction removes it and keeps earlier ones.
const SHARED_KEY: &[u8] = b"last";

struct Writer {
    id: ProducerId,
    epoch: ProducerEpoch,
    next_sequence: i32,
}

/// The result of one attempt to write a batch.
enum Attempt {
    Acknowledged(i64),
    Rejected(ResponseError),
    NotSent,
    /// The request may take effect at any later time.
    InDoubt,
}

/// The producers of one topic.
#[derive(Default)]
pub(super) struct Writers {
    /// The producers that have written before, the one that was last active at the back.
    quiet: VecDeque<Writer>,
    /// The number of broker starts when all of them last wrote.
    seen_starts: usize,
    /// The number of requests so far, each of which writes at most one record.
    attempts: i64,
    connection: Option<(HostId, Connection)>,
}

impl Writers {
    /// Writes some records that retention may delete at once, but not their neighbours.
    pub(super) async fn write_expired_records(&mut self, tenant: &Tenant, topic: &TenantTopic) {
        let Some(mut writer) = new_writer(tenant).await else { return };
        for _ in 0..random() % 24 {
            let value = new_value();
            let timestamp = now().wall_ms - 2 * RETENTION_MS;
            if self.send(tenant, topic, &mut writer, timestamp, &value, &value).await.is_none() {
                return;
            }
        }
    }

    /// Lets one producer write. After a broker's start all do, since it has rebuilt their state.
    pub(super) async fn write(&mut self, tenant: &Tenant, topic: &mut TenantTopic) {
        let starts = tenant.env().observer.borrow().starts;
        let mut active = Vec::new();
        if std::mem::replace(&mut self.seen_starts, starts) != starts {
            active.extend(self.quiet.drain(..));
        } else if !one_in(5) {
            active.extend(self.quiet.pop_back());
        }
        if active.is_empty() {
            active.extend(new_writer(tenant).await);
        }
        for mut writer in active {
            if self.write_with(tenant, topic, &mut writer).await.is_some() {
                self.quiet.push_back(writer);
            }
        }
        self.quiet.drain(..self.quiet.len().saturating_sub(MAX_QUIET));
    }

    /// Returns `None` if the producer's next sequence is no longer known.
    async fn write_with(
        &mut self,
        tenant: &Tenant,
        topic: &mut TenantTopic,
        writer: &mut Writer,
    ) -> Option<()> {
        let value = new_value();
        let offset = self.send(tenant, topic, writer, now().wall_ms, &value, &value).await?;
        if offset >= tenant.deletion_in_doubt {
            // without a loss, each acknowledged offset is higher than those before it
            if topic.required.range(offset..).next().is_some() && topic.is_intact(tenant.env()) {
                tenant
                    .env()
                    .add_violation(format!("{}: offset {offset} is reused", topic.partition));
            }
            topic.required.insert(offset, value);
        }
        if tenant.policy != Policy::Delete {
            self.send(tenant, topic, writer, now().wall_ms, SHARED_KEY, SHARED_KEY).await?;
        }
        Some(())
    }

    /// Writes one record with retries, and returns its offset.
    async fn send(
        &mut self,
        tenant: &Tenant,
        topic: &TenantTopic,
        writer: &mut Writer,
        timestamp: i64,
        key: &[u8],
        value: &[u8],
    ) -> Option<i64> {
        let mut batch = BatchBuilder::new().producer(writer.id, writer.epoch, writer.next_sequence);
        batch.push(timestamp, Some(key), Some(value), &[]);
        let records = batch.finish(Compression::None).to_bytes();
        let partition = PartitionProduceData::default().with_records(Some(records));
        let data = TopicProduceData::default()
            .with_topic_id(topic.id)
            .with_partition_data(vec![partition]);
        let request = ProduceRequest::default().with_acks(-1).with_topic_data(vec![data]);
        let request = request.with_timeout_ms(1_500);
        let deadline = Instant::now() + RETRY_TIMEOUT;
        while !tenant.is_done() && Instant::now() < deadline {
            self.attempts += 1;
            match self.attempt(tenant, topic, &request).await {
                Attempt::Acknowledged(offset) => {
                    if offset >= self.attempts && topic.is_intact(tenant.env()) {
                        let (partition, attempts) = (&topic.partition, self.attempts);
                        let what = format!("{partition}: offset {offset} after {attempts} writes");
                        tenant.env().add_violation(what);
                    }
                    writer.next_sequence += 1;
                    return Some(offset);
                }
                Attempt::Rejected(ResponseError::OutOfOrderSequenceNumber)
                    if topic.is_intact(tenant.env()) && !tenant.may_revive_producers() =>
                {
                    tenant.env().add_violation(format!(
                        "{}: the next sequence {} of producer {} is rejected as out of order",
                        topic.partition, writer.next_sequence, writer.id
                    ));
                    break;
                }
                Attempt::Rejected(error) if !error.is_retriable() => break,
                Attempt::InDoubt => break,
                Attempt::Rejected(_) | Attempt::NotSent => pause(200).await,
            }
        }
        None
    }

    async fn attempt(
        &mut self,
        tenant: &Tenant,
        topic: &TenantTopic,
        request: &ProduceRequest,
    ) -> Attempt {
        let Some(connection) = self.connect_to_leader(tenant, topic).await else {
            return Attempt::NotSent;
        };
        let response = connection.call(PRODUCE_VERSION, request, CALL_TIMEOUT).await;
        let topics = response.into_iter().flat_map(|it| it.responses);
        let Some(result) = topics.flat_map(|it| it.partition_responses).next() else {
            self.connection = None;
            return Attempt::InDoubt;
        };
        match ResponseError::try_from_code(result.error_code) {
            Some(error) => Attempt::Rejected(error),
            None => Attempt::Acknowledged(result.base_offset),
        }
    }

    async fn connect_to_leader(
        &mut self,
        tenant: &Tenant,
        topic: &TenantTopic,
    ) -> Option<&Connection> {
        let leader = {
            let observer = tenant.env().observer.borrow();
            machine_of(observer.image.topic_by_id(topic.id)?.partitions.first()?.leader)?
        };
        self.connection.take_if(|(host, connection)| *host != leader || connection.is_closed());
        if self.connection.is_none() {
            let (net, host) = (&tenant.clients.net, address(leader));
            let connection = Connection::connect(net, &host, CLIENT_PORT, "tenant", CALL_TIMEOUT);
            self.connection = Some((leader, connection.await.ok()?));
        }
        self.connection.as_ref().map(|(_, connection)| connection)
    }
}

async fn new_writer(tenant: &Tenant) -> Option<Writer> {
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    let response = tenant.admin.ask(Route::Any, request).await.ok()?;
    (response.error_code == 0).then_some(Writer {
        id: ProducerId(response.producer_id.0),
        epoch: ProducerEpoch(response.producer_epoch),
        next_sequence: 0,
    })
}

/// Returns a value that no other record has.
fn new_value() -> Bytes {
    format!("{:016x}", random()).repeat(8).into()
}
