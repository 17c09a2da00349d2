//! Admin calls for transactions: their state at the coordinators and in the partitions, and the two
//! ways to end one from outside.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest,
    DescribeTransactionsResponse, FetchRequest, FetchResponse, InitProducerIdRequest,
    InitProducerIdResponse, ListTransactionsRequest, ListTransactionsResponse,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use kafka_protocol::protocol::Request;
use ottla_wire::base::{BrokerId, Offset, TopicPartition};

use super::calls::{Fanned, LeaderCall, by_leader, group_by_topic};
use super::groups::MISSING;
use super::{Admin, owned, text};
use crate::cluster::Cluster;
use crate::{ClientError, IN_DOUBT_TAG, Route};

/// The Fetch versions that have an isolation level and identify topics by name.
const FETCH_VERSIONS: (i16, i16) = (4, 12);
/// The limit on the record bytes of one Fetch response.
const MAX_FETCH_BYTES: i32 = 16 << 20;
/// The value of `read_committed` in a request.
const READ_COMMITTED: i8 = 1;

/// Selects the transactional ids to list. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionFilter {
    /// If not empty, lists only ids in these states, such as `Ongoing`.
    pub states: Vec<String>,
    /// If not empty, lists only the ids of these producers.
    pub producer_ids: Vec<i64>,
    /// Lists only transactions that have run for longer than this (KIP-994).
    pub longer_than: Option<Duration>,
    /// Lists only ids that match this regular expression (KIP-1152).
    pub pattern: Option<String>,
    /// Has Ottla fail the request, instead of omitting the hidden id of one of `producer_ids`.
    #[doc(hidden)]
    pub fails_if_hidden: bool,
}

impl TransactionFilter {
    /// The tagged field of ListTransactions for [`Self::fails_if_hidden`].
    #[doc(hidden)]
    pub const FAILS_IF_HIDDEN_TAG: i32 = 1_001;

    /// The request versions that support this filter.
    fn versions(&self) -> RangeInclusive<i16> {
        match (&self.pattern, self.longer_than) {
            (Some(_), _) => 2..=i16::MAX,
            (None, Some(_)) => 1..=i16::MAX,
            (None, None) => 0..=i16::MAX,
        }
    }

    fn request(&self) -> ListTransactionsRequest {
        let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        let tag = self.fails_if_hidden.then(|| (Self::FAILS_IF_HIDDEN_TAG, bytes::Bytes::new()));
        ListTransactionsRequest::default()
            .with_unknown_tagged_fields(tag.into_iter().collect())
            .with_state_filters(self.states.iter().map(|state| text(state)).collect())
            .with_producer_id_filters(self.producer_ids.iter().map(|id| (*id).into()).collect())
            .with_duration_filter(self.longer_than.map_or(-1, millis))
            .with_transactional_id_pattern(self.pattern.as_deref().map(text))
    }
}

/// A transactional id in the result of [`Admin::list_transactions`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionListing {
    /// The transactional id.
    pub id: String,
    /// The broker that coordinates it.
    pub coordinator: BrokerId,
    /// The producer id that is assigned to it.
    pub producer_id: i64,
    /// The state, as in [`TransactionDescription::state`].
    pub state: String,
}

/// What a coordinator knows about a transactional id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionDescription {
    /// The transactional id.
    pub id: String,
    /// The broker that coordinates it.
    pub coordinator: BrokerId,
    /// The producer id that is assigned to it.
    pub producer_id: i64,
    /// The producer's current epoch.
    pub producer_epoch: i16,
    /// The state: `Empty`, `Ongoing`, `PrepareCommit`, `PrepareAbort`, `PrepareEpochFence`,
    /// `CompleteCommit` or `CompleteAbort`.
    pub state: String,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// When the latest transaction began, in milliseconds since the Unix epoch.
    pub start_time_ms: Option<i64>,
    /// The partitions of the transaction. Once its outcome is decided, these are the ones that may
    /// still lack their marker.
    pub partitions: Vec<TopicPartition>,
    /// Whether its markers wait for the setting `ottla.transaction.in.doubt.resolution`.
    pub is_in_doubt: bool,
}

/// What a partition knows about a producer that has written to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProducerDescription {
    /// The producer id.
    pub producer_id: i64,
    /// The epoch of the producer's last batch or marker.
    pub producer_epoch: i16,
    /// The sequence number of its last record, or -1.
    pub last_sequence: i32,
    /// The timestamp of its last batch or marker, in milliseconds since the Unix epoch.
    pub last_timestamp: i64,
    /// The epoch of the coordinator that wrote its last marker, if there is one.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of its open transaction, if it has one.
    pub transaction_start: Option<Offset>,
    /// Whether that transaction waits for the setting `ottla.transaction.in.doubt.resolution`.
    pub is_in_doubt: bool,
}

