//! What a broker is to a partition, and what it knows only as that.

use std::collections::{BTreeMap, VecDeque};

use ottla_wire::base::{BrokerId, Offset};

use super::Leadership;

/// Appends above the high watermark whose bytes are known one by one.
const MOST_UNCOMMITTED: usize = 1_024;

/// What this broker is to a partition.
#[derive(Debug)]
pub(super) enum Role {
    /// It takes appends and answers readers.
    Leading(Leading),
    /// It has a copy of what another one leads.
    Following,
    /// Nobody leads, or it has no copy to be.
    Idle,
}

/// What only the leader knows.
#[derive(Debug, Default)]
pub(super) struct Leading {
    /// What the followers have; empty while a partition has one replica.
    followers: BTreeMap<BrokerId, Follower>,
    /// Where appends above the high watermark end, and their bytes.
    uncommitted: VecDeque<(Offset, u64)>,
    /// Where the log ended when this broker began to lead.
    began_at: Option<Offset>,
    /// The controller was asked for other in-sync replicas, these among them that were not before.
    proposed: Option<Vec<BrokerId>>,
}

/// What a leader knows of a follower.
#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    /// It has everything before this.
    end: Offset,
    /// When it asked last, and where the log ended then.
    asked: (u64, Offset),
    /// When it had last all that there was.
    caught_up_ms: u64,
}

impl Role {
    /// What `local` becomes when the metadata names this leader.
    pub(super) fn of(local: BrokerId, leadership: &Leadership) -> Self {
        if leadership.leader == local {
            Self::Leading(Leading::default())
        } else if leadership.leader.0 >= 0 && leadership.replicas.contains(&local) {
            Self::Following
        } else {
            Self::Idle
        }
    }

    /// What it knows as the leader, if it is that.
    pub(super) fn leading(&mut self) -> Option<&mut Leading> {
        match self {
            Self::Leading(leading) => Some(leading),
            Self::Following | Self::Idle => None,
        }
    }
}

impl Leading {
    /// Records were written up to `end`.
    pub(super) fn appended(&mut self, end: Offset, bytes: u64) {
        let mut written = (end, bytes);
        if self.uncommitted.len() >= MOST_UNCOMMITTED {
            // a follower is far behind: who waits for it will be told of both at once
            written.1 += self.uncommitted.pop_back().map_or(0, |(_, bytes)| bytes);
        }
        self.uncommitted.push_back(written);
    }

    /// A follower has everything below `end`.
    pub(super) fn has(&mut self, follower: BrokerId, end: Offset) {
        self.followers.entry(follower).or_default().end = end;
    }

    /// A follower asks for what is behind `end`, of a log that ends at `log_end`. It has caught up
    /// with where the log ended when it asked before, if it has that by now.
    pub(super) fn asks(&mut self, now_ms: u64, follower: BrokerId, end: Offset, log_end: Offset) {
        let known = self.followers.entry(follower).or_default();
        if end >= log_end {
            known.caught_up_ms = now_ms;
        } else if end >= known.asked.1 {
            known.caught_up_ms = known.caught_up_ms.max(known.asked.0);
        }
        known.asked = (now_ms, log_end);
    }

    /// Those of `in_sync` that have not had all of a log that ends at `log_end` for `most_ms`. One
    /// that was never heard is given that time from now on.
    pub(super) fn lagging(
        &mut self,
        in_sync: impl Iterator<Item = BrokerId>,
        (now_ms, log_end): (u64, Offset),
        most_ms: u64,
    ) -> Vec<BrokerId> {
        let mut lags = |id: &BrokerId| {
            let known = self.followers.entry(*id).or_default();
            // who has all does not ask again before there is more
            if known.caught_up_ms == 0 || known.end >= log_end {
                known.caught_up_ms = now_ms;
            }
            now_ms.saturating_sub(known.caught_up_ms) > most_ms
        };
        in_sync.filter(|id| lags(id)).collect()
    }

    /// Whether a follower has fetched from this leader, and lacks something before `log_end`.
    pub(super) fn waits_for(&self, id: BrokerId, log_end: Offset) -> bool {
        self.followers.get(&id).is_some_and(|known| known.asked.0 > 0 && known.end < log_end)
    }

    /// Forgets followers that are no replicas any more.
    pub(super) fn keep(&mut self, replicas: &[BrokerId]) {
        self.followers.retain(|id, _| replicas.contains(id));
    }

    /// The log ends here, and this broker leads from now on, unless it did already.
    pub(super) fn began_at(&mut self, end: Offset) {
        self.began_at.get_or_insert(end);
    }

    /// Where the log ended when this broker began to lead.
    pub(super) fn led_from(&self) -> Option<Offset> {
        self.began_at
    }

    /// Whether a follower could be in sync and is not: it has all that is committed, and all that
    /// was there when this broker began to lead.
    pub(super) fn is_ready(
        &self,
        id: BrokerId,
        leadership: &Leadership,
        committed: Offset,
    ) -> bool {
        let needed = self.began_at.unwrap_or(Offset(i64::MAX)).max(committed);
        leadership.replicas.contains(&id)
            && !leadership.isr.contains(&id)
            && self.followers.get(&id).is_some_and(|known| known.end >= needed)
    }

    /// Whether the controller was asked and has not answered.
    pub(super) fn has_proposed(&self) -> bool {
        self.proposed.is_some()
    }

    /// The controller is asked for other in-sync replicas, `joining` among them; none once it has
    /// answered.
    pub(super) fn proposes(&mut self, joining: Option<Vec<BrokerId>>) {
        self.proposed = joining;
    }

    /// What all of these followers have, and those that are about to be in sync, of a log that ends
    /// at `end`.
    pub(super) fn common<'a>(
        &'a self,
        followers: impl Iterator<Item = &'a BrokerId>,
        end: Offset,
    ) -> Offset {
        let reached = followers
            .chain(self.proposed.iter().flatten())
            .map(|id| self.followers.get(id).map_or(Offset::ZERO, |known| known.end));
        reached.fold(end, Offset::min)
    }

    /// Everything below `end` is committed: how many bytes more that is, as far as it is known.
    pub(super) fn commit(&mut self, end: Offset) -> u64 {
        let mut bytes = 0;
        while let Some((_, more)) = self.uncommitted.pop_front_if(|(to, _)| *to <= end) {
            bytes += more;
        }
        bytes
    }
}
