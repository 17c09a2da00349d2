//! Tests that decoding any corrupt frame allocates memory proportional to the frame plus a
//! constant: a declared element count alone allocates nothing.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request};
use ottla_wire::codec::api::TABLE;
use ottla_wire::codec::decode;
use proptest::prelude::*;

use super::{HELD, PEAK};

/// The peak number of bytes allocated while `work` runs.
fn peak(work: impl FnOnce()) -> usize {
    let before = HELD.get();
    PEAK.set(before);
    work();
    PEAK.get() - before
}

/// The constant part of the allocation limit. The decoder preallocates an array for its declared
/// count, up to the largest count that it accepts. Three nested arrays of that count, with elements
/// of 256 bytes, would take 192 MiB, but no message has such large elements on every level.
const FIXED: usize = 64 << 20;

fn check<T: Message + Decodable + HeaderVersion + 'static>(
    frame: &Bytes,
) -> Result<(), TestCaseError> {
    for version in T::VERSIONS.min..=T::VERSIONS.max {
        let held = peak(|| drop(decode::<T>(&mut frame.clone(), version)));
        let small = frame.len().saturating_mul(512) + 2 * 4_096 * 512;
        let most = small.min(frame.len().saturating_mul(512) + FIXED);
        prop_assert!(held <= most, "{held} bytes for {} in version {version}", frame.len());
    }
    Ok(())
}

fn check_all(frame: &Bytes) -> Result<(), TestCaseError> {
    macro_rules! check {
        ($($request:ty),*) => {
            let served = Vec::from_iter(TABLE.iter().map(|it| it.key as i16));
            assert_eq!(served, [$(<$request>::KEY),*]);
            $(check::<$request>(frame)?;)*
        };
    }
    check!(
        ProduceRequest,
        FetchRequest,
        ListOffsetsRequest,
        MetadataRequest,
        OffsetCommitRequest,
        OffsetFetchRequest,
        FindCoordinatorRequest,
        JoinGroupRequest,
        HeartbeatRequest,
        LeaveGroupRequest,
        SyncGroupRequest,
        DescribeGroupsRequest,
        ListGroupsRequest,
        SaslHandshakeRequest,
        ApiVersionsRequest,
        CreateTopicsRequest,
        DeleteTopicsRequest,
        DeleteRecordsRequest,
        InitProducerIdRequest,
        OffsetForLeaderEpochRequest,
        AddPartitionsToTxnRequest,
        AddOffsetsToTxnRequest,
        EndTxnRequest,
        WriteTxnMarkersRequest,
        TxnOffsetCommitRequest,
        DescribeAclsRequest,
        CreateAclsRequest,
        DeleteAclsRequest,
        DescribeConfigsRequest,
        AlterConfigsRequest,
        AlterReplicaLogDirsRequest,
        DescribeLogDirsRequest,
        SaslAuthenticateRequest,
        CreatePartitionsRequest,
        DeleteGroupsRequest,
        ElectLeadersRequest,
        IncrementalAlterConfigsRequest,
        AlterPartitionReassignmentsRequest,
        ListPartitionReassignmentsRequest,
        OffsetDeleteRequest,
        DescribeClientQuotasRequest,
        AlterClientQuotasRequest,
        DescribeUserScramCredentialsRequest,
        AlterUserScramCredentialsRequest,
        DescribeQuorumRequest,
        UpdateFeaturesRequest,
        DescribeClusterRequest,
        DescribeProducersRequest,
        UnregisterBrokerRequest,
        DescribeTransactionsRequest,
        ListTransactionsRequest,
        ConsumerGroupHeartbeatRequest,
        ConsumerGroupDescribeRequest,
        ListConfigResourcesRequest,
        DescribeTopicPartitionsRequest,
        ShareGroupHeartbeatRequest,
        ShareGroupDescribeRequest,
        ShareFetchRequest,
        ShareAcknowledgeRequest,
        AddRaftVoterRequest,
        RemoveRaftVoterRequest,
        InitializeShareGroupStateRequest,
        ReadShareGroupStateRequest,
        WriteShareGroupStateRequest,
        DeleteShareGroupStateRequest,
        ReadShareGroupStateSummaryRequest,
        StreamsGroupHeartbeatRequest,
        StreamsGroupDescribeRequest,
        DescribeShareGroupOffsetsRequest,
        AlterShareGroupOffsetsRequest,
        DeleteShareGroupOffsetsRequest,
        StreamsGroupTopologyDescriptionUpdateRequest,
        UnregisterControllerRequest
    );
    Ok(())
}