/// The transaction that [`Admin::write_abort_marker`] ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AbortMarker {
    /// The producer id.
    pub producer_id: i64,
    /// The producer's epoch in the partition.
    pub producer_epoch: i16,
    /// The coordinator epoch of the producer's last marker in the partition; 0 if there is none.
    pub coordinator_epoch: i32,
}

impl AbortMarker {
    /// Creates a marker. A negative `coordinator_epoch` stands for none.
    #[must_use]
    pub fn new(producer_id: i64, producer_epoch: i16, coordinator_epoch: i32) -> Self {
        Self { producer_id, producer_epoch, coordinator_epoch: coordinator_epoch.max(0) }
    }

    /// Creates the marker that aborts the open transaction of `producer`.
    #[must_use]
    pub fn of(producer: &ProducerDescription) -> Self {
        let coordinator_epoch = producer.coordinator_epoch.unwrap_or(0);
        Self::new(producer.producer_id, producer.producer_epoch, coordinator_epoch)
    }
}

/// Batches below a partition's last stable offset.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StableBatches {
    /// The record batches as stored, including markers and aborted ones. The last may be
    /// incomplete.
    pub batches: Bytes,
    /// The aborted transactions that overlap `batches`.
    pub aborted: Vec<AbortedTransaction>,
}

/// An aborted transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AbortedTransaction {
    /// The producer id.
    pub producer_id: i64,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
}

impl Admin {
    /// Lists the transactional ids that match a filter, broker by broker. The ids in an offline
    /// partition of `__transaction_state` have no coordinator, and are missing from the list.
    ///
    /// # Errors
    /// A broker did not respond, responded with a non-retriable error, or is too old to support the
    /// filter.
    pub async fn list_transactions(
        &self,
        filter: &TransactionFilter,
    ) -> Result<Vec<TransactionListing>, ClientError> {
        let brokers = self.describe_cluster().await?.brokers;
        let requests = brokers.iter().map(|broker| async move {
            let (coordinator, request) = (BrokerId(broker.broker_id.0), filter.request());
            let code = |response: &ListTransactionsResponse| response.error_code;
            let (route, build) = (Route::Broker(coordinator), move |_| request.clone());
            let response = self.request_within(route, filter.versions(), build, code).await?;
            ClientError::check(response.error_code)?;
            let listed = response.transaction_states.iter().map(|found| TransactionListing {
                id: owned(&found.transactional_id),
                coordinator,
                producer_id: found.producer_id.0,
                state: owned(&found.transaction_state),
            });
            Ok::<Vec<_>, ClientError>(listed.collect())
        });
        let listed = join_all(requests).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(listed.concat())
    }

