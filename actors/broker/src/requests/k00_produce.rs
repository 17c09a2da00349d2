//! Produce (key 0), versions 0–13: appends record batches.
//!
//! | version | added |
//! |---|---|
//! | 1 | throttle time |
//! | 2 | message format 1; log append time |
//! | 3 | record batches instead of message sets; transactions |
//! | 4 | KAFKA_STORAGE_ERROR (KIP-112) |
//! | 5 | log start offset in the response |
//! | 7 | zstd may be used |
//! | 8 | per-record errors (KIP-467) |
//! | 9 | flexible |
//! | 10 | leader and endpoint on NOT_LEADER_OR_FOLLOWER (KIP-951) |
//! | 11 | TRANSACTION_ABORTABLE (KIP-890) |
//! | 12 | a transactional batch adds its partition to the transaction (KIP-890) |
//! | 13 | topics by id (KIP-516) |
//!
//! The handler queues an append in each partition's mailbox, in request order. The response is sent
//! when the last append has completed.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_client::LOG_END_TAG;
use ottla_coordinator::transaction::{AddMode, TransactionVersion};
use ottla_log::partition::PartitionError;
use ottla_log::storage::{AppendInfo, AppendOrigin};
use ottla_metadata::acl::Resource;
use ottla_metadata::quota::QuotaKind;
use ottla_metadata::{MetadataImage, is_internal_topic};
use ottla_runtime::{Join, ReplyPort, now};
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicPartition};
use ottla_wire::codec::produce::{
    ProducedTopic, SingleProduce, SingleProduced, decode_single, encode_single,
};
use ottla_wire::record::Records;

use super::conversion::convert;
use super::fan_out::WINDOW;
use super::first_batch::{FirstBatch, topic_hash};
use super::message_sets::MessageSet;
use super::offload::run_on_worker;
use super::targets::{self, Target};
use super::{NodeRef, Request, advertise};
use crate::partition::messages::{Append, AppendConditions};
use crate::protocol::{ConnectionInfo, Segment};
use crate::storage::replies::{AppendRejected, AppendReply};

/// The first version that allows only record batches.
const BATCHES_ONLY: i16 = 3;
/// The first version whose clients know KAFKA_STORAGE_ERROR.
const STORAGE_ERROR: i16 = 4;
/// The first version that allows zstd (KIP-110).
const ZSTD: i16 = 7;
/// The first version that identifies topics by id.
const TOPIC_IDS: i16 = 13;
/// The first version whose response names the current leader.
const LEADERS: i16 = 10;
/// The first version whose response has per-record errors.
const RECORD_ERRORS: i16 = 8;
/// The first version with tagged fields.
const TAGGED_FIELDS: i16 = 9;
/// The first version whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE: i16 = 11;
/// The first version of transaction version 2.
const IMPLICIT_ADD: i16 = 12;

/// The approximate memory in bytes to append to one partition and respond, excluding the records.
const PARTITION_BYTES: usize = 256;
/// Requests with up to this many batches are not checked for naming a partition repeatedly. Even if
/// every request that a connection may have in flight sent this many batches to one partition, they
/// would fill only a quarter of that partition's mailbox.
const MAX_UNCHECKED_BATCHES: usize = 32;

/// Appends the batches. With acks=0 there is no response, and an error closes the connection.
pub(crate) fn handle(request: Request) {
    match decode_single(&request.body, request.header.version) {
        // The fast path encodes no throttle time.
        Some(single) if request.quotas.is_none() => handle_single(request, single),
        _ => handle_any(request),
    }
}

