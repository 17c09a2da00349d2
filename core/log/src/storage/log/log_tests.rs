//! Tests of appending, rolling and reading on real files.

#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::path::Path;
use std::sync::Arc;

use super::*;
use crate::storage::{BatchMeta, Disk, RealDisk, names};

/// A batch of a header and `filler` bytes. The log itself only reads the header.
fn batch(base: i64, records: i32, timestamp: i64, filler: usize) -> (Vec<u8>, BatchMeta) {
    let mut bytes = Vec::new();
    let length = i32::try_from(49 + filler).unwrap();
    bytes.extend_from_slice(&base.to_be_bytes());
    bytes.extend_from_slice(&length.to_be_bytes());
    bytes.extend_from_slice(&[0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0]);
    bytes.extend_from_slice(&(records - 1).to_be_bytes());
    bytes.extend_from_slice(&timestamp.to_be_bytes());
    bytes.extend_from_slice(&timestamp.to_be_bytes());
    bytes.extend_from_slice(&[0xff; 14]);
    bytes.extend_from_slice(&records.to_be_bytes());
    bytes.resize(61 + filler, 0xab);
    let meta = BatchMeta {
        size: u32::try_from(bytes.len()).unwrap(),
        base_offset: Offset(base),
        last_offset: Offset(base + i64::from(records) - 1),
        max_timestamp: timestamp,
    };
    (bytes, meta)
}

fn log(dir: &Path, config: LogConfig) -> Log {
    let env = LogEnv { disk: Arc::new(RealDisk), health: DirHealth::new(dir) };
    let partition = TopicPartition::new("t", 0);
    Log::create(env, &dir.join("t-0"), partition, Arc::new(config), Tick::at(1)).unwrap()
}

fn fill(log: &mut Log, batches: i64) {
    for at in 0..batches {
        let (bytes, meta) = batch(log.log_end_offset().0, 3, 1000 + at, 100);
        log.append(Tick::at(1), &bytes, &[meta]).unwrap();
    }
}

#[test]
fn reads_return_complete_batches() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = log(dir.path(), LogConfig::default());
    fill(&mut log, 1000);
    assert_eq!(log.log_end_offset(), Offset(3000));
    for start in (0..3000).step_by(7) {
        let slice = log.read(Offset(start), 1000, Offset(3000), true).unwrap();
        let bytes = slice.read_to_vec().unwrap();
        let whole = (1000 / 161 * 161).min(483_000 / 3 - slice.position as usize);
        assert_eq!(bytes.len(), whole, "start {start}");
        assert_eq!(i64::from_be_bytes(bytes[..8].try_into().unwrap()), start / 3 * 3);
    }
}

#[test]
fn the_upper_bound_excludes_its_batch() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = log(dir.path(), LogConfig::default());
    fill(&mut log, 100);
    assert_eq!(log.read(Offset(0), 100_000, Offset(8), true).unwrap().length, 322);
    assert_eq!(log.read(Offset(0), 100_000, Offset(9), true).unwrap().length, 483);
    assert_eq!(log.read(Offset(297), 100_000, Offset(300), true).unwrap().length, 161);
    assert!(log.read(Offset(300), 100_000, Offset(300), true).unwrap().is_empty());
    assert!(log.read(Offset(0), 10, Offset(300), false).unwrap().is_empty());
    assert_eq!(log.read(Offset(0), 10, Offset(300), true).unwrap().length, 161);
    assert!(matches!(
        log.read(Offset(301), 10, Offset(400), true),
        Err(StorageError::OffsetOutOfRange { .. })
    ));
}

#[test]
fn a_full_segment_is_rolled_and_old_ones_are_still_read() {
    let dir = tempfile::tempdir().unwrap();
    let config = LogConfig { segment_bytes: 1610, ..LogConfig::default() };
    let mut log = log(dir.path(), config);
    fill(&mut log, 200);
    assert_eq!(log.segment_count(), 20);
    for start in 0..600 {
        let slice = log.read(Offset(start), 1 << 20, Offset(600), true).unwrap();
        let bytes = slice.read_to_vec().unwrap();
        assert_eq!(i64::from_be_bytes(bytes[..8].try_into().unwrap()), start / 3 * 3);
        assert_eq!(slice.segment_base_offset, Offset(start / 30 * 30));
    }
    assert!(dir.path().join("t-0").join(names::segment_file(Offset(570), "log")).exists());
}

