//! Tests of the files under power loss and corruption.

use ottla_log::storage::crash::{CrashDisk, Fault, Survival};

use super::*;
use crate::acl;
use crate::state::Change;
use crate::tree::Lifetime;

fn open(disk: &CrashDisk) -> Result<(Store, State), StoreError> {
    let mut store = Store::open(Arc::new(disk.clone()), Path::new("/data"), Path::new("/logs"))?;
    let state = store.load()?;
    Ok((store, state))
}

/// Creates one more znode, through the log or, for every fourth, through a snapshot.
fn step(store: &mut Store, state: &mut State) -> Result<(), StoreError> {
    let zxid = state.zxid + 1;
    let (path, data) = (format!("/n{zxid}"), Some(Bytes::from(vec![7; 5_000])));
    let create = Change::Create { path, data, acl: acl::open(), lifetime: Lifetime::Container };
    let transaction = Transaction { zxid, time_ms: zxid, changes: vec![create] };
    state.replay(&transaction).unwrap();
    if zxid % 4 == 0 { store.write_snapshot(state) } else { store.append(&[transaction]) }
}

#[test]
fn a_power_loss_at_any_call_keeps_what_was_acknowledged() {
    for (call, seed) in (0..50).flat_map(|call| (0..4).map(move |seed| (call, seed))) {
        let disk = CrashDisk::new();
        disk.fault_at(call, Fault::PowerLoss);
        let (mut acknowledged, mut attempted) = (State::new(), State::new());
        if let Ok((mut store, _)) = open(&disk) {
            while step(&mut store, &mut attempted).is_ok() {
                acknowledged = attempted.clone();
            }
        }
        let disk = disk.restart(Survival::Random(seed));
        let (mut store, mut state) = open(&disk).unwrap();
        assert!(state == acknowledged || state == attempted, "call {call}, seed {seed}");
        step(&mut store, &mut state).unwrap();
        assert_eq!(open(&disk.restart(Survival::Synced)).unwrap().1, state);
    }
}

fn disk_with_three_blocks() -> CrashDisk {
    let disk = CrashDisk::new();
    let (mut store, mut state) = open(&disk).unwrap();
    (0..3).for_each(|_| step(&mut store, &mut state).unwrap());
    disk.restart(Survival::Synced)
}

#[test]
fn corruption_before_the_last_block_stops_the_start() {
    for (name, position) in [(LOG, 1), (LOG, 100), (SNAPSHOT, 20)] {
        let (disk, path) = (disk_with_three_blocks(), Path::new("/data").join(DIR).join(name));
        let file = disk.open(&path, OpenMode::Write).unwrap();
        let length = file.len().unwrap();
        file.write_at(&[IoSlice::new(b"?")], position).unwrap();
        assert!(matches!(open(&disk), Err(StoreError::Corrupt(named)) if named == path));
        assert_eq!(file.len().unwrap(), length);
    }
}

#[test]
fn a_missing_file_stops_the_start() {
    for name in [LOG, SNAPSHOT] {
        let (disk, path) = (disk_with_three_blocks(), Path::new("/data").join(DIR).join(name));
        disk.remove_file(&path).unwrap();
        assert!(matches!(open(&disk), Err(StoreError::Corrupt(named)) if named == path));
    }
}

#[test]
fn the_data_of_apache_zookeeper_is_not_hidden() {
    for dir in ["/data/version-2", "/logs/version-2"].map(Path::new) {
        let disk = CrashDisk::new();
        disk.create_dir_all(dir).unwrap();
        disk.open(&dir.join("log.1"), OpenMode::Create).unwrap();
        assert!(matches!(open(&disk), Err(StoreError::Foreign(_))));
    }
}
