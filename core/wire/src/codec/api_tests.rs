//! Checks the API table against Kafka 4.4's ApiVersions response.

use super::{ApiKey, LibraryKey, TABLE};

/// Kafka 4.4's ApiVersions response: key, min version, max version.
const KAFKA_4_4: [(i16, i16, i16); 73] = [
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
    (18, 0, 5),
    (19, 2, 7),
    (20, 1, 6),
    (21, 0, 2),
    (22, 0, 5),
    (23, 2, 4),
    (24, 0, 5),
    (25, 0, 4),
    (26, 0, 5),
    (27, 1, 2),
    (28, 0, 6),
    (29, 1, 3),
    (30, 1, 3),
    (31, 1, 3),
    (32, 1, 4),
    (33, 0, 2),
    (34, 1, 2),
    (35, 1, 5),
    (36, 0, 2),
    (37, 0, 3),
    (42, 0, 3),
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
    (68, 0, 1),
    (69, 0, 1),
    (74, 0, 1),
    (75, 0, 0),
    (76, 1, 1),
    (77, 1, 1),
    (78, 1, 2),
    (79, 1, 2),
    (80, 0, 1),
    (81, 0, 0),
    (83, 0, 0),
    (84, 0, 0),
    (85, 0, 1),
    (86, 0, 0),
    (87, 0, 1),
    (88, 0, 1),
    (89, 0, 1),
    (90, 0, 1),
    (91, 0, 0),
    (92, 0, 0),
    (93, 0, 0),
    (94, 0, 0),
];

#[test]
fn the_table_holds_every_version_of_kafka() {
    assert_eq!(TABLE.len(), KAFKA_4_4.len());
    for (api, (key, min, max)) in TABLE.iter().zip(KAFKA_4_4) {
        assert_eq!((api.key as i16, api.max), (key, max));
        assert!(api.serves(min) && !api.serves(-1), "{}", api.name);
        assert_eq!(api.serves(0), !(76..=79).contains(&key), "{}", api.name);
        let library = LibraryKey::try_from(key).unwrap();
        assert_eq!(api.min, library.valid_versions().min.max(min), "{}", api.name);
        assert!(api.max <= library.valid_versions().max, "{}", api.name);
        assert_eq!(api.name, format!("{library:?}"));
    }
}

#[test]
fn api_versions_answers_without_a_flexible_header() {
    let api = ApiKey::ApiVersions;
    assert_eq!((api.request_header_version(3), api.response_header_version(3)), (2, 0));
    assert_eq!((api.request_header_version(99), api.response_header_version(99)), (2, 0));
}
