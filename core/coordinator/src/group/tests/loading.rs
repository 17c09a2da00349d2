//! Tests of loading a log that has unreadable records.

use ottla_wire::base::LeaderEpoch;
use ottla_wire::record::{BatchBuilder, Compression};

use super::*;

fn batch(at: i64, records: &[(&[u8], Option<&[u8]>)]) -> Vec<u8> {
    let mut builder = BatchBuilder::new();
    for (key, value) in records {
        builder.push(0, Some(key), *value, &[]);
    }
    builder.build(Offset(at), LeaderEpoch::NONE, Compression::None).to_vec()
}

fn offset(group: &str, at: i64) -> EncodedRecord {
    let mut harness = Harness::new();
    harness.call("c", Request::Commit(committing(group, "", -1, "t", at)));
    harness.log.remove(0)
}

#[test]
fn what_cannot_be_read_takes_nothing_else_along() {
    let good: Vec<EncodedRecord> = (0..4).map(|n| offset(&format!("g{n}"), n)).collect();
    let pair = |n: usize| (&*good[n].key, good[n].value.as_deref());
    let junk: (&[u8], Option<&[u8]>) = (b"\0\x01\0\x09short", Some(b"junk"));
    let mut log = batch(0, &[pair(0), junk, pair(1)]);
    // A corrupt batch.
    let mut damaged = batch(3, &[pair(2)]);
    *damaged.last_mut().unwrap() ^= 0xff;
    log.extend(damaged);
    log.extend(batch(4, &[pair(3)]));
    let mut machine = GroupCoordinator::new(GroupSettings::default());
    let part = machine.load(Offset(0), &log);
    assert_eq!(part.next, Offset(5));
    let skipped: Vec<Offset> = part.skipped.iter().map(|(at, _)| *at).collect();
    assert_eq!(skipped, [Offset(1), Offset(3)], "{:?}", part.skipped);
    let groups: Vec<&str> = machine.groups.keys().map(|id| &**id).collect();
    assert_eq!(groups, ["g0", "g1", "g3"]);
}

#[test]
fn a_batch_that_is_cut_short_is_read_later() {
    let record = offset("g", 1);
    let whole = batch(0, &[(&record.key, record.value.as_deref())]);
    let mut machine = GroupCoordinator::new(GroupSettings::default());
    let part = machine.load(Offset(0), &whole[..whole.len() - 1]);
    assert_eq!(part, LoadedPart { next: Offset(0), skipped: Vec::new() });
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
fn records_of_other_kinds_of_groups_outlive_a_rewrite() {
    let mut harness = Harness::with(GroupSettings {
        rewrite_min_records: 50,
        append_max_bytes: 600,
        ..GroupSettings::default()
    });
    let kept = [foreign(3, "new", Some("epoch")), foreign(15, "share", Some("state"))];
    let gone = [foreign(5, "new", Some("member")), foreign(5, "new", None)];
    harness.log = kept.iter().chain(&gone).cloned().collect();
    harness.machine = GroupCoordinator::new(harness.machine.settings);
    harness.read_log();
    for at in 0..400 {
        harness.commit("", -1, &format!("t{}", at % 9), at);
    }
    assert!(harness.start > 4, "rewritten");
    let left = &harness.log[usize::try_from(harness.start).unwrap()..];
    assert!(kept.iter().all(|record| left.contains(record)));
    assert!(!left.contains(&gone[0]));
    // The records of unsupported group types also survive when the coordinator has no classic
    // groups or offsets left.
    harness.call("c", Request::Delete(Arc::from(GROUP)));
    let again = harness.reloaded();
    assert_eq!(again.machine.foreign.len(), 2);
}

#[test]
fn a_group_is_of_one_kind_only() {
    let mut harness = Harness::new();
    harness.log = vec![foreign(3, GROUP, Some("epoch")), foreign(3, "other", Some("epoch"))];
    harness.machine = GroupCoordinator::new(harness.machine.settings);
    harness.read_log();
    harness.stable_one();
    assert!(harness.log.contains(&foreign(3, GROUP, None)));
    assert_eq!(harness.reloaded().machine.foreign.len(), 1);
}

#[test]
fn nobody_is_told_to_wait_for_a_log_that_cannot_be_read() {
    let mut harness = Harness::new();
    harness.machine = GroupCoordinator::new(harness.machine.settings);
    harness.machine.on_log_read(false);
    let early = harness.commit("", -1, "t", 1);
    harness.advance(3_000);
    let code = ResponseError::CoordinatorNotAvailable.code();
    assert_eq!(harness.commit_code(early), Some(code));
    assert_eq!(harness.heartbeat("m", 1), code);
    harness.machine.on_log_read(true);
    assert_eq!(harness.heartbeat("m", 1), ResponseError::CoordinatorLoadInProgress.code());
}
