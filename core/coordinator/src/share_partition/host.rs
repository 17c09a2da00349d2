//! Keeps the records that may crash a process from running side by side in it.
//!
//! A process may have several members, or one that runs jobs in parallel. Each of their records
//! looks as if it ran alone, so a long job would be blamed for every crash of another. The protocol
//! does not name processes, so the client's address stands in for them.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// How often a broker tells the others of an exclusive delivery. The first announcement must arrive
/// before the next broker's slot opens.
pub const EXCLUSIVE_ANNOUNCE_MS: u64 = 300;
/// How long an announcement holds.
const LEASE_MS: u64 = 1_000;

/// A delivery during which its host gets no other such delivery. It ends when this is dropped.
#[derive(Debug)]
pub struct ExclusiveDelivery;

/// The members of one group that connect from one address.
#[derive(Debug)]
pub struct Host {
    /// The members' address.
    pub address: IpAddr,
    exclusion: Mutex<Exclusion>,
}

#[derive(Debug, Default)]
struct Exclusion {
    here: Weak<ExclusiveDelivery>,
    elsewhere_until_ms: u64,
}

impl Host {
    pub(super) fn new(address: IpAddr) -> Arc<Self> {
        Arc::new(Self { address, exclusion: Mutex::default() })
    }

    fn exclusion(&self) -> MutexGuard<'_, Exclusion> {
        self.exclusion.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts an exclusive delivery, unless one is in progress on any broker.
    pub(super) fn try_exclusive(&self, now_ms: u64) -> Option<Arc<ExclusiveDelivery>> {
        let mut exclusion = self.exclusion();
        if exclusion.here.strong_count() > 0 || now_ms < exclusion.elsewhere_until_ms {
            return None;
        }
        let delivery = Arc::new(ExclusiveDelivery);
        exclusion.here = Arc::downgrade(&delivery);
        Some(delivery)
    }

    /// Notes that another broker has an exclusive delivery in progress.
    pub fn on_exclusive_elsewhere(&self, now_ms: u64) {
        self.exclusion().elsewhere_until_ms = now_ms + LEASE_MS;
    }
}
