//! Tests that the simulated disk keeps its guarantees.

use std::io::IoSlice;

use super::*;

fn write(disk: &CrashDisk, path: &str, content: &[u8]) -> Arc<dyn DiskFile> {
    let file = disk.open(Path::new(path), OpenMode::Create).unwrap();
    file.write_at(&[IoSlice::new(content)], 0).unwrap();
    file
}

fn read(disk: &CrashDisk, path: &str) -> Option<Vec<u8>> {
    disk.read_small(Path::new(path), 1000).unwrap()
}

#[test]
fn only_synced_data_is_durable() {
    let disk = CrashDisk::new();
    disk.create_dir_all(Path::new("/d")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let named = write(&disk, "/d/named", b"one");
    disk.sync_dir(Path::new("/d")).unwrap();
    let nameless = write(&disk, "/d/nameless", b"two");
    nameless.sync_data().unwrap();
    named.sync_data().unwrap();
    named.write_at(&[IoSlice::new(b"more")], 3).unwrap();

    let killed = disk.restart(Survival::Written);
    assert_eq!(read(&killed, "/d/named").unwrap(), b"onemore");
    assert_eq!(read(&killed, "/d/nameless").unwrap(), b"two");

    let synced = disk.restart(Survival::Synced);
    assert_eq!(read(&synced, "/d/named").unwrap(), b"one");
    assert_eq!(read(&synced, "/d/nameless"), None);
    assert!(disk.exists(Path::new("/d")).is_err(), "the old disk is dead");
}

#[test]
fn any_subset_of_the_unsynced_sectors_may_be_lost_also_after_a_kill() {
    let disk = CrashDisk::new();
    let file = write(&disk, "/f", &[1; 500]);
    file.sync_data().unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    file.write_at(&[IoSlice::new(&[2; 1000])], 500).unwrap();
    let killed = disk.restart(Survival::Written);
    let outcomes = (0..1000).map(|seed| {
        let left = killed.copy(Survival::Random(seed));
        let content = left.read_small(Path::new("/f"), 2000).unwrap().unwrap();
        assert!(content.starts_with(&[1; 500]));
        [511, 512, 1024].map(|at| content.get(at) == Some(&2))
    });
    assert_eq!(outcomes.collect::<std::collections::BTreeSet<_>>().len(), 8);
}

#[test]
fn a_full_disk_writes_half() {
    let disk = CrashDisk::new();
    disk.create_dir_all(Path::new("/")).unwrap();
    let file = write(&disk, "/f", b"head");
    disk.fault_at(disk.calls(), Fault::NoSpace);
    let error = file.write_at(&[IoSlice::new(b"tail")], 4).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert_eq!(read(&disk, "/f").unwrap(), b"headta");
    disk.fault_at(disk.calls(), Fault::PowerLoss);
    assert!(file.sync_data().is_err());
    assert!(read_fails(&disk));
}

fn read_fails(disk: &CrashDisk) -> bool {
    disk.read_small(Path::new("/f"), 10).is_err()
}

#[test]
fn removing_a_directory_removes_its_contents() {
    let disk = CrashDisk::new();
    let inner = Path::new("/a/b/c");
    disk.create_dir_all(inner).unwrap();
    disk.open(&inner.join("f"), OpenMode::Create).unwrap();
    disk.remove_dir_all(Path::new("/a/b")).unwrap();
    assert!(disk.list(inner).is_err());
    assert!(disk.open(&inner.join("f"), OpenMode::Read).is_err());
    disk.create_dir_all(Path::new("/a/b")).unwrap();
    assert!(disk.list(Path::new("/a/b")).unwrap().is_empty());
    assert!(disk.list(inner).is_err());
}

/// When a power loss undoes an unsynced rename of a directory, its files reappear under the old
/// name, as on a journaling file system.
#[test]
fn a_lost_directory_rename_keeps_the_contents() {
    let disk = CrashDisk::new();
    let (old, new) = (Path::new("/a/old"), Path::new("/a/new"));
    disk.create_dir_all(old).unwrap();
    disk.open(&old.join("f"), OpenMode::Create).unwrap();
    for dir in [Path::new("/"), Path::new("/a"), old] {
        disk.sync_dir(dir).unwrap();
    }
    disk.rename(old, new).unwrap();
    assert!(disk.exists(&new.join("f")).unwrap());
    let disk = disk.restart(Survival::Synced);
    assert!(disk.exists(&old.join("f")).unwrap());
    assert!(!disk.exists(new).unwrap());
}
