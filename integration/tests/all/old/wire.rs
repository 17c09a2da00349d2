//! Requests in the versions that `kafka-protocol` cannot encode.

use bytes::Bytes;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::protocol::StrBytes;
use ottla_integration::raw::RawClient;
use ottla_wire::base::fields::{FieldError, Reader, Writer};
use ottla_wire::codec::ApiKey;
use ottla_wire::record::{BatchIter, RecordIter, verify_crc};

/// Encodes fields in the classic encoding: `body![i32(1), string("t")]`.
macro_rules! body {
    ($($kind:ident($value:expr)),* $(,)?) => {{
        let mut out = ottla_wire::base::fields::Writer::classic();
        $(out.$kind($value);)*
        out.into_bytes()
    }};
}
pub(crate) use body;

/// Sends a request and returns the body of its response.
pub(crate) fn call(client: &mut RawClient, key: ApiKey, version: i16, request: &[u8]) -> Vec<u8> {
    let header = body![i16(key as i16), i16(version), i32(7), string("old")];
    client.send_frame(&[&header, request].concat()).unwrap();
    let frame = client.receive_frame().unwrap();
    assert_eq!(frame[..4], 7_i32.to_be_bytes());
    frame[4..].to_vec()
}

/// The start of a list with partition 0 of one topic, as most requests and responses have it.
pub(crate) fn one_partition(topic: &str) -> Vec<u8> {
    body![length(1), string(topic), length(1), i32(0)]
}

/// Produces to partition 0 and returns the error code and the base offset.
pub(super) fn produce(client: &mut RawClient, version: i16, topic: &str, set: &[u8]) -> (i16, i64) {
    let request = [body![i16(-1), i32(30_000)], one_partition(topic), body![bytes(set)]];
    let response = call(client, ApiKey::Produce, version, &request.concat());
    let mut fields = Reader::<FieldError>::classic(&response[one_partition(topic).len()..]);
    let result = (fields.i16().unwrap(), fields.i64().unwrap());
    let rest = [body![i32(0)], body![i64(-1), i32(0)]];
    let rest = if version == 0 { &[][..] } else { &rest[usize::from(version == 2)] };
    assert_eq!(fields.rest(), rest);
    result
}

/// Fetches from partition 0 without waiting, and returns the error code and the message set.
pub(super) fn fetch(
    client: &mut RawClient,
    version: i16,
    topic: &str,
    offset: i64,
    max_bytes: i32,
) -> (i16, Vec<u8>) {
    let mut front = Writer::classic();
    [-1, 0, 0].into_iter().chain((version >= 3).then_some(max_bytes)).for_each(|it| front.i32(it));
    let request = [front.into_bytes(), one_partition(topic), body![i64(offset), i32(max_bytes)]];
    let response = call(client, ApiKey::Fetch, version, &request.concat());
    let start = one_partition(topic).len() + if version == 0 { 0 } else { 4 };
    let mut fields = Reader::<FieldError>::classic(&response[start..]);
    let (error, _high_watermark) = (fields.i16().unwrap(), fields.i64().unwrap());
    assert_eq!(fields.length().unwrap(), Some(fields.remaining()));
    (error, fields.rest().to_vec())
}

/// The offsets and values in batches of any format.
pub(super) fn values(batches: &[u8]) -> Vec<(i64, String)> {
    let mut values = Vec::new();
    for batch in BatchIter::new(batches).map(Result::unwrap) {
        verify_crc(batch.bytes).unwrap();
        for record in RecordIter::copied(&batch, usize::MAX).unwrap().map(Result::unwrap) {
            let value = String::from_utf8(record.value.unwrap_or_default().to_vec()).unwrap();
            values.push((batch.header.base_offset.0 + i64::from(record.offset_delta), value));
        }
    }
    values
}

/// The bytes of the first segment of partition 0, as a current client gets them.
pub(super) fn current_fetch(client: &mut RawClient, topic: &str) -> Bytes {
    let partition = FetchPartition::default().with_partition_max_bytes(8 << 20);
    let name = StrBytes::from_string(topic.to_owned()).into();
    let topic = FetchTopic::default().with_topic(name).with_partitions(vec![partition]);
    let mut response = client.call(12, &FetchRequest::default().with_topics(vec![topic])).unwrap();
    let data = response.responses.remove(0).partitions.remove(0);
    assert_eq!(data.error_code, 0);
    data.records.unwrap_or_default()
}

pub(super) fn current_values(client: &mut RawClient, topic: &str) -> Vec<(i64, String)> {
    values(&current_fetch(client, topic))
}
