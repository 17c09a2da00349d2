//! Who answers for a key: addresses, published by the guardian and read by every core.

use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::{Actor, Addr};
use dashmap::DashMap;
use foldhash::fast::FixedState;
use ottla_wire::base::Hashes;

/// Counts the incarnations of an actor: grows by one each time its guardian starts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u64);

/// Whether an actor is to run. Shared by all its incarnations, so that none of them comes back
/// after its route was taken away.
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

    fn no_more(&self) {
        self.0.store(false, Ordering::Release);
    }
}

/// The way to one actor.
pub struct Route<A: Actor> {
    /// Its address: shared, because each clone of an `Addr` widens the mailbox.
    pub addr: Arc<Addr<A>>,
    /// Which incarnation this is.
    pub generation: Generation,
    /// The core it lives on.
    pub core: usize,
    pub(super) wanted: Wanted,
}

/// Routes by key. A holder that finds its route dead looks up again.
pub struct Registry<K: Eq + Hash, A: Actor>(DashMap<K, Arc<Route<A>>, FixedState>);

impl<K: Eq + Hash, A: Actor> Default for Registry<K, A> {
    fn default() -> Self {
        // Every request looks a route up, so the hash is a quick one; its seed is the broker's.
        Self(DashMap::with_hasher(FixedState::with_seed(Hashes::default().hash_one(0))))
    }
}

impl<K: Eq + Hash, A: Actor> Registry<K, A> {
    /// An empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The route to `key`, if it has one.
    pub fn get<Q>(&self, key: &Q) -> Option<Arc<Route<A>>>
    where
        K: std::borrow::Borrow<Q>,
        Q: Eq + Hash + ?Sized,
    {
        self.0.get(key).map(|entry| Arc::clone(entry.value()))
    }

    /// Publishes a route, unless the actor is not wanted any more.
    pub fn publish(&self, key: K, route: Route<A>) {
        // its lock is held until the route is in, so that none is taken away in between
        let entry = self.0.entry(key);
        if route.wanted.get() {
            entry.insert(Arc::new(route));
        }
    }

    /// Takes the route to `key` away. Its actor is not built anew from then on, however it ends.
    pub fn remove<Q>(&self, key: &Q) -> Option<Arc<Route<A>>>
    where
        K: std::borrow::Borrow<Q>,
        Q: Eq + Hash + ?Sized,
    {
        let removed = self.0.remove_if(key, |_, route| {
            route.wanted.no_more();
            true
        });
        removed.map(|(_, route)| route)
    }

    /// How many routes there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Every route, as of now.
    #[must_use]
    pub fn all(&self) -> Vec<(K, Arc<Route<A>>)>
    where
        K: Clone,
    {
        self.0.iter().map(|e| (e.key().clone(), Arc::clone(e.value()))).collect()
    }
}
