//! A leader whose only writer is a mirror fetcher.

use ottla_wire::base::{LeaderEpoch, Offset};

use super::error::PartitionError;
use super::machine::{AppendEffect, Output, PartitionMachine, PendingAck};

/// Who may write to a partition's leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Writers {
    /// Producers and coordinators.
    #[default]
    All,
    /// Only the mirror fetcher. Nothing local takes an offset or starts a leader epoch in the log.
    Mirror,
    /// Only those who write transaction markers, while a mirrored topic is being promoted.
    Markers,
}

impl<A, W> PartitionMachine<A, W> {
    /// Who may write.
    #[must_use]
    pub fn writers(&self) -> Writers {
        self.rules.writers
    }

    /// The offset at which the partition was promoted, if a mirror has created it.
    #[must_use]
    pub fn mirrored_end(&self) -> Option<Offset> {
        self.rules.mirrored_end
    }

    /// Whether the log is a copy of a log in another cluster.
    #[must_use]
    pub fn is_mirrored(&self) -> bool {
        self.rules.writers == Writers::Mirror
    }

    /// The leader epoch that ListOffsets gives with the latest offset. That of a mirrored
    /// partition's next batch is unknown, and clients order their positions by epoch first.
    #[must_use]
    pub fn latest_offset_epoch(&self) -> LeaderEpoch {
        if self.is_mirrored() { LeaderEpoch::NONE } else { self.leader_epoch() }
    }

    /// Checks that the mirror fetcher of leader epoch `epoch` may write, or locate the log end.
    ///
    /// # Errors
    /// As [`Self::admit`]; also when the epoch or the mirroring has ended.
    pub fn admit_mirrored(
        &self,
        epoch: LeaderEpoch,
        only_locates: bool,
    ) -> Result<(), PartitionError> {
        // Locating gives up a lost tail. Until then, no follower can reach the log end offset and
        // join the ISR, so it must not wait for the minimum ISR.
        let acks = if only_locates { 1 } else { -1 };
        match self.admit(acks)? == epoch && self.is_mirrored() {
            true => Ok(()),
            false => Err(self.not_leader()),
        }
    }

    /// Like [`Self::on_appended`], for a write of the mirror fetcher. That may also have given up
    /// the offsets of a lost tail, or have started the log again beyond its end.
    pub fn on_mirrored(
        &mut self,
        effect: AppendEffect,
        ack: Option<PendingAck<A>>,
        out: &mut Vec<Output<A, W>>,
    ) {
        let end = effect.log_end;
        if std::mem::replace(&mut self.bounds.log_end, end) > end {
            self.on_tail_given_up(end, out);
        }
        if effect.log_start > self.bounds.log_start {
            if effect.log_start > self.bounds.high_watermark {
                self.release_all(PartitionError::LEADER_UNKNOWN, out);
            }
            self.on_log_start(effect.log_start, out);
        }
        self.on_appended(effect, ack, out);
    }

    fn on_tail_given_up(&mut self, end: Offset, out: &mut Vec<Output<A, W>>) {
        self.bounds.log_start = self.bounds.log_start.min(end);
        self.bounds.high_watermark = self.bounds.high_watermark.min(end);
        if let Some(leading) = self.role.leading() {
            leading.truncated(end);
        }
        self.release_all(PartitionError::LEADER_UNKNOWN, out);
    }
}
