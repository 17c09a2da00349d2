//! A watch channel that wakes its receivers in the order in which they began to wait.
//!
//! Tokio's wakes them in a random order, so a simulated run could not be repeated, and seeding that
//! order needs `--cfg tokio_unstable`. Otherwise the methods behave like Tokio's.

use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt;
pub use tokio::sync::watch::Ref;
use tokio::sync::watch::error::{RecvError, SendError};
use tokio::sync::{Notify, watch};
use tokio::task::coop::{cooperative, unconstrained};

/// Creates a channel that holds `initial`.
pub fn channel<T>(initial: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(initial);
    let receiver = sender.subscribe();
    (sender, receiver)
}

/// Replaces the value of a channel, which closes when its last sender is dropped.
#[derive(Debug, Default)]
pub struct Sender<T> {
    value: watch::Sender<T>,
    /// Declared after `value`, so that the receivers that its drop wakes find the channel closed.
    waiters: NotifyOnDrop,
}

#[derive(Clone, Debug, Default)]
struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), waiters: self.waiters.clone() }
    }
}

impl<T> Sender<T> {
    /// Creates a channel without receivers.
    pub fn new(initial: T) -> Self {
        Self { value: watch::Sender::new(initial), waiters: NotifyOnDrop::default() }
    }

    /// Creates a receiver that has seen the current value.
    #[must_use]
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), waiters: Arc::clone(&self.waiters.0) }
    }

    /// Locks the current value for reading.
    #[must_use]
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// Replaces the value.
    ///
    /// # Errors
    /// Fails without effect if there are no receivers.
    pub fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.value.send(value).inspect(|()| self.waiters.0.notify_waiters())
    }

    /// Replaces the value even if there are no receivers, and returns the previous one.
    pub fn send_replace(&self, mut value: T) -> T {
        self.send_modify(|current| std::mem::swap(current, &mut value));
        value
    }

    /// Changes the value in place.
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.value.send_modify(modify);
        self.waiters.0.notify_waiters();
    }

    /// Changes the value in place, and notifies the receivers only if `modify` returns true.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let is_modified = self.value.send_if_modified(modify);
        if is_modified {
            self.waiters.0.notify_waiters();
        }
        is_modified
    }

    /// Whether there are no receivers.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.value.is_closed()
    }

    /// Waits until there are no receivers.
    pub async fn closed(&self) {
        self.value.closed().await;
    }
}

/// Reads the value of a channel, and waits for its changes.
#[derive(Debug)]
pub struct Receiver<T> {
    value: watch::Receiver<T>,
    waiters: Arc<Notify>,
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), waiters: Arc::clone(&self.waiters) }
    }
}

impl<T> Receiver<T> {
    /// Locks the current value for reading.
    #[must_use]
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// Like [`Self::borrow`], and marks the value as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.value.borrow_and_update()
    }

    /// Whether the current value is unseen.
    ///
    /// # Errors
    /// Fails if the channel is closed.
    pub fn has_changed(&self) -> Result<bool, RecvError> {
        self.value.has_changed()
    }

    /// Waits for an unseen value, and marks it as seen.
    ///
    /// # Errors
    /// Fails if the channel closes first.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        cooperative(woken_by(&self.waiters, self.value.changed())).await
    }

    /// Waits until the value meets `condition`, and marks it as seen.
    ///
    /// # Errors
    /// Fails if the channel closes first.
    pub async fn wait_for(
        &mut self,
        condition: impl FnMut(&T) -> bool,
    ) -> Result<Ref<'_, T>, RecvError> {
        cooperative(woken_by(&self.waiters, self.value.wait_for(condition))).await
    }
}

/// Polls `future` without a waker, so that only `waiters` wakes the task.
async fn woken_by<F: Future>(waiters: &Notify, future: F) -> F::Output {
    // A future that yielded for lack of task budget would not be woken again.
    let mut future = pin!(unconstrained(future));
    loop {
        let notified = waiters.notified();
        if let Some(output) = future.as_mut().now_or_never() {
            return output;
        }
        notified.await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use futures_util::stream::FuturesUnordered;

    use super::*;

    #[test]
    fn a_change_or_the_close_wakes_the_receivers_in_order() {
        for closes in [false, true] {
            let (sender, receiver) = channel(false);
            let wait = |index: usize| {
                let mut receiver = receiver.clone();
                async move {
                    assert_eq!(receiver.wait_for(|it| *it).await.is_err(), closes);
                    index
                }
            };
            let mut waiting: FuturesUnordered<_> = (0..20).map(wait).collect();
            assert_eq!(waiting.next().now_or_never(), None);
            if closes {
                drop(sender);
            } else {
                sender.send_replace(true);
            }
            assert_eq!(waiting.collect().now_or_never(), Some(Vec::from_iter(0..20)));
        }
    }

    #[test]
    fn no_change_is_missed_when_the_task_budget_runs_out() {
        let (sender, mut receiver) = channel(0);
        actix_rt::System::new().block_on(async {
            for value in 0..1_000 {
                sender.send_replace(value);
                receiver.changed().await.unwrap();
            }
        });
    }
}
