//! Tests with a small disk that another program fills.

use std::sync::atomic::AtomicU64;

use super::*;
use crate::storage::crash::CrashDisk;
use crate::storage::{DirHealth, DiskCall, DiskFile, DiskLayer, FileCall};

const MB: u64 = 1 << 20;

/// A 16 MB disk on which another program has a large file.
#[derive(Clone, Debug)]
struct Small {
    disk: CrashDisk,
    free: Arc<AtomicU64>,
}

impl Small {
    fn new() -> Self {
        Self { disk: CrashDisk::new(), free: Arc::new(AtomicU64::new(16 * MB)) }
    }

    fn set_free(&self, free: u64) {
        self.free.store(free, Ordering::Relaxed);
    }

    fn free(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }

    fn take(&self, bytes: u64) -> io::Result<()> {
        let left = self.free().checked_sub(bytes).ok_or(io::ErrorKind::StorageFull)?;
        self.set_free(left);
        Ok(())
    }
}

impl DiskLayer for Small {
    fn inner(&self) -> &dyn Disk {
        &self.disk
    }

    fn before(&self, call: DiskCall<'_>) -> io::Result<()> {
        match call {
            DiskCall::Open(path, OpenMode::Create) if !self.disk.exists(path)? => self.take(1),
            _ => Ok(()),
        }
    }

    fn before_file(&self, _: &Path, file: &dyn DiskFile, call: FileCall<'_>) -> io::Result<()> {
        match call {
            FileCall::Write(bufs, _) => self.take(bufs.iter().map(|buf| buf.len() as u64).sum()),
            FileCall::SetLen(len) => {
                let before = file.len()?;
                self.set_free(self.free() + before.saturating_sub(len));
                self.take(len.saturating_sub(before))
            }
            _ => Ok(()),
        }
    }

    fn space(&self, _: &Path) -> Option<DiskSpace> {
        Some(DiskSpace { free: self.free(), total: 16 * MB })
    }
}

fn kept(disk: &Small) -> (Arc<DirHealth>, Arc<dyn Disk>) {
    kept_by(disk, 64 * MB)
}

fn kept_by(disk: &Small, min_free: u64) -> (Arc<DirHealth>, Arc<dyn Disk>) {
    let below: Arc<dyn Disk> = Arc::new(disk.clone());
    below.create_dir_all(Path::new("/d")).expect("made");
    let health = DirHealth::new(Path::new("/d"));
    let disk = health.enable_space_guard(&below, FreeSpaceConfig { min_free, reserve: 8 * MB });
    (health, disk)
}

fn write(disk: &Arc<dyn Disk>, bytes: usize) -> io::Result<()> {
    let file = disk.open(Path::new("/d/file"), OpenMode::Create)?;
    file.write_at(&[io::IoSlice::new(&vec![1; bytes])], 0)
}

#[test]
fn a_small_disk_is_not_kept_empty() {
    let disk = Small::new();
    let (health, _) = kept(&disk);
    assert_eq!(disk.free(), 15 * MB - 1);
    disk.set_free(MB);
    health.maintain_free_space();
    assert!(health.check_free_space().is_ok());
    disk.set_free(MB - 1);
    health.maintain_free_space();
    let refused = health.check_free_space().unwrap_err();
    assert!(refused.may_pass());
    assert_eq!(refused.to_string(), "cannot write to /d: disk full, only 1.0 MB of 16.8 MB free");
    assert!(health.check().is_ok() && health.is_rejecting() && !health.is_full());
    disk.set_free(MB + MB / 4 - 1);
    health.maintain_free_space();
    assert!(health.check_free_space().is_err());
    disk.set_free(MB + MB / 4);
    health.maintain_free_space();
    assert!(health.check_free_space().is_ok());
}

#[test]
fn writes_count_between_free_space_checks() {
    let disk = Small::new();
    let (health, _) = kept(&disk);
    disk.set_free(0);
    health.record_written(usize::try_from(13 * MB).unwrap());
    assert!(health.check_free_space().is_ok());
    health.record_written(usize::try_from(2 * MB).unwrap());
    assert!(health.check_free_space().is_err());
}

#[test]
fn the_reserve_is_used_on_a_full_disk() {
    let disk = Small::new();
    let (health, own) = kept(&disk);
    disk.set_free(0);
    assert!(write(&own, 2 << 20).is_err(), "the reserve is not for records");
    // The space guard has not noticed the full disk yet. This write hits it, and succeeds by
    // shrinking the reserve file.
    write(&own, 4_000).expect("there is a reserve");
    assert!(health.check_free_space().is_err());
    let written = (0..).take_while(|_| write(&own, 4_000).is_ok()).count();
    assert!((200..270).contains(&written), "{written}");
    assert_eq!(disk.disk.stat(&Path::new("/d").join(RESERVE)).unwrap().unwrap().len, 0);
    // Client records stay rejected until there is also space to grow the reserve file back to its
    // full size.
    disk.set_free(2 * MB);
    health.maintain_free_space();
    assert!(health.check_free_space().is_err());
    disk.set_free(8 * MB);
    health.maintain_free_space();
    assert!(health.check_free_space().is_ok());
    health.maintain_free_space();
    assert_eq!(disk.free(), 7 * MB);
}

#[test]
fn without_a_limit_the_reserve_is_not_for_clients_either() {
    let disk = Small::new();
    let (health, own) = kept_by(&disk, 0);
    disk.set_free(6_000);
    health.maintain_free_space();
    write(&own, 5_000).expect("there is free space");
    assert!(health.check_free_space().is_ok());
    write(&own, 5_000).expect("there is a reserve");
    assert!(health.check_free_space().is_err());
    disk.set_free(MB);
    health.maintain_free_space();
    assert!(health.check_free_space().is_ok());
}

#[test]
fn a_directory_recovers_from_a_failed_write_without_an_append() {
    let disk = Small::new();
    let (health, _) = kept(&disk);
    disk.set_free(0);
    let full = StorageError::io("write", Path::new("/d/file"), io::ErrorKind::StorageFull.into());
    drop(health.handle_error(full));
    health.maintain_free_space();
    assert!(health.is_full());
    disk.set_free(8 * MB);
    health.maintain_free_space();
    assert!(!health.is_rejecting());
}

#[test]
fn a_start_finds_the_reserve_of_the_last_one() {
    let disk = Small::new();
    drop(kept(&disk));
    disk.set_free(0);
    let (health, own) = kept(&disk);
    assert!(health.check_free_space().is_err());
    write(&own, 4_000).expect("there is a reserve");
}

#[test]
fn a_sparse_reserve_file_counts_as_missing() {
    let dir = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(crate::storage::RealDisk);
    let path = dir.path().join(RESERVE);
    disk.open(&path, OpenMode::Create).unwrap().set_len(MB).unwrap();
    let allocated = || disk.stat(&path).unwrap().unwrap().allocated;
    if allocated() > 0 {
        // This file system has no sparse files.
        return;
    }
    let rules = FreeSpaceConfig { min_free: 0, reserve: MB };
    let guard = SpaceGuard::new(&disk, dir.path(), rules).unwrap();
    assert_eq!(*guard.reserve_bytes.lock(), 0);
}
