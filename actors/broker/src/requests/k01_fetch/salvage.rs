//! Serves a newly elected leader the pending batches that its log lacks.

use ottla_log::partition::FetchRequestPartition;
use ottla_metadata::EpochRange;
use ottla_wire::base::Offset;

use super::super::targets;
use super::Request;
use super::encode::{FetchResponseData, PartitionResponse};

/// Serves the first batches of the last fetched epoch that are at or after the fetch offset.
pub(super) async fn serve(request: Request, wanted: Vec<FetchRequestPartition>) {
    let (image, mut partitions) = (request.node.image.load_full(), Vec::new());
    for FetchRequestPartition { topic, partition, fetch_offset, last_fetched_epoch, .. } in wanted {
        let wanted =
            EpochRange { epoch: last_fetched_epoch, start: fetch_offset, end: Offset(i64::MAX) };
        let found = match targets::by_ref(&image, &topic, partition) {
            Ok(it) => request.node.partitions.find_pending(&it.partition, wanted).await,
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
