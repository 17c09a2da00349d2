//! Actors that run users' code. Each has a thread of its own and retries its work itself, so a
//! supervisor only lists it.

use std::sync::Arc;

use actix::{Actor, Addr, Context};

use super::actor_stats::Kind;
use super::named::{HERE_MAILBOX, build, mailbox};
use super::{Activity, ActorName, Supervisor};

/// An actor's place in the actor tree, until this is dropped.
pub struct TreeEntry {
    kind: Arc<Kind>,
    activity: Arc<Activity>,
}

impl TreeEntry {
    /// Lists an actor under `supervisor`. A process without a broker has none.
    pub fn new(name: ActorName, supervisor: Option<&Supervisor>) -> Self {
        let activity = Arc::new(Activity::new(name, 0, HERE_MAILBOX));
        let kind = supervisor.map(|it| it.list(&activity)).unwrap_or_default();
        kind.started();
        Self { kind, activity }
    }

    /// Returns the actor's address, and a function that starts the actor on the calling thread.
    pub fn prepare<A: Actor<Context = Context<A>>>(
        &self,
    ) -> (Addr<A>, impl FnOnce(A) + Send + use<A>) {
        let (addr, receiver) = mailbox(HERE_MAILBOX);
        let activity = Arc::clone(&self.activity);
        let start = move |actor: A| {
            let mut named = build(Arc::clone(&activity.name), None, receiver, |_| actor);
            named.activity = Some(activity);
            named.spawn();
        };
        (addr, start)
    }

    /// Counts a restart of this actor. The count of its kind stays, because that reports bugs.
    pub fn restarted(&self) {
        self.activity.restarted();
    }
}

impl Drop for TreeEntry {
    fn drop(&mut self) {
        self.kind.ended();
    }
}
