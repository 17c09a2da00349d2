//! The client of a mirror's source. It only reads, with requests that Kafka 2.x has too.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiVersionsRequest, DescribeAclsRequest, MetadataRequest, MetadataResponse,
};
use ottla_client::admin::ResourceKind;
use ottla_client::{
    Admin, ClientConfig, ClientError, IDENTITY_TAG, IsolationLevel, Route, Security, Transport,
};
use ottla_metadata::acl::{self, Acl};
use ottla_metadata::mirror::Mirror;
use ottla_metadata::{ApiError, MetadataImage};
use ottla_runtime::blocking;
use ottla_wire::base::fields::Reader;
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicName, TopicPartition};
use ottla_wire::codec::text;

use crate::list_offsets::{self, Query};
use crate::machine::Offsets;
use crate::machine::discovery::{Comparison, enables_tiering, settings_to_copy};
use crate::refusal;

/// The limit for one call with its retries. It allows for one broker that does not respond.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The most topics in one request for settings, or in one change of the metadata.
pub(crate) const TOPICS_PER_REQUEST: usize = 200;

/// The configuration of a client that reaches the source of `mirror` over `transport`.
///
/// # Errors
/// The mirror's client settings are invalid.
pub async fn client_config(
    mirror: &Mirror,
    transport: Arc<dyn Transport>,
) -> Result<ClientConfig, String> {
    let settings = mirror.client_settings.clone();
    let loaded = blocking(move || Security::from_portable(&settings.0)).await;
    let security = loaded.map_err(|it| it.to_string())?.map_err(|it| it.to_string())?;
    let config = ClientConfig {
        client_id: format!("ottla-mirror-{}", mirror.name),
        auto_create_topics: false,
        transport,
        ..ClientConfig::new(&mirror.options.from)
    };
    Ok(config.with_security(&security))
}

/// The connections to a source.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) admin: Admin,
    /// The mirror as it was when this client was made.
    pub(crate) mirror: Arc<Mirror>,
}

impl Source {
    /// Makes a client, and checks that it does not lead to the cluster of `image`.
    pub(crate) async fn connect(
        mirror: &Arc<Mirror>,
        transport: &Arc<dyn Transport>,
        image: &MetadataImage,
    ) -> Result<Self, ApiError> {
        if image.is_drill() {
            return Err(refusal("this cluster is a restore drill, which contacts no source"));
        }
        let mut config = client_config(mirror, Arc::clone(transport)).await.map_err(refusal)?;
        config.api_timeout = CALL_TIMEOUT;
        config.connect_timeout = CONNECT_TIMEOUT;
        let from = &mirror.options.from;
        let admin = Admin::start(config)
            .map_err(|_| refusal(format!("the source '{from}' is not of the form HOST:PORT")))?;
        let source = Self { admin, mirror: Arc::clone(mirror) };
        if source.is_in(image).await? {
            return Err(refusal(format!("the source {from} is this cluster itself")));
        }
        Ok(source)
    }

    pub(crate) fn error(&self, what: &str, error: impl Display) -> ApiError {
        refusal(format!("cannot {what} the source {}: {error}", self.mirror.options.from))
    }

    /// Whether the responding process is registered in `image`. The cluster id would not tell,
    /// because a restored backup has the same one.
    async fn is_in(&self, image: &MetadataImage) -> Result<bool, ApiError> {
        let build = |version| match version {
            0..3 => ApiVersionsRequest::default(),
            _ => ApiVersionsRequest::default()
                .with_client_software_name(text("ottla"))
                .with_client_software_version(text(env!("CARGO_PKG_VERSION"))),
        };
        let response = self.admin.request_with(Route::Any, 3, build, |_| 0).await;
        let response = response.map_err(|error| match error {
            ClientError::TimedOut | ClientError::Disconnected | ClientError::Wire(_) => {
                self.error("reach", format!("{error}; check the address and security.protocol"))
            }
            ClientError::Refused(_) => self.error("log in to", error),
            _ => self.error("reach", error),
        })?;
        let Some(field) = response.unknown_tagged_fields.get(&IDENTITY_TAG) else {
            return Ok(false);
        };
        let mut identity: Reader<'_> = Reader::new(field);
        let broker = identity.i32().ok().and_then(|id| image.broker(BrokerId(id)));
        Ok(broker.is_some_and(|it| identity.uuid().ok() == Some(it.incarnation_id)))
    }

