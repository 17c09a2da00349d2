//! Single attempts of the producer's and the consumer's requests, for an embedded engine, which
//! knows the leaders and decides about retries itself. The transport must have a local node.
//!
//! A broker pipelines only Produce requests, so those share one connection. Every other request has
//! a connection to itself while it runs, because a long poll would block the next one.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::offset_for_leader_epoch_response::EpochEndOffset;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::protocol::Request;
use ottla_wire::base::{
    BrokerId, HashMap, LeaderEpoch, ProducerEpoch, ProducerId, TopicId, TopicPartition,
};
use tokio::sync::Semaphore;

use crate::cluster::Cluster;
use crate::consumer::outputs::{epoch_ends, list_offsets};
use crate::machine::accumulator::{PartitionBatch, Sequence};
use crate::machine::fetcher::{EpochQuery, OffsetQuery};
use crate::producer::outputs::{ProduceOptions, init_producer_id, produce};
use crate::{Acks, ClientConfig, ClientError, Connection, IsolationLevel};

/// The maximum number of concurrent [`Brokers::call`]s per broker.
const MAX_CALLS: usize = 8;
/// The maximum number of unused connections kept open per broker.
const MAX_IDLE: usize = 12;

/// The first Produce version that identifies topics by id.
const PRODUCE_VERSION: i16 = 13;
const LIST_OFFSETS_VERSION: i16 = 7;
const EPOCH_END_VERSION: i16 = 4;

/// The error for a response without the partition that was asked for.
const MISSING: ClientError = ClientError::Refused(ResponseError::UnknownServerError);

/// A partition at its leader.
pub struct AtLeader {
    /// The partition.
    pub partition: TopicPartition,
    /// The id of its topic.
    pub topic_id: TopicId,
    /// The leader.
    pub broker: BrokerId,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
}

/// A batch that is sent as it is.
pub struct RawBatch {
    /// The batch, with its producer fields.
    pub records: Bytes,
    /// Not [`Acks::None`], which has no response.
    pub acks: Acks,
    /// How long the leader waits for the replicas.
    pub timeout: Duration,
    /// Whether to fail with UNSUPPORTED_VERSION at a broker without conditional append.
    pub is_conditional: bool,
}

/// The connections to all brokers, on one thread. They are opened on first use.
pub struct Brokers {
    cluster: Rc<Cluster>,
    pools: RefCell<HashMap<BrokerId, Rc<Pool>>>,
}

struct Pool {
    idle: RefCell<Vec<Connection>>,
    calls: Semaphore,
}

impl Brokers {
    /// Returns a set without connections.
    #[must_use]
    pub fn new(config: ClientConfig) -> Self {
        Self { cluster: Cluster::new(config), pools: RefCell::default() }
    }

    /// Sends a request that the broker answers without waiting for other clients.
    pub async fn call<R: Request>(
        &self,
        broker: BrokerId,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let pool = self.pool(broker);
        let _permit = pool.calls.acquire().await;
        self.long_poll(broker, version, request, Duration::ZERO).await
    }

    /// Sends a request that the broker may hold for up to `wait`. The caller bounds their number.
    pub async fn long_poll<R: Request>(
        &self,
        broker: BrokerId,
        version: i16,
        request: &R,
        wait: Duration,
    ) -> Result<R::Response, ClientError> {
        let pool = self.pool(broker);
        pool.idle.borrow_mut().retain(|connection| !connection.is_closed());
        let idle = pool.idle.borrow_mut().pop();
        let connection = match idle {
            Some(connection) => connection,
            None => self.cluster.dedicated(broker).await?,
        };
        connection.version_within::<R>(version, version)?;
        let timeout = wait + self.cluster.config().request_timeout;
        let response = connection.call(version, request, timeout).await?;
        let mut idle = pool.idle.borrow_mut();
        if idle.len() < MAX_IDLE {
            idle.push(connection);
        }
        Ok(response)
    }

    fn pool(&self, broker: BrokerId) -> Rc<Pool> {
        let new = || Rc::new(Pool { idle: RefCell::default(), calls: Semaphore::new(MAX_CALLS) });
        Rc::clone(self.pools.borrow_mut().entry(broker).or_insert_with(new))
    }

    /// Returns the first sequence of a new producer id.
    pub async fn init_producer_id(&self) -> Result<Sequence, ClientError> {
        let response = init_producer_id(&self.cluster).await?;
        ClientError::check(response.error_code)?;
        let epoch = ProducerEpoch(response.producer_epoch);
        Ok(Sequence { id: ProducerId(response.producer_id.0), epoch, base: 0 })
    }

    /// Sends a batch. Concurrent calls are pipelined in the order of their first poll.
    pub async fn produce(
        &self,
        to: AtLeader,
        batch: RawBatch,
    ) -> Result<PartitionProduceResponse, ClientError> {
        let RawBatch { records, acks, timeout, is_conditional } = batch;
        let (max_version, topic_id, timeout) = (PRODUCE_VERSION, to.topic_id, Some(timeout));
        let options =
            ProduceOptions { acks, transactional_id: None, max_version, topic_id, timeout };
        let batches = vec![PartitionBatch { partition: to.partition, records, is_conditional }];
        let response = produce(&self.cluster, to.broker, options, batches).await?;
        response.and_then(|mut it| it.responses.pop()?.partition_responses.pop()).ok_or(MISSING)
    }

    /// Makes the next Produce request use a new connection, because the current one may be dead.
    pub fn reset_produce(&self, broker: BrokerId) {
        self.cluster.reconnect(broker);
    }

    /// Finds the offset for a timestamp, or for one of the special negative values.
    pub async fn list_offset(
        &self,
        at: AtLeader,
        timestamp: i64,
        isolation: IsolationLevel,
    ) -> Result<ListOffsetsPartitionResponse, ClientError> {
        let query = OffsetQuery { partition: at.partition, timestamp, leader_epoch: at.epoch };
        let request = list_offsets(&[query], isolation);
        let mut response = self.call(at.broker, LIST_OFFSETS_VERSION, &request).await?;
        response.topics.pop().and_then(|mut topic| topic.partitions.pop()).ok_or(MISSING)
    }

    /// Finds where `epoch` ends in the leader's log.
    pub async fn epoch_end(
        &self,
        at: AtLeader,
        epoch: LeaderEpoch,
    ) -> Result<EpochEndOffset, ClientError> {
        let query = EpochQuery { partition: at.partition, epoch, leader_epoch: at.epoch };
        let mut response = self.call(at.broker, EPOCH_END_VERSION, &epoch_ends(&[query])).await?;
        response.topics.pop().and_then(|mut topic| topic.partitions.pop()).ok_or(MISSING)
    }
}
