//! Tests of a log directory's lifecycle.

use ottla_metadata::LogCondition;

use super::trust::Continuity;
use super::*;
use crate::storage::crash::{CrashDisk, ErrnoDisk, Fault, Survival};
use crate::storage::{LogConfig, OpenLog, RealDisk};

fn owner() -> Owner {
    Owner { node_id: 1, cluster_id: "_kEcQe8aRgTnBkpKyQG8VQ".to_owned() }
}

fn open(path: &Path) -> Result<LogDir, StorageError> {
    LogDir::open(Arc::new(RealDisk), path, &owner(), Uuid::from_u128(7), Tick::at(1))
}

fn put(path: &Path, name: &str, content: &str) {
    let file = RealDisk.open(&path.join(name), crate::storage::OpenMode::Truncate).unwrap();
    file.write_at(&[std::io::IoSlice::new(content.as_bytes())], 0).unwrap();
}

fn text(path: &Path, name: &str) -> String {
    let content = RealDisk.read_small(&path.join(name), 1 << 20).unwrap().unwrap();
    String::from_utf8(content).unwrap()
}

#[test]
fn the_lock_excludes_a_second_process() {
    let dir = tempfile::tempdir().unwrap();
    let first = open(dir.path()).unwrap();
    let error = open(dir.path()).unwrap_err();
    assert!(matches!(error, StorageError::Locked { .. }));
    assert!(error.to_string().contains("another process"), "{error}");
    drop(first);
    open(dir.path()).unwrap();
}

#[test]
fn another_brokers_directory_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()).unwrap());
    let expected = "#\n#Thu Jan 01 00:00:00 UTC 1970\ncluster.id=_kEcQe8aRgTnBkpKyQG8VQ\n\
                    directory.id=AAAAAAAAAAAAAAAAAAAABw\nnode.id=1\nversion=1\n";
    assert_eq!(text(dir.path(), "meta.properties"), expected);
    let other = Owner { node_id: 2, ..owner() };
    let open_as_other = || {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        LogDir::open(disk, dir.path(), &other, Uuid::from_u128(8), Tick::at(1))
    };
    let log = dir.path().join("cmp-0");
    std::fs::create_dir(&log).unwrap();
    assert!(matches!(open_as_other(), Err(StorageError::WrongOwner { key: "node.id", .. })));
    let peeked = LogDir::peek(&RealDisk, dir.path()).unwrap().unwrap();
    assert_eq!(peeked.directory_id, Uuid::from_u128(7));
    // A directory without logs, such as a start with a wrong `node.id` leaves behind, can be taken
    // over by another node.
    std::fs::remove_dir(&log).unwrap();
    assert_eq!(open_as_other().unwrap().meta().node_id, 2);
}

#[test]
fn a_zookeeper_mode_directory_is_adopted() {
    let dir = tempfile::tempdir().unwrap();
    let old = "#\n#Thu Jan 01 00:00:00 UTC 1970\ncluster.id=_kEcQe8aRgTnBkpKyQG8VQ\n\
               version=0\nbroker.id=1\n";
    put(dir.path(), "meta.properties", old);
    let opened = open(dir.path()).unwrap();
    assert_eq!(opened.meta().directory_id, Uuid::from_u128(7));
    assert!(text(dir.path(), "meta.properties").contains("node.id=1\nversion=1\n"));
}

#[test]
fn checkpoints_and_the_clean_mark_survive_in_kafkas_form() {
    let dir = tempfile::tempdir().unwrap();
    let opened = open(dir.path()).unwrap();
    assert!(!opened.was_clean());
    let partition = TopicPartition::new("cmp", 1);
    opened.update_checkpoint(
        Checkpoint::RecoveryPoint,
        &TopicPartition::new("cmp", 0),
        Some(Offset(30_114)),
    );
    opened.update_checkpoint(Checkpoint::RecoveryPoint, &partition, Some(Offset(29_886)));
    opened.update_checkpoint(Checkpoint::LogStart, &partition, Some(Offset(5)));
    opened.update_checkpoint(Checkpoint::LogStart, &partition, None);
    opened.mark_clean(11).unwrap();
    drop(opened);
    let recovery = text(dir.path(), "recovery-point-offset-checkpoint");
    assert_eq!(recovery, "0\n2\ncmp 0 30114\ncmp 1 29886\n");
    assert_eq!(text(dir.path(), "log-start-offset-checkpoint"), "0\n0\n");
    assert_eq!(text(dir.path(), ".kafka_cleanshutdown"), "{\"version\":0,\"brokerEpoch\":11}");

    let opened = open(dir.path()).unwrap();
    assert!(opened.was_clean());
    let state = opened.state_of(&partition);
    assert_eq!(state.recovery_point, Offset(29_886));
    drop(opened);
    assert!(!open(dir.path()).unwrap().was_clean(), "the marker is valid for one start");
}

