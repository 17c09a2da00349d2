//! Decides what a start may trust. Nothing here reads or writes a file.
//!
//! [`Trust::of`] judges a log directory before its logs are recovered. [`Trust::replica_condition`]
//! adds what only that recovery and the cluster's metadata can show. The table is in
//! `docs/internals/recovery.md`.

use ottla_metadata::LogCondition;
use ottla_wire::base::Bug;

use super::boot::BootRecord;
use super::generation::Age;
use super::incarnation::{Incarnation, RunState};

/// What the files of a log directory show about its last use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Evidence {
    pub(super) boot: BootRecord,
    /// `ottla.incarnation`, which only the nodes of a cluster write.
    pub(super) incarnation: Option<Incarnation>,
    /// What `ottla.generation` shows about a directory without the metadata log.
    pub(super) age: Age,
    pub(super) last_writer: LastWriter,
    pub(super) has_clean_marker: bool,
    pub(super) has_logs: bool,
    pub(super) has_metadata_log: bool,
    /// Whether `ottla.aborts` exists.
    pub(super) has_journal_marker: bool,
    /// Whether `ottla.legacy-loss` exists.
    pub(super) has_legacy_loss_marker: bool,
}

/// The program that last registered with the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastWriter {
    /// There is no record of one, as outside a cluster.
    Unknown,
    /// Kafka in ZooKeeper mode, whose directory is being taken over.
    Kafka,
    /// A release that keeps no manifests, abort journals or copy of the log start offsets.
    EarlierRelease,
    /// A release that keeps them.
    CurrentRelease,
}

/// How the files relate to those that the last registered process left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Continuity {
    /// Nothing shows that they are other files, or that their page cache was lost.
    Undisturbed,
    /// A reboot or a disk failure may have taken unsynced writes, or an earlier start has found a
    /// remount.
    Interrupted,
    /// Their volume was detached, or restored from a snapshot. They are no older than the metadata
    /// log, which therefore shows their age.
    Remounted,
    /// The same for a volume with neither the metadata log nor a generation, so they may be from
    /// any moment of that process's run.
    MaybeCopied,
    /// They were copied file by file, or rolled back to an earlier generation.
    Copied,
}

/// Why any page that was not fsynced may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PageLoss {
    /// A reboot, a disk failure, a remount or a copy.
    PowerLoss,
    /// Kafka has crashed. It stores no boot id, so that may have been a power loss.
    KafkaCrash,
}

/// What a start may assume about a log directory.
#[derive(Clone, Copy, Debug)]
pub struct Trust {
    /// The condition of its logs, as far as the directory shows.
    pub condition: LogCondition,
    /// Whether the logs were closed, so that they need no recovery.
    pub was_clean: bool,
    /// The registered process that last used the directory.
    pub incarnation: Option<Incarnation>,
    pub(super) last_writer: LastWriter,
    pub(super) continuity: Continuity,
    /// Whether the files were disturbed before that process had closed them.
    pub(super) is_disturbed: bool,
    pub(super) page_loss: Option<PageLoss>,
    /// Whether the manifests are up to date.
    pub(super) has_manifests: bool,
    /// Whether every unsynced abort marker is in a journal.
    pub(super) has_abort_journals: bool,
    /// Whether pages may ever have been lost without such a journal.
    pub(super) has_legacy_loss: bool,
}

/// What recovery and the cluster's metadata show about one log.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaEvidence {
    /// What the cluster knows about the log.
    pub history: ReplicaHistory,
    /// Whether it is torn or damaged, or ends below one of its checkpoints.
    pub lacks_records: bool,
}

/// What the cluster knows about a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaHistory {
    /// It is a replica of this cluster.
    Own {
        /// Whether its directory missed the end of the broker's last registered run.
        is_outdated: bool,
        /// Whether the node has started without metadata, and has not registered since.
        is_fresh_start: bool,
    },
    /// It is being taken over from Kafka.
    Kafka {
        /// Whether Kafka's ISR had no other member, which could have more records of `acks=1`.
        was_alone_in_isr: bool,
    },
}

