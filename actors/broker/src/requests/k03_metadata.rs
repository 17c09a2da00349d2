//! Metadata (key 3), versions 0–13: brokers, topics, and partition leaders and replicas.
//!
//! | version | added |
//! |---|---|
//! | 1 | null means all topics (an empty list did in 0); controller, racks, internal flag |
//! | 2 | cluster id |
//! | 4 | the client may forbid automatic creation |
//! | 5 | offline replicas |
//! | 7 | leader epochs (KIP-320) |
//! | 8 | authorized operations; 11 removes those of the cluster |
//! | 9 | flexible |
//! | 10 | topic ids in the response, 12 in the request (KIP-516) |
//! | 13 | top-level error code |

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId as WireBroker, MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::{
    MetadataImage, OPERATIONS_OMITTED, PartitionImage, TopicImage, is_internal_topic,
    validate_topic_name,
};
use ottla_wire::base::{BrokerId, HashSet, TopicName};
use ottla_wire::codec::text;
use uuid::Uuid;

use super::offload::run_on_worker;
use super::throttling::Mutations;
use super::{Request, advertise};
use crate::node::Node;

/// Responds from the metadata image, after auto-creating topics if that is requested and allowed.
pub(crate) fn handle(request: Request) {
    request.dismiss_if_outdated();
    request.after_failover(describe);
}

fn describe(mut request: Request) {
    let Ok(body) = request.decode::<MetadataRequest>() else { return };
    let version = request.header.version;
    if let Some(code) = request_error(&body, version) {
        let response = error_response(&body, code);
        return request.respond(&response);
    }
    let many = body.topics.as_ref().is_some_and(|topics| topics.len() > MAX_INLINE_NAMES);
    if !many {
        let missing = missing(&request, &body);
        if missing.is_empty() {
            return respond(request, body);
        }
        ottla_runtime::spawn(create(request, body, missing));
        return;
    }
    ottla_runtime::spawn(async move {
        let look = move || {
            let missing = missing(&request, &body);
            (request, body, missing)
        };
        if let Ok((request, body, missing)) = run_on_worker(look).await {
            create(request, body, missing).await;
        }
    });
}

/// Requests with more topic names than this are looked up on a worker thread.
const MAX_INLINE_NAMES: usize = 1_000;
/// The approximate size in bytes of a topic or partition in a response. Converts the response size
/// to the number of work steps that `offload_if_long` takes.
const STEP_BYTES: usize = 64;

/// Creates the missing topics, as far as the mutation quota allows, and responds. The others are
/// unknown, so the client asks again.
async fn create(request: Request, body: MetadataRequest, mut missing: Vec<TopicName>) {
    let partitions = usize::try_from(request.node.dynamic.load().num_partitions).unwrap_or(0);
    let mut mutations = Mutations::automatic();
    missing.retain(|topic| mutations.charge(&request, topic, partitions).is_ok());
    if !missing.is_empty() {
        match request.node.controller.auto_create(missing).await {
            Ok(created) => {
                let failed = created.iter().filter(|(_, outcome)| outcome.is_err());
                mutations.refund(&request, failed.map(|(topic, _)| &**topic));
                let created = created.iter().filter(|(_, outcome)| outcome.is_ok());
                created.for_each(|(topic, _)| request.requester().auto_created(topic));
            }
            // The controller has already logged which topics it rejected, and why.
            Err(error) => tracing::debug!(%error, "automatic topic creation failed"),
        }
    }
    respond(request, body);
}

/// Responds once the memory budget covers the estimated response size.
fn respond(request: Request, body: MetadataRequest) {
    let bytes = estimate(&request, &body);
    let Some(request) = request.reserve(bytes) else { return };
    let names = body.topics.as_ref().map_or(0, Vec::len);
    request.offload_if_long(names + bytes / STEP_BYTES, move |request| {
        let response = build_response(&request, &body);
        request.respond(&response);
    });
}

