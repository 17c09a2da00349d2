//! Tests that a merge restores every batch that survived a power loss, and no aborted record.

#[path = "in_doubt_tests.rs"]
mod in_doubt;
#[path = "merge_space_tests.rs"]
mod space;

use std::io::IoSlice;
use std::path::Path;

use bytes::Bytes;
use ottla_wire::base::{ProducerEpoch, ProducerId, TopicPartition};
use ottla_wire::record::verify_crc;
use proptest::prelude::*;

use self::Content::{Abort, Commit, Data, Lost};
use super::super::tests::{batch, open_with, try_open};
use super::*;
use crate::partition::SequenceError;
use crate::storage::crash::{CrashDisk, Fault, Survival};
use crate::storage::{
    AppendContext, AppendError, AppendOrigin, LogConfig, LogState, OpenMode, Owner,
};

const DIR: &str = "/logs/t-0";
const NOW: Tick = Tick { monotonic_ms: 1000, wall_ms: 1000 };

/// What an offset of a log holds.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Content {
    /// A record of this leader epoch.
    Data(i32),
    Commit,
    Abort,
    /// An empty batch in place of a record.
    Lost,
}

fn after_power_loss() -> LogState {
    LogState { lost_power: true, has_abort_journal: true, ..LogState::default() }
}

fn plain() -> Bytes {
    batch(-1, -1, -1, 1)
}

fn transactional(epoch: i16, sequence: i32) -> Bytes {
    of_producer(7, epoch, sequence)
}

fn of_producer(id: i64, epoch: i16, sequence: i32) -> Bytes {
    let builder = BatchBuilder::new().producer(ProducerId(id), ProducerEpoch(epoch), sequence);
    let mut builder = builder.transactional();
    builder.push(1000, None, Some(b"value"), &[]);
    builder.into_bytes(Compression::None)
}

fn marker(epoch: i16, commit: bool) -> Bytes {
    let (producer_id, producer_epoch) = (ProducerId(7), ProducerEpoch(epoch));
    Marker { producer_id, producer_epoch, coordinator_epoch: 3, commit }.to_batch(1000)
}

fn merge_of(lineage: Lineage) -> PendingMerge {
    PendingMerge {
        partition: TopicPartition::new("t", 0),
        topic_id: uuid::Uuid::nil(),
        leader_epoch: LeaderEpoch(5),
        lineage,
        sources: Vec::new(),
        is_unclean: false,
        may_lack_committed: true,
        may_lack_aborts: false,
    }
}

struct Replica {
    disk: CrashDisk,
    dir: LogDir,
    log: PartitionLog,
}

impl Replica {
    fn on(disk: CrashDisk, state: LogState) -> Self {
        let owner = Owner { node_id: 1, cluster_id: "AAAAAAAAAAAAAAAAAAAAAA".to_owned() };
        let id = uuid::Uuid::from_u128(7);
        let dir = LogDir::open(Arc::new(disk.clone()), Path::new("/logs"), &owner, id, NOW);
        let log = open_with(&disk, state, Arc::new(LogConfig::default()));
        Self { disk, dir: dir.unwrap(), log }
    }

    /// A replica that has written each list of batches in the next leader epoch.
    fn with(epochs: &[&[Bytes]]) -> Self {
        let mut this = Self::on(CrashDisk::new(), LogState::default());
        for (batches, epoch) in epochs.iter().zip(0..) {
            let context = AppendContext::new(LeaderEpoch(epoch), AppendOrigin::Coordinator);
            for batch in *batches {
                this.log.append_as_leader(NOW, batch.clone(), context).unwrap();
            }
        }
        this
    }

    /// Destroys the batches at `offsets`, and recovers as after a power loss.
    fn lose(self, offsets: &[i64], state: LogState) -> Self {
        let path = Path::new(DIR).join("00000000000000000000.log");
        let content = self.disk.read_small(&path, usize::MAX).unwrap().unwrap();
        let file = self.disk.open(&path, OpenMode::Write).unwrap();
        for it in BatchIter::new(&content).flatten() {
            if offsets.contains(&it.header.base_offset.0) {
                let zeros = vec![0; it.bytes.len()];
                file.write_at(&[IoSlice::new(&zeros)], it.position as u64).unwrap();
            }
        }
        Self::on(self.disk.restart(Survival::Written), state)
    }

