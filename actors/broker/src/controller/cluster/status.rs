//! Shares the lifecycle state machine. It lives outside the lifecycle actor, so that it survives a
//! restart of that actor and the watchdog can reach it while the control core is stalled.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ottla_cluster::lifecycle::Lifecycle;
use ottla_runtime::{FatalError, monotonic_ms};
use ottla_wire::base::Bug;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::wire::NodeIdentity;

/// The lifecycle of this process. The answers that requests need are copied to atomics.
pub(crate) struct NodeStatus {
    machine: Mutex<Lifecycle>,
    lease_deadline_ms: AtomicU64,
    /// How often the lease has begun: at the start, and after each expiry.
    lease_number: AtomicU64,
    quorum_deadline_ms: AtomicU64,
    is_self_fenced: AtomicBool,
    found_duplicate: Notify,
    fatal_error: FatalError,
}

impl NodeStatus {
    pub(super) fn new(identity: &NodeIdentity, fatal_error: FatalError) -> Self {
        Self {
            machine: Mutex::new(Lifecycle::new(identity.node_id, identity.incarnation_id)),
            lease_deadline_ms: AtomicU64::new(0),
            lease_number: AtomicU64::new(0),
            quorum_deadline_ms: AtomicU64::new(0),
            is_self_fenced: AtomicBool::new(false),
            found_duplicate: Notify::new(),
            fatal_error,
        }
    }

    /// Asks the machine.
    pub(crate) fn read<T>(&self, f: impl FnOnce(&Lifecycle) -> T) -> T {
        f(&self.machine.lock())
    }

    /// Feeds the machine, and publishes its new state.
    pub(crate) fn update<T>(&self, f: impl FnOnce(&mut Lifecycle) -> T) -> T {
        let mut machine = self.machine.lock();
        if self.fatal_error.reason().is_some() {
            machine.on_fatal_error();
        }
        let result = f(&mut machine);
        let (old_ms, new_ms) =
            (self.lease_deadline_ms.load(Ordering::Acquire), machine.lease_deadline_ms());
        if old_ms < new_ms && old_ms <= monotonic_ms() {
            self.lease_number.fetch_add(1, Ordering::Release);
        }
        self.lease_deadline_ms.store(new_ms, Ordering::Release);
        self.quorum_deadline_ms.store(machine.quorum_deadline_ms(), Ordering::Release);
        self.is_self_fenced.store(machine.is_self_fenced(), Ordering::Release);
        if machine.duplicate().is_some() {
            self.found_duplicate.notify_one();
        }
        result
    }

    /// Stops the node if a quorum request failed because of the cluster's metadata level: no retry
    /// would succeed.
    pub(super) fn stop_if_unsupported(&self, error: &std::io::Error) {
        if error.get_ref().is_some_and(|cause| cause.is::<ottla_metadata::CodecError>()) {
            self.fatal_error.report(&error.to_string());
        }
    }

    pub(super) fn has_lease(&self) -> bool {
        monotonic_ms() < self.lease_deadline_ms.load(Ordering::Acquire)
            && (self.fatal_error.reason().is_none() || Bug::ZombieCoordinator.is_planted())
    }

    /// Identifies the current lease, if there is one. The number changes whenever it has expired.
    pub(crate) fn lease_number(&self) -> Option<u64> {
        self.has_lease().then(|| self.lease_number.load(Ordering::Acquire))
    }

    pub(super) fn has_quorum(&self) -> bool {
        monotonic_ms() < self.quorum_deadline_ms.load(Ordering::Acquire)
    }

    pub(super) fn is_self_fenced(&self) -> bool {
        self.is_self_fenced.load(Ordering::Acquire)
    }

    /// Why this process must not run, if another one has its node id.
    pub(crate) fn duplicate(&self) -> Option<String> {
        self.read(|machine| machine.duplicate().map(str::to_owned))
    }

    /// Resolves when another process is known to have this node's id. For one waiter.
    pub(crate) async fn duplicate_found(&self) {
        self.found_duplicate.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::BrokerId;

    use super::*;

    #[test]
    fn a_fatal_error_ends_the_lease_at_once() {
        let identity = NodeIdentity {
            node_id: BrokerId(1),
            incarnation_id: uuid::Uuid::nil(),
            cluster_id: "cluster".into(),
            restore_id: Default::default(),
        };
        let fatal_error = FatalError::default();
        let status = NodeStatus::new(&identity, fatal_error.clone());
        status.update(|machine| machine.on_confirmed(u64::MAX, 0));
        assert!(status.has_lease());
        assert_eq!(status.lease_number(), Some(1));
        fatal_error.report("the metadata disk has failed");
        assert!(!status.has_lease());
    }
}