/// The fast path for one batch to one partition, the usual shape of latency-sensitive requests.
fn handle_single(request: Request, single: SingleProduce) {
    let node = Arc::clone(&request.node);
    let SingleProduce { acks, timeout_ms, topic, partition, records } = single;
    let version = request.header.version;
    let image = node.image.load();
    let found = match &topic {
        ProducedTopic::Name(_) => request.topic_by_name(&image, topic.name().unwrap_or_default()),
        ProducedTopic::Id(id) => request.topic_by_id(&image, *id),
    };
    let target = targets::in_topic(found)(partition);
    let refusal = if is_transactional(&records) {
        // This path only takes requests without a transactional id.
        Some(no_transactional_id())
    } else {
        (version < ZSTD && is_zstd(&records)).then(no_zstd)
    };
    let (origin, records) = (origin(&request), Records::from(records));
    let place = || match &topic {
        ProducedTopic::Name(name) => (topic_hash(name), partition),
        ProducedTopic::Id(id) => (topic_hash(id.as_bytes()), partition),
    };
    let first_batch = FirstBatch::of(&request.session, &records, place);
    let is_large = refusal.is_none() && needs_offload(&records);
    if is_large {
        request.session.hold_next();
    }
    let reply = ReplyPort::new(move |result: AppendReply| match result {
        Ok(_) if acks == 0 => request.reply.none(),
        Ok(info) => {
            let produced = SingleProduced {
                partition,
                base_offset: info.first_offset.0,
                log_append_time: info.log_append_time,
                log_start: info.log_start.0,
            };
            let correlation_id = request.header.correlation_id;
            let bytes = encode_single(correlation_id, version, &topic, &produced);
            request.reply.send(vec![Segment::Bytes(bytes)]);
        }
        Err(rejected) => {
            respond_all(request, acks, &[topic_data_for(&topic, partition)], vec![Err(rejected)]);
        }
    });
    if let Some(refusal) = refusal {
        return reply.send(Err(refusal));
    }
    let timeout_ms = u32::try_from(timeout_ms).unwrap_or(0);
    let append =
        Append { records, acks, timeout_ms, origin, conditions: Default::default(), reply };
    let append = FirstBatch::guard(first_batch, append);
    if is_large {
        return append_checked(node, version, vec![(target, append)]);
    }
    targets::deliver_to_leader(&node, &target, append);
}

/// A batch with more bytes to validate than this, a few milliseconds' work, is validated on a
/// worker thread so that it does not block the core.
const OFFLOAD_BYTES: usize = 4 << 20;

fn needs_offload(records: &Records) -> bool {
    records.bytes_to_check() > OFFLOAD_BYTES
}

/// Sends the appends in order, first converting message sets and validating large batches on a
/// worker thread. The connection's next request waits meanwhile, which preserves ordering.
fn append_checked(
    node: Arc<NodeRef>,
    version: i16,
    appends: Vec<(Result<Target, PartitionError>, Append)>,
) {
    ottla_runtime::spawn(async move {
        for (target, mut append) in appends {
            let spec = target.as_ref().ok().and_then(|it| node.partitions.spec(&it.partition));
            let rules = || spec.as_ref().map(|spec| Arc::clone(&spec.records.validation));
            if version < BATCHES_ONLY
                && target.is_ok()
                && let Some(set) = MessageSet::of(&append.records, rules())
            {
                let Some((records, _)) = convert(&node.budget, set).await else { continue };
                append.records = records;
            } else if let Some(spec) = spec.filter(|_| needs_offload(&append.records))
                // Schema validation checks the format itself, within its own memory limit.
                && spec.schemas.is_none()
            {
                let Append { records, .. } = &mut append;
                let records = std::mem::replace(records, Bytes::new().into());
                let rules = spec.records.validation.clone();
                let checked = run_on_worker(move || records.checked(&rules, now().wall_ms)).await;
                // If the worker failed, skip the append. Dropping it drops its reply port, which
                // then replies with an error.
                let Ok(checked) = checked else { continue };
                append.records = checked;
            }
            targets::deliver_to_leader(&node, &target, append);
        }
    });
}

/// Rebuilds the topic entry of a request that took the single-partition fast path, as the general
/// decoder would return it but without its records.
fn topic_data_for(topic: &ProducedTopic, partition: i32) -> TopicProduceData {
    let partition = PartitionProduceData::default().with_index(partition);
    let data = TopicProduceData::default().with_partition_data(vec![partition]);
    match topic {
        ProducedTopic::Id(id) => data.with_topic_id(*id),
        ProducedTopic::Name(name) => {
            let name = StrBytes::from_utf8(name.clone()).unwrap_or_default();
            data.with_name(name.into())
        }
    }
}

fn no_zstd() -> AppendRejected {
    let code = ResponseError::UnsupportedCompressionType;
    AppendRejected { code, ..PartitionError::UnknownPartition.into() }
}

fn no_transactional_id() -> AppendRejected {
    let code = ResponseError::TransactionalIdAuthorizationFailed;
    let message = Some("a transactional batch needs a transactional id in its request".to_owned());
    AppendRejected { code, message, ..PartitionError::UnknownPartition.into() }
}

