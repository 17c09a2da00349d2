//! Reads a range of offsets without a consumer, for the checks of keys and of checkpoints.

use std::ops::Range;

use kafka_protocol::error::ResponseError;
use ottla_client::{
    Client, ClientError, ConsumerRecord, Error, IsolationLevel, Offset, TopicPartition,
};

const FETCH_BYTES: i32 = 256 << 10;

/// Visits the committed records in a range, with up to `max_fetches` requests. Returns whether it
/// reached the end, which an open transaction, a corrupt batch or a missing offset also prevents.
pub(crate) async fn read(
    client: &Client,
    partition: &TopicPartition,
    mut range: Range<Offset>,
    max_fetches: i64,
    mut visit: impl FnMut(ConsumerRecord),
) -> Result<bool, Error> {
    let admin = client.admin().await?;
    for _ in 0..max_fetches {
        if range.is_empty() {
            break;
        }
        let fetch = admin.fetch(partition, range.start, FETCH_BYTES, IsolationLevel::ReadCommitted);
        let mut records = match fetch.await {
            Err(ClientError::Refused(ResponseError::OffsetOutOfRange)) => break,
            result => result?,
        };
        let valid = records.by_ref().map_while(Result::ok);
        valid.take_while(|record| record.offset < range.end).for_each(&mut visit);
        if records.next_offset() <= range.start {
            break;
        }
        range.start = records.next_offset();
    }
    Ok(range.is_empty())
}
