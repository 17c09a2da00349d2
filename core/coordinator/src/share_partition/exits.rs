//! How records leave a queue. Each passes [`SharePartition::exit`] once, which stores the outcome,
//! frees the key and counts the reason.

use std::collections::BTreeSet;
use std::ops::{AddAssign, Range};

use ottla_wire::base::{Offset, Tick};

use super::SharePartition;
use super::machine::MAX_SPANS;
use super::spans::{Span, State};
use crate::share_state::DeliveryState;

/// Why a record has left its queue without being accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A member has rejected it.
    Rejected,
    /// It has failed too often.
    DeliveryLimit,
    /// Retention, compaction or DeleteRecords has removed it.
    Deleted,
    /// Its time of delivery is malformed, or too far ahead.
    InvalidDelay,
}

impl Reason {
    /// All reasons, in the order of the counts in [`Exits`].
    pub const ALL: [Self; 4] =
        [Self::Rejected, Self::DeliveryLimit, Self::Deleted, Self::InvalidDelay];

    /// The value of a metric's label.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::DeliveryLimit => "delivery_limit",
            Self::Deleted => "deleted",
            Self::InvalidDelay => "invalid_delay",
        }
    }

    /// The text for dead letters, logs and reports.
    #[must_use]
    pub fn message(self) -> &'static str {
        match self {
            Self::Rejected => "rejected by a consumer",
            Self::DeliveryLimit => "delivery limit reached",
            Self::Deleted => "deleted from the log",
            Self::InvalidDelay => {
                "ottla.deliver.at is not a time in milliseconds within 400 days and within the \
                 topic's own retention"
            }
        }
    }
}

/// The numbers of records that have left a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Exits {
    /// The accepted records.
    pub accepted: i64,
    /// The records with a dead letter, by [`Reason`].
    pub dead_lettered: [i64; Reason::ALL.len()],
    /// The records without one, by [`Reason`].
    pub dropped: [i64; Reason::ALL.len()],
}

impl Exits {
    /// The sum of all counts.
    #[must_use]
    pub fn total(&self) -> i64 {
        self.accepted + self.dead_lettered.iter().chain(&self.dropped).sum::<i64>()
    }
}

impl AddAssign for Exits {
    fn add_assign(&mut self, other: Self) {
        self.accepted += other.accepted;
        for reason in Reason::ALL {
            self.dead_lettered[reason as usize] += other.dead_lettered[reason as usize];
            self.dropped[reason as usize] += other.dropped[reason as usize];
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Exit {
    Accepted,
    DeadLettered(Reason),
    Dropped(Reason),
    /// The offsets had nothing to deliver when the scan reached them.
    Skipped,
}

/// A record whose dead letter is yet to be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingLetter {
    /// The record's offset.
    pub offset: Offset,
    /// The number of its deliveries that count.
    pub delivery_count: i16,
    /// Why the group has given up on it.
    pub reason: Reason,
}

impl SharePartition {
    pub(super) fn exit(&mut self, span: Span, exit: Exit) {
        let exits = &mut self.unwritten.exits;
        match exit {
            Exit::Accepted => exits.accepted += span.len(),
            Exit::DeadLettered(reason) => exits.dead_lettered[reason as usize] += span.len(),
            Exit::Dropped(reason) => exits.dropped[reason as usize] += span.len(),
            Exit::Skipped => {}
        }
        self.unwritten.keys.extend(span.key);
        match exit {
            Exit::Accepted => self.store(span, DeliveryState::Acknowledged, 0),
            _ => self.store(span, DeliveryState::Archived, 0),
        }
    }

    pub(super) fn give_up(&mut self, span: Span, reason: Reason) {
        if !self.rules.has_dead_letters {
            return self.exit(span, Exit::Dropped(reason));
        }
        self.store(span, DeliveryState::Archiving, 0);
        self.spans.insert(Span { state: State::Archiving(reason), ..span });
    }

    /// The records at or after `from` that wait for their dead letters, in ascending order.
    pub fn pending_letters(&self, from: Offset) -> impl Iterator<Item = PendingLetter> {
        let first = self.spans.containing(from.0).map_or(from.0, |it| it.first);
        let firsts = self.spans.index().archiving.range(first..);
        firsts.filter_map(|it| self.spans.containing(*it)).flat_map(move |span| {
            (span.first.max(from.0)..span.end).map(move |offset| PendingLetter {
                offset: Offset(offset),
                delivery_count: span.deliveries,
                reason: span.reason(),
            })
        })
    }

    /// Archives records from [`Self::pending_letters`].
    pub fn on_letters_written(&mut self, letters: &[PendingLetter]) {
        for letter in letters {
            let span = self.spans.cut(letter.offset.0..letter.offset.0 + 1);
            self.exit(span, Exit::DeadLettered(letter.reason));
        }
    }

    /// Drops the records that wait for dead letters, for which the group no longer has a topic.
    pub fn drop_letters(&mut self) {
        while let Some(&first) = self.spans.index().archiving.first() {
            let span = self.spans.remove(first);
            self.exit(span, Exit::Dropped(span.reason()));
        }
    }

    /// Removes the records that the log no longer has. A locked one may still be acknowledged, and
    /// follows in a later call if it is not.
    pub fn on_log_start(&mut self, now: Tick, log_start: Offset) {
        if self.purged >= log_start.0 {
            return;
        }
        self.drop_deleted(self.purged..log_start.0);
        // Retention removes a delayed record although its group keeps up, so it gets a letter.
        for offsets in self.delayed.remove_before(log_start.0) {
            let has_room = self.spans.iter().len() < MAX_SPANS / 2;
            match has_room {
                true => self.give_up(Span::new(offsets), Reason::Deleted),
                false => self.exit(Span::new(offsets), Exit::Dropped(Reason::Deleted)),
            }
        }
        self.purged = log_start.0;
        self.advance(now, log_start.0, None);
    }

    /// Drops the records within `offsets` that wait for a delivery.
    pub(super) fn drop_deleted(&mut self, offsets: Range<i64>) {
        let mut blocked_keys = BTreeSet::new();
        let mut at = offsets.start;
        while at < offsets.end
            && let Some(next) = self.spans.ending_after(at).filter(|it| it.first < offsets.end)
        {
            if !matches!(next.state, State::Acquired { .. } | State::Archiving(_)) {
                let mut span = self.spans.cut(next.first.max(at)..offsets.end);
                // A blocked record does not occupy its key, and so must not free it.
                if matches!(span.state, State::Blocked { .. }) {
                    blocked_keys.extend(span.key.take());
                }
                self.exit(span, Exit::Dropped(Reason::Deleted));
            }
            at = next.end;
        }
        for key in blocked_keys {
            self.keys.entry(key).and_modify(|blocked| blocked.retain(|it| !offsets.contains(it)));
        }
    }
}
