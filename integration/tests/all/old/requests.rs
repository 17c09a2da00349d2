//! The old versions of each request, byte for byte, and what they mean.

use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use flate2::write::GzEncoder;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataRequest;
use ottla_integration::cluster::OttlaCluster;
use ottla_integration::ottla::{OttlaOptions, OttlaProcess};
use ottla_integration::raw::{RawClient, now_ms};
use ottla_integration::wait::wait_for;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::codec::ApiKey;
use ottla_wire::record::{BatchBuilder, Compression};

use super::wire::{body, call, current_values, fetch, one_partition, produce, values};

const WAIT: Duration = Duration::from_secs(60);

/// A broker with the topic `t`, and a connection to it.
fn start() -> (OttlaProcess, RawClient) {
    let broker = OttlaProcess::with_defaults();
    let mut client = RawClient::connect(broker.port()).unwrap();
    assert_eq!(client.create_topic("t", 1).unwrap(), 0);
    (broker, client)
}

/// A message of format 0 without a key.
fn message(codec: i8, value: &[u8]) -> Vec<u8> {
    let covered = body![i8(0), i8(codec), i32(-1), bytes(value)];
    let mut crc = flate2::Crc::new();
    crc.update(&covered);
    [body![i64(0), length(covered.len() + 4), i32(crc.sum().cast_signed())], covered].concat()
}

fn gzip(set: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(set).unwrap();
    message(1, &encoder.finish().unwrap())
}

fn append(client: &mut RawClient, codec: Compression, value: &[u8]) {
    let mut builder = BatchBuilder::new();
    builder.push(now_ms(), None, Some(value), &[]);
    client.send_batch("t", 0, -1, builder.build(Offset(0), LeaderEpoch::NONE, codec)).unwrap();
    assert_eq!(client.produced().unwrap().error, 0);
}

#[test]
fn a_bad_message_set_is_rejected_whole() {
    let (_broker, mut client) = start();
    let good = message(0, b"good");
    let mut corrupt = good.clone();
    *corrupt.last_mut().unwrap() ^= 1;
    // One gzip member after the other, 65 MiB in all.
    let member = gzip(&message(0, &vec![0; 1 << 20]));
    let bomb = message(1, &member[26..].repeat(65));
    let cases = [
        (corrupt.clone(), ResponseError::CorruptMessage),
        (gzip(&corrupt), ResponseError::CorruptMessage),
        (gzip(&gzip(&good)), ResponseError::InvalidRecord),
        (bomb, ResponseError::MessageTooLarge),
        (message(0, &vec![0; 2 << 20]), ResponseError::MessageTooLarge),
    ];
    for (bad, error) in cases {
        assert_eq!(produce(&mut client, 0, "t", &[&*good, &*bad].concat()), (error.code(), -1));
    }
    // Since version 3, only record batches are allowed.
    client.send_batch("t", 0, -1, Bytes::from(good.clone())).unwrap();
    assert_eq!(client.produced().unwrap().error, ResponseError::InvalidRecord.code());
    for version in 0..3 {
        assert_eq!(produce(&mut client, version, "t", &good), (0, version.into()));
    }
    assert_eq!(current_values(&mut client, "t").len(), 3);
}

#[test]
fn a_message_above_the_fetch_size_is_cut_before_version_3() {
    let (_broker, mut client) = start();
    append(&mut client, Compression::None, &[b'x'; 1_000]);
    // This one expands beyond the limit that a conversion starts with.
    append(&mut client, Compression::Gzip, &vec![b'y'; 1 << 20]);
    append(&mut client, Compression::Zstd, b"z");
    for version in 0..4 {
        let (error, set) = fetch(&mut client, version, "t", 0, 100);
        assert_eq!((error, set.len()), (0, if version < 3 { 100 } else { 1_034 }));
        assert_eq!(set[16], u8::from(version >= 2));
        let (error, set) = fetch(&mut client, version, "t", 0, 1 << 20);
        assert_eq!((error, values(&set)[0].0), (0, 0));
        let (_, set) = fetch(&mut client, version, "t", 1, 1 << 20);
        assert_eq!(values(&set), [(1, "y".repeat(1 << 20))]);
        let unsupported = ResponseError::UnsupportedCompressionType.code();
        assert_eq!(fetch(&mut client, version, "t", 2, 1 << 20), (unsupported, Vec::new()));
        let out_of_range = ResponseError::OffsetOutOfRange.code();
        assert_eq!(fetch(&mut client, version, "t", 9, 1 << 20), (out_of_range, Vec::new()));
    }
}

#[test]
fn a_consumer_gets_past_transaction_markers() {
    let (_broker, mut client) = start();
    let partitions = [one_partition("t"), body![i32(0)]].concat();
    for producer in 0..5 {
        let request = [body![length(1), i64(producer), i16(0), bool(false)], partitions.clone()];
        let response = call(&mut client, ApiKey::WriteTxnMarkers, 0, &request.concat());
        let expected = [body![length(1), i64(producer)], one_partition("t"), body![i16(0)]];
        assert_eq!(response, expected.concat());
    }
    assert_eq!(fetch(&mut client, 2, "t", 0, 100), (0, Vec::new()));
    append(&mut client, Compression::None, b"after");
    // The fetch size covers only one marker at a time.
    let (error, set) = fetch(&mut client, 2, "t", 0, 100);
    assert_eq!((error, values(&set)), (0, vec![(5, "after".to_owned())]));
}

