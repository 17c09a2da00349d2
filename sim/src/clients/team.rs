//! A team: clients that log in as one ordinary user, while an administrator changes that user's
//! ACLs and quotas. They only read, so the other workloads are judged as without them.
//!
//! - A broker decides by the ACLs that it has at that moment.
//! - A reader that waits out its throttle times is served, however fast the other one is.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::try_join4;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeGroupsRequest, FetchRequest, ListOffsetsRequest,
};
use kafka_protocol::protocol::StrBytes;
use ottla_client::{Admin, ClientConfig, ClientError, Connection, Route, Security};
use ottla_coordinator::runtime::partition_for;
use ottla_metadata::acl::{Acl, AclFilter, Operation, PatternType, Permission, ResourceKind};
use ottla_metadata::{CONSUMER_OFFSETS, MetadataImage};
use tokio::time::{sleep, timeout};

use super::{Clients, members, text};
use crate::check::observer::machine_of;
use crate::names::address;
use crate::net::HostId;
use crate::topics::{OFFSETS_PARTITIONS, TOPIC};
use crate::topology::{TEAM_PASSWORD, TEAM_PORT, TEAM_USER};

const LOGIN: [(&str, &str); 4] = [
    ("security.protocol", "SASL_PLAINTEXT"),
    ("sasl.mechanism", "PLAIN"),
    ("sasl.username", TEAM_USER),
    ("sasl.password", TEAM_PASSWORD),
];
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The most responses in a row that may withhold a connection's records. A newcomer waits once.
const MAX_REFUSALS: u32 = 2;
/// A larger batch can cause a pause so long that the broker spreads it over several responses.
const LARGE_BATCH_BYTES: u32 = 2_000;
/// Where a batch has its length.
const BATCH_LENGTH_AT: usize = 8;
/// The timestamp that asks ListOffsets for the log start offset.
const EARLIEST: i64 = -2;
/// The quotas, each with the values that it may get.
const QUOTAS: [(&str, [Option<f64>; 4]); 2] = [
    ("consumer_byte_rate", [Some(1_000.0), Some(2_000.0), Some(8_000.0), None]),
    ("request_percentage", [Some(0.05), Some(1.0), None, None]),
];

/// How a reader reacts to a throttle time.
#[derive(Clone, Copy, Debug)]
enum Reader {
    /// Its next fetch waits in the broker's socket, as librdkafka's does.
    Eager,
    /// It pauses, and its next fetch then takes this long to arrive.
    Distant(Duration),
}

/// A logged-in connection to a broker.
struct Session {
    broker: HostId,
    connection: Connection,
}

impl Clients {
    /// Runs the team and its administrator until the run ends.
    ///
    /// # Errors
    /// A broker decides against its ACLs, or starves a reader.
    pub(crate) async fn run_team(self) -> Result<(), String> {
        let mut rng = Rng::with_seed(self.env.seed ^ 0x7269_6768_7473);
        let distant = Reader::Distant(Duration::from_millis(rng.u64(5..40)));
        let has_large_batch = Cell::new(false);
        let all = try_join4(
            self.administer_team(rng),
            self.keep_reading(Reader::Eager, &has_large_batch),
            self.keep_reading(distant, &has_large_batch),
            self.keep_describing(),
        );
        let mut all = Box::pin(all);
        while !self.done.get() {
            if let Ok(Err(violation)) = timeout(RETRY_INTERVAL, &mut all).await {
                return Err(violation);
            }
        }
        Ok(())
    }

    /// Any of these requests may fail: the checks go by the ACLs that a broker has.
    async fn administer_team(&self, mut rng: Rng) -> Result<(), String> {
        let config = ClientConfig { api_timeout: CALL_TIMEOUT, ..self.config("team-admin") };
        let admin = Admin::start(config).map_err(text)?;
        let read = allowing(Operation::Read, ResourceKind::Topic, TOPIC);
        create(&admin, &allowing(Operation::Describe, ResourceKind::Group, members::GROUP)).await;
        create(&admin, &read).await;
        let mut quota = (QUOTAS[0].0, QUOTAS[0].1[rng.usize(..3)]);
        loop {
            self.env.log(format!("set {}={:?} for the team", quota.0, quota.1));
            drop(admin.alter_quotas(&[("user", Some(TEAM_USER))], &[quota]).await);
            sleep(Duration::from_millis(rng.u64(..3_000))).await;
            let (acl, is_instead) = (draw_acl(&mut rng), rng.bool());
            self.env.log(format!("add the ACL {acl}, instead of the team's: {is_instead}"));
            if is_instead {
                delete(&admin, &read).await;
            }
            create(&admin, &acl).await;
            sleep(Duration::from_millis(rng.u64(..1_500))).await;
            delete(&admin, &acl).await;
            create(&admin, &read).await;
            let (key, values) = QUOTAS[rng.usize(..QUOTAS.len())];
            quota = (key, values[rng.usize(..values.len())]);
        }
    }

