//! Closes a consumer: its last commit, the leave from its group, and its fetch sessions.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{ActorContext, Context, Handler};
use ottla_runtime::now;
use tokio::sync::oneshot;

use super::ConsumerActor;
use super::commit::Offsets;
use super::group::{self, Group};
use super::listener::Rebalance;
use super::messages::{End, Stop};
use crate::cluster::{Cluster, Lane, Route};
use crate::machine::fetcher::Outputs;
use crate::machine::membership;

/// The time that a closing consumer has to commit and to leave its group.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a closing member waits for a rebalance that it has joined. The coordinator rejects
/// commits between its JoinGroup and SyncGroup responses. If it takes longer, it is most likely
/// still waiting for other members, and accepts the former generation.
const REJOIN_WAIT_MS: u64 = 1_000;

/// A call of `close` that waits for a rebalance.
pub(super) struct Closing {
    done: oneshot::Sender<()>,
    /// In monotonic milliseconds.
    pub(super) deadline: u64,
}

impl Handler<Stop> for ConsumerActor {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Context<Self>) {
        // A close continues if its caller is cancelled, and then stops the actor itself.
        if self.closing.is_none() {
            ctx.stop();
        }
    }
}

impl Handler<End> for ConsumerActor {
    type Result = ();

    fn handle(&mut self, End(done): End, ctx: &mut Context<Self>) {
        self.closing = Some(Closing { done, deadline: now().monotonic_ms + REJOIN_WAIT_MS });
        if !self.close_if_ready(ctx) {
            self.drive(Outputs::new(), membership::Outputs::new(), ctx);
        }
    }
}

impl ConsumerActor {
    /// Begins a requested close unless it has to wait, and returns whether it did.
    pub(super) fn close_if_ready(&mut self, ctx: &mut Context<Self>) -> bool {
        let waits = self.group.as_ref().is_some_and(|it| it.membership.rejoins_as_owner());
        let ready = self.closing.take_if(|it| !waits || now().monotonic_ms >= it.deadline);
        ready.map(|closing| self.close(closing.done, ctx)).is_some()
    }

    fn close(&mut self, done: oneshot::Sender<()>, ctx: &mut Context<Self>) {
        let (cluster, rebalance) = (Rc::clone(&self.cluster), self.committer().map(Rebalance));
        let (group, shared) = (self.group.take(), Arc::clone(&self.hold.0));
        let offsets = match &*shared.lock() {
            state if state.is_transactional => Offsets::new(),
            state => group::offsets(state.fetcher.positions()),
        };
        ottla_runtime::spawn(async move {
            if let (Some(group), Some(rebalance)) = (group, rebalance) {
                let goodbye = commit_and_leave(&cluster, group, &rebalance, offsets);
                if tokio::time::timeout(CLOSE_TIMEOUT, goodbye).await.is_err() {
                    tracing::warn!("timed out leaving the group while closing the consumer");
                }
            }
            let sessions = shared.lock().fetcher.close();
            for (node, request) in sessions {
                let (route, build) = (Route::Broker(node), |_| request.clone());
                // Closing the fetch session is best effort, with a short timeout: the broker evicts
                // the session eventually anyway.
                let timeout = Duration::from_secs(1);
                let said = cluster.call_on(Lane::Main, &route, 12, timeout, build);
                if let Ok(Err(error)) = tokio::time::timeout(timeout, said).await {
                    tracing::debug!(%error, "failed to close fetch session");
                }
            }
            // Ignore a failed notification: the caller of `close` may have been cancelled.
            _ = done.send(());
        });
        ctx.stop();
    }
}

/// Auto-commits the final offsets, notifies the listener, and leaves the group.
async fn commit_and_leave(
    cluster: &Cluster,
    mut group: Group,
    rebalance: &Rebalance,
    offsets: Offsets,
) {
    let (id, identity) = (&rebalance.0.group, rebalance.identity());
    if group.auto_commit.is_some() {
        let committed = rebalance.commit(&offsets).await;
        if let Err(error) = committed {
            tracing::warn!(%error, "offset commit on close failed");
        }
    }
    let owned = group.membership.owned().clone();
    if let Some(listener) = group.listener.as_mut().filter(|_| !owned.is_empty()) {
        match identity.generation {
            -1 => listener.lost(rebalance, &owned).await,
            _ => listener.revoked(rebalance, &owned).await,
        }
    }
    let mut outputs = membership::Outputs::new();
    group.membership.leave(&mut outputs);
    for output in outputs {
        if let membership::Output::Leave(identity) = output {
            group::leave(cluster, id, &identity, group.membership.is_classic()).await;
        }
    }
}
