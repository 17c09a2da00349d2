//! Actor addresses by key, published by the supervisor and read by every core.

use std::hash::Hash;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::{Actor, Addr};

use super::{ConcurrentMap, concurrent_map};

/// The incarnation number of an actor; incremented each time its supervisor starts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u64);

/// Whether an actor should run. Shared across the actor's restarts, so that it is not restarted
/// after its address was removed from the `Registry`.
#[derive(Clone, Debug)]
pub(super) struct Wanted(Arc<AtomicBool>);

impl Default for Wanted {
    fn default() -> Self {
        Self(Arc::new(AtomicBool::new(true)))
    }
}

impl Wanted {
    pub(super) fn get(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    fn clear(&self) {
        self.0.store(false, Ordering::Release);
    }
}

/// How to reach one actor: its address, generation and core.
pub struct Route<A: Actor> {
    /// The actor's address. It is in an `Arc` because in actix each clone of an `Addr` increases
    /// the mailbox capacity.
    pub addr: Arc<Addr<A>>,
    /// How many times the supervisor has started the actor.
    pub generation: Generation,
    /// The core that the actor runs on.
    pub core: usize,
    pub(super) wanted: Wanted,
}

/// Actor addresses (`Route`s) by key. A caller that finds its actor stopped looks the key up again,
/// since a restarted actor has a new address.
pub struct Registry<K: Eq + Hash, A: Actor>(ConcurrentMap<K, Arc<Route<A>>>);

impl<K: Eq + Hash, A: Actor> Default for Registry<K, A> {
    fn default() -> Self {
        Self(concurrent_map())
    }
}

impl<K: Eq + Hash, A: Actor> Registry<K, A> {
    /// An empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the route for `key`, if there is one.
    pub fn get<Q>(&self, key: &Q) -> Option<Arc<Route<A>>>
    where
        K: std::borrow::Borrow<Q>,
        Q: Eq + Hash + ?Sized,
    {
        self.0.get(key).map(|entry| Arc::clone(entry.value()))
    }

    /// Returns the route for `key` without touching its reference count, which all cores share. A
    /// part of the registry is locked for as long as the result is held.
    pub fn peek(&self, key: &K) -> Option<impl Deref<Target = Arc<Route<A>>>> {
        self.0.get(key)
    }

    /// Publishes an actor's address under `key`, unless `remove` has been called for that actor.
    pub fn publish(&self, key: K, route: Route<A>) {
        // Hold the entry's lock across the check and the insert, so that no removal comes in
        // between.
        let entry = self.0.entry(key);
        if route.wanted.get() {
            entry.insert(Arc::new(route));
        }
    }

    /// Removes the route for `key`. Its actor is never restarted afterwards, however it exits.
    pub fn remove<Q>(&self, key: &Q) -> Option<Arc<Route<A>>>
    where
        K: std::borrow::Borrow<Q>,
        Q: Eq + Hash + ?Sized,
    {
        let removed = self.0.remove_if(key, |_, route| {
            route.wanted.clear();
            true
        });
        removed.map(|(_, route)| route)
    }

    /// Returns the number of routes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no routes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a snapshot of all routes.
    #[must_use]
    pub fn all(&self) -> Vec<(K, Arc<Route<A>>)>
    where
        K: Clone,
    {
        self.0.iter().map(|e| (e.key().clone(), Arc::clone(e.value()))).collect()
    }
}