fn handle_any(mut request: Request) {
    let Ok(body) = request.decode::<ProduceRequest>() else { return };
    let node = Arc::clone(&request.node);
    let image = node.image.load();
    let version = request.header.version;
    let by_id = version >= TOPIC_IDS;
    let origin = origin(&request);
    let ProduceRequest { transactional_id, acks, timeout_ms, mut topic_data, .. } = body;
    let count: usize = topic_data.iter().map(|topic| topic.partition_data.len()).sum();
    let session = Arc::clone(&request.session);
    // The records of an old version are slices of a copy of the body.
    let is_old = version < BATCHES_ONLY;
    let copied = if is_old { request.body.len() } else { 0 };
    let Some(mut request) = request.reserve(count * PARTITION_BYTES + copied) else {
        return session.hold_next();
    };
    if is_old {
        request.release_grant();
    }
    let mut batches = Vec::with_capacity(count);
    for topic in &mut topic_data {
        let hash =
            topic_hash(if by_id { topic.topic_id.as_bytes() } else { topic.name.as_bytes() });
        let target_of = targets::in_topic(match by_id {
            true => request.topic_by_id(&image, topic.topic_id),
            false => request.topic_by_name(&image, &topic.name),
        });
        for partition in &mut topic.partition_data {
            let target = target_of(partition.index);
            let records = partition.records.take().unwrap_or_default();
            batches.push(Batch { target, place: (hash, partition.index), records });
        }
    }
    let timeout_ms = u32::try_from(timeout_ms).unwrap_or(0);
    let in_transaction = batches.iter().any(|batch| is_transactional(&batch.records));
    let transaction = in_transaction.then(|| {
        let id = transactional_id.ok_or_else(no_transactional_id)?;
        let denied = |code| AppendRejected { code, ..PartitionError::NotAuthorized.into() };
        request.authorize(Resource::transactional_id(&id)).map(|()| id.clone()).map_err(denied)
    });
    let done = move |results| respond_all(request, acks, &topic_data, results);
    let mut conditions = AppendConditions::default();
    if let Some(id) = transaction {
        let id = match id {
            Ok(id) => id,
            Err(rejected) => return done(vec![Err(rejected); count]),
        };
        let (mode, added) = match version {
            IMPLICIT_ADD.. => (AddMode::Add(TransactionVersion::V2), transactional(&batches)),
            _ => (AddMode::Verify, Vec::new()),
        };
        conditions = node.transactions.append_conditions(id.as_str().into(), mode, added);
    }
    let options = AppendOptions { session, version, acks, timeout_ms, origin, conditions };
    if count > MAX_UNCHECKED_BATCHES && repeats_a_partition(&batches) {
        options.session.hold_next();
        ottla_runtime::spawn(async move { done(append_in_windows(node, batches, options).await) });
        return;
    }
    let appends = options.appends(batches, Join::ports(count, done));
    if is_old || appends.iter().any(|(_, append)| needs_offload(&append.records)) {
        options.session.hold_next();
        return append_checked(node, version, appends);
    }
    for (target, append) in appends {
        targets::deliver_to_leader(&node, &target, append);
    }
}

/// The records for one partition.
struct Batch {
    target: Result<Target, PartitionError>,
    /// The hash of the topic's name or id, and the partition.
    place: (u64, i32),
    records: Bytes,
}

/// The parameters shared by all appends of a request.
struct AppendOptions {
    session: Arc<ConnectionInfo>,
    version: i16,
    acks: i16,
    timeout_ms: u32,
    origin: AppendOrigin,
    conditions: AppendConditions,
}

impl AppendOptions {
    /// Builds the append message for each batch. A zstd batch in a request version that predates
    /// zstd gets none: it is rejected through its reply port at once.
    fn appends(
        &self,
        batches: Vec<Batch>,
        ports: impl Iterator<Item = ReplyPort<AppendReply>>,
    ) -> Vec<(Result<Target, PartitionError>, Append)> {
        let Self { version, acks, timeout_ms, origin, .. } = *self;
        let appends = batches.into_iter().zip(ports).filter_map(|(batch, reply)| {
            if version < ZSTD && is_zstd(&batch.records) {
                reply.send(Err(no_zstd()));
                return None;
            }
            let (records, conditions) = (batch.records.into(), self.conditions.clone());
            // In a transaction of version 2, every producer has to start at sequence 0 anyway.
            let first_batch = match conditions.bumps_epoch {
                true => None,
                false => FirstBatch::of(&self.session, &records, || batch.place),
            };
            let append = Append { records, acks, timeout_ms, origin, conditions, reply };
            Some((batch.target, FirstBatch::guard(first_batch, append)))
        });
        appends.collect()
    }
}