#[test]
fn a_corrupt_checkpoint_is_ignored_with_a_warning() {
    for content in ["1\n0\n", "0\nx\n", "0\n2\na 0 1\n", "0\n1\na b 1\n", "0\n1\na 0 -4\n", "\u{0}"]
    {
        let dir = tempfile::tempdir().unwrap();
        put(dir.path(), "recovery-point-offset-checkpoint", content);
        put(dir.path(), "log-start-offset-checkpoint", "");
        let opened = open(dir.path()).unwrap();
        let state = opened.state_of(&TopicPartition::new("a", 0));
        assert_eq!(state.recovery_point, Offset::ZERO, "{content:?}");
    }
}

#[test]
fn a_deleted_log_is_renamed_then_removed() {
    let dir = tempfile::tempdir().unwrap();
    let opened = open(dir.path()).unwrap();
    let partition = TopicPartition::new("gone", 0);
    let config = Arc::new(LogConfig { file_delete_delay_ms: 100, ..LogConfig::default() });
    let path = opened.partition_dir(&partition);
    let env = opened.env().clone();
    let log = Log::create(env, &path, partition.clone(), config, Tick::at(1)).unwrap();
    opened.update_log_checkpoints(&log);
    opened.delete_log(log, Uuid::from_u128(9), Tick::at(1)).unwrap();
    assert!(!path.exists());
    assert_eq!(opened.checkpoint(Checkpoint::RecoveryPoint, &partition), None);
    assert!(opened.take_deletions(Tick::at(100)).is_none());
    assert_eq!(opened.next_deletion_ms(), Some(101));
    drop(opened);

    let opened = open(dir.path()).unwrap();
    assert!(opened.partitions().is_empty());
    opened.take_deletions(Tick::at(1)).unwrap().run().unwrap();
    assert!(!dir.path().join("gone-0.00000000000000000000000000000009-delete").exists());
    assert!(opened.take_deletions(Tick::at(1)).is_none());
}

#[test]
fn a_directory_of_another_topic_id_is_quarantined() {
    let dir = tempfile::tempdir().unwrap();
    let opened = open(dir.path()).unwrap();
    let partition = TopicPartition::new("again", 0);
    let path = opened.partition_dir(&partition);
    let config = Arc::new(LogConfig::default());
    let env = opened.env().clone();
    Log::create(env, &path, partition.clone(), config, Tick::at(1)).unwrap();
    let kept = opened.mark_stray(&partition, Uuid::from_u128(9)).unwrap();
    assert!(kept.ends_with("again-0.00000000000000000000000000000009-stray"));
    assert!(kept.exists() && !path.exists());
    drop(opened);
    let opened = open(dir.path()).unwrap();
    assert!(opened.partitions().is_empty() && opened.take_deletions(Tick::at(1)).is_none());
}

#[test]
fn a_directory_is_not_clean_while_logs_await_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let opened = open(dir.path()).unwrap();
    let partition = TopicPartition::new("t", 0);
    let path = opened.partition_dir(&partition);
    let config = Arc::new(LogConfig::default());
    let env = opened.env().clone();
    let log = Log::create(env, &path, partition.clone(), Arc::clone(&config), Tick::at(1)).unwrap();
    drop((log, opened));
    put(&path, "00000000000000000000.log", "");

    let killed = open(dir.path()).unwrap();
    killed.mark_clean(1).unwrap();
    drop(killed);
    let again = open(dir.path()).unwrap();
    assert!(!again.was_clean());
    let open_log = OpenLog {
        env: again.env().clone(),
        dir: &path,
        state: again.state_of(&partition),
        partition,
        config,
        now: Tick::at(1),
        progress: again.progress(),
    };
    let (log, _) = Log::open(&open_log, &mut ()).unwrap();
    assert_eq!(again.progress().logs(), (1, 1));
    again.update_log_checkpoints(&log);
    again.mark_clean(1).unwrap();
    drop((log, again));
    assert!(open(dir.path()).unwrap().was_clean());
}

