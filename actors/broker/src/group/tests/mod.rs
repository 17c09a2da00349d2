//! Tests of coordinator actors over real partitions.

mod leadership;
mod log;
mod serving;
mod transactions;
mod txn_versions;
mod versions;

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse, OffsetCommitRequest};
use ottla_config::Settings;
use ottla_coordinator::group::{Caller, ClientLibrary, OFFSETS_TOPIC, Request, Response};
use ottla_metadata::MetadataImage;
use ottla_runtime::{ReplyPort, new_id};
use ottla_wire::base::TopicPartition;
pub(super) use ottla_wire::codec::text;

use super::GroupsHandle;
use crate::coordinator::CoordinatorHost;
use crate::partition::PartitionSpec;
use crate::partition::testing::{Rig, spec, until};

pub(super) const GROUP: &str = "g";

pub(super) fn run(test: impl AsyncFnOnce(&Path)) {
    let dir = tempfile::tempdir().expect("a directory");
    actix_rt::System::new().block_on(test(dir.path()));
}

/// Partition 0 of the offsets topic with its coordinator.
pub(super) struct Coordinated {
    pub(super) rig: Rig,
    pub(super) groups: GroupsHandle,
    pub(super) settings: Settings,
    image: Arc<ArcSwap<MetadataImage>>,
}

impl Coordinated {
    pub(super) async fn on(path: &Path) -> Self {
        Self::with(path, |_| {}).await
    }

    /// Starts the coordinator after `set` has adjusted the partition's spec.
    pub(super) async fn with(path: &Path, set: impl FnOnce(&mut PartitionSpec)) -> Self {
        let rig = Rig::real(path);
        let mut spec = spec(OFFSETS_TOPIC, 0);
        spec.rules.internal = true;
        spec.rules.deletes = false;
        set(&mut spec);
        rig.open(spec).await;
        let groups = GroupsHandle::default();
        let mut settings = Settings::default();
        settings.group_initial_rebalance_delay_ms = 0;
        settings.group_min_session_timeout_ms = 100;
        let coordinated = Self { rig, groups, settings, image: Arc::default() };
        coordinated.follow_leadership(1);
        coordinated
    }

    /// Starts, replaces or stops the coordinator, as an image with this many partitions does.
    pub(super) fn follow_leadership(&self, partitions: i32) {
        let host = CoordinatorHost {
            broker_id: crate::partition::testing::BROKER,
            settings: Arc::new(self.settings.clone()),
            dynamic: Arc::new(ArcSwap::from_pointee(self.settings.clone())),
            image: Arc::clone(&self.image),
            partitions: Arc::clone(&self.rig.partitions),
            supervisor: self.rig.supervisor.clone(),
            cluster: None,
        };
        self.groups.0.follow_leadership(&host, partitions);
    }

    pub(super) async fn call(&self, version: i16, request: Request) -> Response {
        let caller = Caller {
            client_id: Arc::from("client"),
            client_host: Arc::from("/127.0.0.1"),
            version,
            fresh_id: new_id(),
            engine: None,
            library: ClientLibrary::Ottla,
        };
        let (port, answer) = ReplyPort::<Option<Response>>::oneshot();
        self.groups.call_index(0, caller, request, move |response| port.send(Some(response)));
        answer.await.expect("answered")
    }

    /// Waits until the coordinator has finished loading.
    pub(super) async fn loaded(&self) {
        let loading = ResponseError::CoordinatorLoadInProgress;
        until(async || {
            let request = Request::List { states: Vec::new(), types: Vec::new() };
            self.call(5, request).await != Response::List(Err(loading))
        })
        .await;
    }

    pub(super) async fn commit(&self, group: &str, at: i64) -> i16 {
        match self.call(9, Request::Commit(committing(group, at))).await {
            Response::Commit(answer) => answer.topics[0].partitions[0].error_code,
            other => panic!("not a commit: {other:?}"),
        }
    }

    pub(super) async fn committed(&self, group: &str) -> Option<i64> {
        let group =
            OffsetFetchRequestGroup::default().with_group_id(text(group).into()).with_topics(None);
        match self.call(9, Request::Fetch { group, stable: true }).await {
            Response::Fetch(answer) => {
                answer.topics.first().map(|topic| topic.partitions[0].committed_offset)
            }
            other => panic!("not a fetch: {other:?}"),
        }
    }

    pub(super) async fn join(&self, member: &str) -> JoinGroupResponse {
        match self.call(9, Request::Join(joining(member))).await {
            Response::Join(answer) => answer,
            other => panic!("not a join: {other:?}"),
        }
    }

    pub(super) fn partition() -> TopicPartition {
        TopicPartition::new(OFFSETS_TOPIC, 0)
    }
}

pub(super) fn committing(group: &str, at: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(at);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(text("t").into())
        .with_partitions(vec![partition]);
    OffsetCommitRequest::default()
        .with_group_id(text(group).into())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic])
}

pub(super) fn joining(member: &str) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(text("range"))
        .with_metadata(bytes::Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t\0\0\0\0"));
    JoinGroupRequest::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(text(member))
        .with_session_timeout_ms(30_000)
        .with_rebalance_timeout_ms(30_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol])
}
