//! The bytes of the records, against Kafka's schemas.

use proptest::prelude::*;

use super::*;

const KEY: &[u8] = b"\0\0\0\x02tx";

/// The producer id 7, epoch 5 and timeout 10,000.
const HEAD: &[u8] = b"\0\0\0\0\0\0\0\x07\0\x05\0\0\x27\x10";

/// The time 1,000,000.
const TIME: &[u8] = b"\0\0\0\0\0\x0f\x42\x40";

fn decode(value: &[u8]) -> Result<Option<Transaction>, RecordError> {
    TransactionRecord::decode(KEY, Some(value)).map(|record| record.transaction)
}

#[test]
fn version_1_is_written_with_its_tagged_fields() {
    let transaction = Transaction {
        previous_id: ProducerId(6),
        next_id: ProducerId(8),
        version: V2,
        partitions: partitions(&[1, 3]).into(),
        ..stored(Producer::new(7, 5), PrepareCommit)
    };
    let topics = b"\x02\x02t\x03\0\0\0\x01\0\0\0\x03\0";
    let tagged = b"\x04\0\x08\0\0\0\0\0\0\0\x06\x01\x08\0\0\0\0\0\0\0\x08\x02\x02\0\x02";
    let outcomes = b"\x92\x4e\x01\0";
    let value = [&b"\0\x01"[..], HEAD, b"\x02", topics, TIME, TIME, tagged, outcomes].concat();
    let record = TransactionRecord::new(ID.into(), Some(transaction));
    let encoded = record.encode().unwrap();
    assert_eq!((&*encoded.key, encoded.value.as_deref()), (KEY, Some(&*value)));
    assert_eq!(decode(&value), Ok(record.transaction));
    assert!((0..value.len()).all(|length| decode(&value[..length]).is_err()));
}

#[test]
fn version_0_is_read() {
    let value = |state, topics| [&b"\0\0"[..], HEAD, &[state], topics, TIME, TIME].concat();
    let topics = b"\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\x03\0\0\0\x01";
    let partitions = partitions(&[1, 3]).into();
    let mut ongoing = Transaction { partitions, ..stored(Producer::new(7, 5), Ongoing) };
    let own = TransactionRecord::new(ID.into(), Some(ongoing.clone())).encode().unwrap();
    assert_eq!(decode(&own.value.unwrap()), Ok(Some(ongoing.clone())));
    // Kafka's record does not rule out an earlier abort.
    ongoing.outcomes.has_abort_in_epoch = true;
    assert_eq!(decode(&value(1, topics)), Ok(Some(ongoing)));
    let null = b"\xff\xff\xff\xff";
    assert_eq!(decode(&value(0, null)), Ok(Some(stored(Producer::new(7, 5), Empty))));
    assert_eq!(decode(&value(6, null)), Ok(None));
    assert_eq!(decode(&value(9, null)), Err(RecordError::State(9)));
    assert_eq!(decode(b"\0\x02"), Err(RecordError::ValueVersion(2)));
    assert_eq!(TransactionRecord::decode(b"\0\x01", None), Err(RecordError::KeyVersion(1)));
}

proptest! {
    #[test]
    fn any_readable_value_is_loaded_and_ended_without_a_panic(
        head in any::<[u8; 14]>(),
        state in 0u8..8,
        times in any::<[u8; 16]>(),
    ) {
        let value = [&b"\0\x01"[..], &head, &[state, 0], &times, b"\0"].concat();
        if let Ok(Some(transaction)) = decode(&value) {
            let mut h = Harness::loading(transaction);
            h.jump(1 << 32);
            h.send(init(ID, None));
            if !h.effects.is_empty() {
                h.write_markers();
            }
            prop_assert!(h.machine().open.is_empty());
        }
    }
}