#[test]
fn a_folder_that_is_only_named_like_a_partition_awaits_no_recovery() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()).unwrap());
    RealDisk.create_dir_all(&dir.path().join("backup-2024")).unwrap();
    open(dir.path()).unwrap().mark_clean(1).unwrap();
    assert!(open(dir.path()).unwrap().was_clean());
}

#[test]
fn a_new_directory_survives_a_loss_of_power_with_all_names_on_the_way() {
    let disk = CrashDisk::new();
    let path = Path::new("/srv/new/data");
    let open = |disk: &CrashDisk| {
        LogDir::open(Arc::new(disk.clone()), path, &owner(), Uuid::new_v4(), Tick::at(0)).unwrap()
    };
    let id = open(&disk).meta().directory_id;
    let after = disk.restart(Survival::Synced);
    assert_eq!(open(&after).meta().directory_id, id);
}

#[test]
fn a_full_disk_defers_the_startup_marker() {
    let open = |disk: &CrashDisk| {
        let disk = Arc::new(disk.clone());
        LogDir::open(disk, Path::new("/data"), &owner(), Uuid::new_v4(), Tick::at(0)).unwrap()
    };
    let disk = CrashDisk::new();
    open(&disk);
    let disk = disk.restart(Survival::Synced);
    let dir = open(&disk);
    let written = || layout::read_text(&disk, Path::new("/data/.boot"), 9).unwrap();
    // Skip the call that creates the file, and fail the write.
    disk.fault_at(disk.calls() + 1, Fault::NoSpace);
    dir.write_checkpoints().unwrap_err();
    assert_eq!(written(), "0");
    dir.write_checkpoints().unwrap();
    assert_eq!(written(), "1");
}

#[test]
fn a_volume_on_a_file_system_that_is_only_read_can_be_started_on() {
    const EIO: i32 = 5;
    const EINVAL: i32 = 22;
    let path = Path::new("/mnt/data");
    for (errno, starts) in [(EINVAL, true), (EIO, false)] {
        let disk = ErrnoDisk::over(Arc::new(CrashDisk::new()));
        // The calls are: stat, create, sync of `/mnt`, sync of `/`.
        disk.fail(3, 1, errno);
        assert_eq!(create_dir_durably(&disk, path).is_ok(), starts);
        assert_eq!(disk.calls(), 4);
    }
}

fn open_data(disk: &CrashDisk) -> LogDir {
    let disk = Arc::new(disk.clone());
    LogDir::open(disk, Path::new("/data"), &owner(), Uuid::new_v4(), Tick::at(0)).unwrap()
}

#[test]
fn no_io_error_makes_a_start_forget_a_loss_under_an_earlier_release() {
    const EIO: i32 = 5;
    let path = Path::new("/data");
    for call in 0.. {
        let disk = CrashDisk::new();
        drop(open_data(&disk));
        disk.create_dir_all(&path.join("t-0")).unwrap();
        disk.remove_file(&path.join(names::ABORT_JOURNAL)).unwrap();
        boot::record_failure(&disk, path);
        let failing = Arc::new(ErrnoDisk::over(Arc::new(disk.clone())));
        failing.fail(call, 1, EIO);
        let opened = LogDir::open(failing.clone(), path, &owner(), Uuid::new_v4(), Tick::at(0));
        let has_failed = failing.calls() > call;
        if let Ok(dir) = opened {
            assert!(dir.has_legacy_loss(), "call {call}");
            layout::write_atomically(&disk, &path.join(".boot"), b"0").unwrap();
        }
        assert!(open_data(&disk).has_legacy_loss(), "call {call}");
        if !has_failed {
            break;
        }
    }
}