/// Estimates the wire size of the existing topics in the response, each of which appears once.
/// Memory for unknown topics was reserved before the handler ran, in proportion to the request's
/// size.
fn estimate(request: &Request, body: &MetadataRequest) -> usize {
    let image = request.node.image.load();
    let topic = |topic: &TopicImage| {
        let partition = |partition: &Arc<PartitionImage>| 32 + 8 * partition.replicas.len();
        64 + topic.name.len() + topic.partitions.iter().map(partition).sum::<usize>()
    };
    if is_all_topics(body, request.header.version) {
        return image.topics().map(|found| topic(found)).sum();
    }
    let requested = body.topics.as_deref().unwrap_or_default().iter().filter_map(|requested| {
        let by_name = || image.topic(requested.name.as_ref()?);
        image.topic_by_id(requested.topic_id).or_else(by_name)
    });
    let mut seen = HashSet::default();
    requested.filter(|found| seen.insert(&found.name)).map(|found| topic(found)).sum()
}

fn is_all_topics(body: &MetadataRequest, version: i16) -> bool {
    body.topics.as_ref().is_none_or(|topics| version == 0 && topics.is_empty())
}

/// Returns the error that fails the whole request, if any. Topic ids are allowed from version 12;
/// before that, every topic needs a name.
fn request_error(body: &MetadataRequest, version: i16) -> Option<ResponseError> {
    let topics = body.topics.as_deref().unwrap_or_default();
    if version < 12 && topics.iter().any(|t| t.name.is_none() || !t.topic_id.is_nil()) {
        return Some(ResponseError::InvalidRequest);
    }
    let nothing = |t: &MetadataRequestTopic| t.name.is_none() && t.topic_id.is_nil();
    topics.iter().any(nothing).then_some(ResponseError::UnknownServerError)
}

fn error_response(body: &MetadataRequest, code: ResponseError) -> MetadataResponse {
    let topics = body.topics.as_deref().unwrap_or_default().iter().map(|topic| {
        MetadataResponseTopic::default()
            .with_error_code(code.code())
            .with_name(Some(topic.name.clone().unwrap_or_default()))
            .with_topic_id(topic.topic_id)
    });
    MetadataResponse::default()
        .with_controller_id(WireBroker(-1))
        .with_error_code(code.code())
        .with_topics(topics.collect())
}

/// Whether the request asks to create missing topics, and the broker does that.
fn creates_topics(request: &Request, body: &MetadataRequest) -> bool {
    body.allow_auto_topic_creation && request.node.dynamic.load().auto_create_topics_enable
}

fn may_create(request: &Request, name: &str) -> bool {
    [Resource::CLUSTER, Resource::topic(name)].iter().any(|it| request.may(Operation::Create, *it))
}

/// The requested topics that do not exist and should be auto-created.
fn missing(request: &Request, body: &MetadataRequest) -> Vec<TopicName> {
    if !creates_topics(request, body) {
        return Vec::new();
    }
    let topics = body.topics.as_deref().unwrap_or_default();
    if topics.iter().any(|t| !t.topic_id.is_nil()) {
        return Vec::new();
    }
    let image = request.node.image.load();
    let names = topics.iter().filter_map(|t| t.name.as_ref()).map(|name| -> &str { name });
    let names: BTreeSet<&str> = names.collect();
    let wanted = |name: &&str| image.topic(name).is_none() && validate_topic_name(name).is_ok();
    let allowed =
        |name: &&str| request.is_authorized(Resource::topic(name)) && may_create(request, name);
    names.into_iter().filter(wanted).filter(allowed).map(TopicName::from).collect()
}