    async fn keep_reading(
        &self,
        reader: Reader,
        has_large_batch: &Cell<bool>,
    ) -> Result<(), String> {
        loop {
            if let Some(session) = self.log_in_at_leader(TOPIC, 0).await {
                self.read_over(&session, reader, has_large_batch).await?;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Reads the start of a partition again and again, until the connection or the leader fails.
    async fn read_over(
        &self,
        session: &Session,
        reader: Reader,
        has_large_batch: &Cell<bool>,
    ) -> Result<(), String> {
        // Ottla's connection pauses for a throttle time only from version 8 on.
        let version = if matches!(reader, Reader::Eager) { 7 } else { 11 };
        let (broker, mut offset, mut refusals) = (session.broker, 0, 0);
        loop {
            let before = self.image_of(broker);
            let request = fetch_request(offset);
            let response = session.connection.call(version, &request, CALL_TIMEOUT).await;
            let Ok(response) = response else { return Ok(()) };
            let pause = Duration::from_millis(response.throttle_time_ms.unsigned_abs().into());
            let mut partitions = response.responses.into_iter().flat_map(|it| it.partitions);
            let data = partitions.next().ok_or("a fetch response lacks its partition")?;
            let error = ResponseError::try_from_code(data.error_code);
            let is_served = error != Some(ResponseError::TopicAuthorizationFailed);
            if self.verdict_since(broker, before, Operation::Read) == Some(!is_served) {
                return Err(format!("broker {broker} responds with {error:?} against its ACLs"));
            }
            match error {
                None | Some(ResponseError::TopicAuthorizationFailed) => {}
                Some(ResponseError::OffsetOutOfRange) => {
                    offset = log_start(session).await.unwrap_or(offset);
                }
                Some(_) => return Ok(()),
            }
            if let Some(bytes) = data.records.as_deref().and_then(first_batch_bytes) {
                has_large_batch.set(has_large_batch.get() || bytes > LARGE_BATCH_BYTES);
                refusals = 0;
            } else if data.high_watermark > offset && !pause.is_zero() && !has_large_batch.get() {
                refusals += 1;
            }
            if refusals > MAX_REFUSALS && !self.env.config.damages_files {
                return Err(format!("broker {broker} starves a reader under a quota: {reader:?}"));
            }
            match reader {
                _ if pause.is_zero() => sleep(RETRY_INTERVAL).await,
                Reader::Eager => {}
                Reader::Distant(delay) => sleep(pause + delay).await,
            }
        }
    }

    /// Describes the group of the consumer protocol as tools do that know only classic groups.
    async fn keep_describing(&self) -> Result<(), String> {
        let index = partition_for(members::GROUP, OFFSETS_PARTITIONS);
        let group = StrBytes::from(members::GROUP).into();
        let request = DescribeGroupsRequest::default().with_groups(vec![group]);
        // A subscription and an assignment have the topic's name behind its length.
        let name = [&[0, TOPIC.len() as u8], TOPIC.as_bytes()].concat();
        loop {
            sleep(RETRY_INTERVAL * 5).await;
            let Some(session) = self.log_in_at_leader(CONSUMER_OFFSETS, index).await else {
                continue;
            };
            let (broker, before) = (session.broker, self.image_of(session.broker));
            let response = session.connection.call(5, &request, CALL_TIMEOUT).await;
            let members = response.iter().flat_map(|it| &it.groups).flat_map(|it| &it.members);
            let mut shown = members.flat_map(|it| [&it.member_metadata, &it.member_assignment]);
            if shown.any(|bytes| bytes.windows(name.len()).any(|it| it == name))
                && self.verdict_since(broker, before, Operation::Describe) == Some(false)
            {
                return Err(format!("broker {broker} shows a hidden topic in a group"));
            }
        }
    }

    async fn log_in_at_leader(&self, topic: &str, partition: i32) -> Option<Session> {
        self.env.observer.borrow_mut().refresh();
        let leader = self.env.observer.borrow().image.partition(topic, partition)?.leader;
        let broker = machine_of(leader)?;
        let host = address(broker);
        let security = Security::from_properties(LOGIN).expect("the settings are valid");
        let net = security.over(Arc::new(self.net.clone()));
        let connecting = Connection::connect(&*net, &host, TEAM_PORT, "team", CALL_TIMEOUT);
        let connected = timeout(CALL_TIMEOUT, connecting).await.ok()?;
        if let Err(ClientError::Refused(error)) = &connected {
            self.env.add_violation(format!("broker {broker} refuses a login with {error:?}"));
        }
        let connection = connected.ok()?;
        Some(Session { broker, connection })
    }

    fn image_of(&self, broker: HostId) -> Option<Arc<MetadataImage>> {
        Some(self.env.observer.borrow().running.get(&broker)?.image.load_full())
    }

    /// Whether the broker must have let the team perform `operation` on the topic; `None` if its
    /// ACLs have changed since it had the image `before`.
    fn verdict_since(
        &self,
        broker: HostId,
        before: Option<Arc<MetadataImage>>,
        operation: Operation,
    ) -> Option<bool> {
        let (before, now) = (before?, self.image_of(broker)?);
        let acls = now.acls().matching(&AclFilter::default());
        let is_allowed = !self.env.config.variation.has_authorizer || allows(&acls, operation);
        std::ptr::eq(before.acls(), now.acls()).then_some(is_allowed)
    }
}

/// Kafka's rules for Read or Describe on the topic, without the authorizer's index and cache.
fn allows(acls: &[&Acl], operation: Operation) -> bool {
    let applies = |acl: &Acl| {
        let covers = match acl.pattern {
            PatternType::Literal => acl.name == TOPIC || acl.name == "*",
            PatternType::Prefixed => TOPIC.starts_with(&acl.name),
        };
        let user = acl.principal.strip_prefix("User:");
        acl.kind == ResourceKind::Topic && covers && matches!(user, Some(TEAM_USER | "*"))
    };
    let has = |permission, operations: &[Operation]| {
        let mut applying = acls.iter().filter(|acl| applies(acl));
        applying.any(|acl| acl.permission == permission && operations.contains(&acl.operation))
    };
    has(Permission::Allow, &[operation, Operation::Read, Operation::All])
        && !has(Permission::Deny, &[operation, Operation::All])
}

fn allowing(operation: Operation, kind: ResourceKind, name: &str) -> Acl {
    Acl {
        kind,
        name: name.to_owned(),
        pattern: PatternType::Literal,
        principal: format!("User:{TEAM_USER}"),
        host: "*".to_owned(),
        operation,
        permission: Permission::Allow,
    }
}

fn draw_acl(rng: &mut Rng) -> Acl {
    let operation = [Operation::Read, Operation::Describe, Operation::All][rng.usize(..3)];
    Acl {
        pattern: [PatternType::Literal, PatternType::Prefixed][rng.usize(..2)],
        principal: format!("User:{}", [TEAM_USER, "*", "stranger"][rng.usize(..3)]),
        permission: [Permission::Allow, Permission::Deny][rng.usize(..2)],
        ..allowing(operation, ResourceKind::Topic, [TOPIC, TOPIC, "*", "tenant"][rng.usize(..4)])
    }
}

async fn create(admin: &Admin, acl: &Acl) {
    let creation = AclCreation::default()
        .with_resource_type(acl.kind.code())
        .with_resource_name(acl.name.clone().into())
        .with_resource_pattern_type(acl.pattern.code())
        .with_principal(acl.principal.clone().into())
        .with_host(acl.host.clone().into())
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code());
    drop(admin.ask(Route::Any, CreateAclsRequest::default().with_creations(vec![creation])).await);
}

async fn delete(admin: &Admin, acl: &Acl) {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(acl.kind.code())
        .with_resource_name_filter(Some(acl.name.clone().into()))
        .with_pattern_type_filter(acl.pattern.code())
        .with_principal_filter(Some(acl.principal.clone().into()))
        .with_host_filter(None)
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code());
    drop(admin.ask(Route::Any, DeleteAclsRequest::default().with_filters(vec![filter])).await);
}

fn first_batch_bytes(records: &[u8]) -> Option<u32> {
    records.get(BATCH_LENGTH_AT..)?.first_chunk().copied().map(u32::from_be_bytes)
}

fn fetch_request(offset: i64) -> FetchRequest {
    let partition =
        FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(8_192);
    let topic = FetchTopic::default().with_topic(StrBytes::from(TOPIC).into());
    FetchRequest::default().with_topics(vec![topic.with_partitions(vec![partition])])
}

async fn log_start(session: &Session) -> Option<i64> {
    let partition = ListOffsetsPartition::default().with_timestamp(EARLIEST);
    let topic = ListOffsetsTopic::default().with_name(StrBytes::from(TOPIC).into());
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic.with_partitions(vec![partition])]);
    let response = session.connection.call(1, &request, CALL_TIMEOUT).await.ok()?;
    let found = response.topics.first()?.partitions.first()?;
    (found.error_code == 0).then_some(found.offset)
}
