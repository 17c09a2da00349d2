//! Random histories, compared with a model that compacts a plain list of records.

use std::collections::BTreeMap;

use ottla_wire::base::Offset;
use ottla_wire::record::Compression;
use proptest::prelude::*;

use super::fixture::{Fixture, RETENTION_MS, Seen, config};
use crate::storage::LogConfig;
use crate::storage::crash::Survival;

#[derive(Default)]
struct Model {
    /// The committed and the undecided records, each with its delete horizon.
    records: Vec<(Seen, Option<i64>)>,
    /// The offsets that each producer has written in its open transaction.
    open: BTreeMap<i64, Vec<i64>>,
}

fn key(record: &Seen) -> String {
    record.text.split('=').next().unwrap().to_owned()
}

impl Model {
    fn compact(&mut self, end: i64, now_ms: i64) {
        let below = self.records.iter().filter(|(record, _)| record.offset < end);
        let latest: BTreeMap<_, _> =
            below.map(|(record, _)| (key(record), record.offset)).collect();
        self.records.retain_mut(|(record, horizon)| {
            if record.offset >= end || key(record).is_empty() {
                return true;
            }
            let is_live = record.text.contains('=')
                || *horizon.get_or_insert(now_ms + RETENTION_MS.cast_signed()) > now_ms;
            is_live && latest[&key(record)] == record.offset
        });
    }
}

struct History {
    it: Fixture,
    model: Model,
    rng: fastrand::Rng,
}

impl History {
    fn write(&mut self) {
        let Self { it, model, rng } = self;
        let word = |rng: &mut fastrand::Rng| match rng.u8(..10) {
            0 => "=keyless".to_owned(),
            1..=3 => format!("k{}", rng.u8(..12)),
            _ => format!("k{}={}", rng.u8(..12), rng.u16(..)),
        };
        let words: Vec<_> = (0..rng.u8(1..8)).map(|_| word(rng)).collect();
        it.codec = Compression::ALL[rng.usize(..5)];
        it.gap = i64::from(rng.u8(..8) == 0) * 3;
        let first = it.end() + it.gap;
        match rng.i64(0..5) {
            0 | 1 => it.write(&words.join(" ")),
            2 => it.write_idempotent(2, &words.join(" ")),
            producer => {
                it.write_transactional(producer, &words.join(" "));
                model.open.entry(producer).or_default().extend(first..it.end());
            }
        }
        for (text, index) in words.into_iter().zip(0..) {
            let (offset, timestamp) = (first + index, it.now.wall_ms - index);
            model.records.push((Seen { offset, timestamp, text }, None));
        }
    }

    fn end_transaction(&mut self) {
        let (producer, commit) = (self.rng.i64(3..5), self.rng.bool());
        self.it.end_transaction(producer, commit);
        let offsets = self.model.open.remove(&producer).unwrap_or_default();
        self.model.records.retain(|(record, _)| commit || !offsets.contains(&record.offset));
    }

    fn clean(&mut self) {
        let Self { it, model, rng } = self;
        it.flush();
        it.limits.map_bytes = [100, 1 << 16][rng.usize(..2)];
        it.limits.chunk_bytes = rng.usize(1..600);
        if it.backlog().due.is_none() {
            return;
        }
        while it.backlog().due.is_some() {
            it.clean();
        }
        let end = it.state.first_dirty.unwrap();
        match model.open.values().map(|offsets| offsets[0]).min() {
            Some(first_unstable) => assert!(end <= Offset(first_unstable)),
            None => assert_eq!(end, it.log.log().active_base_offset()),
        }
        model.compact(end.0, it.now.wall_ms);
    }

    fn check(&mut self) {
        let expected: Vec<_> = self.model.records.iter().map(|(seen, _)| seen.clone()).collect();
        assert_eq!(self.it.committed(), expected);
        // A follower that copies this log must find the same transactions open.
        let mut open = BTreeMap::new();
        for (header, _) in self.it.batches().iter().filter(|(it, _)| it.is_transactional()) {
            open.insert(header.producer_id.0, !header.is_control());
        }
        open.retain(|_, is_open| *is_open);
        assert!(open.keys().eq(self.model.open.keys()), "{open:?}");
        // So must this log, whichever producer snapshot a restart has used.
        let end = self.it.end();
        let is_decided = self.it.log.last_stable_offset(Offset(end)) == Offset(end);
        assert_eq!(is_decided, self.model.open.is_empty());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn passes_give_the_records_of_the_model(seed in any::<u64>()) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let it = Fixture::with(LogConfig { segment_bytes: rng.u32(300..3000), ..config() });
        let mut history = History { it, model: Model::default(), rng };
        for _ in 0..150 {
            match history.rng.u8(..20) {
                0..=8 => history.write(),
                9..=12 => history.end_transaction(),
                13 | 14 => history.it.roll(),
                15 => history.it.wait(history.rng.u64(..2 * RETENTION_MS)),
                16 => {
                    history.it.flush();
                    history.it.restart(Survival::Synced);
                }
                _ => {
                    history.clean();
                    history.check();
                }
            }
        }
    }
}
