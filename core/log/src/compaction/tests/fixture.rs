//! A compacted log on a `CrashDisk`, with the means to fill, clean and read it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::{
    HashMap, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Tick, TopicPartition,
};
use ottla_wire::record::{BatchBuilder, BatchHeader, BatchIter, Compression, Marker, RecordIter};

use crate::compaction::{Backlog, CleanError, Limits, Pass, PassStats, Plan, Step};
use crate::storage::crash::{CrashDisk, Survival};
use crate::storage::{
    CleanerState, DirHealth, Disk, LogConfig, LogEnv, LogState, OpenLog, PartitionLog,
    PartitionLogRules, RecoveryProgress, names,
};

pub(super) const DIR: &str = "/logs/t-0";
pub(super) const RETENTION_MS: u64 = 1_000;
pub(super) const START: Tick = Tick { monotonic_ms: 0, wall_ms: 1_700_000_000_000 };

/// A record as a consumer sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    /// `key=value`, `key` for a tombstone, or `=value` for a record without a key.
    pub(super) text: String,
}

pub(super) struct Fixture {
    pub(super) disk: CrashDisk,
    pub(super) log: PartitionLog,
    pub(super) state: CleanerState,
    pub(super) now: Tick,
    pub(super) limits: Limits,
    pub(super) codec: Compression,
    /// The high watermark; `None` for the log end offset.
    pub(super) high_watermark: Option<Offset>,
    /// Offsets to leave out before the next batch.
    pub(super) gap: i64,
    sequences: HashMap<i64, i32>,
}

pub(super) fn config() -> LogConfig {
    LogConfig {
        compact: true,
        delete: false,
        delete_retention_ms: RETENTION_MS.cast_signed(),
        min_cleanable_dirty_ratio: 0.0,
        index_interval_bytes: 100,
        ..LogConfig::default()
    }
}

fn rules() -> PartitionLogRules {
    PartitionLogRules { validation: Arc::default(), producer_expiration_ms: 86_400_000 }
}