#[test]
fn a_cleared_legacy_loss_does_not_return_with_the_next_power_loss() {
    for is_recovered in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let path = root.path();
        drop(open(path).unwrap());
        RealDisk.create_dir_all(&path.join("t-0")).unwrap();
        put(path, "t-0/00000000000000000000.log", "");
        RealDisk.remove_file(&path.join(names::ABORT_JOURNAL)).unwrap();
        put(path, ".boot", "an earlier boot");
        let dir = open(path).unwrap();
        assert!(dir.has_legacy_loss());
        if is_recovered {
            dir.unopened.lock().clear();
        }
        dir.clear_legacy_loss().unwrap();
        drop(dir);
        put(path, ".boot", "an earlier boot");
        let is_durable = is_recovered && RealDisk.syncs_file_system();
        assert_eq!(open(path).unwrap().has_legacy_loss(), !is_durable);
    }
}

#[test]
fn a_failed_sync_is_recovered_like_a_power_loss_without_a_reboot() {
    let disk = CrashDisk::new();
    drop(open_data(&disk));
    let dir = open_data(&disk);
    assert!(!dir.lost_power());
    let error = StorageError::io("sync", dir.path(), std::io::Error::other("EIO"));
    dir.health().fail(error);
    drop(dir);
    let dir = open_data(&disk);
    assert!(dir.lost_power());
    dir.write_checkpoints().unwrap();
    drop(dir);
    assert!(!open_data(&disk).lost_power(), "the mark goes once all logs are recovered");
}

#[test]
fn a_crash_counts_as_a_power_loss_unless_both_boot_ids_are_known() {
    for [hidden_before, hidden_after] in [[true, true], [true, false], [false, true]] {
        let disk = CrashDisk::new();
        disk.hide_boot_id(hidden_before);
        assert!(!open_data(&disk).may_have_holes(), "a new directory has lost nothing");
        disk.hide_boot_id(hidden_after);
        let dir = open_data(&disk);
        assert!(dir.lost_power() && !dir.has_legacy_loss());
        assert_eq!(dir.trust.condition, LogCondition::Incomplete);
        dir.mark_clean(-1).unwrap();
        drop(dir);
        assert_eq!(open_data(&disk).trust.condition, LogCondition::Intact);
    }
}

#[test]
fn the_incarnation_outlasts_an_aborted_start_until_it_is_revoked() {
    let (disk, id) = (CrashDisk::new(), Uuid::from_u128(7));
    open_data(&disk).record_incarnation(id).unwrap();
    let dir = open_data(&disk);
    assert_eq!(
        dir.trust.incarnation,
        Some(Incarnation { id, state: RunState::Running, is_original: true, was_cached: true })
    );
    dir.record_incarnation(id).unwrap();
    dir.mark_clean(-1).unwrap();
    drop(dir);
    drop(open_data(&disk));
    let dir = open_data(&disk);
    assert!(!dir.was_clean());
    assert_eq!(
        dir.trust.incarnation,
        Some(Incarnation { id, state: RunState::Stopped, is_original: true, was_cached: true })
    );
    dir.revoke_incarnation().unwrap();
    drop(dir);
    assert_eq!(open_data(&disk).trust.incarnation, None);
}

#[test]
fn a_remount_or_a_copy_is_told_from_a_crash_although_the_boot_id_is_the_same() {
    let disk = CrashDisk::new();
    open_data(&disk).record_incarnation(Uuid::from_u128(7)).unwrap();
    let crashed = disk.restart(Survival::Written);
    assert_eq!(open_data(&crashed).trust.condition, LogCondition::Crashed);
    assert_eq!(open_data(&crashed.copy_files()).trust.condition, LogCondition::Restored);
    assert_eq!(
        open_data(&crashed.remount(Survival::Synced)).trust.condition,
        LogCondition::MaybeRestored
    );
}