fn build_response(request: &Request, body: &MetadataRequest) -> MetadataResponse {
    let image = request.node.image.load();
    let version = request.header.version;
    let view = View {
        image: &image,
        node: &request.node,
        listener: &request.session.listener.name,
        peer: request.peer,
        version,
        request,
        with_operations: body.include_topic_authorized_operations,
        creates_topics: creates_topics(request, body),
    };
    let topics = match &body.topics {
        Some(topics) if !is_all_topics(body, version) => view.requested(topics),
        _ => view.all(),
    };
    let cluster_operations = match body.include_cluster_authorized_operations {
        true => request.authorized_operations(Resource::CLUSTER),
        false => OPERATIONS_OMITTED,
    };
    // Keep listing recently fenced brokers for librdkafka. It ignores a partition's new leader if
    // the old one disappears from the broker list in the same response, and only retries a second
    // later.
    let seeks_leaders = body.topics.as_ref().is_some_and(|topics| !topics.is_empty());
    let with_recently_fenced = seeks_leaders && request.session.is_librdkafka();
    MetadataResponse::default()
        .with_brokers(view.brokers(with_recently_fenced))
        .with_cluster_id(Some(StrBytes::from_string(request.node.cluster_id.to_string())))
        .with_controller_id(WireBroker(request.node.controller.reported_id(&image).0))
        .with_topics(topics)
        .with_cluster_authorized_operations(cluster_operations)
}

struct View<'a> {
    image: &'a MetadataImage,
    node: &'a Node,
    listener: &'a str,
    peer: SocketAddr,
    version: i16,
    request: &'a Request,
    with_operations: bool,
    creates_topics: bool,
}

fn wire(ids: &[BrokerId]) -> Vec<WireBroker> {
    ids.iter().map(|id| WireBroker(id.0)).collect()
}