#[test]
fn a_sync_that_a_deletion_overtakes_is_no_failing_disk() {
    let dir = tempfile::tempdir().unwrap();
    let renamed = dir.path().join("t-0.0-delete");
    let mut deleted = log(dir.path(), LogConfig::default());
    fill(&mut deleted, 1);
    let job = deleted.take_flush_job(Tick::at(1), Offset(3)).unwrap().unwrap();
    deleted.mark_dir_renamed();
    RealDisk.rename(&dir.path().join("t-0"), &renamed).unwrap();
    assert_eq!(job.run().unwrap().upto, Offset(3));

    let mut lost = log(dir.path(), LogConfig::default());
    fill(&mut lost, 1);
    let job = lost.take_flush_job(Tick::at(1), Offset(3)).unwrap().unwrap();
    RealDisk.remove_dir_all(&dir.path().join("t-0")).unwrap();
    job.run().unwrap_err();
    assert!(lost.env.health.check().is_err());
}

#[test]
fn a_log_reopens_closed_files_and_shuts_down_cleanly() {
    let (held, released) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let config = LogConfig { segment_bytes: 200_000, ..LogConfig::default() };
    let files = |dir: &Path, release: bool| {
        let mut log = log(dir, config.clone());
        for _ in 0..20 {
            fill(&mut log, 100);
            if release {
                log.release_handles();
                assert_eq!(log.open_handles(), 0);
                assert_eq!(log.read(Offset(0), 100, Offset(300), true).unwrap().length, 161);
            }
        }
        assert!(log.open_handles() > 0);
        log.close(Tick::at(1)).unwrap().unwrap().run().unwrap();
        let mut files: Vec<_> = RealDisk.list(&dir.join("t-0")).unwrap();
        files.sort_by(|a, b| a.name.cmp(&b.name));
        files.into_iter().map(|file| (file.name, file.len)).collect::<Vec<_>>()
    };
    let wanted = files(held.path(), false);
    assert!(wanted.iter().filter(|(name, len)| name.ends_with("index") && *len > 0).count() >= 4);
    assert_eq!(files(released.path(), true), wanted);
}

#[test]
fn a_walk_through_the_log_leaves_no_file_open() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = log(dir.path(), LogConfig { segment_bytes: 500, ..LogConfig::default() });
    for _ in 0..20 {
        fill(&mut log, 3);
        log.release_handles();
    }
    assert!(log.base_offsets().count() >= 20);
    log.visit(Offset::ZERO, &mut ()).unwrap();
    assert_eq!(log.open_handles(), 1, "only the active segment is open");
}

#[test]
fn each_byte_is_handed_to_the_disk_once_but_for_the_last_page() {
    const MOST: u32 = 30_000;
    let dir = tempfile::tempdir().unwrap();
    let config = LogConfig { segment_bytes: 50_000, ..LogConfig::default() };
    let mut log = log(dir.path(), config);
    let mut handed = 0;
    for turn in 0..60 {
        if turn < 30 {
            fill(&mut log, turn * 7 % 300);
        }
        let before = log.dirty_bytes();
        let job = log.take_write_back_job(MOST);
        let bytes: u32 = job.ranges.iter().map(|(_, _, len)| len).sum();
        assert!(bytes <= MOST);
        handed += u64::from(bytes);
        log.written_back(job.run().unwrap());
        assert!(log.dirty_bytes() == 0 || before - log.dirty_bytes() == u64::from(MOST));
    }
    assert_eq!(log.dirty_bytes(), 0);
    assert!(log.segment_count() > 5);
    let last_page = log.size_in_bytes() - handed;
    assert!(last_page < 4096, "{last_page}");
}

fn cold(log: &mut Log, start: Offset) -> Option<ColdRange> {
    log.cold_read(Tick::at(1), start, 1000, AppendActivity::default()).unwrap()
}

#[test]
fn the_index_is_preloaded_before_the_records() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = log(dir.path(), LogConfig { segment_bytes: 20_000, ..LogConfig::default() });
    fill(&mut log, 1000);
    let mut index = cold(&mut log, Offset(0)).expect("the index is still cold");
    index.warm().unwrap();
    assert!(log.warmed(&index));
    // The records were just written, so they are in the page cache.
    assert!(cold(&mut log, Offset(0)).is_none());
    assert!(cold(&mut log, Offset(2_999)).is_none());
    log.release_handles();
    assert!(cold(&mut log, Offset(0)).is_some());
}
