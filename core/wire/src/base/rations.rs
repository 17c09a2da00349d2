//! Memory that is short: who gets a piece of it next, and who has had enough time with it.
//!
//! Pieces are given out in the order they were asked for. A piece can only be given whole, so who
//! holds one never waits for more of the same rations, and no two holders can wait for each other.
//! Large pieces go one at a time, beside the others: none of them makes the small ones wait, and
//! none is too large to be given at all.

use std::collections::BTreeMap;

use super::HashMap;

/// A piece above this part of the whole counts as large.
const LARGE: u64 = 2;
/// How long a client may take for what it was given memory for. By then it has given up itself:
/// Kafka's clients wait two minutes at most (`delivery.timeout.ms`).
const PATIENCE_MS: u64 = 120_000;
/// For so long nobody's pace is judged, and for no longer does a good start count.
const GRACE_MS: u64 = 15_000;
/// The same for those that hold up more than [`MUCH`]: they do so over good lines only.
const GRACE_WITH_MUCH_MS: u64 = 5_000;
const MUCH: u64 = 1024 * 1024;

/// Names a piece that was asked for; later ones have higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PieceId(u64);

/// Gives out pieces of a bounded memory, first come, first served.
#[derive(Debug)]
pub struct Rations {
    size: u64,
    /// What the small pieces hold together.
    given: u64,
    /// Small pieces that are held, with their bytes.
    held: HashMap<PieceId, u64>,
    /// The one large piece that is held.
    large: Option<PieceId>,
    waiting_small: BTreeMap<PieceId, u64>,
    waiting_large: BTreeMap<PieceId, u64>,
    next: u64,
}

impl Rations {
    /// Rations of `size` bytes, and one large piece beside them.
    #[must_use]
    pub fn new(size: u64) -> Self {
        Self {
            size,
            given: 0,
            held: HashMap::default(),
            large: None,
            waiting_small: BTreeMap::new(),
            waiting_large: BTreeMap::new(),
            next: 0,
        }
    }

    /// Somebody wants a piece. `given` gets the pieces that are given now, this one perhaps among
    /// them; otherwise it comes with a later call.
    pub fn on_ask(&mut self, bytes: u64, given: &mut Vec<PieceId>) -> PieceId {
        self.next += 1;
        let id = PieceId(self.next);
        let is_large = bytes > self.size / LARGE;
        let line = if is_large { &mut self.waiting_large } else { &mut self.waiting_small };
        line.insert(id, bytes);
        self.give(given);
        id
    }

    /// A piece is given back, or nobody waits for it any more.
    pub fn on_return(&mut self, id: PieceId, given: &mut Vec<PieceId>) {
        if let Some(bytes) = self.held.remove(&id) {
            assert!(self.given >= bytes, "more is given back than was given");
            self.given -= bytes;
        } else if self.large == Some(id) {
            self.large = None;
        } else {
            self.waiting_small.remove(&id);
            self.waiting_large.remove(&id);
        }
        self.give(given);
    }

    /// There are `spare` bytes outside of the rations: who waits longest may have them.
    pub fn on_spare(&mut self, mut spare: u64, given: &mut Vec<PieceId>) {
        while let Some(id) = self.first_waiting() {
            let small = self.waiting_small.get(&id);
            let Some(bytes) = small.or_else(|| self.waiting_large.get(&id)).copied() else {
                return;
            };
            if bytes > spare {
                return;
            }
            spare -= bytes;
            self.waiting_small.remove(&id);
            self.waiting_large.remove(&id);
            self.held.insert(id, 0);
            given.push(id);
        }
    }

    /// Whether somebody holds this piece.
    #[must_use]
    pub fn is_given(&self, id: PieceId) -> bool {
        self.held.contains_key(&id) || self.large == Some(id)
    }

    /// How many wait for a piece.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting_small.len() + self.waiting_large.len()
    }

    /// Whether nothing is held and nobody waits.
    #[must_use]
    pub fn is_untouched(&self) -> bool {
        self.held.is_empty() && self.large.is_none() && self.waiting() == 0
    }

    fn first_waiting(&self) -> Option<PieceId> {
        let first = |line: &BTreeMap<PieceId, u64>| line.first_key_value().map(|(id, _)| *id);
        match (first(&self.waiting_small), first(&self.waiting_large)) {
            (Some(small), Some(large)) => Some(small.min(large)),
            (small, large) => small.or(large),
        }
    }

    fn give(&mut self, given: &mut Vec<PieceId>) {
        while let Some(first) = self.waiting_small.first_entry() {
            if self.given + first.get() > self.size {
                break;
            }
            let (id, bytes) = first.remove_entry();
            self.given += bytes;
            self.held.insert(id, bytes);
            given.push(id);
        }
        if self.large.is_none()
            && let Some((id, _)) = self.waiting_large.pop_first()
        {
            self.large = Some(id);
            given.push(id);
        }
    }
}

/// How a client gets on with what only it can finish: the rest of a frame that it sends, or an
/// answer that it reads. Memory is held meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    since_ms: u64,
    /// What was left then.
    total: u64,
    left: u64,
    noted_ms: u64,
    grace_ms: u64,
}

impl Pace {
    /// From `now_ms` on the client is to move `bytes`.
    #[must_use]
    pub fn new(now_ms: u64, bytes: u64) -> Self {
        let grace_ms = if bytes > MUCH { GRACE_WITH_MUCH_MS } else { GRACE_MS };
        Self { since_ms: now_ms, total: bytes, left: bytes, noted_ms: now_ms, grace_ms }
    }

    /// So many bytes are left now. False if that is more than before: it is something new.
    pub fn note(&mut self, now_ms: u64, left: u64) -> bool {
        if left > self.left {
            return false;
        }
        if left < self.left {
            self.noted_ms = now_ms;
        }
        if now_ms.saturating_sub(self.since_ms) >= self.grace_ms && !self.is_too_slow(now_ms) {
            (self.since_ms, self.total) = (now_ms, self.left);
        }
        self.left = left;
        true
    }

    /// Whether the client has stopped, or would take longer than any client waits at the pace that
    /// it keeps.
    #[must_use]
    pub fn is_too_slow(&self, now_ms: u64) -> bool {
        let taken_ms = now_ms.saturating_sub(self.since_ms);
        let done = u128::from(self.total.saturating_sub(self.left));
        let is_behind =
            done * u128::from(PATIENCE_MS) < u128::from(self.total) * u128::from(taken_ms);
        let has_stopped = now_ms.saturating_sub(self.noted_ms) >= self.grace_ms;
        taken_ms >= self.grace_ms && (is_behind || has_stopped)
    }
}

#[cfg(test)]
#[path = "rations_tests.rs"]
mod tests;
