//! Deliberately planted bugs, used to check that the simulation detects them.
//!
//! A planted bug is only active in a build with debug assertions, on a thread that enabled it. In
//! all other builds the code for these bugs is compiled out.

/// A bug that tests can switch on deliberately, to check that the simulation detects it. Each is of
/// a kind that has caused data loss in other systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A read that finds corruption truncates the log there.
    ReadTruncatesLog,
    /// Recovery quarantines everything after a missing segment.
    GapEndsLog,
    /// Recovery truncates one batch too many.
    RecoveryTruncatesTooMuch,
    /// A record is acknowledged before the fsync that its topic requires.
    AckBeforeFsync,
    /// An index lookup returns the entry after the correct one.
    IndexOffByOne,
    /// Producer state is lost on startup.
    ProducerStateLost,
    /// An fsync is taken to cover data written after it started.
    StaleSync,
    /// Cancelled timers still fire.
    CancelledTimer,
    /// An offset commit for several partitions stores only the first.
    PartialOffsetCommit,
    /// DeleteRecords also removes later records in the same segment.
    DeleteTooMuch,
    /// Size-based retention deletes one segment too many.
    RetainTooLittle,
    /// With acks=all, a record is acknowledged before the followers have it.
    AckBeforeCommit,
    /// A follower does not update its producer state.
    FollowerSkipsProducerState,
    /// An out-of-sync replica is elected leader.
    OutOfSyncLeader,
    /// A leader does not learn that a new leader was elected.
    TwoLeaders,
    /// A broker rejoins after a power loss as if it had lost no data.
    PowerLossIgnored,
    /// A new leader reports its latest offset before its high watermark has caught up.
    StaleLatestOffset,
    /// A fenced coordinator keeps serving requests.
    ZombieCoordinator,
    /// A proposal without a response counts as not committed, and is decided again.
    UnansweredProposalRepeated,
    /// A follower truncates its log to its own high watermark.
    TruncateToHighWatermark,
    /// A follower keeps records from a former leader that the new leader does not have.
    KeepsDivergentRecords,
    /// A broker with replaced disks leads as if it still had its records.
    EmptyDiskLeader,
    /// The ELR is kept when `min.insync.replicas` changes.
    StaleElr,
    /// A new target for a reassignment drops the replicas that the previous target was adding.
    ReplacedReassignmentDropsReplicas,
    /// A replica whose partition directory was recreated empty keeps its place in the ISR.
    RecreatedLogLeads,
    /// When the last complete replica loses its data, the first live replica is elected.
    LaggardLeads,
    /// A replica is trusted after a crash because the boot id is unchanged.
    BootIdTrusted,
    /// Recovery after a power loss keeps the batches that follow a lost page.
    HoleStaysInLog,
    /// A leader that is elected after a power loss ignores what the others have kept.
    LogsNotMerged,
    /// A log that lacks segments counts as complete, and starts at the first file found.
    MissingSegmentIgnored,
    /// An election takes a log that has lost power for an old backup.
    PowerLossTakenForRestore,
    /// Each election that compares the transaction logs retires the producer ids.
    KillRetiresProducerIds,
    /// An election waits for a dead replica that cannot have more than the others.
    WaitsForStaleReplica,
    /// A transaction coordinator sends markers before its decision is committed.
    MarkerBeforeCommit,
    /// A marker is acknowledged when it is appended, before the high watermark has passed it.
    MarkerCountedAtAppend,
    /// A commit marker of transaction version 1 is acknowledged before it is fsynced.
    CommitMarkerNotSynced,
    /// AddPartitionsToTxn of transaction version 1 is acknowledged before it is fsynced.
    AddedPartitionsNotSynced,
    /// The cleaner puts the records of aborted transactions into its key map.
    AbortedRecordWinsKeyMap,
    /// The cleaner removes a tombstone before its delete horizon.
    TombstoneDroppedEarly,
    /// A new bridge does not know which request from ZooKeeper its predecessor has executed.
    BridgeRepeatsCommand,
    /// A follower resumes below tombstones and markers that its leader has removed.
    ResumesBelowExpired,
    /// A consumer group assigns a partition that its previous owner has not revoked yet.
    AssignedBeforeRevoked,
    /// A share partition confirms an acknowledgement without storing it.
    ShareAckNotStored,
    /// A share partition delivers a delayed record at once.
    DelayIgnored,
    /// A mirror is promoted while a producer of its source only pauses.
    EarlyPromotion,
    /// A dead letter counts as written although the write failed.
    DeadLetterNotWritten,
    /// The collector deletes a pack that a log still uses.
    LivePackCollected,
    /// A segment of a tiered log may leave the disks before it is uploaded.
    SegmentDeletedBeforeUpload,
    /// Writes go on while the brokers cut their logs for a restore point.
    PointWithoutPause,
    /// An epoch in which nothing was written makes a follower forget where earlier epochs began.
    UnusedEpochKept,
    /// A follower appends a late response from a log that was truncated in the meantime.
    LateResponseAppended,
    /// A new log takes the checkpointed start offset of a deleted topic with the same name.
    LogStartInherited,
    /// The high watermark does not wait for a follower that has caught up outside the ISR.
    CaughtUpFollowerIgnored,
    /// Recovery rebuilds an expired producer from batches that compaction has left.
    ExpiredProducerRevived,
    /// A move between log directories goes on after its topic was deleted.
    MoveOutlivesTopic,
    /// A broker applies metadata to its logs before it has caught up with the quorum.
    OldMetadataApplied,
    /// Retention takes a segment's largest timestamp from a time index without checking it.
    TimeIndexTrusted,
    /// Recovery applies a batch header to the producer state before it checks the batch.
    UnverifiedHeaderReplayed,
    /// A consumer whose polls always find records never takes part in a rebalance.
    BusyMemberNeverRejoins,
    /// An asynchronous commit takes the positions when it is sent, not when it is called.
    AsyncCommitRunsAhead,
    /// A consumer that was evicted from its group commits without a generation.
    EvictedMemberCommits,
    /// A coordinator reloads its partition, and forgets the sessions, when a write times out.
    SlowWriteReloadsCoordinator,
    /// A broker that has fenced itself keeps its session by polling the quorum leader.
    SelfFencedObserverPolls,
    /// A process that has not registered yet renews the session of its predecessor.
    SuccessorRenewsSession,
    /// Elections parse a setting with a parser of their own, and take a failure for "not set".
    SettingParsedTwice,
    /// No fetch gets records while a shared quota is in debt, and all pauses end with that debt.
    QuotaGoesToFastest,
    /// The row of DescribeGroups in the handler table lacks the right that is checked on topics.
    RowLacksRight,
    /// A log that was cut between two batches after a crash counts as complete.
    CutLogTrusted,
    /// The recovery point of a deleted log is taken for that of a later topic with the same name.
    RecoveryPointInherited,
    /// A batch that no replica has intact is acknowledged once the followers have skipped it.
    AbandonedBatchAcknowledged,
    /// A leader whose replay has skipped a damaged batch writes its retry again.
    DamagedBatchWrittenTwice,
    /// After a failed truncation, a follower forgets that it has compacted its log.
    CompactionForgotten,
    /// The high watermark passes records that the leader has not flushed.
    CommitBeforeFlush,
    /// A truncation leaves the journal's entries valid, so that a replay undoes it.
    ReplayAfterTruncation,
    /// Half of the journal is overwritten before its segments are synced.
    JournalReusedEarly,
    /// A reassignment drops a former leader before its successor has synced.
    DroppedBeforeSuccessorSynced,
    /// Retention does not wait for the unfinished jobs of a queue.
    WaitingJobExpires,
    /// Retention does not wait for dead letters that nobody has redriven.
    DeadLetterExpires,
    /// The offset of an idle group expires although the log still has its records.
    OffsetExpiresWithinLog,
    /// A cold read during appends returns one step, however much was asked for.
    ColdReadCutShort,
    /// A move between log directories is completed only when little is left to sync.
    MoveWaitsForIdleLog,
    /// How far compaction has read is recorded only when its pass has ended.
    CompactionRecordedLate,
    /// A trim is acknowledged before the eligible leader replicas have it.
    TrimIgnoresEligibleReplica,
    /// A replica whose log could not be created counts as online.
    LeaderWithoutLog,
    /// A process that only asks whether its id is taken makes the voter count as restored.
    InquiryCountsAsRestore,
    /// A new controller gives a node id to the first process that polls it.
    DuplicateReplacesBroker,
    /// A broker sends commands only to the address in its own list of voters.
    CommandsUseListedAddress,
    /// The quorum's requests wait for memory behind those of clients.
    QuorumSharesClientBudget,
    /// A refused connection fences a broker also at an address that it no longer has.
    OldAddressFencesBroker,
}

