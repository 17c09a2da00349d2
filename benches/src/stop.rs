//! Ctrl-C handling: the first Ctrl-C ends the benchmark early with a partial result; the second
//! exits the process.

use std::sync::Arc;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// The exit code of a run interrupted by Ctrl-C.
pub const INTERRUPTED: u8 = 130;

/// A cancellation signal for a run.
#[derive(Clone, Debug)]
pub(crate) struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Listens for SIGINT and SIGTERM from now on.
    pub(crate) fn listen() -> Self {
        let (asked, stop) = watch::channel(false);
        actix::spawn(async move {
            let kinds = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
            // if the handlers cannot be installed, the signals keep their default action and end
            // the process
            let (Ok(mut interrupt), Ok(mut terminate)) = kinds else { return };
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            // `send_replace` works without receivers, and none is left if the run has finished
            asked.send_replace(true);
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            std::process::exit(INTERRUPTED.into());
        });
        Self(stop)
    }

    /// Creates a `Stop` for one part of a run. It is triggered together with `self`, or on its own
    /// through the returned sender.
    pub(crate) fn child(&self) -> (Arc<watch::Sender<bool>>, Self) {
        let (asked, part) = watch::channel(false);
        let asked = Arc::new(asked);
        let (whole, ends) = (self.clone(), Arc::clone(&asked));
        actix::spawn(async move {
            tokio::select! {
                () = whole.wait() => { ends.send_replace(true); }
                () = ends.closed() => {}
            }
        });
        (asked, Self(part))
    }

    /// Whether a stop has been requested.
    pub(crate) fn is_requested(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until a stop is requested.
    pub(crate) async fn wait(&self) {
        let mut stop = self.0.clone();
        if stop.wait_for(|asked| *asked).await.is_err() {
            // the sender is gone, so no stop can be requested any more
            std::future::pending().await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_stops_separately_or_with_its_parent() {
        actix_rt::Runtime::new().unwrap().block_on(async {
            let (asked, whole) = watch::channel(false);
            let whole = Stop(whole);
            let (end, first) = whole.child();
            let (_kept, second) = whole.child();
            end.send_replace(true);
            first.wait().await;
            assert!(first.is_requested() && !whole.is_requested() && !second.is_requested());
            asked.send_replace(true);
            second.wait().await;
            assert!(second.is_requested());
        });
    }
}
