//! Connects to whichever of several addresses responds, as in Happy Eyeballs (RFC 8305).

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

/// How long an attempt runs before the next one starts beside it.
const ATTEMPT_DELAY: Duration = Duration::from_secs(1);

/// Starts `attempts` in order, each after a failure or a delay, so that silent addresses do not use
/// up the caller's time. Returns the first success or the last error; `None` without attempts.
pub async fn first_success<T, E>(
    mut attempts: impl Iterator<Item = impl Future<Output = Result<T, E>>>,
) -> Option<Result<T, E>> {
    let mut running = FuturesUnordered::new();
    let mut last_error = None;
    loop {
        running.extend(attempts.next());
        match tokio::time::timeout(ATTEMPT_DELAY, running.next()).await {
            Ok(Some(Ok(success))) => return Some(Ok(success)),
            Ok(Some(Err(error))) => last_error = Some(error),
            Ok(None) => return last_error.map(Err),
            Err(_) => {}
        }
    }
}
