//! Checks the API table against `kafka-protocol` and Kafka 4.3's ApiVersions response.

use kafka_protocol::messages::ApiKey;

use super::{Api, TABLE};

/// Kafka 4.3's ApiVersions response: key, min version, max version.
const KAFKA_4_3: [(i16, i16, i16); 55] = [
    (0, 0, 13),
    (1, 4, 18),
    (2, 1, 11),
    (3, 0, 13),
    (8, 2, 10),
    (9, 1, 10),
    (10, 0, 6),
    (11, 0, 9),
    (12, 0, 4),
    (13, 0, 5),
    (14, 0, 5),
    (15, 0, 6),
    (16, 0, 5),
    (17, 0, 1),
    (18, 0, 4),
    (19, 2, 7),
    (20, 1, 6),
    (21, 0, 2),
    (22, 0, 5),
    (23, 2, 4),
    (24, 0, 5),
    (25, 0, 4),
    (26, 0, 5),
    (27, 1, 2),
    (28, 0, 5),
    (29, 1, 3),
    (30, 1, 3),
    (31, 1, 3),
    (32, 1, 4),
    (33, 0, 2),
    (34, 1, 2),
    (35, 1, 5),
    (36, 0, 2),
    (37, 0, 3),
    (42, 0, 2),
    (43, 0, 2),
    (44, 0, 1),
    (45, 0, 1),
    (46, 0, 0),
    (47, 0, 0),
    (48, 0, 1),
    (49, 0, 1),
    (50, 0, 0),
    (51, 0, 0),
    (55, 0, 2),
    (57, 0, 2),
    (60, 0, 2),
    (61, 0, 0),
    (64, 0, 0),
    (65, 0, 0),
    (66, 0, 2),
    (74, 0, 1),
    (75, 0, 0),
    (80, 0, 1),
    (81, 0, 0),
];

/// Version 10 of these APIs identifies topics only by id, so support may stop before it.
const BY_NAME: [ApiKey; 2] = [ApiKey::OffsetCommit, ApiKey::OffsetFetch];

#[test]
fn the_table_holds_the_common_versions() {
    assert_eq!(TABLE.len(), KAFKA_4_3.len());
    for (api, (key, min, max)) in TABLE.iter().zip(KAFKA_4_3) {
        assert_eq!(api.key as i16, key);
        let library = api.key.valid_versions();
        assert!(api.serves(0) && !api.serves(-1), "{}", api.name);
        assert_eq!(api.min, library.min.max(min), "{}", api.name);
        let shared = library.max.min(max);
        assert!(api.max <= shared, "{}", api.name);
        assert!(api.max == shared || BY_NAME.contains(&api.key), "{}", api.name);
        assert_eq!(api.name, format!("{:?}", api.key));
    }
}

#[test]
fn api_versions_answers_without_a_flexible_header() {
    let api = Api::find(ApiKey::ApiVersions).unwrap();
    assert_eq!((api.request_header_version(3), api.response_header_version(3)), (2, 0));
    assert_eq!((api.request_header_version(99), api.response_header_version(99)), (2, 0));
    assert!(Api::find(ApiKey::ShareFetch).is_none());
}
