//! An unrelated client that sends ApiVersions every 50 ms to measure latency.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiVersionsRequest;

use crate::raw::RawClient;

const PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
struct Shared {
    longest_us: AtomicU64,
    over: AtomicBool,
}

/// A client that keeps sending requests until it is dropped.
#[derive(Debug)]
pub(super) struct Neighbour {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Neighbour {
    pub(super) fn start(port: u16) -> io::Result<Self> {
        let mut client = RawClient::connect(port)?;
        let shared = Arc::new(Shared::default());
        let own = Arc::clone(&shared);
        let ask = move || {
            while !own.over.load(Ordering::Relaxed) {
                let asked = Instant::now();
                let answer = client.call(0, &ApiVersionsRequest::default());
                let waited = match answer {
                    Ok(_) => asked.elapsed(),
                    Err(_) => Duration::MAX,
                };
                let waited = u64::try_from(waited.as_micros()).unwrap_or(u64::MAX);
                own.longest_us.fetch_max(waited, Ordering::Relaxed);
                std::thread::park_timeout(PAUSE);
            }
        };
        Ok(Self { shared, thread: Some(std::thread::spawn(ask)) })
    }

    /// Returns the highest latency since the previous call.
    pub(super) fn take_max_latency(&self) -> Duration {
        Duration::from_micros(self.shared.longest_us.swap(0, Ordering::Relaxed))
    }
}

impl Drop for Neighbour {
    fn drop(&mut self) {
        self.shared.over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // The thread ends when its pending response arrives or the broker exits.
            drop(thread.join());
        }
    }
}
