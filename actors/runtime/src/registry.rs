//! Actor addresses by key, published by the supervisor and read by every core.

use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::{Actor, Addr};
use dashmap::DashMap;
use foldhash::fast::FixedState;
use ottla_wire::base::SeededState;

/// The incarnation number of an actor; incremented each time its supervisor starts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u64);

/// Whether an actor should run. Shared by all its incarnations, so that none is restarted after its
/// route was removed.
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

/// The route to one actor.
pub struct Route<A: Actor> {
    /// The address. It is shared because each clone of an `Addr` increases the mailbox capacity.
    pub addr: Arc<Addr<A>>,
    /// The actor's incarnation.
    pub generation: Generation,
    /// The core that the actor runs on.
    pub core: usize,
    pub(super) wanted: Wanted,
}

/// Routes by key. A caller that finds its route dead looks it up again.
pub struct Registry<K: Eq + Hash, A: Actor>(DashMap<K, Arc<Route<A>>, FixedState>);

impl<K: Eq + Hash, A: Actor> Default for Registry<K, A> {
    fn default() -> Self {
        // Every request looks up a route, so use a fast hash, seeded by the broker.
        Self(DashMap::with_hasher(FixedState::with_seed(SeededState::default().hash_one(0))))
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

    /// Publishes a route, unless the actor's route has been removed.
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