impl Bug {
    /// All bugs.
    pub const ALL: [Self; 89] = [
        Self::ReadTruncatesLog,
        Self::GapEndsLog,
        Self::RecoveryTruncatesTooMuch,
        Self::AckBeforeFsync,
        Self::IndexOffByOne,
        Self::ProducerStateLost,
        Self::StaleSync,
        Self::CancelledTimer,
        Self::PartialOffsetCommit,
        Self::DeleteTooMuch,
        Self::RetainTooLittle,
        Self::AckBeforeCommit,
        Self::FollowerSkipsProducerState,
        Self::OutOfSyncLeader,
        Self::TwoLeaders,
        Self::PowerLossIgnored,
        Self::StaleLatestOffset,
        Self::ZombieCoordinator,
        Self::UnansweredProposalRepeated,
        Self::TruncateToHighWatermark,
        Self::KeepsDivergentRecords,
        Self::EmptyDiskLeader,
        Self::StaleElr,
        Self::ReplacedReassignmentDropsReplicas,
        Self::RecreatedLogLeads,
        Self::LaggardLeads,
        Self::BootIdTrusted,
        Self::HoleStaysInLog,
        Self::LogsNotMerged,
        Self::MissingSegmentIgnored,
        Self::PowerLossTakenForRestore,
        Self::KillRetiresProducerIds,
        Self::WaitsForStaleReplica,
        Self::MarkerBeforeCommit,
        Self::MarkerCountedAtAppend,
        Self::CommitMarkerNotSynced,
        Self::AddedPartitionsNotSynced,
        Self::AbortedRecordWinsKeyMap,
        Self::TombstoneDroppedEarly,
        Self::BridgeRepeatsCommand,
        Self::ResumesBelowExpired,
        Self::AssignedBeforeRevoked,
        Self::ShareAckNotStored,
        Self::DelayIgnored,
        Self::EarlyPromotion,
        Self::DeadLetterNotWritten,
        Self::LivePackCollected,
        Self::SegmentDeletedBeforeUpload,
        Self::PointWithoutPause,
        Self::UnusedEpochKept,
        Self::LateResponseAppended,
        Self::LogStartInherited,
        Self::CaughtUpFollowerIgnored,
        Self::ExpiredProducerRevived,
        Self::MoveOutlivesTopic,
        Self::OldMetadataApplied,
        Self::TimeIndexTrusted,
        Self::UnverifiedHeaderReplayed,
        Self::BusyMemberNeverRejoins,
        Self::AsyncCommitRunsAhead,
        Self::EvictedMemberCommits,
        Self::SlowWriteReloadsCoordinator,
        Self::SelfFencedObserverPolls,
        Self::SuccessorRenewsSession,
        Self::SettingParsedTwice,
        Self::QuotaGoesToFastest,
        Self::RowLacksRight,
        Self::CutLogTrusted,
        Self::RecoveryPointInherited,
        Self::AbandonedBatchAcknowledged,
        Self::DamagedBatchWrittenTwice,
        Self::CompactionForgotten,
        Self::CommitBeforeFlush,
        Self::ReplayAfterTruncation,
        Self::JournalReusedEarly,
        Self::DroppedBeforeSuccessorSynced,
        Self::WaitingJobExpires,
        Self::DeadLetterExpires,
        Self::OffsetExpiresWithinLog,
        Self::ColdReadCutShort,
        Self::MoveWaitsForIdleLog,
        Self::CompactionRecordedLate,
        Self::TrimIgnoresEligibleReplica,
        Self::LeaderWithoutLog,
        Self::InquiryCountsAsRestore,
        Self::DuplicateReplacesBroker,
        Self::CommandsUseListedAddress,
        Self::QuorumSharesClientBudget,
        Self::OldAddressFencesBroker,
    ];

    /// Whether this bug is enabled on the current thread.
    #[cfg(debug_assertions)]
    #[must_use]
    pub fn is_planted(self) -> bool {
        planting::PLANTED.get() == Some(self)
    }

    /// Whether this bug is enabled on the current thread: always false in this build.
    #[cfg(not(debug_assertions))]
    #[must_use]
    #[inline(always)]
    pub const fn is_planted(self) -> bool {
        false
    }
}

#[cfg(debug_assertions)]
mod planting {
    use std::cell::Cell;

    use super::Bug;

    thread_local! {
        pub(super) static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Enables a bug on the current thread; `None` disables it.
    pub fn plant(bug: Option<Bug>) {
        PLANTED.set(bug);
    }
}

#[cfg(debug_assertions)]
pub use planting::plant;