/// The partitions that the batches add to their transaction.
fn transactional(batches: &[Batch]) -> Vec<TopicPartition> {
    let batches = batches.iter().filter(|batch| is_transactional(&batch.records));
    let partitions = batches.flat_map(|batch| &batch.target).map(|target| &target.partition);
    partitions.filter(|it| !is_internal_topic(&it.topic)).cloned().collect()
}

/// Whether the request has several batches for the same partition, which no normal producer sends.
fn repeats_a_partition(batches: &[Batch]) -> bool {
    // Two topics with the same hash only make the request take the slower path.
    let known = batches.iter().filter(|batch| batch.target.is_ok());
    let mut keys: Vec<_> = known.map(|batch| batch.place).collect();
    keys.sort_unstable();
    keys.windows(2).any(|pair| pair[0] == pair[1])
}

/// Appends at most `WINDOW` batches at a time, so that they cannot fill the mailbox of a
/// partition's actor.
async fn append_in_windows(
    node: Arc<NodeRef>,
    batches: Vec<Batch>,
    options: AppendOptions,
) -> Vec<AppendReply> {
    let mut results = Vec::with_capacity(batches.len());
    let mut batches = batches.into_iter();
    while batches.len() > 0 {
        let window: Vec<Batch> = batches.by_ref().take(WINDOW).collect();
        let (ports, replies) = targets::gather(window.len());
        append_checked(Arc::clone(&node), options.version, options.appends(window, ports));
        results.extend(replies.await.expect("a port replies even when it is dropped"));
    }
    results
}

/// The origin of the records. Kafka's admin client, recognized by its client id (`AdminUtils`), may
/// write to internal topics.
fn origin(request: &Request) -> AppendOrigin {
    match request.header.client_id.as_deref() {
        Some("__admin_client") => AppendOrigin::Admin,
        _ => AppendOrigin::Client,
    }
}

/// Whether the first batch's attributes say zstd. The batch itself is validated later.
fn is_zstd(records: &[u8]) -> bool {
    records.get(16) == Some(&2) && records.get(22).is_some_and(|attributes| attributes & 0x07 == 4)
}

/// Whether the first batch's attributes say that it is transactional data. Control batches are left
/// to validation, which rejects them.
fn is_transactional(records: &[u8]) -> bool {
    let is_format_2 = records.get(16) == Some(&2);
    is_format_2 && records.get(22).is_some_and(|attributes| attributes & 0x30 == 0x10)
}

/// Counts the outcome for each partition in the metrics, if they are enabled.
fn record_metrics(
    request: &Request,
    image: &MetadataImage,
    topics: &[TopicProduceData],
    results: &[AppendReply],
) {
    if request.node.requests.is_none() {
        return;
    }
    let by_id = request.header.version >= TOPIC_IDS;
    let mut results = results.iter();
    for topic in topics {
        let known =
            if by_id { image.topic_by_id(topic.topic_id) } else { image.topic(&topic.name) };
        let target_of =
            targets::in_topic(known.map(|it| &**it).ok_or(PartitionError::UnknownPartition));
        for (data, result) in topic.partition_data.iter().zip(&mut results) {
            let Ok(target) = target_of(data.index) else { continue };
            let error = result.as_ref().err().map_or(0, |rejected| rejected.code.code());
            request.node.partitions.note_produce(&target.partition, error);
        }
    }
}