fn open(disk: &CrashDisk, config: LogConfig, state: LogState) -> PartitionLog {
    let open = OpenLog {
        env: LogEnv { disk: Arc::new(disk.clone()), health: DirHealth::new(Path::new("/logs")) },
        dir: Path::new(DIR),
        partition: TopicPartition::new("t", 0),
        config: Arc::new(config),
        state,
        now: START,
        progress: &RecoveryProgress::default(),
    };
    PartitionLog::open(&open, rules()).expect("opens").0
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self::with(config())
    }

    pub(super) fn with(config: LogConfig) -> Self {
        let disk = CrashDisk::new();
        disk.create_dir_all(Path::new(DIR)).unwrap();
        for dir in ["/", "/logs"] {
            disk.sync_dir(Path::new(dir)).unwrap();
        }
        Self {
            log: open(&disk, config, LogState::default()),
            disk,
            state: CleanerState { first_dirty: None, delete_horizon_ms: None },
            now: START,
            limits: Limits {
                map_bytes: 1 << 20,
                load_factor: 0.9,
                chunk_bytes: 256,
                hash_seed: [1, 2],
                may_expire: true,
            },
            codec: Compression::None,
            high_watermark: None,
            gap: 0,
            sequences: HashMap::default(),
        }
    }

    pub(super) fn configure(&mut self, config: LogConfig) {
        self.log.set_config(Arc::new(config), rules());
    }

    /// Crashes and opens the log again.
    pub(super) fn restart(&mut self, survival: Survival) {
        let (config, recovery_point) =
            (self.log.log().config().clone(), self.log.log().recovery_point());
        self.disk = self.disk.restart(survival);
        let lost_power = survival != Survival::Written;
        let state = LogState { recovery_point, lost_power, ..LogState::default() };
        self.log = open(&self.disk, config, state);
    }

    /// Opens the log again, with all that was written, as checkpoints describe it in `state`.
    pub(super) fn reopen(&mut self, state: LogState) {
        self.disk = self.disk.restart(Survival::Written);
        self.log = open(&self.disk, self.log.log().config().clone(), state);
    }

    pub(super) fn end(&self) -> i64 {
        self.log.log().log_end_offset().0
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
    }

    /// Appends a batch as a follower does, which accepts records without a key and offset gaps.
    pub(super) fn append(&mut self, batch: &[u8]) {
        let mut batch = batch.to_vec();
        batch[..8].copy_from_slice(&(self.end() + std::mem::take(&mut self.gap)).to_be_bytes());
        batch[12..16].copy_from_slice(&0i32.to_be_bytes());
        assert_eq!(self.log.append_as_follower(self.now, &batch).unwrap().corruption, None);
    }

    /// Appends one batch of the records in `words`, each written as in [`Seen::text`].
    pub(super) fn write(&mut self, words: &str) {
        self.write_with(BatchBuilder::new(), words);
    }

    pub(super) fn write_with(&mut self, mut builder: BatchBuilder, words: &str) {
        for (word, index) in words.split(' ').zip(0..) {
            let (key, value) = word.split_once('=').map_or((word, None), |(k, v)| (k, Some(v)));
            let key = Some(key.as_bytes()).filter(|key| !key.is_empty());
            builder.push(self.now.wall_ms - index, key, value.map(str::as_bytes), &[]);
        }
        self.append(&builder.build(Offset(0), LeaderEpoch(0), self.codec));
    }

    /// Returns a builder for the next batch of a producer, which is to hold `words`.
    fn producer(&mut self, id: i64, words: &str) -> BatchBuilder {
        let next = self.sequences.entry(id).or_default();
        let count = i32::try_from(words.split(' ').count()).unwrap();
        *next += count;
        BatchBuilder::new().producer(ProducerId(id), ProducerEpoch(0), *next - count)
    }

    pub(super) fn write_idempotent(&mut self, producer: i64, words: &str) {
        let builder = self.producer(producer, words);
        self.write_with(builder, words);
    }

    pub(super) fn write_transactional(&mut self, producer: i64, words: &str) {
        let builder = self.producer(producer, words).transactional();
        self.write_with(builder, words);
    }

    pub(super) fn end_transaction(&mut self, producer: i64, commit: bool) {
        let (producer_id, producer_epoch) = (ProducerId(producer), ProducerEpoch(0));
        let marker = Marker { producer_id, producer_epoch, coordinator_epoch: 0, commit };
        self.append(&marker.to_batch(self.now.wall_ms));
    }

    /// Closes and syncs the active segment.
    pub(super) fn roll(&mut self) {
        self.log.roll_if_older(self.now, i64::MIN).unwrap();
        assert_eq!(self.log.log().active_base_offset().0, self.end());
        self.flush();
    }

    pub(super) fn flush(&mut self) {
        if let Some(job) = self.log.take_flush_job(self.now).unwrap() {
            self.log.flushed(job.run().unwrap());
        }
    }

    pub(super) fn backlog(&mut self) -> Backlog {
        let high_watermark = self.high_watermark.unwrap_or(Offset(self.end()));
        Backlog::assess(&mut self.log, self.state, high_watermark, self.now).unwrap()
    }

    /// Begins a pass, if one is due.
    pub(super) fn begin(&mut self) -> Option<Pass> {
        let backlog = self.backlog();
        let plan = Plan::new(&mut self.log, &backlog, self.now).unwrap()?;
        Some(Pass::new(plan, self.limits))
    }

    pub(super) fn finish(&mut self, mut pass: Pass) -> Result<PassStats, CleanError> {
        loop {
            match pass.step()? {
                Step::Continue => {}
                Step::Replace(replacement) => self.log.replace_segments(self.now, replacement)?,
                Step::Done(state) => {
                    self.state = state;
                    return Ok(pass.stats());
                }
            }
        }
    }

    /// Runs one pass, which must be due.
    #[track_caller]
    pub(super) fn clean(&mut self) -> PassStats {
        let pass = self.begin().expect("a pass is due");
        self.finish(pass).unwrap()
    }

    /// Makes a pass due with a record of its own key, and runs it.
    pub(super) fn clean_again(&mut self) {
        self.write("filler=0");
        self.roll();
        self.clean();
    }

    pub(super) fn bases(&self) -> Vec<i64> {
        self.log.log().base_offsets().map(|base| base.0).collect()
    }

    pub(super) fn path(base: i64, suffix: &str) -> PathBuf {
        Path::new(DIR).join(names::segment_file(Offset(base), suffix))
    }

    /// The names of the files that end in `suffix`.
    pub(super) fn files(&self, suffix: &str) -> Vec<String> {
        let names = self.disk.list(Path::new(DIR)).unwrap().into_iter().map(|entry| entry.name);
        let mut names: Vec<_> = names.filter(|name| name.ends_with(suffix)).collect();
        names.sort();
        names
    }

    /// All batches, fetched one after the other as a consumer would.
    pub(super) fn batches(&mut self) -> Vec<(BatchHeader, Bytes)> {
        let (mut batches, end) = (Vec::new(), Offset(self.end()));
        let mut offset = self.log.log().log_start_offset();
        while offset < end {
            let bytes = Bytes::from(self.log.read(offset, 1, end).unwrap().read_to_vec().unwrap());
            let batch = BatchIter::new(&bytes).next().expect("a batch below the log end").unwrap();
            assert!(batch.header.next_offset() > offset);
            offset = batch.header.next_offset();
            batches.push((batch.header, bytes.slice_ref(batch.bytes)));
        }
        batches
    }

    /// The records that a `read_committed` consumer gets, by the algorithm of Kafka's consumer.
    pub(super) fn committed(&mut self) -> Vec<Seen> {
        let (from, upto) = (self.log.log().log_start_offset(), Offset(self.end()));
        let mut aborted = self.log.aborted_index(from, upto).unwrap().collect(from, upto).unwrap();
        let (mut seen, mut aborting) = (Vec::new(), Vec::new());
        for (header, bytes) in self.batches() {
            let batch = BatchIter::new(&bytes).next().unwrap().unwrap();
            let begun = aborted.extract_if(.., |it| it.first_offset <= header.last_offset());
            aborting.extend(begun.map(|it| it.producer_id));
            if Marker::parse(&batch).is_some_and(|marker| !marker.commit) {
                aborting.retain(|id| *id != header.producer_id);
            }
            if header.is_control()
                || header.is_transactional() && aborting.contains(&header.producer_id)
            {
                continue;
            }
            for record in RecordIter::of_batch(&bytes, &batch, usize::MAX).unwrap() {
                let record = record.unwrap();
                let string = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
                let value = record.value.map(|value| format!("={}", string(value)));
                seen.push(Seen {
                    offset: header.base_offset.0 + i64::from(record.offset_delta),
                    timestamp: header.base_timestamp + record.timestamp_delta,
                    text: record.key.map(string).unwrap_or_default() + &value.unwrap_or_default(),
                });
            }
        }
        seen
    }

    /// The committed records but the fillers, each as `offset:text`.
    pub(super) fn text(&mut self) -> String {
        let records = self.committed().into_iter().filter(|it| !it.text.starts_with("filler"));
        records.map(|it| format!("{}:{}", it.offset, it.text)).collect::<Vec<_>>().join(" ")
    }

    /// The batches below `end`, each as its base offset and its record count, with `m` for a marker
    /// and `h` for a delete horizon.
    pub(super) fn layout(&mut self, end: i64) -> String {
        let headers = self.batches().into_iter().map(|(header, _)| header);
        let describe = |header: BatchHeader| {
            let marker = if header.is_control() { "m" } else { "" };
            let horizon = if header.delete_horizon_ms().is_some() { "h" } else { "" };
            format!("{}:{}{marker}{horizon}", header.base_offset, header.records_count)
        };
        headers.filter(|it| it.base_offset.0 < end).map(describe).collect::<Vec<_>>().join(" ")
    }
}
