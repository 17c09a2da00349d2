//! Tests that one corrupt byte, at any position, makes exactly one batch unreadable.

#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::io::IoSlice;

use ottla_wire::base::LeaderEpoch;
use ottla_wire::record::{BatchBuilder, Compression};

use super::*;
use crate::storage::crash::CrashDisk;
use crate::storage::{Disk, OpenMode};

const BASE: i64 = 1_000;

/// Builds batches of one to four records, and returns the position and offset of each.
fn segment(batches: usize) -> (Vec<u8>, Vec<(usize, i64)>) {
    let (mut bytes, mut places) = (Vec::new(), Vec::new());
    let mut offset = BASE;
    for at in 0..batches {
        let mut builder = BatchBuilder::new();
        let records = 1 + at as i64 % 4;
        for record in 0..records {
            builder.push(record, Some(b"key"), Some(&vec![at as u8; 10 + at * 7 % 50]), &[]);
        }
        places.push((bytes.len(), offset));
        bytes.extend_from_slice(&builder.build(Offset(offset), LeaderEpoch(2), Compression::None));
        offset += records;
    }
    places.push((bytes.len(), offset));
    (bytes, places)
}

/// Returns the base offsets of the valid batches, and the corrupt ranges.
fn scan(bytes: &[u8], limit: Option<i64>) -> (Vec<i64>, Vec<Corruption>) {
    let disk = CrashDisk::new();
    disk.create_dir_all("/".as_ref()).unwrap();
    let file = disk.open("/segment".as_ref(), OpenMode::Create).unwrap();
    file.write_at(&[IoSlice::new(bytes)], 0).unwrap();
    let size = u32::try_from(bytes.len()).unwrap();
    let mut scanner = SegmentScanner::new(
        file,
        Offset(BASE),
        ScanStart::of_segment(Offset(BASE)),
        size,
        limit.map(Offset),
    );
    let (mut good, mut damages) = (Vec::new(), Vec::new());
    while let Some(part) = scanner.next().unwrap() {
        match part {
            Part::Batch(batch) => good.push(batch.header.base_offset.0),
            Part::Corruption(damage) => damages.push(damage),
        }
    }
    (good, damages)
}

#[test]
fn a_corrupt_byte_loses_only_its_batch() {
    let (bytes, places) = segment(9);
    let all: Vec<i64> = places.iter().take(9).map(|(_, offset)| *offset).collect();
    let end = places[9].1;
    for known_end in [None, Some(end)] {
        assert_eq!(scan(&bytes, known_end), (all.clone(), Vec::new()));
    }
    for at in 0..bytes.len() {
        let hit = places.iter().rposition(|(start, _)| *start <= at).unwrap();
        let (start, offset) = places[hit];
        let epoch = (start + 12..start + 16).contains(&at);
        let rest: Vec<i64> = all.iter().copied().filter(|base| *base != offset).collect();
        for flip in [0x01, 0x80, 0xff] {
            let mut damaged = bytes.clone();
            damaged[at] ^= flip;
            let (good, damages) = scan(&damaged, Some(end));
            if epoch {
                // A changed leader epoch goes unnoticed and loses no batch: no checksum covers that
                // field, and readers do not need it.
                assert_eq!((good, damages), (all.clone(), Vec::new()), "byte {at}");
                continue;
            }
            assert_eq!(good, rest, "byte {at} ^ {flip:x}: {damages:?}");
            let [damage] = damages[..] else { panic!("byte {at}: {damages:?}") };
            let (next_start, next) = places[hit + 1];
            assert_eq!((damage.position as usize, damage.end as usize), (start, next_start));
            assert_eq!(damage.from, Offset(offset));
            assert_eq!(damage.next, (hit < 8).then_some(Offset(next)));
        }
    }
}

#[test]
fn a_damaged_range_loses_only_overlapping_batches() {
    let (bytes, places) = segment(9);
    let (third, fifth) = (places[2], places[4]);
    // Zero the end of the third batch and the start of the fourth.
    let mut damaged = bytes.clone();
    damaged[third.0 + 30..places[3].0 + 30].fill(0);
    let (good, damages) = scan(&damaged, None);
    assert_eq!(good.len(), 7);
    assert_eq!((damages[0].from, damages[0].next), (Offset(third.1), Some(Offset(fifth.1))));
    // Remove some bytes, and insert some.
    let cut = [&bytes[..third.0 + 5], &bytes[third.0 + 9..]].concat();
    assert_eq!(scan(&cut, None).0.len(), 8);
    let grown = [&bytes[..third.0], &[2; 100], &bytes[third.0..]].concat();
    let (good, damages) = scan(&grown, None);
    assert_eq!((good.len(), damages.len()), (9, 1));
    assert_eq!(damages[0].next, Some(damages[0].from), "no offset is lost");
    // The whole segment is garbage.
    let (good, damages) = scan(&[7; 5_000], None);
    assert_eq!((good.len(), damages.len(), damages[0].next), (0, 1, None));
}