    fn lineage(&self) -> Lineage {
        Lineage::of([&self.log.extent(Offset::ZERO)])
    }

    fn try_merge(&mut self, lineage: &Lineage) -> Result<(), StorageError> {
        self.run(&merge_of(lineage.clone()))
    }

    fn run(&mut self, merge: &PendingMerge) -> Result<(), StorageError> {
        self.run_with(merge, |_| false)
    }

    /// Merges like a broker whose coordinators answer with `is_committed`.
    fn run_with(
        &mut self,
        merge: &PendingMerge,
        is_committed: impl Fn(&TransactionInDoubt) -> bool,
    ) -> Result<(), StorageError> {
        let doubts = self.log.merge_in_doubt(&self.dir, merge)?.into_iter();
        let committed = doubts.filter(|it| it.is_committed.unwrap_or_else(|| is_committed(it)));
        let committed = committed.map(|it| it.last_offset).collect();
        self.log.merge_pending(&self.dir, NOW, merge, &committed, TruncationReason::Diverged.into())
    }

    fn merged(mut self) -> Self {
        self.try_merge(&self.lineage()).unwrap();
        self
    }

    fn copy_from(&mut self, source: &Self, lineage: &Lineage) {
        let (own, theirs) = (self.log.pending().cloned(), source.log.pending().unwrap());
        for mut gap in own.unwrap_or_default().gaps(lineage, self.log.extent(Offset::ZERO).end) {
            while let Some(slice) = theirs.find(&source.disk, gap).unwrap() {
                let records = slice.read_to_vec().unwrap();
                gap.start = BatchIter::new(&records).flatten().last().unwrap().header.next_offset();
                self.log.add_pending(&records, theirs.may_lack_aborts()).unwrap();
            }
        }
    }

    /// What each offset from the log start on holds.
    fn content(&mut self) -> Vec<Content> {
        let (mut content, end) = (Vec::new(), self.log.log().log_end_offset());
        let mut next = self.log.log().log_start_offset();
        while next < end {
            let bytes = self.log.read(next, 1, end).unwrap().read_to_vec().unwrap();
            let stored = BatchIter::new(&bytes).next().unwrap().unwrap();
            verify_crc(stored.bytes).unwrap();
            assert!(stored.header.base_offset <= next, "a gap at {next}");
            let found = match Marker::parse(&stored) {
                Some(Marker { commit: true, .. }) => Commit,
                Some(_) => Abort,
                None if stored.header.records_count == 0 => Lost,
                None => Data(stored.header.partition_leader_epoch.0),
            };
            content.extend((next.0..stored.header.next_offset().0).map(|_| found));
            next = stored.header.next_offset();
        }
        content
    }

    fn aborted(&mut self) -> Vec<(i64, i64)> {
        let (start, end) = (Offset::ZERO, self.log.log().log_end_offset());
        let aborted = self.log.aborted_index(start, end).unwrap().collect(start, end).unwrap();
        aborted.iter().map(|it| (it.first_offset.0, it.last_offset.0)).collect()
    }

    fn quarantined(&self) -> Vec<String> {
        let names = self.disk.list(Path::new(DIR)).unwrap().into_iter().map(|it| it.name);
        names.filter_map(|name| Some(name.split_once(".log.")?.1.to_owned())).collect()
    }
}

fn plain_log(lost: &[i64]) -> Replica {
    Replica::with(&[&vec![plain(); 4], &vec![plain(); 4]]).lose(lost, after_power_loss())
}

#[test]
fn the_batches_behind_lost_pages_return_at_their_offsets() {
    let mut replica = plain_log(&[1, 3, 4, 6]);
    assert_eq!((replica.content(), replica.quarantined().len()), (vec![Data(0)], 1));
    let mut replica = replica.merged();
    assert_eq!(
        (replica.content(), replica.quarantined()),
        (vec![Data(0), Lost, Data(0), Lost, Lost, Data(1), Lost, Data(1)], vec![])
    );
}

