//! Memory that clients hold: frames that arrive, requests that are worked on, answers that wait to
//! be read. One budget bounds them all.
//!
//! As long as half of the budget is free of them, everybody takes what is needed, and a counter is
//! all that it costs. Beyond that, who needs more than a little asks for a whole [`Piece`] of the
//! other half and waits for its turn: a quarter of the budget is kept for the frames of requests
//! and a quarter for answers, so that neither can use up what the other needs. Who holds a piece
//! needs no more of its kind, so it gets done, or its client is too slow and is sent away.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use ottla_wire::base::{HashMap, PieceId, Rations};
use parking_lot::Mutex;
use tokio::time::Instant;

/// What a connection may always hold, as part of what it costs to be there. Most requests are no
/// longer, so that they are served however short memory is.
pub const LITTLE: usize = 4 * 1024;
/// Who holds or wants more than this leaves half of the common memory to others.
const MUCH: u64 = 1024 * 1024;
/// How often it may be said that memory is short.
const SAY_AGAIN_MS: u64 = 60_000;

/// What a piece of memory is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The frame of a request.
    Request,
    /// An answer.
    Answer,
}

/// The memory that clients may hold, shared by all connections.
#[derive(Debug)]
pub struct Credits {
    limit: u64,
    used: AtomicU64,
    requests: Line,
    answers: Line,
    /// When it was last said that memory is short.
    said_ms: AtomicU64,
}

/// Who waits for a piece.
#[derive(Debug)]
struct Line {
    waiting: AtomicUsize,
    state: Mutex<(Rations, HashMap<PieceId, Waker>)>,
}

impl Line {
    fn new(bytes: u64) -> Self {
        let state = Mutex::new((Rations::new(bytes), HashMap::default()));
        Self { waiting: AtomicUsize::new(0), state }
    }

    fn change<T>(&self, change: impl FnOnce(&mut Rations, &mut Vec<PieceId>) -> T) -> T {
        let mut given = Vec::new();
        let mut state = self.state.lock();
        let (rations, wakers) = &mut *state;
        let result = change(rations, &mut given);
        self.waiting.store(rations.waiting(), Ordering::Relaxed);
        let woken: Vec<Waker> = given.iter().filter_map(|id| wakers.remove(id)).collect();
        // whoever is woken may give back or ask at once
        drop(state);
        woken.into_iter().for_each(Waker::wake);
        result
    }
}

impl Credits {
    /// Credits for `limit` bytes.
    #[must_use]
    pub fn new(limit: u64) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicU64::new(0),
            requests: Line::new(limit / 4),
            answers: Line::new(limit / 4),
            said_ms: AtomicU64::new(0),
        })
    }

    /// Bytes now held.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// The bytes that may be held together.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// Whether who holds `held` bytes may take more without asking.
    #[must_use]
    pub fn has_room(&self, held: usize) -> bool {
        let share = if held as u64 > MUCH { 4 } else { 2 };
        self.used() < self.limit / share
    }

    /// Whether what is kept for later should take no more room than it needs.
    #[must_use]
    pub fn is_tight(&self) -> bool {
        self.used() >= self.limit / 4
    }

    /// How many wait for memory.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.line(Purpose::Request).waiting.load(Ordering::Relaxed)
            + self.line(Purpose::Answer).waiting.load(Ordering::Relaxed)
    }

    /// Whether it is time to say that memory is short; true once in a while.
    #[must_use]
    pub fn may_say(&self, now_ms: u64) -> bool {
        let said = self.said_ms.load(Ordering::Relaxed);
        let is_due = said == 0 || now_ms.saturating_sub(said) >= SAY_AGAIN_MS;
        let now_ms = now_ms.max(1);
        is_due
            && self
                .said_ms
                .compare_exchange(said, now_ms, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
    }

    /// An empty permit.
    #[must_use]
    pub fn permit(self: &Arc<Self>) -> MemoryPermit {
        MemoryPermit { credits: Arc::clone(self), bytes: 0, piece: None }
    }

    /// Asks for a piece of what is kept for `purpose`.
    #[must_use]
    pub fn ask(self: &Arc<Self>, purpose: Purpose, bytes: u64) -> Piece {
        let id = self.line(purpose).change(|rations, given| rations.on_ask(bytes, given));
        Piece { credits: Arc::clone(self), purpose, id, is_given: false }
    }

    /// Takes `bytes` if they can be had without waiting.
    #[must_use]
    pub fn try_take(self: &Arc<Self>, bytes: usize) -> Option<MemoryPermit> {
        let share = if bytes as u64 > MUCH { 4 } else { 2 };
        if self.used() + bytes as u64 > self.limit / share {
            return None;
        }
        let mut permit = self.permit();
        permit.hold(bytes);
        Some(permit)
    }

    /// Waits until there are `bytes` for `purpose`, and takes them.
    pub async fn take(self: &Arc<Self>, purpose: Purpose, bytes: usize) -> MemoryPermit {
        if let Some(permit) = self.try_take(bytes) {
            return permit;
        }
        let mut piece = self.ask(purpose, bytes as u64);
        poll_fn(|cx| piece.poll_given(cx)).await;
        let mut permit = self.permit();
        permit.attach(piece);
        permit.hold(bytes);
        permit
    }

    fn line(&self, purpose: Purpose) -> &Line {
        match purpose {
            Purpose::Request => &self.requests,
            Purpose::Answer => &self.answers,
        }
    }

    fn free(&self, bytes: u64) {
        let used = self.used.fetch_sub(bytes, Ordering::Relaxed) - bytes;
        if self.waiting() > 0 {
            self.share_out(used);
        }
    }

    /// Gives what is free of the common memory to those who wait, half to either kind.
    #[cold]
    fn share_out(&self, used: u64) {
        let spare = (self.limit / 2).saturating_sub(used) / 2;
        for line in [&self.requests, &self.answers] {
            // every look at a line costs its lock: not for crumbs
            if spare > self.limit / 32 && line.waiting.load(Ordering::Relaxed) > 0 {
                line.change(|rations, given| rations.on_spare(spare, given));
            }
        }
    }
}