/// Sends the response for all partitions. Runs on the thread that completed the last append.
fn respond_all(
    request: Request,
    acks: i16,
    topics: &[TopicProduceData],
    results: Vec<AppendReply>,
) {
    let image = request.node.image.load();
    record_metrics(&request, &image, topics, &results);
    if acks == 0 {
        match results.into_iter().find_map(Result::err) {
            None => request.reply.none(),
            // No response can carry the error. Like Kafka, close the connection, which makes the
            // client refresh its metadata.
            Some(rejected) => {
                let code = rejected.code;
                tracing::info!(%code, "closing connection: produce with acks=0 failed");
            }
        }
        return;
    }
    let version = request.header.version;
    let mut results = results.into_iter();
    let mut leaders = Vec::new();
    let responses = topics
        .iter()
        .map(|topic| {
            let partitions = topic.partition_data.iter().zip(&mut results);
            let partitions = partitions.map(|(requested, result)| match result {
                Ok(info) => appended(requested.index, &info),
                Err(rejected) => {
                    if rejected.code == ResponseError::MessageTooLarge {
                        let by_id = image.topic_by_id(topic.topic_id);
                        let name = by_id.map_or(topic.name.as_str(), |it| &it.name);
                        request.warn_once(format_args!(
                            "batch too large: exceeds max.message.bytes of {name}"
                        ));
                    }
                    // librdkafka drops these messages. Those of schemas may quote the record.
                    if let Some((_, Some(why))) = rejected.record_errors.first()
                        && why.contains(ottla_wire::record::DELIVER_AT_HEADER)
                    {
                        request.warn_once(format_args!("{why:?}"));
                    }
                    if rejected.code == ResponseError::PolicyViolation
                        && let Some(why) = &rejected.message
                    {
                        request.warn_once(format_args!("{why}"));
                    }
                    leaders.push(rejected.leader);
                    failed(requested.index, rejected, version)
                }
            });
            let response =
                TopicProduceResponse::default().with_partition_responses(partitions.collect());
            if version >= TOPIC_IDS {
                response.with_topic_id(topic.topic_id)
            } else {
                response.with_name(topic.name.clone())
            }
        })
        .collect();
    let mut response = ProduceResponse::default().with_responses(responses);
    response.throttle_time_ms = request.throttle(QuotaKind::Produce, 0.0);
    if version >= LEADERS {
        response.node_endpoints = endpoints(&request, &image, leaders);
    }
    request.respond(&response);
}

fn appended(index: i32, info: &AppendInfo) -> PartitionProduceResponse {
    PartitionProduceResponse::default()
        .with_index(index)
        .with_base_offset(info.first_offset.0)
        .with_log_append_time_ms(info.log_append_time)
        .with_log_start_offset(info.log_start.0)
}

fn failed(index: i32, rejected: AppendRejected, version: i16) -> PartitionProduceResponse {
    let code = match rejected.code {
        ResponseError::TransactionAbortable if version < ABORTABLE => {
            ResponseError::InvalidTxnState
        }
        ResponseError::KafkaStorageError if version < STORAGE_ERROR => {
            ResponseError::NotLeaderOrFollower
        }
        code => code,
    };
    let mut response = PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(code.code())
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(rejected.log_start.0);
    if version >= RECORD_ERRORS {
        response.error_message = rejected.message.map(StrBytes::from_string);
        let records = rejected.record_errors.into_iter().map(|(index, message)| {
            BatchIndexAndErrorMessage::default()
                .with_batch_index(index)
                .with_batch_index_error_message(message.map(StrBytes::from_string))
        });
        response.record_errors = records.collect();
    }
    if version >= TAGGED_FIELDS
        && let Some(mismatch) = rejected.offset_mismatch
    {
        let offsets = [mismatch.log_end, mismatch.expected].map(|it| it.0.to_be_bytes());
        response.unknown_tagged_fields.insert(LOG_END_TAG, offsets.concat().into());
    }
    if version >= LEADERS
        && rejected.code == ResponseError::NotLeaderOrFollower
        && let Some((leader, epoch)) = rejected.leader
    {
        response.current_leader =
            LeaderIdAndEpoch::default().with_leader_id(leader.0.into()).with_leader_epoch(epoch.0);
    }
    response
}

fn endpoints(
    request: &Request,
    image: &MetadataImage,
    leaders: Vec<Option<(BrokerId, LeaderEpoch)>>,
) -> Vec<NodeEndpoint> {
    let leaders = targets::leaders(leaders.into_iter());
    let endpoint = |id: BrokerId| {
        let (endpoint, rack) = targets::leader_endpoint(image, request, id)?;
        let host = advertise::host(&request.node, request.peer, id, endpoint);
        Some(
            NodeEndpoint::default()
                .with_node_id(id.0.into())
                .with_host(StrBytes::from_string(host.to_owned()))
                .with_port(endpoint.port.into())
                .with_rack(rack.map(|rack| StrBytes::from_string(rack.to_owned()))),
        )
    };
    leaders.into_iter().filter_map(endpoint).collect()
}