#[test]
fn other_replicas_fill_the_gaps_also_where_the_epoch_changes() {
    let (mut replica, source) = (plain_log(&[3, 4, 6, 7]), plain_log(&[0, 4, 5]));
    let lineage = Lineage::of(&[&source, &replica].map(|it| it.log.extent(Offset::ZERO)));
    replica.copy_from(&source, &lineage);
    replica.try_merge(&lineage).unwrap();
    assert_eq!(
        replica.content(),
        [Data(0), Data(0), Data(0), Data(0), Lost, Data(1), Data(1), Data(1)]
    );
}

#[test]
fn an_unclean_merge_begins_a_new_epoch_at_the_first_gap() {
    let mut replica = plain_log(&[2]);
    replica.run(&PendingMerge { is_unclean: true, ..merge_of(replica.lineage()) }).unwrap();
    assert_eq!(
        replica.content(),
        [Data(0), Data(0), Lost, Data(5), Data(5), Data(5), Data(5), Data(5)]
    );
    assert_eq!(replica.log.truncation_offset(LeaderEpoch(1), Offset(8)).unwrap(), Offset(2));
}

#[test]
fn a_merge_ends_at_a_gap_that_cannot_have_been_committed() {
    let (mut replica, source) = (plain_log(&[1, 4]), plain_log(&[0, 4]));
    let lineage = replica.lineage();
    replica.copy_from(&source, &lineage);
    replica.run(&PendingMerge { may_lack_committed: false, ..merge_of(lineage) }).unwrap();
    assert_eq!(replica.content(), [Data(0), Data(0), Data(0), Data(0)]);
}

#[test]
fn a_merge_relies_on_fsyncs_only_if_they_were_configured_before_the_power_loss() {
    let configure = |replica: &mut Replica, flush_messages| {
        replica.log.log.set_config(Arc::new(LogConfig { flush_messages, ..LogConfig::default() }));
    };
    for (settings, merged) in [
        ([1, 1, 1], vec![Data(0)]),
        ([9, 9, 9], vec![Data(0), Lost, Data(0)]),
        ([1, 9, 9], vec![Data(0), Lost, Data(0)]),
    ] {
        let mut replica = Replica::with(&[]);
        for flush_messages in settings {
            configure(&mut replica, flush_messages);
            let context = AppendContext::new(LeaderEpoch(0), AppendOrigin::Client);
            replica.log.append_as_leader(NOW, plain(), context).unwrap();
        }
        let mut replica = replica.lose(&[1], after_power_loss());
        configure(&mut replica, 1);
        assert_eq!(replica.merged().content(), merged);
    }
}

#[test]
fn offsets_that_the_log_had_reached_are_not_reused() {
    let state = LogState { end: Offset(5), ..after_power_loss() };
    let replica = Replica::with(&[&vec![plain(); 5]]).lose(&[1, 3, 4], state);
    assert_eq!(replica.merged().content(), [Data(0), Lost, Data(0), Lost, Lost]);
}

#[test]
fn a_lost_tail_is_filled_up_to_the_log_end_offset() {
    let state = LogState { end: Offset(5), ..after_power_loss() };
    let mut replica = Replica::with(&[&vec![plain(); 5]]).lose(&[3, 4], state);
    replica.log.begin_epoch(LeaderEpoch(1), false);
    replica.log.fill_lost_tail(&replica.dir, NOW, LeaderEpoch(1)).unwrap();
    assert_eq!(
        (replica.content(), replica.log.last_epoch()),
        (vec![Data(0), Data(0), Data(0), Lost, Lost], Some(LeaderEpoch(0)))
    );
}

#[test]
fn deleted_records_stay_deleted_if_the_lost_page_precedes_the_log_start() {
    let state = LogState { log_start: Offset(4), ..after_power_loss() };
    let batches = [plain(), plain(), plain(), batch(-1, -1, -1, 3), plain()];
    let mut replica = Replica::with(&[&batches]).lose(&[1], state).merged();
    assert_eq!(
        (replica.log.log().log_start_offset().0, replica.content()),
        (4, vec![Data(0), Data(0), Data(0)])
    );
}

