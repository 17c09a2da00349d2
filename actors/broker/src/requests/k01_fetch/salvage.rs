//! Serves a newly elected leader the quarantined batches that continue its log.

use ottla_log::partition::{FetchRequestPartition, PartitionError};
use ottla_log::storage::{LogEnd, LogSlice};
use ottla_wire::base::{LeaderEpoch, TopicPartition};

use super::super::targets;
use super::encode::{FetchResponseData, PartitionResponse};
use super::{Limits, Request};
use crate::partition::Partitions;

/// Serves one fetch. The fetch offset and the last fetched epoch are the end of the leader's log.
pub(super) async fn serve(request: Request, wanted: Vec<FetchRequestPartition>, limits: Limits) {
    let (image, mut partitions) = (request.node.image.load_full(), Vec::new());
    for FetchRequestPartition { topic, partition, fetch_offset, last_fetched_epoch, .. } in wanted {
        let end = LogEnd { offset: fetch_offset, epoch: last_fetched_epoch };
        let found = match targets::by_ref(&image, &topic, partition) {
            Ok(it) => find(&request.node.partitions, &it.partition, end, limits.max_bytes).await,
            Err(error) => Err(error),
        };
        partitions.push(PartitionResponse {
            topic: Some(topic),
            index: partition,
            error: found.as_ref().err().map_or(0, |error| error.code().code()),
            records: found.ok().flatten(),
            ..PartitionResponse::default()
        });
    }
    let response = FetchResponseData { partitions, ..FetchResponseData::default() };
    let segments = response.encode(request.header.version, request.header.correlation_id);
    request.reply.send(segments);
}

async fn find(
    partitions: &Partitions,
    partition: &TopicPartition,
    end: LogEnd,
    max_bytes: u32,
) -> Result<Option<LogSlice>, PartitionError> {
    let own = partitions.extent(partition, LeaderEpoch::NONE).await?;
    partitions.salvage(partition, own.records_end(), end, max_bytes).await
}