/// A piece of memory that was asked for; given back, or not waited for any more, on drop.
#[derive(Debug)]
pub struct Piece {
    credits: Arc<Credits>,
    purpose: Purpose,
    id: PieceId,
    is_given: bool,
}

impl Piece {
    /// Whether it was given, as far as [`Self::poll_given`] has found out.
    #[must_use]
    pub fn is_given(&self) -> bool {
        self.is_given
    }

    /// Ready once the piece is given.
    pub fn poll_given(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.is_given {
            let mut state = self.credits.line(self.purpose).state.lock();
            let (rations, wakers) = &mut *state;
            if !rations.is_given(self.id) {
                wakers.insert(self.id, cx.waker().clone());
                return Poll::Pending;
            }
            drop(state);
            self.is_given = true;
        }
        Poll::Ready(())
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        let line = self.credits.line(self.purpose);
        if !self.is_given {
            line.state.lock().1.remove(&self.id);
        }
        line.change(|rations, given| rations.on_return(self.id, given));
    }
}

/// Bytes counted in [`Credits`], given back on drop, and the piece they were promised from, if
/// memory was short.
#[derive(Debug)]
pub struct MemoryPermit {
    credits: Arc<Credits>,
    bytes: u64,
    piece: Option<Box<Piece>>,
}

impl MemoryPermit {
    /// Counts `bytes` in all from now on.
    pub fn hold(&mut self, bytes: usize) {
        let bytes = bytes as u64;
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes > before {
            self.credits.used.fetch_add(bytes - before, Ordering::Relaxed);
        } else if bytes < before {
            self.credits.free(before - bytes);
        }
    }

    /// Keeps `piece` for as long as the bytes are held.
    pub fn attach(&mut self, piece: Piece) {
        self.piece = Some(Box::new(piece));
    }

    /// Whether the bytes come from what others may wait for.
    #[must_use]
    pub fn is_rationed(&self) -> bool {
        self.piece.is_some()
    }

    /// Bytes held.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        self.hold(0);
    }
}

/// What a request uses: its memory and that of its answer, and the instant it arrived. Freed after
/// the last byte of its reply has left.
#[derive(Debug)]
pub struct RequestTicket {
    memory: Option<MemoryPermit>,
    answer: Option<Box<MemoryPermit>>,
    arrived: Instant,
}

impl RequestTicket {
    /// A ticket for a request whose frame is paid for by `memory`.
    #[must_use]
    pub fn new(memory: MemoryPermit) -> Self {
        Self { memory: Some(memory), answer: None, arrived: Instant::now() }
    }

    /// A ticket for a request that came from inside the process and holds no frame.
    #[must_use]
    pub fn free() -> Self {
        Self { memory: None, answer: None, arrived: Instant::now() }
    }

    /// When the last byte of the request arrived.
    #[must_use]
    pub fn arrived(&self) -> std::time::Instant {
        self.arrived.into_std()
    }

    /// Bytes of request memory the ticket holds.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.memory.as_ref().map_or(0, MemoryPermit::bytes)
    }

    /// The answer is paid for by `memory`.
    pub fn pay_answer(&mut self, memory: MemoryPermit) {
        self.answer = Some(Box::new(memory));
    }

    /// What pays for the answer, if it was worth asking for.
    pub fn answer_mut(&mut self) -> Option<&mut MemoryPermit> {
        self.answer.as_deref_mut()
    }

    /// Whether the answer is paid for.
    #[must_use]
    pub fn has_paid_answer(&self) -> bool {
        self.answer.is_some()
    }
}

#[cfg(test)]
#[path = "credits_tests.rs"]
mod tests;