    /// Asks the coordinator of a transactional id for its state.
    ///
    /// # Errors
    /// The coordinator did not respond, or responded with a non-retriable error, such as
    /// [`TransactionalIdNotFound`](ResponseError::TransactionalIdNotFound).
    pub async fn describe_transaction(
        &self,
        id: &str,
    ) -> Result<TransactionDescription, ClientError> {
        let request =
            DescribeTransactionsRequest::default().with_transactional_ids(vec![text(id).into()]);
        let code = |response: &DescribeTransactionsResponse| {
            response.transaction_states.first().map_or(MISSING.code(), |found| found.error_code)
        };
        let (coordinator, response) = self.ask_coordinator(id, request, code).await?;
        let found = response.transaction_states.first().ok_or(ClientError::Refused(MISSING))?;
        let partitions = found.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|index| TopicPartition::new(topic.topic.as_str(), *index))
        });
        Ok(TransactionDescription {
            id: id.to_owned(),
            coordinator,
            producer_id: found.producer_id.0,
            producer_epoch: found.producer_epoch,
            state: owned(&found.transaction_state),
            timeout_ms: found.transaction_timeout_ms,
            start_time_ms: Some(found.transaction_start_time_ms).filter(|at| *at >= 0),
            partitions: partitions.collect(),
            is_in_doubt: found.unknown_tagged_fields.contains_key(&IN_DOUBT_TAG),
        })
    }

    /// Fences the producer that uses a transactional id. The coordinator aborts its open
    /// transaction in all partitions; one that is already decided keeps its outcome. An unknown id
    /// is registered.
    ///
    /// # Errors
    /// The coordinator did not respond, or responded with a non-retriable error.
    pub async fn fence_producer(&self, id: &str) -> Result<(), ClientError> {
        /// The transaction timeout with which an unknown id is registered.
        const TIMEOUT_MS: i32 = 30_000;
        // The id's own timeout is known to be within the broker's maximum.
        let timeout_ms = match self.describe_transaction(id).await {
            Ok(known) => known.timeout_ms,
            Err(ClientError::Refused(ResponseError::TransactionalIdNotFound)) => TIMEOUT_MS,
            Err(error) => return Err(error),
        };
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(text(id).into()))
            .with_transaction_timeout_ms(if timeout_ms == i32::MAX {
                TIMEOUT_MS
            } else {
                timeout_ms
            });
        let code = |response: &InitProducerIdResponse| response.error_code;
        self.ask_coordinator(id, request, code).await.map(drop)
    }

    /// Returns the producers that the leaders of `partitions` know. Each partition has its own
    /// result.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn describe_producers(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Fanned<Vec<ProducerDescription>>, ClientError> {
        let call = LeaderCall { versions: (0, 0), build: producers_request, read: read_producers };
        let partitions = partitions.to_vec();
        self.run(move |cluster| {
            Box::pin(async move { Ok(by_leader(&cluster, partitions, call).await) })
        })
        .await
    }

    /// Like [`describe_producers`](Self::describe_producers), for the replicas on `broker`.
    ///
    /// # Errors
    /// The broker did not respond.
    pub async fn describe_producers_on(
        &self,
        broker: BrokerId,
        partitions: &[TopicPartition],
    ) -> Result<Fanned<Vec<ProducerDescription>>, ClientError> {
        let response = self.ask(Route::Broker(broker), producers_request(partitions)).await?;
        let each = read_producers(response).into_iter();
        Ok(each.map(|(at, found)| (at, found.map_err(ClientError::Refused))).collect())
    }

    /// Writes an abort marker to one partition, without involving a coordinator.
    ///
    /// Use this only for a transaction that no coordinator knows. Otherwise the transaction may be
    /// committed in its other partitions; [`fence_producer`](Self::fence_producer) aborts it whole.
    ///
    /// # Errors
    /// The leader did not respond, or responded with a non-retriable error.
    pub async fn write_abort_marker(
        &self,
        partition: &TopicPartition,
        marker: AbortMarker,
    ) -> Result<(), ClientError> {
        let topic = WritableTxnMarkerTopic::default()
            .with_name(text(&partition.topic).into())
            .with_partition_indexes(vec![partition.partition]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(marker.producer_id.into())
            .with_producer_epoch(marker.producer_epoch)
            .with_coordinator_epoch(marker.coordinator_epoch)
            .with_transaction_result(false)
            .with_topics(vec![topic]);
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        let read = |response: WriteTxnMarkersResponse| {
            let topics = response.markers.iter().flat_map(|marker| &marker.topics);
            let each = topics.flat_map(|topic| {
                topic.partitions.iter().map(|found| {
                    let at = TopicPartition::new(topic.name.as_str(), found.partition_index);
                    (at, checked(found.error_code))
                })
            });
            each.collect::<Vec<_>>()
        };
        let build = move |_: &[TopicPartition]| request.clone();
        let (call, partitions) =
            (LeaderCall { versions: (1, 1), build, read }, [partition.clone()]);
        let written = self.run(move |cluster| {
            Box::pin(async move { Ok(by_leader(&cluster, partitions.into(), call).await) })
        });
        written.await?.remove(partition).unwrap_or(Err(ClientError::NotKnown))
    }

    /// Reads up to `max_bytes` of each partition from its leader, as a `read_committed` consumer
    /// does, without waiting for new records. A larger batch is returned only if it is the first in
    /// its leader's response.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn read_stable(
        &self,
        from: &BTreeMap<TopicPartition, Offset>,
        max_bytes: i32,
    ) -> Result<Fanned<StableBatches>, ClientError> {
        let (partitions, from) = (from.keys().cloned().collect(), from.clone());
        let build =
            move |partitions: &[TopicPartition]| fetch_request(partitions, &from, max_bytes);
        let call = LeaderCall { versions: FETCH_VERSIONS, build, read: read_batches };
        self.run(move |cluster| {
            Box::pin(async move { Ok(by_leader(&cluster, partitions, call).await) })
        })
        .await
    }

    /// Sends a request to the coordinator of a transactional id, and returns that broker with its
    /// response. `code` extracts the error code. Retries until `default.api.timeout.ms` expires.
    async fn ask_coordinator<R>(
        &self,
        id: &str,
        request: R,
        code: fn(&R::Response) -> i16,
    ) -> Result<(BrokerId, R::Response), ClientError>
    where
        R: Request + Clone + Send + 'static,
        R::Response: Send + 'static,
    {
        let id = id.to_owned();
        self.run(move |cluster| {
            Box::pin(async move {
                let mut last = ClientError::TimedOut;
                let attempts = async {
                    loop {
                        match attempt(&cluster, &id, &request, code).await {
                            Err(error) if should_retry(&cluster, &error) => last = error,
                            outcome => return outcome,
                        }
                        cluster.forget_transaction_coordinator(&id);
                        tokio::time::sleep(cluster.config().retry_backoff).await;
                    }
                };
                let outcome = tokio::time::timeout(cluster.config().api_timeout, attempts).await;
                outcome.unwrap_or(Err(last))
            })
        })
        .await
    }
}