impl View<'_> {
    fn brokers(&self, with_recently_fenced: bool) -> Vec<MetadataResponseBroker> {
        let cluster = self.node.controller.cluster().filter(|_| with_recently_fenced);
        self.image
            .brokers()
            .filter(|broker| {
                !broker.fenced || cluster.is_some_and(|it| it.was_recently_fenced(broker.id))
            })
            .filter_map(|broker| {
                let endpoint = broker.endpoint(self.listener)?;
                let broker = MetadataResponseBroker::default()
                    .with_node_id(WireBroker(broker.id.0))
                    .with_host(text(advertise::host(self.node, self.peer, broker.id, endpoint)))
                    .with_port(i32::from(endpoint.port))
                    .with_rack(broker.rack.as_deref().map(text));
                Some(broker)
            })
            .collect()
    }

    fn all(&self) -> Vec<MetadataResponseTopic> {
        let mut topics: Vec<&Arc<TopicImage>> = self.image.topics().collect();
        topics.retain(|topic| self.request.is_authorized(Resource::topic(&topic.name)));
        topics.retain(|topic| !self.image.is_being_recovered(topic.id));
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics.into_iter().map(|topic| self.topic(topic)).collect()
    }

    /// Describes the requested topics. If any is requested by id, names are ignored.
    fn requested(&self, topics: &[MetadataRequestTopic]) -> Vec<MetadataResponseTopic> {
        let ids: Vec<Uuid> = topics.iter().map(|t| t.topic_id).filter(|id| !id.is_nil()).collect();
        if !ids.is_empty() {
            let ids: BTreeSet<Uuid> = ids.into_iter().collect();
            return ids.into_iter().map(|id| self.by_id(id)).collect();
        }
        let mut seen = BTreeSet::new();
        let names = topics.iter().filter_map(|t| t.name.as_ref()).map(|name| -> &str { name });
        names.filter(|name| seen.insert(*name)).map(|name| self.by_name(name)).collect()
    }

    fn by_id(&self, id: Uuid) -> MetadataResponseTopic {
        let code = match self.image.topic_by_id(id).filter(|_| !self.image.is_being_recovered(id)) {
            Some(topic) => match self.request.authorize(Resource::topic(&topic.name)) {
                Ok(()) => return self.topic(topic),
                Err(denied) => denied,
            },
            None => ResponseError::UnknownTopicId,
        };
        MetadataResponseTopic::default()
            .with_error_code(code.code())
            .with_name(None)
            .with_topic_id(id)
    }

    fn by_name(&self, name: &str) -> MetadataResponseTopic {
        let (request, resource) = (self.request, Resource::topic(name));
        let failed = |code: ResponseError| {
            let topic = MetadataResponseTopic::default().with_name(Some(text(name).into()));
            topic.with_error_code(code.code())
        };
        if let Err(denied) = request.authorize(resource) {
            return failed(denied);
        }
        if let Some(topic) = self.image.topic(name) {
            return match self.image.is_being_recovered(topic.id) {
                false => self.topic(topic),
                // Producers wait after this error, which Kafka gives while it creates a topic.
                true if self.creates_topics => failed(ResponseError::LeaderNotAvailable),
                true => failed(ResponseError::UnknownTopicOrPartition),
            };
        }
        let is_denied = self.creates_topics && !may_create(request, name);
        let denied = is_denied.then(|| request.check(Operation::Create, resource).err()).flatten();
        let code = denied.unwrap_or(match validate_topic_name(name) {
            Ok(()) => ResponseError::UnknownTopicOrPartition,
            Err(_) => ResponseError::InvalidTopicException,
        });
        failed(code).with_is_internal(is_internal_topic(name))
    }

    fn topic(&self, topic: &TopicImage) -> MetadataResponseTopic {
        let partitions = topic.partitions.iter().zip(0..);
        MetadataResponseTopic::default()
            .with_name(Some(text(&topic.name).into()))
            .with_topic_id(topic.id)
            .with_is_internal(is_internal_topic(&topic.name))
            .with_partitions(partitions.map(|(p, index)| self.partition(topic, p, index)).collect())
            .with_topic_authorized_operations(match self.with_operations {
                true => self.request.authorized_operations(Resource::topic(&topic.name)),
                false => OPERATIONS_OMITTED,
            })
    }

    fn partition(
        &self,
        topic: &TopicImage,
        partition: &PartitionImage,
        index: i32,
    ) -> MetadataResponsePartition {
        let mut view = self.image.partition_view(topic.id, index, partition, self.listener);
        if self.node.partitions.is_offline(&topic.name, index) {
            // The partition is offline on this broker. No other broker knows that and there is no
            // other leader, so report the error in this response.
            view.error = Some(ResponseError::KafkaStorageError);
            view.offline_replicas.push(self.node.broker_id);
        }
        let (mut replicas, mut isr) = (wire(&partition.replicas), wire(&partition.isr));
        if self.version == 0 {
            // Clients of this version fail on a replica that is not in the list of brokers.
            let is_listed = |id: &WireBroker| {
                let broker = self.image.broker(BrokerId(id.0));
                broker.is_some_and(|it| !it.fenced && it.endpoint(self.listener).is_some())
            };
            replicas.retain(is_listed);
            isr.retain(is_listed);
            if replicas.len() < partition.replicas.len() {
                view.error.get_or_insert(ResponseError::ReplicaNotAvailable);
            }
        }
        let error = view.error.map_or(0, |error| match error {
            // Older request versions predate these error codes (KIP-302, KIP-112).
            ResponseError::ListenerNotFound if self.version < 6 => {
                ResponseError::LeaderNotAvailable.code()
            }
            ResponseError::KafkaStorageError if self.version < 5 => {
                ResponseError::LeaderNotAvailable.code()
            }
            other => other.code(),
        });
        MetadataResponsePartition::default()
            .with_error_code(error)
            .with_partition_index(index)
            .with_leader_id(WireBroker(view.leader.0))
            .with_leader_epoch(partition.leader_epoch.0)
            .with_replica_nodes(replicas)
            .with_isr_nodes(isr)
            .with_offline_replicas(wire(&view.offline_replicas))
    }
}
