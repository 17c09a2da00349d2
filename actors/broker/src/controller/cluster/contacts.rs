//! Shares the liveness state machine between the connections that feed it, on any core, and the
//! controller actor, which executes its outputs.

use std::io;

use ottla_cluster::liveness::Liveness;
use ottla_runtime::monotonic_ms;
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;
use uuid::Uuid;

/// The liveness of the other nodes.
pub(crate) struct Contacts(Mutex<Liveness>);

impl Contacts {
    pub(super) fn new(node: BrokerId, incarnation: Uuid, session_timeout_ms: u64) -> Self {
        Self(Mutex::new(Liveness::new(node, incarnation, session_timeout_ms)))
    }

    /// Calls `f` with the machine and the current time.
    pub(crate) fn update<T>(&self, f: impl FnOnce(&mut Liveness, u64) -> T) -> T {
        let mut machine = self.0.lock();
        f(&mut machine, monotonic_ms())
    }

    /// Records a failed connect. Only a refusal proves that the node is not running.
    pub(super) fn connect_failed(&self, node: BrokerId, kind: io::ErrorKind) {
        if kind == io::ErrorKind::ConnectionRefused {
            self.update(|liveness, now_ms| liveness.on_refused(now_ms, node));
        }
    }

    pub(super) fn is_responsive(&self, node: BrokerId) -> bool {
        self.update(|liveness, now_ms| liveness.is_responsive(now_ms, node))
    }
}
