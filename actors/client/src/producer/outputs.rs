//! Performs the actions that the producer's batching state machine (`Accumulator`) outputs: sends
//! requests and delivers results.

use std::rc::Rc;
use std::time::Duration;

use actix::{AsyncContext, Context};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, ProduceResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_runtime::{monotonic_ms, now, tell};
use ottla_wire::base::{
    BrokerId, HashMap, LeaderEpoch, Offset, TopicId, TopicName, TopicPartition,
};

use super::messages::{Completion, Finished};
use super::{Acks, ProducerActor, Waiter};
use crate::cluster::{Cluster, Route};
use crate::error::ClientError;
use crate::machine::accumulator::{Output, Outputs, PartitionBatch, PartitionResponse};
use crate::machine::{Endpoint, LeaderHint, Refresh};
use crate::{CONDITIONAL_APPEND_TAG, throttle};

/// The last Produce version that uses topic names rather than ids.
const MAX_PRODUCE_VERSION: i16 = 12;

/// The last Produce version that does not select transaction version 2 (KIP-890).
const MAX_V1_TRANSACTION_VERSION: i16 = 11;

/// The fields of a Produce request that depend on the producer.
pub(crate) struct ProduceOptions {
    pub(crate) acks: Acks,
    pub(crate) transactional_id: Option<StrBytes>,
    pub(crate) max_version: i16,
    /// For a request of a single topic, in a version that identifies it by id; otherwise nil.
    pub(crate) topic_id: TopicId,
    /// How long the leader waits for the replicas, if not for `request.timeout.ms`.
    pub(crate) timeout: Option<Duration>,
}

impl ProducerActor {
    pub(super) fn apply_outputs(&mut self, outputs: Outputs<Waiter>, ctx: &mut Context<Self>) {
        for output in outputs {
            match output {
                Output::Send { id, node, batches } => self.send(id, node, batches, ctx),
                Output::Done { waiter, result } => waiter.done(result),
                Output::Mismatch { waiter, end } => waiter.mismatch(end),
                Output::NeedMetadata(topic) => self.metadata.request([topic]),
                Output::NeedProducerId => self.init_producer_id(ctx),
                Output::Flushed(token) => {
                    // Ignore a failed notification: the caller of `flush` may have been cancelled.
                    if let Some(response) = self.flushes.remove(&token) {
                        _ = response.send(());
                    }
                }
            }
        }
    }

    fn send(
        &mut self,
        id: u64,
        node: BrokerId,
        batches: Vec<PartitionBatch>,
        ctx: &mut Context<Self>,
    ) {
        let (cluster, actor) = (Rc::clone(&self.cluster), ctx.address());
        let transactor = self.transactions.as_ref().map(|it| &it.machine);
        let is_v1 = transactor.is_some_and(|it| !it.is_v2());
        let options = ProduceOptions {
            acks: self.acks,
            transactional_id: transactor.map(|it| StrBytes::from_string(it.id().to_owned())),
            max_version: if is_v1 { MAX_V1_TRANSACTION_VERSION } else { MAX_PRODUCE_VERSION },
            topic_id: TopicId::nil(),
            timeout: None,
        };
        self.tasks.spawn_local(async move {
            let response = produce(&cluster, node, options, batches).await;
            tell(&actor, Finished(Completion::Produced { request: id, response }));
        });
        if self.acks == Acks::None && self.watched.insert(node) {
            self.watch_connection(node, ctx);
        }
    }

    /// With acks=0, closing the connection is a broker's only way to say that it no longer leads.
    fn watch_connection(&mut self, node: BrokerId, ctx: &mut Context<Self>) {
        let (cluster, actor) = (Rc::clone(&self.cluster), ctx.address());
        self.tasks.spawn_local(async move {
            if let Ok(connection) = cluster.connection(&Route::Broker(node)).await {
                connection.ended().await;
            }
            tell(&actor, Finished(Completion::Disconnected(node)));
        });
    }

    fn init_producer_id(&mut self, ctx: &mut Context<Self>) {
        let (cluster, actor) = (Rc::clone(&self.cluster), ctx.address());
        self.tasks.spawn_local(async move {
            let response = init_producer_id(&cluster).await;
            let refused = response.as_ref().map_or(true, |response| response.error_code != 0);
            if refused {
                tokio::time::sleep(cluster.config().retry_backoff).await;
            }
            tell(&actor, Finished(Completion::ProducerIdInitialized(response)));
        });
    }

    pub(super) fn refresh_if_due(&mut self, ctx: &mut Context<Self>) {
        let Some(Refresh { topics, is_full }) = self.metadata.start(monotonic_ms()) else {
            return;
        };
        let (cluster, actor) = (Rc::clone(&self.cluster), ctx.address());
        self.tasks.spawn_local(async move {
            let failed = refresh(&cluster, &Vec::from_iter(topics), is_full).await;
            tell(&actor, Finished(Completion::Described(failed)));
        });
    }

    pub(super) fn produced(
        &mut self,
        request: u64,
        response: Result<Option<ProduceResponse>, ClientError>,
        outputs: &mut Outputs<Waiter>,
    ) {
        match response {
            Ok(None) => self.machine.on_sent(request, outputs),
            Ok(Some(response)) => {
                self.rejections.note(&response);
                let responses = partition_results(&self.cluster, &response);
                self.machine.on_response(now(), request, &responses, outputs);
            }
            Err(error) => {
                tracing::debug!(%error, "produce request failed");
                self.machine.on_no_response(now(), request, outputs);
            }
        }
    }
}

