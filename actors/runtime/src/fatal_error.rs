//! A broker's fatal error, reported to the code that can restart it.

use std::sync::Arc;

use super::watch;

/// Holds a broker's fatal error, once there is one. Clones share the same state.
#[derive(Clone, Debug)]
pub struct FatalError(Arc<watch::Sender<Option<Arc<str>>>>);

impl Default for FatalError {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl FatalError {
    /// Reports a fatal error. Only the first reason is kept.
    pub fn report(&self, why: &str) {
        self.0.send_if_modified(|told| {
            let first = told.is_none();
            if first {
                tracing::error!(why, "fatal error: the broker must be restarted");
                *told = Some(why.into());
            }
            first
        });
    }

    /// Returns the reason for the fatal error, if there was one.
    #[must_use]
    pub fn reason(&self) -> Option<Arc<str>> {
        self.0.borrow().clone()
    }

    /// Waits for a fatal error and returns its reason.
    pub async fn wait(&self) -> Arc<str> {
        let mut told = self.0.subscribe();
        loop {
            if let Some(why) = self.reason() {
                return why;
            }
            // This fails only if the sender is dropped, and `self` holds it.
            _ = told.changed().await;
        }
    }
}
