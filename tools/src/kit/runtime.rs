//! The runtime for the asynchronous part of a command.

use std::future::Future;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::net::TcpStream;

use super::reach;

/// How often to repeat the warning that no bootstrap server is reachable.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// Runs `work` on this thread, in an actix system that ends with it. If it takes long, unreachable
/// addresses are reported.
///
/// Ctrl-C exits the process immediately unless the command awaits [`interrupted`].
pub fn block_on<T>(work: impl Future<Output = T>) -> T {
    let mut output = None;
    run_system(Box::pin(async { output = Some(work.await) }));
    output.expect("the system ends after the work")
}

/// Not generic, so that the runtime is not compiled again for each command.
fn run_system(work: LocalBoxFuture<'_, ()>) {
    actix::System::new().block_on(async {
        // This background task warns about unreachable brokers. It needs no cancelling, because it
        // ends with the actix system.
        actix_rt::spawn(reach::explain());
        work.await;
    });
}

/// Returns on Ctrl-C (SIGINT) or SIGTERM. After the first call, neither signal terminates the
/// process by itself.
pub async fn interrupted() {
    signalled().await;
}

/// Like [`interrupted`], but returns the exit code that a shell reports for the signal.
pub(crate) async fn signalled() -> u8 {
    use tokio::signal::unix::{SignalKind, signal};
    let terminated = async {
        match signal(SignalKind::terminate()) {
            Ok(mut signals) => {
                signals.recv().await;
            }
            Err(_) => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => 130,
        () = terminated => 143,
    }
}

/// Warns on stderr about each unreachable bootstrap address, up to the first reachable one. The
/// client itself keeps retrying.
pub(crate) fn warn_of_unreachable(addresses: Vec<String>) {
    actix_rt::spawn(async move {
        loop {
            for address in &addresses {
                if TcpStream::connect(address).await.is_ok() {
                    return;
                }
                eprintln!("WARN cannot connect to {address}; still trying");
            }
            tokio::time::sleep(WARN_INTERVAL).await;
        }
    });
}
