//! Asks the leaders of a sink's partitions for the bounds and the epochs of their logs.

use std::collections::BTreeMap;

use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, ClientError, ErrorCode, Route, TopicPartition};
use ottla_wire::codec::text;

use super::TopicIds;
use super::resume::{EPOCH_JUMP, EpochEnd, Evidence, Log};

/// The logs of those `partitions` that have a leader, still without the ends of their epochs.
pub(super) async fn describe(
    admin: &Admin,
    topics: &TopicIds,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, Log>, ClientError> {
    let online = partitions.iter().filter(|it| topics.leader_epoch(it).is_some());
    let wanted = |spec| online.clone().map(|it| (it.clone(), spec)).collect();
    let mut starts = admin.offsets(&wanted(OffsetSpec::Earliest)).await?;
    let dropped_ends = admin.dropped_ends(online.clone().cloned().collect()).await?;
    let mut logs = BTreeMap::new();
    for (partition, end) in admin.offsets(&wanted(OffsetSpec::Latest)).await? {
        let start = starts.remove(&partition).transpose()?.flatten();
        let (start, end) = start.zip(end?).ok_or(ClientError::NotKnown)?;
        let epoch = topics.leader_epoch(&partition).unwrap_or(-1).max(end.leader_epoch);
        let log = Log {
            start: start.offset.0,
            dropped_end: dropped_ends.get(&partition).map_or(0, |it| it.0),
            end: end.offset.0,
            epoch,
            // The latest offset of a mirrored partition has no epoch.
            is_mirrored: end.leader_epoch < 0 && epoch > EPOCH_JUMP,
            has_topic_id: !topics.id(&partition.topic).is_nil(),
            epoch_ends: BTreeMap::new(),
        };
        logs.insert(partition, log);
    }
    Ok(logs)
}

/// Adds the ends of the epochs that `evidence` refers to.
pub(super) async fn add_epoch_ends(
    admin: &Admin,
    partition: &TopicPartition,
    evidence: &Evidence,
    log: &mut Log,
) -> Result<(), ClientError> {
    for epoch in evidence.epochs_to_look_up(log) {
        match epoch_end(admin, partition, epoch).await {
            Ok(Some(end)) => {
                log.end = log.end.max(end.offset);
                log.epoch_ends.insert(epoch, end);
            }
            // Kafka before 2.3 serves this request only to brokers.
            Ok(None)
            | Err(
                ClientError::Unsupported { .. }
                | ClientError::Refused(ErrorCode::ClusterAuthorizationFailed),
            ) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn epoch_end(
    admin: &Admin,
    partition: &TopicPartition,
    epoch: i32,
) -> Result<Option<EpochEnd>, ClientError> {
    let wanted = OffsetForLeaderPartition::default()
        .with_partition(partition.partition)
        .with_leader_epoch(epoch);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(text(&partition.topic).into())
        .with_partitions(vec![wanted]);
    let request = OffsetForLeaderEpochRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic]);
    let first = |response: &OffsetForLeaderEpochResponse| {
        response.topics.first().and_then(|topic| topic.partitions.first()).cloned()
    };
    let code = move |response: &OffsetForLeaderEpochResponse| {
        first(response).map_or(0, |it| it.error_code)
    };
    let route = Route::Leader(partition.clone());
    let response = admin.request_with(route, i16::MAX, move |_| request.clone(), code).await?;
    let found = first(&response).ok_or(ClientError::NotKnown)?;
    ClientError::check(found.error_code)?;
    let end = EpochEnd { epoch: found.leader_epoch, offset: found.end_offset };
    Ok((end.epoch >= 0 && end.offset >= 0).then_some(end))
}
