//! Tests of the tiered range and the extent cache.

use ottla_log::compaction::Unfinished;
use ottla_log::storage::{LocalTier, SegmentInfo};
use ottla_metadata::TieredRange;
use ottla_wire::base::{LeaderEpoch, Offset};

use super::*;
use crate::{Extent, Location, PackId, SavedLog};

const MIB: u32 = 1 << 20;
const FOREVER: Retention = Retention { ms: -1, bytes: -1 };

/// Ten offsets in one MiB. The timestamp is the end offset.
fn extent(base: i64) -> Extent {
    let pack = PackId { sequence: 1, nonce: base.cast_unsigned() };
    Extent {
        base: Offset(base),
        end: Offset(base + 10),
        last_epoch: LeaderEpoch(0),
        max_timestamp: base + 10,
        batches: Location { pack, position: 0, length: MIB, checksum: 0 },
        aborts: None,
    }
}

fn saved(end: i64) -> SavedLog {
    let extents = (0..end).step_by(10).map(extent).collect();
    SavedLog { end: Offset(end), stable: Offset(end), extents, ..SavedLog::default() }
}

/// Segments of one MiB between these offsets.
fn local(boundaries: &[i64]) -> LocalTier {
    let segment = |pair: &[i64]| SegmentInfo {
        base_offset: Offset(pair[0]),
        end_offset: Offset(pair[1]),
        size: MIB,
    };
    let end = Offset(boundaries[boundaries.len() - 1]);
    LocalTier {
        start: Offset(boundaries[0]),
        high_watermark: end,
        segments: boundaries.windows(2).map(segment).collect(),
        ..LocalTier::default()
    }
}

fn range(start: i64, end: i64) -> TieredRange {
    TieredRange { start: Offset(start), end: Offset(end) }
}

#[test]
fn the_end_follows_the_segments_of_a_leader_that_rolled_elsewhere() {
    let local = local(&[15, 25, 35, 45, 55]);
    let next = |saved, copies| next_range(range(0, 20), &local, saved, FOREVER, copies, 0);
    let complete = saved(40);
    let with_old_tail = saved(60);
    let undecided = SavedLog { stable: Offset(30), ..saved(40) };
    assert_eq!(next(Some(&complete), true), range(0, 35));
    assert_eq!(next(Some(&undecided), true), range(0, 25));
    assert_eq!(next(Some(&complete), false), range(0, 20));
    assert_eq!(next(Some(&with_old_tail), true), range(0, 20));
    assert_eq!(next(None, true), range(0, 20));
}

#[test]
fn records_in_both_tiers_count_once_against_the_size_limit() {
    let local = local(&[20, 30, 40, 50, 60]);
    let start = |mebibytes: i64| {
        let retention = Retention { bytes: mebibytes << 20, ..FOREVER };
        next_range(range(0, 50), &local, Some(&saved(60)), retention, true, 0).start.0
    };
    assert_eq!([6, 5, 3, 0].map(start), [0, 10, 30, 60]);
}

#[test]
fn age_deletes_in_offset_order_and_nothing_of_unknown_age() {
    let local = LocalTier { expired_segments: 1, ..local(&[20, 30, 40]) };
    let start = |saved: Option<SavedLog>, now_ms| {
        let retention = Retention { ms: 100, ..FOREVER };
        next_range(range(0, 30), &local, saved.as_ref(), retention, true, now_ms).start.0
    };
    assert_eq!(start(Some(saved(30)), 115), 10);
    assert_eq!(start(Some(saved(30)), 125), 30);
    assert_eq!(start(Some(saved(10)), 125), 0);
    assert_eq!(start(None, 125), 0);
    let ageless = next_range(range(20, 30), &local, Some(&saved(30)), FOREVER, true, 125);
    assert_eq!(ageless.start, Offset(20));
}

#[test]
fn only_the_unfinished_jobs_of_both_tiers_count_against_the_limit_of_a_queue() {
    let (local, saved) = (local(&[20, 30, 40]), saved(30));
    let bytes = |jobs| unfinished_bytes(range(0, 30), &local, Some(&saved), &jobs, Offset(30));
    assert_eq!(bytes(Unfinished::starting_at(Offset(0))), 3 << 20);
    assert_eq!(bytes(Unfinished::except(Offset(0), [5..20, 20..30])), 1 << 19);
}

#[test]
fn records_that_were_deleted_before_tiering_began_stay_deleted() {
    let local = LocalTier { start: Offset(13), ..local(&[10, 20, 30]) };
    assert_eq!(next_range(range(0, 0), &local, Some(&saved(30)), FOREVER, true, 0), range(13, 20));
}

