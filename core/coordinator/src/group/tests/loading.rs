//! Tests of loading a log that has unreadable records.

use super::*;

#[test]
fn an_unreadable_record_does_not_affect_others() {
    let mut harness = Harness::new();
    harness.call("c", Request::Commit(committing("g0", "", -1, "t", 1)));
    harness.seed(&[EncodedRecord { key: "\0\x01\0\x09short".into(), value: Some("junk".into()) }]);
    harness.reload();
    harness.call("c", Request::Commit(committing("g1", "", -1, "t", 1)));
    let again = harness.reloaded();
    assert_eq!(again.machine().groups.keys().map(|id| &**id).collect::<Vec<_>>(), ["g0", "g1"]);
}

/// Builds a record of a KIP-848 consumer group from a key type, a group id and a value.
fn foreign(kind: i16, group: &str, value: Option<&'static str>) -> EncodedRecord {
    let mut key = BytesMut::new();
    key.put_i16(kind);
    key.put_i16(i16::try_from(group.len()).unwrap());
    key.put_slice(group.as_bytes());
    EncodedRecord { key: key.freeze(), value: value.map(Bytes::from) }
}

#[test]
fn records_of_other_kinds_of_groups_get_no_tombstones() {
    let mut harness = Harness::new();
    let kept = [foreign(3, "new", Some("epoch")), foreign(15, "share", Some("state"))];
    harness.seed(&kept);
    harness.seed(&[foreign(5, "new", Some("member")), foreign(5, "new", None)]);
    harness.reload();
    harness.call("c", Request::Commit(committing("new", "", -1, "t", 1)));
    harness.commit("", -1, "t", 1);
    harness.call("c", Request::Delete(Arc::from(GROUP)));
    harness.advance(8 * 24 * 3_600_000);
    assert_eq!(harness.compacted().records(), kept);
}

#[test]
fn a_group_is_of_one_kind_only() {
    let mut harness = Harness::new();
    harness.seed(&[foreign(3, GROUP, Some("epoch")), foreign(3, "other", Some("epoch"))]);
    harness.reload();
    harness.stable_one();
    assert!(harness.records().contains(&foreign(3, GROUP, None)));
    let again = harness.reloaded();
    assert_eq!([GROUP, "other"].map(|id| again.machine().foreign.has(&id.into())), [false, true]);
}

#[test]
fn an_unreadable_log_is_not_reported_as_loading() {
    let mut harness = Harness::new();
    harness.commit("", -1, "t", 1);
    harness.read_error = Some(ResponseError::KafkaStorageError);
    harness.reload();
    let early = harness.commit("", -1, "t", 1);
    harness.advance(3_000);
    let code = ResponseError::CoordinatorNotAvailable.code();
    assert_eq!(harness.commit_code(early), Some(code));
    assert_eq!(harness.heartbeat("m", 1), code);
    harness.high_watermark = Some(ottla_wire::base::Offset::ZERO);
    harness.read_log();
    assert_eq!(harness.heartbeat("m", 1), ResponseError::CoordinatorLoadInProgress.code());
}
