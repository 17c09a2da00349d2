//! Reply ports: one-shot reply handles that travel inside an actor message and are completed
//! exactly once.
//!
//! A message sent with actix's own `send()` is skipped if its sender drops the future. A write must
//! take effect even if its client disconnects, so its message carries a [`ReplyPort`] and is sent
//! with [`offer`](super::offer) instead. A port that is dropped without a reply, because its actor
//! panicked or stopped, delivers [`Reply::no_response`], so no caller waits forever.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use ottla_wire::base::Retriable;
use tokio::sync::oneshot;

use super::Join;

/// A type that can be sent through a [`ReplyPort`].
pub trait Reply: Send + 'static {
    /// The value that the caller gets if the actor holding the port died without replying.
    fn no_response() -> Self;
}

impl Reply for () {
    fn no_response() -> Self {}
}

impl<T: Send + 'static> Reply for Option<T> {
    fn no_response() -> Self {
        None
    }
}

impl<T: Send + 'static, E: Retriable + Send + 'static> Reply for Result<T, E> {
    fn no_response() -> Self {
        Err(E::no_response())
    }
}

enum Port<T: Reply> {
    Call(Box<dyn FnOnce(T) + Send>),
    Slot(Arc<Join<T>>, usize),
    Oneshot(oneshot::Sender<T>),
}

impl<T: Reply> Port<T> {
    fn deliver(self, value: T) {
        match self {
            Self::Call(call) => call(value),
            Self::Slot(join, index) => join.fill(index, value),
            // The caller may have gone away; the work has been done regardless.
            Self::Oneshot(sender) => drop(sender.send(value)),
        }
    }
}

/// The destination of a reply. Completed once, by [`send`](Self::send) or on drop.
pub struct ReplyPort<T: Reply>(Option<Port<T>>);

impl<T: Reply> ReplyPort<T> {
    /// A port that calls `f` on the replying thread.
    pub fn new(f: impl FnOnce(T) + Send + 'static) -> Self {
        Self(Some(Port::Call(Box::new(f))))
    }

    /// A port and the future that resolves with its reply.
    #[must_use]
    pub fn oneshot() -> (Self, ReplyFuture<T>) {
        let (sender, receiver) = oneshot::channel();
        (Self(Some(Port::Oneshot(sender))), ReplyFuture(receiver))
    }

    /// A port that fills slot `index` of `join`.
    #[must_use]
    pub(crate) fn slot(join: Arc<Join<T>>, index: usize) -> Self {
        Self(Some(Port::Slot(join, index)))
    }

    /// Sends the reply.
    pub fn send(mut self, value: T) {
        if let Some(port) = self.0.take() {
            port.deliver(value);
        }
    }
}

impl<T: Reply> Drop for ReplyPort<T> {
    fn drop(&mut self) {
        if let Some(port) = self.0.take() {
            port.deliver(T::no_response());
        }
    }
}

impl<T: Reply> fmt::Debug for ReplyPort<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReplyPort")
    }
}

/// The receiving end of [`ReplyPort::oneshot`].
pub struct ReplyFuture<T>(oneshot::Receiver<T>);

impl<T: Reply> Future for ReplyFuture<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.0).poll(cx).map(|reply| reply.unwrap_or_else(|_| T::no_response()))
    }
}

#[cfg(test)]
#[path = "reply_tests.rs"]
mod tests;