#[test]
fn a_remount_is_recovered_like_a_power_loss_even_if_the_first_start_crashes() {
    let (disk, partition) = (CrashDisk::new(), TopicPartition::new("t", 0));
    open_data(&disk).record_incarnation(Uuid::from_u128(7)).unwrap();
    let disk = disk.remount(Survival::Synced);
    let dir = open_data(&disk);
    assert!(dir.state_of(&partition).lost_power);
    dir.revoke_incarnation().unwrap();
    drop(dir);
    let dir = open_data(&disk);
    assert!(dir.state_of(&partition).lost_power);
    dir.write_checkpoints().unwrap();
    drop(dir);
    assert!(!open_data(&disk).state_of(&partition).lost_power);
}

#[test]
fn a_power_loss_is_distinguished_from_a_copy_until_a_process_registers() {
    let continuity = |disk: &CrashDisk| open_data(disk).trust.continuity;
    let disk = CrashDisk::new();
    open_data(&disk).record_incarnation(Uuid::from_u128(7)).unwrap();
    assert_eq!(continuity(&disk.remount(Survival::Synced)), Continuity::MaybeCopied);
    let disk = disk.restart(Survival::Synced);
    assert_eq!(continuity(&disk.copy_files()), Continuity::Copied);
    let dir = open_data(&disk);
    dir.record_lost_writes().unwrap();
    dir.mark_clean(-1).unwrap();
    drop(dir);
    assert_eq!(open_data(&disk).trust.condition, LogCondition::Incomplete);
    assert_eq!(continuity(&disk), Continuity::Interrupted);
}

#[test]
fn a_remounted_volume_is_not_taken_for_a_copy_after_an_aborted_start() {
    let disk = CrashDisk::new();
    let dir = open_data(&disk);
    disk.create_dir_all(&dir.path().join(names::METADATA_LOG_DIR)).unwrap();
    dir.record_incarnation(Uuid::from_u128(7)).unwrap();
    let disk = disk.remount(Survival::Synced);
    let dir = open_data(&disk);
    assert_eq!(dir.trust.continuity, Continuity::Remounted);
    assert_eq!(dir.trust.condition, LogCondition::Incomplete);
    dir.record_lost_writes().unwrap();
    drop(dir);
    let trust = open_data(&disk).trust;
    assert_eq!(trust.continuity, Continuity::Interrupted);
    assert_eq!(trust.condition, LogCondition::Incomplete);
}

#[test]
fn manifests_and_the_copy_of_log_starts_count_unless_an_earlier_release_has_run() {
    for has_run in [false, true] {
        let (disk, partition) = (CrashDisk::new(), TopicPartition::new("t", 0));
        let dir = open_data(&disk);
        let (root, log) = (dir.path().to_owned(), dir.partition_dir(&partition));
        dir.record_incarnation(Uuid::from_u128(7)).unwrap();
        dir.update_checkpoint(Checkpoint::LogStart, &partition, Some(Offset(10)));
        dir.write_checkpoints().unwrap();
        drop(dir);
        disk.create_dir_all(&log).unwrap();
        let write = |path: PathBuf, text: &str| layout::write_new(&disk, &path, text.as_bytes());
        write(log.join(names::MANIFEST), "").unwrap();
        write(root.join("log-start-offset-checkpoint"), "0\n1\nt 0 90\n").unwrap();
        if has_run {
            write(root.join("ottla.incarnation"), "kteH49QzS3qKPk6pUjnFVA stopped 0\n").unwrap();
        }
        let start = open_data(&disk).state_of(&partition).log_start;
        assert_eq!(start, Offset(if has_run { 90 } else { 10 }));
        assert_eq!(disk.exists(&log.join(names::MANIFEST)).unwrap(), !has_run);
    }
}

