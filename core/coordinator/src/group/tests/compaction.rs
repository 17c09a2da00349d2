//! Tests of loading a compacted log, and the logs that releases without a cleaner wrote.

use ottla_wire::base::{HashMap, LeaderEpoch};
use ottla_wire::record::{BatchBuilder, BatchIter, Compression, Marker, RecordIter};

use super::*;

impl Harness {
    /// A coordinator that has loaded this one's log after a full compaction: of the records below
    /// the first open transaction, only the last committed value of each key is left.
    pub(super) fn compacted(&self) -> Self {
        let batch = |at: usize| BatchIter::new(&self.log[at]).next().unwrap().unwrap();
        let is_committed = |at: usize| {
            let header = batch(at).header;
            let mut markers = (at..self.log.len()).filter_map(|at| Marker::parse(&batch(at)));
            let end = markers.find(|marker| marker.producer_id == header.producer_id);
            if header.is_transactional() { end.map(|marker| marker.commit) } else { Some(true) }
        };
        let stable = (0..self.log.len()).take_while(|at| is_committed(*at).is_some()).count();
        let mut last = HashMap::default();
        for at in (0..stable).filter(|at| is_committed(*at) == Some(true)) {
            let batch = batch(at);
            let records = RecordIter::of_batch(&self.log[at], &batch, usize::MAX).unwrap();
            for record in records.map(Result::unwrap).filter(|_| !batch.header.is_control()) {
                let offset = batch.header.base_offset.plus(record.offset_delta.into());
                last.insert(record.key.unwrap(), (offset, record.value));
            }
        }
        let kept = last.into_iter().filter_map(|(key, (at, value))| Some((at, (key, value?))));
        let kept = kept.collect::<BTreeMap<_, _>>().into_iter().map(|(at, (key, value))| {
            let mut builder = BatchBuilder::new();
            builder.push(0, Some(&key), Some(&value), &[]);
            (at, builder)
        });
        let mut log = Vec::new();
        for (at, mut builder) in kept {
            let mut headers = (0..stable).map(|at| batch(at).header);
            let header = headers.find(|header| header.next_offset() > at).unwrap();
            if header.is_transactional() {
                builder = builder.producer(header.producer_id, header.producer_epoch, 0);
                builder = builder.transactional();
            }
            log.push((at, builder.build(at, LeaderEpoch::NONE, Compression::None)));
        }
        let untouched =
            (0..self.log.len()).filter(|at| *at >= stable || batch(*at).header.is_control());
        log.extend(untouched.map(|at| (batch(at).header.base_offset, self.log[at].clone())));
        log.sort();
        let mut compacted = self.reloaded();
        compacted.log = log.into_iter().map(|(_, batch)| batch).collect();
        compacted.reload();
        compacted
    }
}

#[test]
fn whatever_is_removed_gets_a_tombstone() {
    let mut harness = Harness::new();
    let member = harness.stable_one();
    harness.commit(&member, 1, "t", 1);
    harness.commit(&member, 1, "gone", 1);
    harness.call("c", Request::Commit(committing("deleted", "", -1, "t", 1)));
    harness.call("c", Request::Delete(Arc::from("deleted")));
    harness.delete_topic("gone");
    assert_eq!(harness.compacted().records().len(), 2, "the group and its offset for t");
    harness.advance(8 * 24 * 3_600_000);
    assert_eq!(harness.compacted().records(), []);
}

/// Such a release appended the live records again and then moved the log start offset up to them.
#[test]
fn a_log_that_was_rewritten_and_trimmed_loads_whole_at_any_stage() {
    let mut harness = Harness::new();
    let member = harness.stable_one();
    for topic in ["t", "u", "gone"] {
        harness.commit(&member, 1, topic, 1);
    }
    let (copies, old) = (harness.compacted().records(), harness.log.len());
    harness.seed(&copies);
    harness.reload();
    harness.delete_topic("gone");
    harness.commit(&member, 1, "u", 2);
    for trimmed in 0..=old {
        let mut harness = harness.reloaded();
        harness.log.drain(..trimmed);
        for mut loaded in [harness.reloaded(), harness.compacted()] {
            let offsets = [("t".to_owned(), 0, 1), ("u".to_owned(), 0, 2)];
            assert_eq!(loaded.fetch_all(true).unwrap(), offsets);
            assert_eq!(loaded.heartbeat(&member, 1), 0);
        }
    }
}

/// The load reads an offset, the cleaner then removes its tombstone, and the load goes on to the
/// group's tombstone (KAFKA-19862).
#[test]
fn an_offset_whose_tombstone_was_compacted_away_during_the_load_expires() {
    let mut harness = Harness::new();
    harness.commit("", -1, "t", 1);
    harness.call("c", Request::Delete(Arc::from(GROUP)));
    let mut records = harness.records();
    records.remove(1);
    let mut harness = Harness::new();
    harness.seed(&records);
    harness.reload();
    assert_eq!(harness.state(), GroupState::Empty);
    harness.advance(8 * 24 * 3_600_000);
    assert_eq!(harness.state(), GroupState::Dead);
    assert_eq!(harness.compacted().records(), []);
}
