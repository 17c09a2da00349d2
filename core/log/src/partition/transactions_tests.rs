//! Tests of the last stable offset against its definition, and of the index entry's format.

use proptest::prelude::*;

use super::*;

#[test]
fn an_index_entry_has_kafkas_layout() {
    let entry = AbortedTxn {
        producer_id: ProducerId(1),
        first_offset: Offset(2),
        last_offset: Offset(3),
        last_stable_offset: Offset(4),
    };
    let fields = [1_i64, 2, 3, 4].map(i64::to_be_bytes).concat();
    assert_eq!(entry.encode().to_vec(), [&[0, 0], fields.as_slice()].concat());
    assert_eq!(AbortedTxn::decode(&entry.encode()), Some(entry));
    assert_eq!(AbortedTxn::decode(&[0; AbortedTxn::SIZE]), None, "a page that was never written");
    assert_eq!(AbortedTxn::decode(&fields), None);
}

#[test]
fn many_unreplicated_markers_are_bounded_and_never_count_early() {
    let mut unstable = UnstableOffsets::default();
    for first in (0..20_000).step_by(2) {
        let txn = CompletedTxn { first_offset: Offset(first), last_offset: Offset(first + 1) };
        unstable.apply(TransactionChange { first_open: None, completed: Some(txn) });
    }
    assert!(unstable.unreplicated.len() <= MAX_UNREPLICATED);
    for marker in (1..20_000).step_by(202) {
        assert!(unstable.last_stable_offset(Offset(marker)) < Offset(marker));
    }
    assert_eq!(unstable.last_stable_offset(Offset(20_000)), Offset(20_000));
}

proptest! {
    /// Each step is one offset: the start of a producer's transaction, or its marker.
    #[test]
    fn the_last_stable_offset_is_the_first_of_a_transaction_without_a_committed_marker(
        steps in proptest::collection::vec(0..4_u8, 1..60),
    ) {
        let mut unstable = UnstableOffsets::default();
        let (mut open, mut all) = (std::collections::BTreeMap::new(), Vec::new());
        for (offset, producer) in (0..).map(Offset).zip(&steps) {
            let completed = open.remove(producer).map(|first_offset| {
                CompletedTxn { first_offset, last_offset: offset }
            });
            match completed {
                Some(txn) => all.push(txn),
                None => _ = open.insert(producer, offset),
            }
            let first_open = open.values().min().copied();
            unstable.apply(TransactionChange { first_open, completed });
        }
        for mark in (0..=i64::try_from(steps.len()).unwrap()).map(Offset) {
            let pending = all.iter().filter(|it| it.last_offset >= mark).map(|it| it.first_offset);
            let expected = pending.chain(open.values().copied()).fold(mark, Offset::min);
            unstable.forget_replicated(mark);
            prop_assert_eq!(unstable.last_stable_offset(mark), expected);
        }
    }
}