#[test]
fn list_offsets_0_returns_segment_boundaries() {
    let list = |client: &mut RawClient, timestamp: i64, count: i32, expected: &[i64]| {
        let request = [body![i32(-1)], one_partition("t"), body![i64(timestamp), i32(count)]];
        let mut wanted = [one_partition("t"), body![i16(0), length(expected.len())]].concat();
        wanted.extend(expected.iter().flat_map(|offset| offset.to_be_bytes()));
        assert_eq!(call(client, ApiKey::ListOffsets, 0, &request.concat()), wanted);
    };
    let options = OttlaOptions::default().set("log.segment.bytes", 1 << 20);
    let broker = options.start();
    let mut client = RawClient::connect(broker.port()).unwrap();
    assert_eq!(client.create_topic("t", 1).unwrap(), 0);
    list(&mut client, -1, 9, &[0]);
    (0..5).for_each(|_| append(&mut client, Compression::None, &vec![b'x'; 400_000]));
    list(&mut client, -1, 9, &[5, 4, 2, 0]);
    list(&mut client, -1, 2, &[5, 4]);
    list(&mut client, -2, 9, &[0]);
    list(&mut client, 1_000, 9, &[]);
    list(&mut client, -1, -1, &[]);
    // A segment counts from the last write to its file.
    let first = broker.data_dir().join("t-0/00000000000000000000.log");
    std::fs::File::open(first).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    list(&mut client, 1_000, 9, &[0]);
}

#[test]
fn admin_requests_have_their_first_versions() {
    let (broker, mut client) = start();
    let client = &mut client;
    let topic = |name| body![length(1), string(name), i32(1), i16(1), length(0), length(0)];
    let response =
        call(client, ApiKey::CreateTopics, 0, &[topic("a"), body![i32(30_000)]].concat());
    assert_eq!(response, body![length(1), string("a"), i16(0)]);
    let request = [topic("b"), body![i32(30_000), bool(true)]].concat();
    let response = call(client, ApiKey::CreateTopics, 1, &request);
    assert_eq!(response, body![length(1), string("b"), i16(0), nullable_string(None)]);
    for (name, error) in [("a", 0), ("b", ResponseError::UnknownTopicOrPartition.code())] {
        let request = body![length(1), string(name), i32(30_000)];
        let response = call(client, ApiKey::DeleteTopics, 0, &request);
        assert_eq!(response, body![length(1), string(name), i16(error)]);
    }

    assert_eq!(client.set_topic_config("t", "retention.ms", "5000000").unwrap(), 0);
    for (key, value, is_default) in
        [("retention.ms", "5000000", false), ("preallocate", "false", true)]
    {
        let request = body![length(1), i8(2), string("t"), length(1), string(key)];
        let resource = body![i32(0), length(1), i16(0), string(""), i8(2), string("t"), length(1)];
        let setting = body![string(key), string(value), bool(false), bool(is_default), bool(false)];
        assert_eq!(
            call(client, ApiKey::DescribeConfigs, 0, &request),
            [resource, setting].concat()
        );
    }

    append(client, Compression::None, b"v");
    let request = [one_partition("t"), body![i32(0)]].concat();
    let front = body![length(1), string("t"), length(1), i16(0), i32(0)];
    for (version, end) in [(0, body![i64(1)]), (1, body![i32(0), i64(1)])] {
        let response = call(client, ApiKey::OffsetForLeaderEpoch, version, &request);
        assert_eq!(response, [front.clone(), end].concat());
    }

    let dir = broker.data_dir().display().to_string();
    let alter = [body![length(1), string(&dir)], one_partition("t")].concat();
    for (key, request) in
        [(ApiKey::DescribeLogDirs, one_partition("t")), (ApiKey::AlterReplicaLogDirs, alter)]
    {
        assert_eq!(call(client, key, 0, &request), call(client, key, 1, &request), "{key:?}");
    }
}

#[test]
fn in_a_cluster_any_broker_takes_offsets_0_and_metadata_0_omits_dead_replicas() {
    let options = OttlaOptions::default().set("offsets.topic.num.partitions", 1);
    let mut cluster = OttlaCluster::start(3, &options.set("default.replication.factor", 3));
    let mut clients = [1, 2, 3].map(|id| RawClient::connect(cluster.node(id).port()).unwrap());
    for (offset, writer) in (10..).zip(0..3) {
        let commit = [body![string("g")], one_partition("t"), body![i64(offset), string("m")]];
        wait_for("the commit", WAIT, || {
            // Metadata creates the topic, once this broker knows all three.
            call(&mut clients[writer], ApiKey::Metadata, 0, &body![length(1), string("t")]);
            let response = call(&mut clients[writer], ApiKey::OffsetCommit, 0, &commit.concat());
            (response == [one_partition("t"), body![i16(0)]].concat()).then_some(())
        });
        let request = [body![string("g")], one_partition("t")].concat();
        let expected = [one_partition("t"), body![i64(offset), string("m"), i16(0)]].concat();
        for client in &mut clients {
            wait_for("the offset", WAIT, || {
                (call(client, ApiKey::OffsetFetch, 0, &request) == expected).then_some(())
            });
        }
    }

    cluster.node(3).stop();
    let partition = wait_for("a broker to leave", WAIT, || {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let mut response = clients[0].call(0, &request).unwrap();
        let partition = response.topics.pop().unwrap().partitions.remove(0);
        (response.brokers.len() == 2 && partition.leader_id.0 >= 0).then_some(partition)
    });
    assert_eq!(partition.error_code, ResponseError::ReplicaNotAvailable.code());
    assert!(partition.replica_nodes.iter().all(|id| id.0 != 3));
}
