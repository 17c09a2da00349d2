//! The memory that all threads of a process may use at once to parse, validate and compare.
//!
//! Work takes part by running inside [`metered`]. Each estimate that it makes before it parses then
//! raises its reservation, and waits if the budget is short. It gives up what it has while it
//! waits, so two threads never wait for each other. Other threads, such as event loops, never wait
//! for memory.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use crate::error::{Result, fail};
use crate::memory::MAX_PARSED_BYTES;
use crate::parser_thread::ParserThreads;

/// What each thread may use without a reservation, so that ordinary records never wait.
const FREE_BYTES: usize = 1 << 20;
const MAX_WAIT: Duration = Duration::from_secs(10);
/// Longer than an ordinary schema takes to parse, so that only a large one causes another thread.
const MAX_PARSER_WAIT: Duration = Duration::from_millis(100);

static LIMIT: AtomicUsize = AtomicUsize::new(MAX_PARSED_BYTES);
static RESERVED: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();
static PARSERS: ParserThreads = ParserThreads::new(MAX_PARSER_WAIT);

thread_local! {
    /// The state of the metered work on this thread, if there is any.
    static CURRENT: RefCell<Option<Work>> = const { RefCell::new(None) };
    /// The largest estimate on this thread since [`measure`] began.
    static PEAK: Cell<usize> = const { Cell::new(0) };
}

#[derive(Default)]
struct Work {
    reservation: Option<Reservation>,
    overloaded: Option<Overloaded>,
    has_waited: bool,
}

/// Ends this thread's work also if it panics, and returns to the work that it interrupted.
struct Restore(Option<Work>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

/// Why this node could not do some work. It says nothing about the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overloaded(pub &'static str);

/// Bytes of the budget, which return to it when this is dropped.
pub(crate) struct Reservation(usize);

impl Reservation {
    fn wait_for(bytes: usize, has_waited: &mut bool) -> Option<Self> {
        // Beside the largest reservation, there is room for smaller ones.
        let is_short = |reserved: &mut usize| *reserved + bytes > limit() + limit() / 4;
        let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
        *has_waited |= is_short(&mut reserved);
        let waited = RELEASED.wait_timeout_while(reserved, MAX_WAIT, is_short);
        let (mut reserved, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        if wait.timed_out() {
            return None;
        }
        *reserved += bytes;
        Some(Self(bytes))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        *RESERVED.lock().unwrap_or_else(PoisonError::into_inner) -= self.0;
        RELEASED.notify_all();
    }
}

/// The most memory that one parsed value or schema may take, in bytes.
#[must_use]
pub fn limit() -> usize {
    LIMIT.load(Ordering::Relaxed)
}

/// Whether the process has a memory limit that has lowered the [`limit`].
pub(crate) fn is_lowered() -> bool {
    limit() < MAX_PARSED_BYTES
}

/// Lowers the [`limit`], and with it the budget, for the whole process.
pub fn lower_limit(bytes: usize) {
    LIMIT.fetch_min(bytes, Ordering::Relaxed);
}

/// Runs `work` within the budget, on a thread that may block.
///
/// # Errors
/// A step has failed for lack of resources. The result is dropped, because `work` may have taken
/// that for invalid input.
pub fn metered<T>(work: impl FnOnce() -> T) -> std::result::Result<T, Overloaded> {
    let _restore = Restore(CURRENT.replace(Some(Work::default())));
    let result = work();
    overload().map_or(Ok(result), Err)
}

/// Runs `parse`, and also returns the largest memory estimate that it has made, in bytes.
pub fn measure<T>(parse: impl FnOnce() -> T) -> (T, usize) {
    PEAK.set(0);
    (parse(), PEAK.get())
}

/// Runs another kind of parser on the schema parsers' stack, so that it need not reserve its own.
/// `None` if no thread could be started.
pub fn borrow_large_stack<T: Send + 'static>(
    parse: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    PARSERS.run(parse)
}

/// Continues this thread's work on another, because a parser may need more stack than it has.
pub(crate) fn on_large_stack<T: Send + 'static>(
    parse: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let work = CURRENT.with_borrow_mut(|work| work.as_mut().map(std::mem::take));
    let done = PARSERS.run(move || {
        let _restore = Restore(CURRENT.replace(work));
        (measure(parse), CURRENT.take())
    });
    let Some(((result, peak), work)) = done else {
        let reason = "this node cannot start a parser's thread";
        set_overloaded(reason);
        return fail(reason);
    };
    CURRENT.set(work);
    PEAK.set(PEAK.get().max(peak));
    result
}

fn overload() -> Option<Overloaded> {
    CURRENT.with_borrow(|work| work.as_ref()?.overloaded)
}

/// Whether this thread's work lacks resources, so that its failures must not be cached.
#[must_use]
pub fn is_overloaded() -> bool {
    overload().is_some()
}

/// Whether this thread's work has waited for memory, so that its duration is not its own fault.
#[must_use]
pub fn has_waited() -> bool {
    CURRENT.with_borrow(|work| work.as_ref().is_some_and(|it| it.has_waited))
}

/// Fails this thread's work as a whole.
pub(crate) fn set_overloaded(reason: &'static str) {
    CURRENT.with_borrow_mut(|work| {
        if let Some(work) = work {
            work.overloaded = Some(Overloaded(reason));
        }
    });
}

/// Raises this thread's reservation to `bytes`, or to the [`limit`] if that is less.
pub(crate) fn reserve(bytes: usize) -> Result<()> {
    PEAK.set(PEAK.get().max(bytes));
    if bytes <= FREE_BYTES {
        return Ok(());
    }
    // Rounded, because some estimates grow field by field.
    let bytes = bytes.min(limit()).next_multiple_of(FREE_BYTES).min(limit());
    CURRENT.with_borrow_mut(|work| {
        let Some(work) = work else { return Ok(()) };
        if work.overloaded.is_none() && work.reservation.as_ref().is_none_or(|it| it.0 < bytes) {
            drop(work.reservation.take());
            work.reservation = Reservation::wait_for(bytes, &mut work.has_waited);
            if work.reservation.is_none() {
                work.overloaded = Some(Overloaded("this node's memory for parsing is in use"));
            }
        }
        work.overloaded.map_or(Ok(()), |it| fail(it.0))
    })
}

/// Takes this thread's reservation, for work that goes on elsewhere.
pub(crate) fn take_reservation() -> Option<Reservation> {
    CURRENT.with_borrow_mut(|work| work.as_mut()?.reservation.take())
}

/// Gives up this thread's reservation, before it waits for other work that may need the budget.
pub fn release() {
    drop(take_reservation());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_work_takes_turns_also_when_it_grows() {
        let running = AtomicUsize::new(0);
        let work = || {
            reserve(limit() / 2).unwrap();
            reserve(limit()).unwrap();
            assert_eq!(running.fetch_add(1, Ordering::SeqCst), 0);
            std::thread::yield_now();
            running.fetch_sub(1, Ordering::SeqCst);
        };
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| (0..10).for_each(|_| metered(work).unwrap()));
            }
        });
    }

    #[test]
    fn an_overload_fails_only_its_own_work() {
        assert_eq!(metered(|| set_overloaded("no thread")), Err(Overloaded("no thread")));
        assert_eq!(metered(is_overloaded), Ok(false));
    }
}
