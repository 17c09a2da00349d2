//! Where the asynchronous part of a command runs.

use std::future::Future;
use std::time::Duration;

use tokio::net::TcpStream;

use super::reach;

/// How often it is said that a command still waits for its first broker.
const AGAIN: Duration = Duration::from_secs(30);

/// Runs `work` on this thread, in an actix system that ends with it. If it takes long, it is said
/// which address is in the way.
///
/// Ctrl-C ends the process at once unless the command waits for [`interrupted`].
pub fn block_on<T>(work: impl Future<Output = T>) -> T {
    actix::System::new().block_on(async {
        // it ends with the system
        actix_rt::spawn(reach::explain());
        work.await
    })
}

/// Returns when Ctrl-C is pressed (SIGINT) or the process is asked to end (SIGTERM). From the
/// first call on, neither ends the process by itself.
pub async fn interrupted() {
    signalled().await;
}

/// [`interrupted`], with the exit code that a shell reports of a program that this signal ended.
pub async fn signalled() -> u8 {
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

/// Says on standard error which of the addresses to begin with nobody listens at, up to the first
/// that somebody does. The client itself goes on trying.
pub fn warn_of_dead(addresses: Vec<String>) {
    actix_rt::spawn(async move {
        loop {
            for address in &addresses {
                if TcpStream::connect(address).await.is_ok() {
                    return;
                }
                eprintln!("WARN nobody answers at {address}; still trying");
            }
            tokio::time::sleep(AGAIN).await;
        }
    });
}
