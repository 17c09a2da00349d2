//! Sends one actor message per entry of a request, without filling an actor's mailbox or exceeding
//! the memory budget.

use std::sync::Arc;

use ottla_runtime::{Reply, ReplyPort};
use parking_lot::Mutex;

use super::{Request, targets};
use crate::node::Node;

/// The maximum messages that one request has in flight. They may all go to the same actor, so this
/// is a small fraction of a mailbox.
pub(super) const WINDOW: usize = 64;

impl Request {
    /// Calls `send` for each entry, with at most `WINDOW` messages in flight, and returns the
    /// replies in order.
    ///
    /// `memory` returns the size of a reply. That size is known only once an actor has built the
    /// reply, so it is reserved from the memory budget on the actor's thread, before the actor
    /// builds another.
    ///
    /// If the budget has no room, the reply is only measured and dropped. The result is then
    /// `None`, and the handler runs again once there is memory for all replies, as with
    /// [`Request::reserve`]. For messages that change something, `memory` must return 0, so that
    /// they are never sent twice.
    pub(super) async fn fan_out<E, T: Reply>(
        mut self,
        entries: impl IntoIterator<Item = E>,
        memory: fn(&T) -> usize,
        mut send: impl FnMut(&Node, E, ReplyPort<T>),
    ) -> Option<(Self, Vec<T>)> {
        let account = Arc::new(Mutex::new(std::mem::take(&mut self.memory)));
        let mut entries = entries.into_iter().peekable();
        let mut kept = Some(Vec::new());
        while entries.peek().is_some() {
            let window: Vec<E> = entries.by_ref().take(WINDOW).collect();
            let (ports, replies) = targets::gather::<Option<T>>(window.len());
            for (entry, port) in window.into_iter().zip(ports) {
                let (account, budget) = (Arc::clone(&account), Arc::clone(&self.node.budget));
                let pay = move |reply: T| {
                    let bytes = memory(&reply);
                    let is_paid = account.lock().add(&budget, bytes);
                    port.send(is_paid.then_some(reply));
                };
                send(&self.node, entry, ReplyPort::new(pay));
            }
            let replies: Option<Vec<T>> = replies.await.ok()?.into_iter().collect();
            kept = kept.zip(replies).map(|(mut kept, replies)| {
                kept.extend(replies);
                kept
            });
        }
        self.memory = std::mem::take(&mut *account.lock());
        match kept {
            Some(replies) => Some((self, replies)),
            None => {
                self.restart_with_memory();
                None
            }
        }
    }
}