    /// Describes the topics with these `names`, or all that the user may see.
    pub(crate) async fn metadata(
        &self,
        names: Option<Vec<TopicName>>,
    ) -> Result<MetadataResponse, ApiError> {
        let named =
            |name: &TopicName| MetadataRequestTopic::default().with_name(Some(text(name).into()));
        let topics: Option<Vec<_>> = names.map(|names| names.iter().map(named).collect());
        let build = move |version: i16| {
            MetadataRequest::default()
                .with_topics(topics.clone())
                .with_allow_auto_topic_creation(false)
                .with_include_topic_authorized_operations(version >= 8)
        };
        let response = self.admin.request_with(Route::Any, 12, build, |_| 0).await;
        let response = response.map_err(|error| match error {
            ClientError::TimedOut => self.error("read", "no response; does it need a login?"),
            _ => self.error("read", error),
        })?;
        let found = response.cluster_id.as_deref().unwrap_or_default();
        let expected = &self.mirror.source_cluster_id;
        if !expected.is_empty() && found != expected {
            return Err(self.error("use", format!("its cluster id is {found}, not {expected}")));
        }
        let followed = self.admin.follow_moved_brokers(response.brokers.clone()).await;
        followed.map_err(|error| self.error("read", error))?;
        Ok(response)
    }

    /// Gives the topics to copy their settings, and skips those whose settings cannot be read.
    pub(crate) async fn add_settings(&self, found: &mut Comparison) -> Result<(), ApiError> {
        for topics in std::mem::take(&mut found.topics).chunks(TOPICS_PER_REQUEST) {
            let names: Vec<_> = topics.iter().map(|it| it.name.to_string()).collect();
            let results = self.admin.describe_configs(ResourceKind::Topic, &names, false).await;
            let results = results.map_err(|error| self.error("read the settings of", error))?;
            for (mut topic, result) in topics.iter().cloned().zip(results) {
                let reason = match result {
                    Ok(entries) if !entries.is_empty() => {
                        if entries.iter().any(enables_tiering) {
                            found.tiered.insert(topic.name.to_string());
                        }
                        topic.settings = settings_to_copy(entries);
                        found.topics.push(topic);
                        continue;
                    }
                    Ok(_) => "the source does not tell its settings".to_owned(),
                    Err(it) if it.error == ResponseError::TopicAuthorizationFailed => {
                        "the source's user lacks DescribeConfigs on it".to_owned()
                    }
                    Err(error) => format!("its settings cannot be read: {error}"),
                };
                found.skip(&topic.name, reason, true);
            }
        }
        Ok(())
    }

    /// The offsets at `timestamp` of those `partitions` whose `leaders` respond.
    pub(crate) async fn offsets(
        &self,
        leaders: &BTreeMap<TopicPartition, BrokerId>,
        partitions: &[TopicPartition],
        timestamp: i64,
    ) -> Offsets {
        let queries = partitions.iter().filter_map(|at| {
            Some(Query { at, leader: *leaders.get(at)?, epoch: LeaderEpoch::NONE, timestamp })
        });
        let isolation = IsolationLevel::ReadUncommitted;
        list_offsets::offsets(list_offsets::list(&self.admin, queries.collect(), isolation).await)
    }

    /// The bytes of one replica of each topic, as far as the user may know them.
    pub(crate) async fn sizes(&self, brokers: &[BrokerId]) -> BTreeMap<TopicName, u64> {
        let responses = join_all(brokers.iter().map(|id| self.admin.describe_log_dirs(id.0))).await;
        let mut largest = Offsets::new();
        for replica in responses.into_iter().flatten().flatten().flat_map(|dir| dir.replicas) {
            let size = largest.entry(replica.partition).or_default();
            *size = replica.size.max(*size);
        }
        let mut sizes: BTreeMap<TopicName, u64> = BTreeMap::new();
        for (partition, size) in largest {
            let total = sizes.entry(partition.topic).or_default();
            *total = total.saturating_add(size.unsigned_abs());
        }
        sizes
    }

    /// The ACLs of topics, groups and transactional ids. Those of the cluster would hand this one
    /// to the source's administrators, and could lock out its nodes.
    pub(crate) async fn acls(&self) -> Result<BTreeSet<Acl>, ApiError> {
        const ANY: i8 = 1;
        let failed = |error: &dyn Display| self.error("read the ACLs of", error);
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let response = self.admin.ask(Route::Any, request).await.map_err(|it| failed(&it))?;
        if response.error_code == ResponseError::ClusterAuthorizationFailed.code() {
            return Err(failed(&"its user lacks Describe on the cluster"));
        }
        ClientError::check(response.error_code).map_err(|it| failed(&it))?;
        let copied = [
            acl::ResourceKind::Topic,
            acl::ResourceKind::Group,
            acl::ResourceKind::TransactionalId,
        ];
        let copied = copied.map(|kind| kind.code());
        let mut acls = BTreeSet::new();
        for resource in response.resources.iter().filter(|it| copied.contains(&it.resource_type)) {
            for entry in &resource.acls {
                let creation = AclCreation::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name.clone())
                    .with_resource_pattern_type(resource.pattern_type)
                    .with_principal(entry.principal.clone())
                    .with_host(entry.host.clone())
                    .with_operation(entry.operation)
                    .with_permission_type(entry.permission_type);
                // An ACL that cannot be copied may be a Deny, so it fails the others too.
                acls.insert(Acl::from_creation(&creation).map_err(|it| failed(&it))?);
            }
        }
        Ok(acls)
    }
}