#[test]
fn a_lost_abort_marker_is_restored_from_the_journal() {
    let batches = [transactional(0, 0), marker(0, false), transactional(0, 1), marker(0, true)];
    let leader = Replica::with(&[&batches]);
    let mut follower = Replica::with(&[]);
    let segment = leader.disk.read_small(&Path::new(DIR).join("00000000000000000000.log"), 1 << 20);
    follower.log.append_as_follower(NOW, &segment.unwrap().unwrap()).unwrap();
    for replica in [leader, follower] {
        let mut replica = replica.lose(&[1], after_power_loss()).merged();
        assert_eq!(
            (replica.content(), replica.aborted()),
            (vec![Data(0), Abort, Data(0), Commit], vec![(0, 1)])
        );
    }
}

#[test]
fn what_recovery_rebuilds_below_a_lost_tail_survives_the_next_power_loss() {
    let epochs = Path::new(DIR).join("leader-epoch-checkpoint");
    let stale = Replica::with(&[&[plain()]]).disk.read_small(&epochs, 1 << 10).unwrap().unwrap();
    let replica = Replica::with(&[&[plain()], &[transactional(0, 0), marker(0, false), plain()]]);
    let file = replica.disk.open(&epochs, OpenMode::Truncate).unwrap();
    file.write_at(&[IoSlice::new(&stale)], 0).unwrap();
    let index = Path::new(DIR).join("00000000000000000000.txnindex");
    replica.disk.open(&index, OpenMode::Truncate).unwrap();
    let state = LogState { end: Offset(4), ..after_power_loss() };
    let replica = replica.lose(&[3], state);

    let state = LogState { recovery_point: replica.log.log().recovery_point(), ..state };
    let mut replica = Replica::on(replica.disk.restart(Survival::Synced), state);
    assert_eq!((replica.log.last_epoch(), replica.aborted()), (Some(LeaderEpoch(1)), vec![(1, 2)]));
}

#[test]
fn a_truncated_or_unwritten_abort_marker_does_not_return() {
    let batches = [transactional(0, 0), marker(0, false)];
    let mut truncated = Replica::with(&[&batches]);
    truncated.log.truncate_to(NOW, Offset(1)).unwrap();
    let crashed = Replica::with(&[&batches]).lose(&[1], LogState::default());
    let context = AppendContext::new(LeaderEpoch(0), AppendOrigin::Coordinator);
    let failed = (0..).map_while(|call| {
        let mut replica = Replica::with(&[&[transactional(0, 0)]]);
        replica.disk.fault_at(replica.disk.calls() + call, Fault::NoSpace);
        replica.log.append_as_leader(NOW, marker(0, false), context).err().map(|_| replica)
    });
    let failed = failed.filter(|it| !it.log.log().health().is_offline());
    for replica in [truncated, crashed].into_iter().chain(failed) {
        assert_eq!(replica.lose(&[], after_power_loss()).merged().content(), [Data(0)]);
    }
}

#[test]
fn a_lost_commit_marker_is_written_again_if_a_later_epoch_shows_it() {
    let batches = [
        transactional(0, 0),
        plain(),
        marker(1, true),
        transactional(1, 0),
        plain(),
        transactional(1, 1),
        marker(2, false),
    ];
    let mut replica = Replica::with(&[&batches]).lose(&[1, 2, 4], after_power_loss()).merged();
    assert_eq!(
        (replica.content(), replica.aborted()),
        (vec![Data(0), Commit, Lost, Data(0), Lost, Data(0), Abort], vec![(3, 6)])
    );
}

#[test]
fn an_uncommitted_batch_that_a_later_leader_wrote_again_is_dropped() {
    let [first, second, other] = [batch(1, 0, 0, 1), batch(1, 0, 1, 1), batch(2, 0, 0, 1)];
    let mut stale = Replica::with(&[&[first.clone(), second.clone()]]);
    let recent = Replica::with(&[&[first], &[other, second]]).lose(&[0, 1], after_power_loss());
    let lineage = Lineage::of(&[&recent, &stale].map(|it| it.log.extent(Offset::ZERO)));
    stale.copy_from(&recent, &lineage);
    stale.try_merge(&lineage).unwrap();
    assert_eq!(stale.content(), [Data(0), Lost, Data(1)]);
}

