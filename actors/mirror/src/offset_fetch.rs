//! Reads the committed offsets of many groups in a few round trips (KIP-699, KIP-709).
//!
//! Each group has its own result, and a coordinator that fails delays the others only briefly.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{FindCoordinatorRequest, OffsetFetchRequest};
use ottla_client::{Admin, ClientError, Route};
use ottla_metadata::mirror::{COPIED_OFFSET_EPOCH, MirrorRequest};
use ottla_runtime::{monotonic_ms, sleep};
use ottla_wire::base::{BrokerId, TopicPartition};
use ottla_wire::codec::text;

use crate::groups::CONCURRENT_GROUPS;
use crate::machine::offsets::{Position, Positions};
use crate::promptly;

const GROUPS_PER_REQUEST: usize = 500;
/// For how long groups are asked for again while their coordinator moves or loads.
const RETRY_MS: u64 = 2_000;
const BACKOFF: Duration = Duration::from_millis(200);

/// The offsets of one group.
#[derive(Debug, Default)]
pub(crate) struct Fetched {
    pub(crate) positions: Positions,
    /// Those that a mirror has set; only for this cluster.
    pub(crate) copied: Positions,
}

impl Fetched {
    fn add(&mut self, at: TopicPartition, offset: i64, metadata: Option<&str>, epoch: i32) {
        if offset < 0 {
            return;
        }
        let metadata = metadata.unwrap_or_default().to_owned();
        let position = Position { offset, metadata, ..Position::default() };
        if epoch == COPIED_OFFSET_EPOCH {
            self.copied.insert(at.clone(), position.clone());
        }
        self.positions.insert(at, position);
    }
}

pub(crate) type ByGroup<T> = BTreeMap<String, Result<T, ClientError>>;

/// Reads the `wanted` groups, each from the given coordinator if that is known.
pub(crate) async fn fetch_all(
    admin: &Admin,
    mut wanted: BTreeMap<String, Option<BrokerId>>,
    is_local: bool,
) -> ByGroup<Fetched> {
    let deadline_ms = monotonic_ms() + RETRY_MS;
    let mut results = ByGroup::new();
    loop {
        let unknown = wanted.iter().filter(|(_, coordinator)| coordinator.is_none());
        let unknown: Vec<_> = unknown.map(|(id, _)| id.clone()).collect();
        let mut coordinators = in_batches(&unknown, async |ids| find(admin, ids).await).await;
        coordinators.extend(wanted.into_iter().filter_map(|(id, it)| Some((id, Ok(it?)))));
        let mut by_broker: BTreeMap<BrokerId, Vec<String>> = BTreeMap::new();
        for (id, coordinator) in coordinators {
            match coordinator {
                Ok(broker) => by_broker.entry(broker).or_default().push(id),
                Err(error) => _ = results.insert(id, Err(error)),
            }
        }
        let reads = by_broker.iter().map(|(broker, ids)| {
            in_batches(ids, async move |ids| fetch(admin, *broker, ids, is_local).await)
        });
        results.extend(join_all(reads).await.into_iter().flatten());
        let failed =
            results.iter().filter(|(_, it)| it.as_ref().is_err_and(ClientError::is_retriable));
        wanted = failed.map(|(id, _)| (id.clone(), None)).collect();
        if wanted.is_empty() || monotonic_ms() >= deadline_ms {
            return results;
        }
        sleep(BACKOFF).await;
    }
}

/// Returns a result for each of `ids`. With an old broker, `call` covers only the first id that it
/// is given, so the others get a request each.
async fn in_batches<T>(
    ids: &[String],
    call: impl AsyncFn(&[String]) -> Result<ByGroup<T>, ClientError>,
) -> ByGroup<T> {
    let mut results = ByGroup::new();
    let mut failure = None;
    for size in [GROUPS_PER_REQUEST, 1] {
        let left: Vec<_> = ids.iter().filter(|id| !results.contains_key(*id)).cloned().collect();
        let mut calls = stream::iter(left.chunks(size).map(|ids| Box::pin(call(ids))))
            .buffered(CONCURRENT_GROUPS);
        while failure.is_none()
            && let Some(response) = calls.next().await
        {
            match response {
                Ok(found) => results.extend(found),
                Err(error) => failure = Some(error),
            }
        }
    }
    let failure = failure.unwrap_or(ClientError::NotKnown);
    let result =
        |id: &String| (id.clone(), results.remove(id).unwrap_or_else(|| Err(failure.clone())));
    ids.iter().map(result).collect()
}

async fn find(admin: &Admin, ids: &[String]) -> Result<ByGroup<BrokerId>, ClientError> {
    let first = ids.first().ok_or(ClientError::NotKnown)?;
    let single = FindCoordinatorRequest::default().with_key(text(first));
    let keys = ids.iter().map(|id| text(id)).collect();
    let batch = FindCoordinatorRequest::default().with_coordinator_keys(keys);
    let build = move |version| if version < 4 { single.clone() } else { batch.clone() };
    let response = promptly(admin.request_with(Route::Any, 4, build, |_| 0)).await?;
    let result = |code, node| ClientError::check(code).map(|()| BrokerId(node));
    if response.coordinators.is_empty() {
        return Ok([(first.clone(), result(response.error_code, response.node_id.0))].into());
    }
    let all = response.coordinators.iter();
    Ok(all.map(|it| (it.key.to_string(), result(it.error_code, it.node_id.0))).collect())
}

/// Reads one group's part of a response. Its type depends on the version, but its fields do not.
macro_rules! offsets_in {
    ($group:expr) => {{
        let mut fetched = Fetched::default();
        let mut checked = ClientError::check($group.error_code);
        for topic in &$group.topics {
            for it in &topic.partitions {
                checked = checked.and(ClientError::check(it.error_code));
                let at = TopicPartition::new(topic.name.as_str(), it.partition_index);
                let metadata = it.metadata.as_deref();
                fetched.add(at, it.committed_offset, metadata, it.committed_leader_epoch);
            }
        }
        match checked {
            Ok(()) | Err(ClientError::Refused(ResponseError::GroupIdNotFound)) => Ok(fetched),
            Err(error) => Err(error),
        }
    }};
}

async fn fetch(
    admin: &Admin,
    broker: BrokerId,
    ids: &[String],
    is_local: bool,
) -> Result<ByGroup<Fetched>, ClientError> {
    let first = ids.first().ok_or(ClientError::NotKnown)?;
    let single = OffsetFetchRequest::default().with_group_id(text(first).into()).with_topics(None);
    let groups = ids.iter().map(|id| {
        let group =
            OffsetFetchRequestGroup::default().with_group_id(text(id).into()).with_topics(None);
        match is_local {
            true => group.with_unknown_tagged_field(MirrorRequest::TAG, Default::default()),
            false => group,
        }
    });
    let batch = OffsetFetchRequest::default().with_groups(groups.collect());
    let build = move |version| if version < 8 { single.clone() } else { batch.clone() };
    // Version 10 returns topic ids instead of names.
    let response = promptly(admin.request_with(Route::Broker(broker), 9, build, |_| 0)).await?;
    if response.groups.is_empty() {
        return Ok([(first.clone(), offsets_in!(response))].into());
    }
    Ok(response.groups.iter().map(|it| (it.group_id.to_string(), offsets_in!(it))).collect())
}
