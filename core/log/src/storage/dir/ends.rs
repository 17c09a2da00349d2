//! Detects a log that ends before the last append of a crashed process.

use std::sync::Arc;

use ottla_wire::base::Bug;
use uuid::Uuid;

use super::{LogDir, RunState};
use crate::storage::Log;
use crate::storage::log_ends::LogEnds;

impl LogDir {
    /// Makes the logs record where they end, which only the elections of a cluster need. Call it
    /// before opening any log.
    pub fn enable_log_ends(&mut self) {
        let is_cached = self.trust.page_loss.is_none() && !Bug::CutLogTrusted.is_planted();
        let crashed =
            self.trust.incarnation.filter(|it| it.state == RunState::Running && is_cached);
        let ends = LogEnds::open(Arc::clone(&self.env.disk), &self.path, crashed.map(|it| it.id));
        self.log_ends = Some(ends.into());
    }

    /// Checks a log that has just been opened against its former end, and records its end from now
    /// on.
    pub(in crate::storage) fn track_end(&self, log: &mut Log) {
        let Some(ends) = &self.log_ends else { return };
        let (mut ends, partition) = (ends.lock(), log.partition());
        let found = log.log_end_offset();
        if let Some(reached) = ends.take_former(partition).filter(|reached| *reached > found) {
            tracing::warn!(
                %partition, log_end_offset = %found, former_log_end_offset = %reached,
                "the log is shorter than when this broker crashed, so it counts as incomplete"
            );
            self.progress.found_incomplete(partition);
        }
        match ends.slot(partition) {
            Ok(slot) => log.record_end_in(slot),
            Err(error) => tracing::warn!(
                %partition, %error,
                "cannot record the log end offset: after a crash, only the checkpoints can show \
                 that this log was cut"
            ),
        }
    }

    /// Discards the former ends, whose losses the process `id` has reported.
    pub(super) fn publish_log_ends(&self, id: Uuid) {
        if let Some(Err(error)) = self.log_ends.as_ref().map(|ends| ends.lock().publish(id)) {
            tracing::warn!(%error, "cannot record the log end offsets");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_wire::base::{Offset, Tick, TopicPartition};
    use ottla_wire::record::{BatchBuilder, BatchHeader, Compression};

    use super::*;
    use crate::storage::crash::{CrashDisk, Fault, Survival};
    use crate::storage::{
        BatchMeta, Disk, OpenLog, OpenMode, Owner, RealDisk, StorageError, TruncationReason,
    };

    fn open_dir(disk: impl Disk, path: &Path) -> LogDir {
        let owner = Owner { node_id: 1, cluster_id: "_kEcQe8aRgTnBkpKyQG8VQ".to_owned() };
        let mut dir =
            LogDir::open(Arc::new(disk), path, &owner, Uuid::from_u128(1), Tick::at(0)).unwrap();
        dir.enable_log_ends();
        dir
    }

    fn open_log(dir: &LogDir, index: i32) -> Log {
        let partition = TopicPartition::new("t", index);
        let open = OpenLog {
            env: dir.env().clone(),
            dir: &dir.partition_dir(&partition),
            config: Arc::default(),
            state: dir.state_of(&partition),
            partition,
            now: Tick::at(0),
            progress: dir.progress(),
        };
        let mut log = Log::open(&open, &mut ()).unwrap().0;
        dir.track_end(&mut log);
        log
    }

    fn append(log: &mut Log) -> Result<(), StorageError> {
        let mut builder = BatchBuilder::new();
        builder.push(0, None, Some(b"value"), &[]);
        let mut bytes = builder.finish(Compression::None).to_bytes().to_vec();
        bytes.splice(..8, log.log_end_offset().0.to_be_bytes());
        let meta = BatchMeta::from(&BatchHeader::parse(&bytes).unwrap());
        log.append(Tick::at(0), &bytes, &[meta]).map(drop)
    }

    fn is_incomplete(dir: &LogDir, index: i32) -> bool {
        dir.progress().is_incomplete(open_log(dir, index).partition())
    }

    fn register(dir: &LogDir) {
        dir.record_incarnation(Uuid::from_u128(7)).unwrap();
    }

    #[test]
    fn a_cut_between_batches_is_detected_until_it_is_reported() {
        /// More logs than the first chunk of the file has slots.
        const LOGS: i32 = 300;
        let temp = tempfile::tempdir().unwrap();
        let start = || open_dir(RealDisk, temp.path());
        let dir = start();
        register(&dir);
        for index in 0..LOGS {
            let mut log = open_log(&dir, index);
            append(&mut log).and_then(|()| append(&mut log)).unwrap();
        }
        drop(dir);
        for name in ["t-0", "t-299"] {
            let segment = temp.path().join(name).join("00000000000000000000.log");
            let file = RealDisk.open(&segment, OpenMode::Write).unwrap();
            file.set_len(file.len().unwrap() / 2).unwrap();
        }
        for registers in [false, true] {
            let dir = start();
            // Without a boot id, or a way to query the page cache, a crash counts as a power loss.
            if dir.may_have_holes() {
                return;
            }
            assert_eq!(Vec::from_iter((0..LOGS).filter(|it| is_incomplete(&dir, *it))), [0, 299]);
            if registers {
                register(&dir);
            }
        }
        assert!(!is_incomplete(&start(), 0));
    }

    #[test]
    fn the_ends_say_nothing_about_a_run_that_has_not_kept_them() {
        let (disk, path) = (CrashDisk::new(), Path::new("/data"));
        let dir = open_dir(disk.clone(), path);
        let mut log = open_log(&dir, 0);
        register(&dir);
        append(&mut log).unwrap();
        let segment = path.join("t-0/00000000000000000000.log");
        disk.open(&segment, OpenMode::Truncate).unwrap();
        let disk = disk.restart(Survival::Written);
        let mut dir = open_dir(disk.clone(), path);
        assert!(is_incomplete(&dir, 0));
        dir.log_ends = None;
        dir.record_incarnation(Uuid::from_u128(8)).unwrap();
        assert!(!is_incomplete(&open_dir(disk.restart(Survival::Written), path), 0));
    }

    #[test]
    fn no_crash_makes_a_log_incomplete() {
        let (path, cause) = (Path::new("/data"), TruncationReason::Diverged.into());
        let work = |dir: &LogDir, mut log: Log| {
            (0..3).try_for_each(|_| append(&mut log))?;
            dir.truncate(&mut log, Tick::at(0), Offset(1), cause)?;
            append(&mut log)?;
            dir.truncate_fully(&mut log, Tick::at(0), Offset(9), cause)?;
            append(&mut log)?;
            dir.truncate_fully(&mut log, Tick::at(0), Offset(4), cause)?;
            append(&mut log)?;
            dir.delete_log(log, Uuid::nil(), Tick::at(0))
        };
        for call in 0.. {
            let disk = CrashDisk::new();
            let dir = open_dir(disk.clone(), path);
            register(&dir);
            let log = open_log(&dir, 0);
            disk.fault_at(disk.calls() + call, Fault::PowerLoss);
            let is_done = work(&dir, log).is_ok();
            let dir = open_dir(disk.restart(Survival::Written), path);
            assert!(!is_incomplete(&dir, 0), "call {call}");
            if is_done {
                break;
            }
        }
    }
}