#[test]
fn the_retry_of_a_lost_batch_is_written_once_and_the_producer_continues() {
    let batches = [0, 1, 2, 3].map(|sequence| batch(1, 0, sequence, 1));
    let mut replica = Replica::with(&[&batches]).lose(&[1, 2], after_power_loss()).merged();
    let mut send = |sequence, records| {
        let context = AppendContext::new(LeaderEpoch(1), AppendOrigin::Client);
        match replica.log.append_as_leader(NOW, batch(1, 0, sequence, records), context) {
            Ok(info) => Some(info.first_offset.0),
            Err(AppendError::Sequence(SequenceError::OutOfOrder { .. })) => None,
            Err(error) => panic!("{error}"),
        }
    };
    let sent = [(2, 2), (2, 1), (2, 1), (3, 1), (5, 1), (4, 1)].map(|it| send(it.0, it.1));
    assert_eq!(sent, [None, Some(4), Some(4), Some(3), None, Some(5)]);
}

#[test]
fn a_follower_keeps_its_pending_batches_until_it_has_fetched_them_again() {
    let mut leader = Replica::with(&[&vec![plain(); 4], &vec![plain(); 4]]);
    let mut follower = plain_log(&[1]);
    for (end, kept) in [(5, &["aside.pending"][..]), (8, &[])] {
        let from = follower.log.log().log_end_offset();
        let records = leader.log.read(from, u32::MAX, Offset(end)).unwrap().read_to_vec().unwrap();
        follower.log.append_as_follower(NOW, &records).unwrap();
        follower.log.settle_pending(false).unwrap();
        assert_eq!(follower.quarantined(), kept);
    }
    let mut restarted = Replica::on(follower.disk.restart(Survival::Synced), after_power_loss());
    assert_eq!(
        restarted.content(),
        [Data(0), Data(0), Data(0), Data(0), Data(1), Data(1), Data(1), Data(1)]
    );
}

#[test]
fn pending_batches_that_a_leader_has_overruled_are_given_up() {
    let mut follower =
        Replica::with(&[&vec![plain(); 2], &vec![plain(); 4]]).lose(&[1], after_power_loss());
    let mut leader = Replica::with(&[&vec![plain(); 4]]);
    let records = leader.log.read(Offset(1), u32::MAX, Offset(4)).unwrap().read_to_vec().unwrap();
    follower.log.append_as_follower(NOW, &records).unwrap();
    follower.log.settle_pending(false).unwrap();
    assert_eq!(follower.quarantined(), ["aside"]);
    assert_eq!(follower.merged().content(), [Data(0), Data(0), Data(0), Data(0)]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn power_may_be_lost_at_any_call_of_a_recovery_and_a_merge(
        lost in prop::collection::vec(0..8_i64, 1..4),
        seed: u64,
    ) {
        let damaged = || {
            let batches = [transactional(0, 0), plain(), marker(0, false), transactional(0, 1)];
            let replica = Replica::with(&[&batches, &[plain(), marker(0, true), plain(), plain()]]);
            replica.disk.write_back();
            replica.lose(&lost, after_power_loss())
        };
        let mut expected = damaged().merged();
        for call in 0.. {
            let mut replica = damaged();
            replica.disk.fault_at(replica.disk.calls() + call, Fault::PowerLoss);
            let is_done = replica.try_merge(&replica.lineage()).is_ok();
            let disk = replica.disk.restart(Survival::Random(seed.wrapping_add(call)));
            disk.fault_at(disk.calls() + call, Fault::PowerLoss);
            drop(try_open(Arc::new(disk.clone()), after_power_loss()));
            let disk = disk.restart(Survival::Random(seed ^ call));
            let mut found = Replica::on(disk, after_power_loss()).merged();
            prop_assert_eq!(found.content(), expected.content(), "call {}", call);
            prop_assert_eq!(found.aborted(), expected.aborted());
            if is_done {
                break;
            }
        }
    }
}
