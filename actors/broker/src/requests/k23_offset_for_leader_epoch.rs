//! OffsetForLeaderEpoch (key 23), versions 0–4: the end offset of a leader epoch (KIP-101,
//! KIP-320).
//!
//! | version | added |
//! |---|---|
//! | 3 | replica id |
//! | 4 | flexible |

use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use ottla_metadata::acl::Resource;
use ottla_wire::base::LeaderEpoch;

use super::{Request, targets};
use crate::partition::messages::EpochEnd;
use crate::storage::replies::EpochEndReply;

/// Responds once every partition has replied.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<OffsetForLeaderEpochRequest>() else { return };
    ottla_runtime::spawn(serve(request, body));
}

async fn serve(request: Request, body: OffsetForLeaderEpochRequest) {
    let image = request.node.image.load_full();
    let requested =
        body.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
    let is_broker = request.is_authorized(Resource::CLUSTER);
    let requested = requested.map(|(topic, partition)| {
        let target = match is_broker {
            true => targets::by_name(&image, &topic.topic, partition.partition),
            false => request.target_by_name(&image, &topic.topic, partition.partition),
        };
        (target, partition)
    });
    let requested: Vec<_> = requested.collect();
    // A partition may be named many times, with different epochs. The replies need no more memory
    // (`|_| 0`): it was reserved before the handler ran, in proportion to the request's size.
    let replies = request.fan_out(
        requested,
        |_| 0,
        |node, (target, partition), reply| {
            let epoch = LeaderEpoch(partition.leader_epoch);
            let current_leader_epoch = LeaderEpoch(partition.current_leader_epoch);
            targets::deliver(node, &target, EpochEnd { epoch, current_leader_epoch, reply });
        },
    );
    let Some((request, replies)) = replies.await else { return };
    let mut replies = replies.into_iter();
    let topics = body.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut replies);
        let results = partitions.map(|(requested, outcome)| end(requested.partition, outcome));
        OffsetForLeaderTopicResult::default()
            .with_partitions(results.collect())
            .with_topic(topic.topic)
    });
    let response = OffsetForLeaderEpochResponse::default().with_topics(topics.collect());
    request.respond(&response);
}

fn end(partition: i32, outcome: EpochEndReply) -> EpochEndOffset {
    let end = EpochEndOffset::default().with_partition(partition);
    match outcome {
        Ok(Some((epoch, offset))) => end.with_leader_epoch(epoch.0).with_end_offset(offset.0),
        // The epoch is unknown.
        Ok(None) => end.with_leader_epoch(-1).with_end_offset(-1),
        Err(refusal) => {
            end.with_leader_epoch(-1).with_end_offset(-1).with_error_code(refusal.code().code())
        }
    }
}