/// Refreshes `needed`, and with `is_full` all cached topics. Only the former are created, or an
/// idle producer would bring back deleted topics.
async fn refresh(
    cluster: &Cluster,
    needed: &[TopicName],
    is_full: bool,
) -> Result<Vec<(TopicName, i16)>, ClientError> {
    let create = cluster.config().auto_create_topics;
    if !is_full {
        return cluster.correct(needed, create).await;
    }
    let cached = Vec::from_iter(cluster.metadata().topics().map(|(name, _)| name.clone()));
    let failed = cluster.refresh(Some(&cached), false).await?;
    if needed.is_empty() { Ok(failed) } else { cluster.refresh(Some(needed), create).await }
}

fn request(
    options: ProduceOptions,
    cluster: &Cluster,
    batches: Vec<PartitionBatch>,
) -> ProduceRequest {
    let mut topics: HashMap<TopicName, Vec<PartitionProduceData>> = HashMap::default();
    for PartitionBatch { partition, records, .. } in batches {
        let data = data(partition.partition, records);
        topics.entry(partition.topic).or_default().push(data);
    }
    let topics = topics.into_iter().map(|(topic, partitions)| {
        TopicProduceData::default()
            .with_name(StrBytes::from_string(topic.to_string()).into())
            .with_topic_id(options.topic_id)
            .with_partition_data(partitions)
    });
    let timeout = options.timeout.unwrap_or(cluster.config().request_timeout).as_millis();
    ProduceRequest::default()
        .with_transactional_id(options.transactional_id.map(Into::into))
        .with_acks(options.acks.code())
        .with_timeout_ms(i32::try_from(timeout).unwrap_or(i32::MAX))
        .with_topic_data(topics.collect())
}

fn data(index: i32, records: Bytes) -> PartitionProduceData {
    PartitionProduceData::default().with_index(index).with_records(Some(records))
}

pub(crate) async fn produce(
    cluster: &Cluster,
    node: BrokerId,
    options: ProduceOptions,
    mut batches: Vec<PartitionBatch>,
) -> Result<Option<ProduceResponse>, ClientError> {
    let connection = cluster.connection(&Route::Broker(node)).await?;
    let version = connection.version::<ProduceRequest>(options.max_version)?;
    let is_checked = connection.tagged_field(CONDITIONAL_APPEND_TAG).is_some();
    let unchecked = batches.extract_if(.., |batch| batch.is_conditional && !is_checked);
    let unsupported: Vec<_> = unchecked.map(|batch| unsupported(&batch.partition)).collect();
    if batches.is_empty() {
        return Ok(Some(ProduceResponse::default().with_responses(unsupported)));
    }
    let timeout = cluster.config().request_timeout + options.timeout.unwrap_or_default();
    let (acks, request) = (options.acks, request(options, cluster, batches));
    if acks == Acks::None {
        return connection.send(version, &request).await.map(|()| None);
    }
    let mut response = connection.call(version, &request, timeout).await?;
    response.responses.extend(unsupported);
    if version >= throttle::FIRST_PRODUCE_VERSION {
        connection.throttle(response.throttle_time_ms);
    }
    Ok(Some(response))
}

/// The result of a conditional batch that is withheld from a broker that would ignore its
/// condition.
fn unsupported(partition: &TopicPartition) -> TopicProduceResponse {
    let result = PartitionProduceResponse::default()
        .with_index(partition.partition)
        .with_error_code(ResponseError::UnsupportedVersion.code());
    TopicProduceResponse::default()
        .with_name(StrBytes::from_string(partition.topic.to_string()).into())
        .with_partition_responses(vec![result])
}

pub(crate) async fn init_producer_id(
    cluster: &Cluster,
) -> Result<InitProducerIdResponse, ClientError> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(i32::MAX)
        .with_producer_id((-1).into())
        .with_producer_epoch(-1);
    let build = |version: i16| match version {
        // InitProducerId versions before 3 lack the producer id and epoch fields.
        0..3 => InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(i32::MAX),
        _ => request.clone(),
    };
    // Use at most version 5: version 6 only adds two-phase commit, which this producer does not
    // use.
    cluster.call(&Route::Any, 5, cluster.config().request_timeout, build).await
}

fn partition_results(cluster: &Cluster, response: &ProduceResponse) -> Vec<PartitionResponse> {
    let mut responses = Vec::new();
    for topic in &response.responses {
        let name = TopicName::from(topic.name.as_str());
        for data in &topic.partition_responses {
            let partition = TopicPartition::new(TopicName::clone(&name), data.index);
            let leader = data.current_leader.leader_id;
            let listens = response.node_endpoints.iter().find(|node| node.node_id == leader);
            let endpoint = listens.and_then(|node| {
                let port = u16::try_from(node.port).ok()?;
                Some(Endpoint { host: node.host.as_str().to_owned(), port })
            });
            let hint = LeaderHint {
                partition: partition.clone(),
                leader: BrokerId(leader.0),
                epoch: LeaderEpoch(data.current_leader.leader_epoch),
                endpoint,
            };
            responses.push(PartitionResponse {
                partition,
                code: data.error_code,
                base_offset: Offset(data.base_offset),
                log_append_time: data.log_append_time_ms,
                new_leader: data.error_code != 0 && cluster.apply_leader_hint(&hint),
                log_end: super::conditional::log_end_in(data),
            });
        }
    }
    responses
}
