//! Sends one message per entry of a request, without filling a mailbox or outrunning the memory
//! budget.

use std::sync::Arc;

use ottla_runtime::{Reply, ReplyPort};
use parking_lot::Mutex;

use super::{Request, targets};
use crate::node::Node;

/// The maximum messages that one request has in flight. They may all go to the same actor, so this
/// is a small fraction of a mailbox.
pub(super) const WINDOW: usize = 64;

impl Request {
    /// Calls `send` for each entry, a window at a time, and returns the replies in order.
    ///
    /// Only the replying actor knows how large a reply is, so its `memory` is paid on that actor's
    /// thread, before the actor builds another. A reply that cannot be paid for is only measured
    /// and dropped. The result is then `None`, and the request starts over once the total is
    /// available, as with [`Request::reserve`]. Messages that change something must cost 0.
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
