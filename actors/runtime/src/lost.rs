//! The end of a broker that cannot go on, told to whoever can start it again.

use std::sync::Arc;

use tokio::sync::watch;

/// Whether a broker can go on, and why not. Clones are about the same broker.
#[derive(Clone, Debug)]
pub struct Lost(Arc<watch::Sender<Option<Arc<str>>>>);

impl Default for Lost {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl Lost {
    /// The broker cannot go on. The first reason stays.
    pub fn report(&self, why: &str) {
        self.0.send_if_modified(|told| {
            let first = told.is_none();
            if first {
                tracing::error!(why, "the broker cannot go on and has to be started again");
                *told = Some(why.into());
            }
            first
        });
    }

    /// Why the broker cannot go on, if that is so.
    #[must_use]
    pub fn why(&self) -> Option<Arc<str>> {
        self.0.borrow().clone()
    }

    /// Waits until the broker cannot go on, and says why.
    pub async fn reported(&self) -> Arc<str> {
        let mut told = self.0.subscribe();
        loop {
            if let Some(why) = self.why() {
                return why;
            }
            // it fails only when nobody holds the sender, which this value does
            _ = told.changed().await;
        }
    }
}
