//! A partition's delayed operations: acks=all replies and long polls, by offset and deadline.
//!
//! Every parked item is returned exactly once: when its offset is reached, its deadline passes, its
//! request finishes, or leadership changes. One timer wheel serves all of them.

use std::collections::BTreeMap;

use ottla_wire::base::{HashMap, Offset, TimerId, TimerWheel};

/// The maximum number of waiting acks=all replies per partition, and separately of long polls. Long
/// polls should never reach it: a connection has one at a time, which is registered once per
/// partition, and no broker has this many connections.
pub const DEFAULT_MAX_WAITERS: usize = 1_000_000;

/// Identifies the fetch request that a long-poll watcher belongs to, so that the watcher can be
/// removed when the request finishes. Concurrent requests have distinct ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestId(pub u64);

type Key = (Offset, u64);

#[derive(Clone, Copy, Debug)]
enum Due {
    Ack(Key),
    Watch(Key),
}

struct Parked<T> {
    item: T,
    timer: TimerId,
}

/// A handle for waking a long poll, and the fetch request it belongs to.
struct Watching<W> {
    request: RequestId,
    item: W,
}

/// Parked acks of type `A` and long-poll watchers of type `W`.
pub(crate) struct Purgatory<A, W> {
    acks: BTreeMap<Key, Parked<A>>,
    watchers: BTreeMap<Key, Parked<Watching<W>>>,
    /// The key of each request's watcher.
    requests: HashMap<RequestId, Key>,
    timers: TimerWheel<Due>,
    next_id: u64,
    max_waiters: usize,
}

impl<A, W> Purgatory<A, W> {
    /// Creates an empty purgatory for at most `max_waiters` acks=all replies and as many long
    /// polls.
    #[must_use]
    pub(crate) fn new(max_waiters: usize) -> Self {
        Self {
            acks: BTreeMap::new(),
            watchers: BTreeMap::new(),
            requests: HashMap::default(),
            timers: TimerWheel::new(),
            next_id: 0,
            max_waiters,
        }
    }

    fn key(&mut self, offset: Offset) -> Key {
        self.next_id += 1;
        (offset, self.next_id)
    }

    /// Parks a reply until the high watermark reaches `required`.
    ///
    /// # Errors
    /// Hands the reply back if `max_waiters` replies are already waiting.
    pub(crate) fn park_ack(
        &mut self,
        required: Offset,
        deadline_ms: u64,
        item: A,
    ) -> Result<(), A> {
        if self.acks.len() >= self.max_waiters {
            return Err(item);
        }
        let key = self.key(required);
        let timer = self.timers.insert(deadline_ms, Due::Ack(key));
        self.acks.insert(key, Parked { item, timer });
        Ok(())
    }

    /// Parks a request's watcher until `offset` becomes readable, replacing its previous watcher.
    ///
    /// # Errors
    /// Hands the watcher back if `max_waiters` long polls are already waiting.
    pub(crate) fn park_watcher(
        &mut self,
        offset: Offset,
        deadline_ms: u64,
        request: RequestId,
        item: W,
    ) -> Result<(), W> {
        drop(self.take_watcher(request));
        if self.watchers.len() >= self.max_waiters {
            return Err(item);
        }
        let key = self.key(offset);
        let timer = self.timers.insert(deadline_ms, Due::Watch(key));
        self.watchers.insert(key, Parked { item: Watching { request, item }, timer });
        self.requests.insert(request, key);
        Ok(())
    }

    /// Removes the watcher of a finished request, if it is still parked.
    pub(crate) fn take_watcher(&mut self, request: RequestId) -> Option<W> {
        let key = self.requests.remove(&request)?;
        let parked = self.watchers.remove(&key);
        debug_assert!(parked.is_some(), "every known request has a parked watcher");
        let parked = parked?;
        self.timers.cancel(parked.timer);
        Some(parked.item.item)
    }

    /// Pops the next reply whose offset the high watermark has reached.
    pub(crate) fn pop_acked(&mut self, high_watermark: Offset) -> Option<A> {
        let first = self.acks.first_entry()?;
        if first.key().0 > high_watermark {
            return None;
        }
        let parked = first.remove();
        self.timers.cancel(parked.timer);
        Some(parked.item)
    }

    /// Pops the next watcher whose offset is below `limit`, and returns it with that offset.
    pub(crate) fn pop_watcher(&mut self, limit: Offset) -> Option<(Offset, W)> {
        let first = self.watchers.first_entry()?;
        if first.key().0 >= limit {
            return None;
        }
        let offset = first.key().0;
        let parked = first.remove();
        self.timers.cancel(parked.timer);
        self.requests.remove(&parked.item.request);
        Some((offset, parked.item.item))
    }

    /// Moves expired replies into `acks` and expired watchers into `watchers`.
    pub(crate) fn expire(&mut self, now_ms: u64, acks: &mut Vec<A>, watchers: &mut Vec<W>) {
        while let Some(key) = self.timers.next_due(now_ms) {
            // Removing an item cancels its timer, so a fired timer always has an item.
            match key {
                Due::Ack(key) => {
                    let parked = self.acks.remove(&key).expect("a fired timer has a parked ack");
                    acks.push(parked.item);
                }
                Due::Watch(key) => {
                    let parked =
                        self.watchers.remove(&key).expect("a fired timer has a parked watcher");
                    self.requests.remove(&parked.item.request);
                    watchers.push(parked.item.item);
                }
            }
        }
    }

    /// When [`Self::expire`] next has something to do.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        if self.timers.is_empty() { None } else { self.timers.next_deadline() }
    }

    /// Asserts that every item has a timer, that none waits for an offset below `reached`, and that
    /// no reply waits for one beyond `written`.
    pub(super) fn validate(&self, reached: Offset, written: Offset) {
        assert_eq!(self.timers.len(), self.acks.len() + self.watchers.len(), "stray timers");
        assert_eq!(self.requests.len(), self.watchers.len(), "stray requests");
        if let Some((seen, _)) = self.watchers.keys().next() {
            assert!(*seen >= reached, "a fetch at {seen} was not woken at {reached}");
        }
        for (required, _) in self.acks.keys().take(1).chain(self.acks.keys().next_back()) {
            let is_pending = reached < *required && *required <= written;
            assert!(is_pending, "a reply waits for {required}, outside {reached} to {written}");
        }
    }

    /// The numbers of parked replies and watchers.
    #[must_use]
    pub(crate) fn len(&self) -> (usize, usize) {
        (self.acks.len(), self.watchers.len())
    }
}
