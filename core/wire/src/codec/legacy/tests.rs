//! Tests of rewriting old versions. The integration tests send every one of them to a broker.

use kafka_protocol::messages::{OffsetCommitRequest, WriteTxnMarkersRequest};
use proptest::prelude::*;

use super::*;
use crate::codec::api::TABLE;
use crate::codec::decode;

#[test]
fn every_version_below_those_of_the_library_has_a_layout() {
    for api in TABLE {
        for version in api.oldest()..=api.min {
            let base = Conversion::of(api.key, version).map(Conversion::base);
            assert_eq!(base, (version < api.min).then_some(api.min), "{} {version}", api.name);
        }
    }
}

#[test]
fn added_fields_get_their_defaults_and_removed_ones_are_skipped() {
    let partition = b"\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x02\0\0\0\0\0\0\0\x09".as_slice();
    let v0 = [b"\0\x01g", partition, b"\0\x01m"].concat();
    let v1 = [b"\0\x01g\xff\xff\xff\xff\0\0", partition, &[7; 8], b"\0\x01m"].concat();
    for (version, body) in [(0, v0), (1, v1)] {
        let old = Conversion::of(ApiKey::OffsetCommit, version).unwrap();
        let request: OffsetCommitRequest = decode(&mut old.to_base(&body).unwrap(), 2).unwrap();
        assert_eq!((request.generation_id_or_member_epoch, request.retention_time_ms), (-1, -1));
        let partition = request.topics.first().unwrap().partitions.first().unwrap();
        assert_eq!((partition.partition_index, partition.committed_offset), (2, 9));
        assert_eq!(partition.committed_metadata.as_deref(), Some("m"));
    }
}

#[test]
fn a_classic_request_is_rewritten_in_a_flexible_version() {
    let body = b"\0\0\0\x01\0\0\0\0\0\0\0\x05\0\x02\x01\0\0\0\x01\0\x01t\0\0\0\0\0\0\0\x03";
    let mut body = Conversion::of(ApiKey::WriteTxnMarkers, 0).unwrap().to_base(body).unwrap();
    let request: WriteTxnMarkersRequest = decode(&mut body, 1).unwrap();
    let marker = request.markers.first().unwrap();
    assert_eq!((marker.producer_id.0, marker.coordinator_epoch, body.len()), (5, 3, 0));
}

proptest! {
    #[test]
    fn noise_is_an_error_or_grows_little(noise in prop::collection::vec(0u8..3, 0..80)) {
        for api in TABLE {
            for old in (0..api.min).filter_map(|version| Conversion::of(api.key, version)) {
                let size = old.to_base(&noise).map_or(0, |body| body.len());
                prop_assert!(size <= 2 * noise.len() + 16);
            }
        }
    }
}