#[test]
fn a_new_log_inherits_no_checkpoint_whichever_write_fails_first() {
    const EMFILE: i32 = 24;
    let partition = TopicPartition::new("t", 0);
    for call in 0.. {
        let disk = CrashDisk::new();
        let dir = open_data(&disk);
        for which in Checkpoint::ALL {
            dir.update_checkpoint(which, &partition, Some(Offset(100)));
        }
        dir.write_checkpoints().unwrap();
        // The process was killed after it had deleted the log, and before the next checkpoint.
        let disk = disk.restart(Survival::Written);
        drop(dir);
        let failing = ErrnoDisk::over(Arc::new(disk.clone()));
        let path = Path::new("/data");
        let dir = LogDir::open(Arc::new(failing.clone()), path, &owner(), Uuid::nil(), Tick::at(0))
            .unwrap();
        let failed_call = failing.calls() + call;
        failing.fail(failed_call, 1, EMFILE);
        let cleared = dir.clear_stale_checkpoints(&partition);
        let is_last = failing.calls() <= failed_call;
        if cleared.is_ok() || dir.clear_stale_checkpoints(&partition).is_ok() {
            let restarted = open_data(&disk.copy(Survival::Synced));
            for which in Checkpoint::ALL {
                assert_eq!(dir.checkpoint(which, &partition), None, "call {call}");
                assert_eq!(restarted.checkpoint(which, &partition), None, "call {call}");
            }
        }
        if is_last {
            return cleared.unwrap();
        }
    }
}

#[test]
fn records_that_survive_a_power_loss_keep_their_topic_id() {
    let topic_id = Uuid::from_u128(9);
    for seed in 0..100 {
        let disk = CrashDisk::new();
        let log = open_data(&disk).partition_dir(&TopicPartition::new("t", 0));
        create_dir_durably(&disk, &log).unwrap();
        write_partition_metadata(&disk, &log, topic_id).unwrap();
        layout::write_new(&disk, &log.join("00000000000000000000.log"), b"records").unwrap();
        let disk = disk.restart(Survival::Random(seed));
        if has_segments(&disk, &log).unwrap() {
            assert_eq!(read_topic_id_mark(&disk, &log), Some(topic_id), "seed {seed}");
        }
    }
}

#[test]
fn no_crash_pairs_a_recovery_point_with_another_topics_id() {
    let (path, partition) = (Path::new("/data"), TopicPartition::new("t", 0));
    // The number of a topic is both its id and its recovery point.
    let replace_topic = |dir: &LogDir, number: u8| {
        dir.clear_stale_checkpoints(&partition)?;
        dir.record_topic_id(&partition, Uuid::from_u128(number.into()));
        dir.update_checkpoint(Checkpoint::RecoveryPoint, &partition, Some(Offset(number.into())));
        dir.write_checkpoints()
    };
    for call in 0.. {
        let disk = CrashDisk::new();
        let dir = LogDir::open(Arc::new(disk.clone()), path, &owner(), Uuid::max(), Tick::at(1));
        let dir = dir.unwrap();
        disk.fault_at(disk.calls() + call, Fault::PowerLoss);
        let is_done = (1..=2).try_for_each(|number| replace_topic(&dir, number)).is_ok();
        let disk = disk.restart(Survival::Random(call));
        let points = read_checkpoint(&disk, path, Checkpoint::RecoveryPoint).unwrap();
        let id = read_topic_ids(&disk, path, &points).remove(&partition);
        let numbers = id.zip(points.get(&partition)).map(|(id, point)| (id.as_u128(), point.0));
        assert!(matches!(numbers, None | Some((1, 1) | (2, 2))), "call {call}: {numbers:?}");
        if is_done {
            assert_eq!(numbers, Some((2, 2)));
            break;
        }
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "no disk of the broker sets the time of a file")]
fn a_topic_id_counts_only_with_the_recovery_point_that_it_was_written_for() {
    let temp = tempfile::tempdir().unwrap();
    let (path, partition) = (temp.path(), TopicPartition::new("t", 0));
    let points = |offset| BTreeMap::from([(partition.clone(), Offset(offset))]);
    let has_id = |offset| !read_topic_ids(&RealDisk, path, &points(offset)).is_empty();
    let ids = TopicIds::from([(partition.clone(), Uuid::nil())]);
    topic_ids::write_with_points(&RealDisk, path, &ids, &points(10)).unwrap();
    assert!(has_id(10) && !has_id(100));

    let file = path.join("ottla.topic-ids");
    std::fs::File::open(&file).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    assert!(!has_id(10), "an earlier release has written the same recovery point");
    std::fs::write(layout::temp_path(&file), "").unwrap();
    assert!(has_id(10), "a crash has come between the two files");

    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replacen('A', "C", 1)).unwrap();
    assert!(!has_id(10), "the id is damaged");
}
