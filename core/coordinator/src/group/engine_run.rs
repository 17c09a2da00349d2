//! Members that live in an embedded engine's process, and so end with it.
//!
//! Such a member's id names the run of its engine. A request from another run of the same node
//! proves that the member is dead, so the group need not wait for its session to expire.

use std::fmt;
use std::sync::Arc;

use ottla_wire::base::{BrokerId, Tick};

use super::state::Group;
use super::{Call, GroupCoordinator, MemberId, Outputs, Request};

/// What precedes the node id in a name that ends in a run.
const MARKER: &str = "@engine-";

/// One start of an embedded engine. It is displayed as the suffix of the ids that belong to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EngineRun {
    /// The engine's node id.
    pub node: BrokerId,
    /// A random number that differs after each start.
    pub nonce: u64,
}

impl EngineRun {
    /// The run that `name` ends in, if any.
    #[must_use]
    pub fn of(name: &str) -> Option<Self> {
        let (node, nonce) = name.rsplit_once(MARKER)?.1.split_once('.')?;
        let nonce = u64::from_str_radix(nonce, 16).ok()?;
        Some(Self { node: BrokerId(node.parse().ok()?), nonce })
    }

    /// Whether `name` belongs to an earlier run of the same node.
    #[must_use]
    pub fn supersedes(self, name: &str) -> bool {
        Self::of(name).is_some_and(|other| other.node == self.node && other != self)
    }
}

impl fmt::Display for EngineRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{MARKER}{}.{:x}", self.node, self.nonce)
    }
}

impl GroupCoordinator {
    /// Removes the members that earlier runs of the caller's engine left in the call's group.
    pub(super) fn remove_superseded(&mut self, now: Tick, call: &Call, out: &mut Outputs) {
        let is_heartbeat = matches!(call.request, Request::Heartbeat(_));
        let Some(run) = call.caller.engine.filter(|_| !is_heartbeat) else { return };
        let Some(id) = call.request.group() else { return };
        if self.modern.get_mut(id).is_some_and(|slot| slot.checked_run.replace(run) != Some(run)) {
            self.visit(now, id, out, &|group, cx| group.remove_superseded(cx, run));
        }
        let Some(group) = self.groups.get(id) else { return };
        let members = group.members.keys().chain(group.pending_join.keys());
        let dead: Vec<MemberId> = members.filter(|id| run.supersedes(id)).cloned().collect();
        if dead.is_empty() {
            return;
        }
        let id = Arc::clone(&group.id);
        for member in dead {
            self.add_rebalance_reason(&id, &member, "ended with its engine");
            self.remove_member(&id, &member, out);
        }
        self.after_leaving(now, &id, out);
    }
}

impl Group {
    /// Whether an engine resumes a group that has had members. It is spared the initial rebalance
    /// delay, which would otherwise be most of the application's downtime.
    pub(super) fn is_resumed_by_engine(&self) -> bool {
        self.generation > 0 && self.members.keys().any(|id| EngineRun::of(id).is_some())
    }
}
