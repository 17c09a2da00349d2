//! The limits on a listener's handshakes in progress, which bound their memory. One host can take
//! only half of the slots, so it cannot keep other hosts waiting.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

const LISTENER_SLOTS: usize = 1024;
const HOST_SLOTS: usize = LISTENER_SLOTS / 2;

/// The slots of one listener.
pub(super) struct Slots {
    all: Semaphore,
    /// The hosts that hold or await a slot.
    hosts: Mutex<BTreeMap<IpAddr, Host>>,
}

struct Host {
    slots: Arc<Semaphore>,
    /// The number of its [`Slot`]s.
    users: usize,
}

/// The right to perform one handshake.
pub(super) struct Slot<'a> {
    slots: &'a Slots,
    host: IpAddr,
    of_host: Option<OwnedSemaphorePermit>,
    _of_listener: Option<SemaphorePermit<'a>>,
}

impl Default for Slots {
    fn default() -> Self {
        Self { all: Semaphore::new(LISTENER_SLOTS), hosts: Mutex::default() }
    }
}

impl Slots {
    /// Waits until `host` may start another handshake.
    pub(super) async fn acquire(&self, host: IpAddr) -> Slot<'_> {
        let of_host = {
            let mut hosts = self.hosts.lock();
            let new = || Host { slots: Arc::new(Semaphore::new(HOST_SLOTS)), users: 0 };
            let entry = hosts.entry(host).or_insert_with(new);
            entry.users += 1;
            Arc::clone(&entry.slots)
        };
        // The slot exists before the waits, so that it is also counted out if they are cancelled.
        let mut slot = Slot { slots: self, host, of_host: None, _of_listener: None };
        // The semaphores are never closed.
        slot.of_host = of_host.acquire_owned().await.ok();
        slot._of_listener = self.all.acquire().await.ok();
        slot
    }
}

impl Slot<'_> {
    /// Whether the next handshake of this host would have to wait.
    pub(super) fn is_contended(&self) -> bool {
        let is_full = |slots: &Semaphore| slots.available_permits() == 0;
        is_full(&self.slots.all) || self.of_host.as_ref().is_some_and(|it| is_full(it.semaphore()))
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut hosts = self.slots.hosts.lock();
        match hosts.get_mut(&self.host) {
            Some(host) if host.users > 1 => host.users -= 1,
            _ => drop(hosts.remove(&self.host)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn one_host_cannot_take_all_slots() {
        let slots = Slots::default();
        let take = |host: u32| slots.acquire(Ipv4Addr::from(host).into()).now_or_never();
        let first: Vec<_> = std::iter::from_fn(|| take(1)).collect();
        assert!(first.len() == HOST_SLOTS && first[0].is_contended());
        assert!(!take(2).unwrap().is_contended());
        let others: Vec<_> = (2..).map_while(take).collect();
        assert!(others.len() == LISTENER_SLOTS - HOST_SLOTS && others[0].is_contended());
        drop((first, others));
        assert!(slots.hosts.lock().is_empty());
    }
}
