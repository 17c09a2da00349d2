//! Spawns tasks on the current event loop.

use futures_util::future::LocalBoxFuture;
use tokio::task::JoinHandle;

/// Like `actix_rt::spawn`, but boxes the future. tokio's task code is compiled for each type of
/// future, so this leaves one copy for each type of output instead of one for each call.
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    spawn_boxed(Box::pin(future))
}

#[inline(never)]
fn spawn_boxed<T: 'static>(future: LocalBoxFuture<'static, T>) -> JoinHandle<T> {
    actix_rt::spawn(future)
}
