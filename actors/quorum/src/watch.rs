//! Adapts the runtime's watch channel to openraft, so that a simulated run can be repeated.

use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use ottla_runtime::watch::{self, Receiver, Ref, Sender};

/// Wakes the receivers in the order in which they began to wait.
pub(super) struct OrderedWatch;

impl Watch for OrderedWatch {
    type Sender<T: openraft::OptionalSend + openraft::OptionalSync> = Sender<T>;
    type Receiver<T: openraft::OptionalSend + openraft::OptionalSync> = Receiver<T>;
    type Ref<'a, T: openraft::OptionalSend + 'a> = Ref<'a, T>;

    fn channel<T: Send + Sync>(initial: T) -> (Sender<T>, Receiver<T>) {
        watch::channel(initial)
    }
}

impl<T: Send + Sync> WatchSender<OrderedWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        Self::send(self, value).map_err(|error| SendError(error.0))
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        Self::send_if_modified(self, modify)
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.borrow()
    }

    fn subscribe(&self) -> Receiver<T> {
        Self::subscribe(self)
    }
}

impl<T: Send + Sync> WatchReceiver<OrderedWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        Self::changed(self).await.map_err(|_| RecvError(()))
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> Ref<'_, T> {
        Self::borrow_and_update(self)
    }
}