#[test]
fn the_nested_counts_of_a_topology_reserve_little() {
    let heartbeat = b"\x02g\x02m\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\0".as_slice();
    let description = b"\x02g\x02m\0\0\0\0".as_slice();
    // 262,144 elements, which is the most that the guard accepts, and 2,097,151.
    for count in [b"\x81\x80\x10".as_slice(), b"\x80\x80\x80\x01"] {
        let padding = vec![0; if count.len() == 3 { 1 << 18 } else { 1 << 21 }];
        let nested =
            [heartbeat, count, b"\x01\x01\x01", count, b"\x01\0\0\0\0\0\0", count, &padding];
        let nodes = [description, count, b"\x01", count, b"\x01\0", count, &padding];
        let (nested, nodes) = (Bytes::from(nested.concat()), Bytes::from(nodes.concat()));
        let held = peak(|| {
            assert!(decode::<StreamsGroupHeartbeatRequest>(&mut nested.clone(), 1).is_err());
            type Update = StreamsGroupTopologyDescriptionUpdateRequest;
            assert!(decode::<Update>(&mut nodes.clone(), 0).is_err());
        });
        assert!(held <= 512 << 18, "{held} bytes");
    }
}

/// Generates bytes that are likely to parse as counts: zeros, small numbers and maximum values.
fn suspicious() -> impl Strategy<Value = Bytes> {
    let piece = prop_oneof![
        4 => Just(vec![0]),
        2 => (0u8..8).prop_map(|n| vec![n]),
        2 => Just(vec![0, 0, 0, 1]),
        2 => Just(vec![0x7f, 0xff, 0xff, 0xff]),
        2 => Just(vec![0x00, 0x03, 0xff, 0xff]),
        2 => Just(vec![0xff, 0xff, 0xff, 0xff, 0x0f]),
        1 => Just(vec![0x80, 0x80, 0x80, 0x40]),
        1 => any::<u8>().prop_map(|byte| vec![byte]),
        1 => Just(vec![0; 3_000]),
    ];
    prop::collection::vec(piece, 0..60).prop_map(|pieces| Bytes::from(pieces.concat()))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn noise_reserves_little(frame in suspicious()) {
        check_all(&frame)?;
    }

    #[test]
    fn damaged_requests_reserve_little(
        at in any::<prop::sample::Index>(),
        count in prop::sample::select(vec![
            vec![0x7f, 0xff, 0xff, 0xff],
            vec![0xff, 0xff, 0xff, 0xff, 0x07],
            vec![0x80, 0x80, 0x80, 0x80, 0x08],
        ]),
        padding in 0usize..100_000,
    ) {
        for version in OffsetCommitRequest::VERSIONS.min..=OffsetCommitRequest::VERSIONS.max {
            let mut frame = BytesMut::new();
            let partitions = vec![Default::default(); 4];
            let topic = offset_commit_request::OffsetCommitRequestTopic::default()
                .with_partitions(partitions);
            let request = OffsetCommitRequest::default().with_topics(vec![topic; 3]);
            request.encode(&mut frame, version).unwrap();
            let at = at.index(frame.len());
            frame.truncate(at);
            frame.extend_from_slice(&count);
            frame.resize(frame.len() + padding, 0);
            check::<OffsetCommitRequest>(&frame.freeze())?;
        }
    }
}