async fn attempt<R: Request + Clone>(
    cluster: &Cluster,
    id: &str,
    request: &R,
    code: fn(&R::Response) -> i16,
) -> Result<(BrokerId, R::Response), ClientError> {
    let coordinator = cluster.transaction_coordinator(id).await?;
    let route = Route::Broker(coordinator);
    let response = cluster.call_within(&route, 0..=i16::MAX, |_| request.clone()).await?;
    ClientError::check(code(&response))?;
    Ok((coordinator, response))
}

/// Whether to ask the coordinator again. It reports concurrent transactions while it aborts one.
fn should_retry(cluster: &Cluster, error: &ClientError) -> bool {
    cluster.should_retry(error)
        || *error == ClientError::Refused(ResponseError::ConcurrentTransactions)
}

fn checked(code: i16) -> Result<(), ResponseError> {
    ResponseError::try_from_code(code).map_or(Ok(()), Err)
}

/// The result for each partition of a response.
type Results<T> = Vec<(TopicPartition, Result<T, ResponseError>)>;

fn producers_request(partitions: &[TopicPartition]) -> DescribeProducersRequest {
    let topics = group_by_topic(partitions).into_iter().map(|(name, partitions)| {
        TopicRequest::default()
            .with_name(text(name).into())
            .with_partition_indexes(partitions.iter().map(|at| at.partition).collect())
    });
    DescribeProducersRequest::default().with_topics(topics.collect())
}

fn read_producers(response: DescribeProducersResponse) -> Results<Vec<ProducerDescription>> {
    let each = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|found| {
            let producers = found.active_producers.iter().map(|it| ProducerDescription {
                producer_id: it.producer_id.0,
                producer_epoch: i16::try_from(it.producer_epoch).unwrap_or(-1),
                last_sequence: it.last_sequence,
                last_timestamp: it.last_timestamp,
                coordinator_epoch: Some(it.coordinator_epoch).filter(|epoch| *epoch >= 0),
                transaction_start: Some(Offset(it.current_txn_start_offset)).filter(|at| at.0 >= 0),
                is_in_doubt: it.unknown_tagged_fields.contains_key(&IN_DOUBT_TAG),
            });
            let at = TopicPartition::new(topic.name.as_str(), found.partition_index);
            (at, checked(found.error_code).map(|()| producers.collect()))
        })
    });
    each.collect()
}

fn fetch_request(
    partitions: &[TopicPartition],
    from: &BTreeMap<TopicPartition, Offset>,
    max_bytes: i32,
) -> FetchRequest {
    let topics = group_by_topic(partitions).into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().filter_map(|at| {
            let partition = FetchPartition::default()
                .with_partition(at.partition)
                .with_fetch_offset(from.get(at)?.0)
                .with_partition_max_bytes(max_bytes);
            Some(partition)
        });
        FetchTopic::default().with_topic(text(name).into()).with_partitions(partitions.collect())
    });
    FetchRequest::default()
        .with_isolation_level(READ_COMMITTED)
        .with_max_bytes(MAX_FETCH_BYTES)
        .with_topics(topics.collect())
}

fn read_batches(response: FetchResponse) -> Results<StableBatches> {
    let each = response.responses.iter().flat_map(|topic| {
        topic.partitions.iter().map(|found| {
            let aborted =
                found.aborted_transactions.iter().flatten().map(|it| AbortedTransaction {
                    producer_id: it.producer_id.0,
                    first_offset: Offset(it.first_offset),
                });
            let batches = found.records.clone().unwrap_or_default();
            let read = StableBatches { batches, aborted: aborted.collect() };
            let at = TopicPartition::new(topic.topic.as_str(), found.partition_index);
            (at, checked(found.error_code).map(|()| read))
        })
    });
    each.collect()
}