#[test]
fn a_read_crosses_gaps_but_not_what_the_catalog_lacks() {
    let mut saved = saved(40);
    saved.extents.remove(1);
    assert_eq!(extents_in(Some(&saved), Offset(12)..Offset(30)), Ok(&[extent(20)][..]));
    assert!(extents_in(Some(&saved), Offset(12)..Offset(50)).is_err());
    saved.start = Offset(20);
    assert!(extents_in(Some(&saved), Offset(12)..Offset(30)).is_err());
}

/// Has `readers` read 20 extents each, in four reads per extent and one read per millisecond. A
/// download takes 20 ms. Returns the time and the number of downloads.
fn read_concurrently(readers: usize) -> (u64, usize) {
    const CAPACITY: u64 = 12 << 20;
    let extents = saved(200 * readers as i64).extents;
    let mut cache = ExtentCache::<(), (), ()>::new(CAPACITY, CAPACITY);
    let mut reads = vec![0_usize; readers];
    let mut downloads: Vec<(u64, Extent)> = Vec::new();
    for now_ms in 1..20_000 {
        for (_, extent) in downloads.iter().filter(|(due_ms, _)| *due_ms == now_ms) {
            cache.on_downloaded(now_ms, extent, Ok(()));
        }
        for (log, reads) in extents.chunks(20).zip(&mut reads) {
            let (before, rest) = log.split_at(*reads / 4);
            if cache.read(now_ms, &(), before.last(), rest).is_some() {
                *reads += 1;
                if reads.is_multiple_of(4) {
                    cache.on_read_to_end(now_ms, &rest[0]);
                }
            }
            while let Some(((), extent)) = cache.next_download(now_ms) {
                downloads.push((now_ms + 20, extent));
            }
        }
        assert!(cache.bytes() <= CAPACITY);
        if reads.contains(&80) {
            assert!(reads.iter().all(|it| *it >= 40), "a reader starves: {reads:?}");
        }
        if reads.iter().all(|it| *it == 80) {
            cache.expire(now_ms + 60_000);
            assert!(cache.is_idle());
            return (now_ms, downloads.len());
        }
    }
    panic!("the readers are stuck: {reads:?}");
}

#[test]
fn read_ahead_hides_the_latency_of_downloads() {
    let (elapsed_ms, downloads) = read_concurrently(1);
    assert_eq!(downloads, 20);
    assert!(elapsed_ms < 150, "{elapsed_ms}");
}

#[test]
fn more_readers_than_fit_take_turns_and_download_nothing_twice() {
    for readers in [3, 8, 30] {
        assert_eq!(read_concurrently(readers).1, 20 * readers);
    }
}

/// Like `read_concurrently`, with a pause between two reads, and a cache of 6 to 200 MiB. Returns
/// the number of downloads and the most MiB that were in memory.
fn read_slowly(readers: usize, pause_ms: u64) -> (usize, u64) {
    let extents = saved(200 * readers as i64).extents;
    let mut cache = ExtentCache::<(), (), ()>::new(6 << 20, 200 << 20);
    let mut positions = vec![(0_usize, 0_u64); readers];
    let (mut in_flight, mut downloads, mut most) = (Vec::new(), 0, 0);
    for now_ms in (1..50_000).map(|tick| tick * 50) {
        in_flight.drain(..).for_each(|extent| cache.on_downloaded(now_ms, &extent, Ok(())));
        cache.expire(now_ms);
        for (log, (reads, due_ms)) in extents.chunks(20).zip(&mut positions) {
            let (before, rest) = log.split_at(*reads / 4);
            if *due_ms <= now_ms && cache.read(now_ms, &(), before.last(), rest).is_some() {
                (*reads, *due_ms) = (*reads + 1, now_ms + pause_ms);
                if reads.is_multiple_of(4) {
                    cache.on_read_to_end(now_ms, &rest[0]);
                }
            }
        }
        in_flight.extend(std::iter::from_fn(|| cache.next_download(now_ms)).map(|it| it.1));
        (downloads, most) = (downloads + in_flight.len(), most.max(cache.bytes() >> 20));
        if positions.iter().all(|(reads, _)| *reads == 80) {
            return (downloads, most);
        }
    }
    panic!("the readers are stuck: {positions:?}");
}

#[test]
fn the_cache_grows_with_slow_readers_so_that_they_download_nothing_twice() {
    // The slowest reader never fills the cache, because the extents behind it expire first.
    for (pause_ms, alone_mebibytes) in [(300, 6), (1_000, 6), (5_000, 4)] {
        assert_eq!(read_slowly(1, pause_ms), (20, alone_mebibytes), "{pause_ms}");
        let (downloads, mebibytes) = read_slowly(32, pause_ms);
        assert_eq!(downloads, 20 * 32, "{pause_ms}");
        assert!(mebibytes <= 3 * 32, "{mebibytes}");
    }
    assert_eq!(read_slowly(100, 300).1, 200);
}
