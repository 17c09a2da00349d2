//! Starts the recording of rates and lag, so that the console has them at its first visit.

use std::sync::Arc;
use std::time::Duration;

use ottla_http::Recorder;

use crate::Engine;

/// Keeps the first sample away from the start, and spares the short-lived brokers of tests.
const DELAY: Duration = Duration::from_secs(10);

/// Builds the recorder, and starts it once there is a topic.
pub(super) fn recorder(engine: &Engine) -> Recorder {
    let recorder = Recorder::new(engine.internal_client());
    let node = engine.broker_node();
    let image = Arc::clone(&node.image);
    let mut changes = node.image_changes.subscribe();
    let waiting = recorder.clone();
    let start = async move {
        while image.load().topic_count() == 0 {
            if changes.changed().await.is_err() {
                return;
            }
        }
        tokio::time::sleep(DELAY).await;
        if let Err(error) = waiting.start() {
            tracing::warn!(%error, "cannot record rates and lag");
        }
    };
    let mut stopping = engine.stopping();
    let unless_stopped = async move {
        tokio::select! {
            () = start => {}
            _ = stopping.changed() => {}
        }
    };
    node.cores.run_on(0, || drop(actix_rt::spawn(unless_stopped)));
    recorder
}
