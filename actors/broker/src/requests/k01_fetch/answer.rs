//! Builds the response to a consumer fetch from the read results.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::StrBytes;
use ottla_log::partition::{FetchContext, FetchedState, Isolation, Refusal};
use ottla_metadata::MetadataImage;
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset};

use super::super::targets::Target;
use super::super::{targets, told};
use super::budget::Budget;
use super::closest::Closest;
use super::encode::{FetchAnswer, NodeAnswer, PartitionAnswer};
use super::read::Reading;
use super::{Limits, RATIONED_WAIT_MS, Request, refuse};
use crate::node::Node;
use crate::storage::replies::ReadReply;

/// The first version whose response names the current leader.
const LEADERS: i16 = 16;

/// Serves one fetch.
pub(super) async fn serve(
    mut request: Request,
    context: FetchContext,
    mut limits: Limits,
    rack: StrBytes,
) {
    if request.reply.is_rationed() {
        limits.max_wait_ms = limits.max_wait_ms.min(RATIONED_WAIT_MS);
    }
    let node = std::sync::Arc::clone(&request.node);
    let image = node.image.load_full();
    let version = request.header.version;
    let closest = Closest::to(&node, &image, &rack);
    let elsewhere: Vec<Option<BrokerId>> =
        context.partitions.iter().map(|asked| closest.as_ref()?.replica(asked)).collect();
    if elsewhere.iter().any(Option::is_some) {
        // Do not make the consumer wait for data that it should fetch from another replica.
        limits.max_wait_ms = 0;
    }
    let Some(mut reading) = Reading::begin(&node, &image, &context.partitions, limits).await else {
        return;
    };
    if let Some(core) = reading.core() {
        request.reply.served_by(core);
    }
    if reading.wait(request.reply.hung_up()).await.is_none() {
        return;
    }
    let found = std::mem::take(&mut reading.found);
    let mut budget = Budget::new(limits.max_bytes);
    let answers: Vec<PartitionAnswer> = context
        .partitions
        .iter()
        .zip(found)
        .zip(reading.targets())
        .zip(elsewhere)
        .map(|(((asked, found), target), elsewhere)| {
            let aborted = limits.isolation == Isolation::ReadCommitted;
            let mut answer = partition_answer(found, version, aborted);
            answer.topic = Some(asked.topic.clone());
            answer.index = asked.partition;
            if answer.error == 0
                && let Some(replica) = elsewhere
            {
                (answer.preferred, answer.records) = (Some(replica), None);
            }
            answer.records =
                answer.records.take().and_then(|slice| budget.take(slice, asked.max_bytes));
            count(&node, target, &answer, false);
            answer
        })
        .collect();
    conclude(request, &image, &context, answers);
}

/// Records a partition's response in the metrics, if they are enabled.
pub(super) fn count(
    node: &Node,
    target: &Result<Target, Refusal>,
    answer: &PartitionAnswer,
    follows: bool,
) {
    let Some(counts) = &node.requests else { return };
    counts.told(ApiKey::Fetch, answer.error);
    if let (Some(slice), Ok(target)) = (&answer.records, target) {
        node.partitions.note_sent(&target.partition, slice.length, follows);
    }
}

/// Omits what the client's fetch session already knows, and sends the rest.
fn conclude(
    request: Request,
    image: &MetadataImage,
    context: &FetchContext,
    mut partitions: Vec<PartitionAnswer>,
) {
    let states: Vec<FetchedState> = partitions.iter().map(state).collect();
    let concluded = match request.node.fetch_sessions.conclude(context, &states) {
        Ok(concluded) => concluded,
        Err(error) => return refuse(request, error.code()),
    };
    let mut told = concluded.told.iter();
    partitions.retain(|_| told.next().copied().unwrap_or(true));
    let leaders = targets::leaders(partitions.iter().map(|partition| partition.leader));
    let nodes = leaders.into_iter().filter_map(|id| node_answer(&request, image, id)).collect();
    let answer = FetchAnswer { error: 0, session_id: concluded.session_id, partitions, nodes };
    let segments = answer.encode(request.header.version, request.header.correlation_id);
    request.reply.send(segments);
}

pub(super) fn state(answer: &PartitionAnswer) -> FetchedState {
    FetchedState {
        failed: answer.error != 0,
        has_records: answer.records.is_some(),
        diverging: answer.diverging.is_some() || answer.preferred.is_some(),
        high_watermark: answer.high_watermark,
        log_start: answer.log_start,
    }
}

fn node_answer(request: &Request, image: &MetadataImage, id: BrokerId) -> Option<NodeAnswer> {
    let (endpoint, rack) = targets::leader_endpoint(image, request, id)?;
    Some(NodeAnswer {
        id,
        host: told::host(&request.node, request.peer, id, endpoint).to_owned(),
        port: endpoint.port,
        rack: rack.map(str::to_owned),
    })
}

pub(super) fn partition_answer(
    found: ReadReply,
    version: i16,
    read_committed: bool,
) -> PartitionAnswer {
    match found {
        Ok(outcome) => PartitionAnswer {
            high_watermark: outcome.high_watermark,
            last_stable_offset: outcome.last_stable_offset,
            log_start: outcome.log_start,
            diverging: outcome.diverging,
            aborted: read_committed,
            records: outcome.records,
            ..PartitionAnswer::default()
        },
        Err(refusal) => PartitionAnswer {
            error: refusal.code().code(),
            high_watermark: Offset::NONE,
            last_stable_offset: Offset::NONE,
            log_start: Offset::NONE,
            aborted: true,
            leader: leader_of(refusal, version),
            ..PartitionAnswer::default()
        },
    }
}

fn leader_of(refusal: Refusal, version: i16) -> Option<(BrokerId, LeaderEpoch)> {
    let moved = refusal.code() == ResponseError::NotLeaderOrFollower;
    refusal.current_leader().filter(|(leader, _)| version >= LEADERS && moved && leader.0 >= 0)
}
