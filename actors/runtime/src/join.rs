//! Collects the replies of several actors to one request and wakes the caller once.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{Reply, ReplyPort};

type Done<T> = Box<dyn FnOnce(Vec<T>) + Send>;

struct State<T> {
    slots: Vec<Option<T>>,
    missing: usize,
    done: Option<Done<T>>,
}

/// Collects a fixed number of replies, one per slot. When the last slot is filled, a closure is
/// called once with all replies in slot order.
pub struct Join<T>(Mutex<State<T>>);

impl<T: Reply> Join<T> {
    /// Creates a join over `slots` replies. With no slots, `done` is called immediately.
    pub fn new(slots: usize, done: impl FnOnce(Vec<T>) + Send + 'static) -> Arc<Self> {
        let mut done: Option<Done<T>> = Some(Box::new(done));
        if slots == 0
            && let Some(done) = done.take()
        {
            done(Vec::new());
        }
        let empty = std::iter::repeat_with(|| None).take(slots).collect();
        Arc::new(Self(Mutex::new(State { slots: empty, missing: slots, done })))
    }

    /// Creates a join and returns one reply port per slot.
    pub fn ports(
        slots: usize,
        done: impl FnOnce(Vec<T>) + Send + 'static,
    ) -> impl Iterator<Item = ReplyPort<T>> {
        let join = Self::new(slots, done);
        (0..slots).map(move |index| ReplyPort::slot(Arc::clone(&join), index))
    }

    /// Fills slot `index`. Does nothing if it is out of range or already filled.
    pub fn fill(&self, index: usize, value: T) {
        let mut state = self.0.lock();
        match state.slots.get_mut(index) {
            Some(slot) if slot.is_none() => *slot = Some(value),
            _ => return,
        }
        state.missing -= 1;
        if state.missing > 0 {
            return;
        }
        let replies = std::mem::take(&mut state.slots).into_iter().flatten().collect();
        let done = state.done.take();
        // `done` may send further replies, which run their own callbacks, so never call it under
        // the lock.
        drop(state);
        if let Some(done) = done {
            done(replies);
        }
    }
}