impl Evidence {
    pub(super) fn has_unclosed_logs(self) -> bool {
        self.has_logs && !self.has_clean_marker
    }
}

impl Trust {
    pub(super) fn of(evidence: Evidence) -> Self {
        let Evidence { boot, incarnation, age, last_writer, has_clean_marker: was_clean, .. } =
            evidence;
        let continuity = match incarnation {
            None => Continuity::Undisturbed,
            Some(last) if !last.is_original || age == Age::RolledBack => Continuity::Copied,
            Some(last) if last.state == RunState::Interrupted => Continuity::Interrupted,
            Some(last) if last.was_cached => Continuity::Undisturbed,
            Some(_) if boot.has_changed() => Continuity::Interrupted,
            Some(_) if evidence.has_metadata_log || age == Age::Current => Continuity::Remounted,
            Some(_) => Continuity::MaybeCopied,
        };
        let is_disturbed = continuity != Continuity::Undisturbed
            && incarnation.is_some_and(|last| last.state != RunState::Stopped);
        let page_loss = match boot {
            BootRecord::Rebooted | BootRecord::Failed => Some(PageLoss::PowerLoss),
            BootRecord::Same if Bug::BootIdTrusted.is_planted() => None,
            BootRecord::Same if is_disturbed => Some(PageLoss::PowerLoss),
            BootRecord::Missing if evidence.has_unclosed_logs() => Some(PageLoss::KafkaCrash),
            BootRecord::Same | BootRecord::Missing => None,
        };
        let may_have_lost_writes = match was_clean {
            // A start that stopped cleanly before it registered has not reported the interruption.
            true => is_disturbed && continuity == Continuity::Interrupted,
            false => is_disturbed || boot.has_changed(),
        };
        let condition = match may_have_lost_writes {
            true if continuity == Continuity::Copied => LogCondition::Restored,
            true if continuity == Continuity::MaybeCopied => LogCondition::MaybeRestored,
            true => LogCondition::Incomplete,
            false if was_clean => LogCondition::Intact,
            false => LogCondition::Crashed,
        };
        let has_manifests = !matches!(last_writer, LastWriter::Kafka | LastWriter::EarlierRelease);
        let has_abort_journals = has_manifests && evidence.has_journal_marker;
        let has_legacy_loss = evidence.has_legacy_loss_marker
            || !has_abort_journals && evidence.has_unclosed_logs() && page_loss.is_some();
        Self {
            condition,
            was_clean,
            incarnation,
            last_writer,
            continuity,
            is_disturbed,
            page_loss,
            has_manifests,
            has_abort_journals,
            has_legacy_loss,
        }
    }

    /// The condition that the broker reports for a log in this directory.
    #[must_use]
    pub fn replica_condition(self, replica: ReplicaEvidence) -> LogCondition {
        use ReplicaHistory::{Kafka, Own};
        let ReplicaEvidence { history, lacks_records } = replica;
        match history {
            // Kafka leaves nothing that tells a crash from a power loss, or that from a restore.
            // Its truncations are not fsynced either, so a power loss can bring back older records.
            Kafka { .. } if self.has_legacy_loss || lacks_records => LogCondition::Restored,
            Kafka { was_alone_in_isr: true } if self.was_clean => LogCondition::Intact,
            Kafka { .. } => LogCondition::Crashed,
            // An earlier start on the new disk created this log but did not get to register.
            Own { is_fresh_start: true, is_outdated }
                if is_outdated || self.condition >= LogCondition::Incomplete =>
            {
                LogCondition::Lost
            }
            Own { is_outdated: true, .. } => LogCondition::Restored,
            Own { .. } if lacks_records => self.condition.max(LogCondition::Incomplete),
            Own { .. } => self.condition,
        }
    }
}

#[cfg(test)]
#[path = "trust_tests.rs"]
mod tests;
