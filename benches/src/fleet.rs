//! The threads that run the load-generating actors ("bench actors"), and their counters.

use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr, Context, Handler, Message};
use actix_rt::{Arbiter, ArbiterHandle};
use futures_util::future::join_all;
use parking_lot::Mutex;

use crate::clock::{SECOND, Window};
use crate::error::BenchError;
use crate::histogram::Latencies;

/// Request from the benchmark's main task to a load-generating actor: opens the actor's connection
/// and responds once it is open.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), BenchError>")]
pub(crate) struct Connect;

/// Request from the benchmark's main task to a load-generating actor: runs the actor's share of the
/// load and responds after the broker's last response has arrived.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), BenchError>")]
pub(crate) struct StartLoad;

/// An actor that generates load.
pub(crate) trait LoadActor:
    Actor<Context = Context<Self>> + Handler<Connect> + Handler<StartLoad>
{
}

impl<A: Actor<Context = Context<A>> + Handler<Connect> + Handler<StartLoad>> LoadActor for A {}

/// The counters of all load-generating actors on one thread, read by the benchmark's main task. The
/// actors share the counters and the latency histograms, because a histogram for each of thousands
/// of connections would use more memory than the broker.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    /// Requests written to the socket.
    pub(crate) sent: u64,
    /// Requests that have completed, successfully or not.
    pub(crate) completed: u64,
    /// Requests that completed successfully inside the measurement window.
    pub(crate) counted: u64,
    /// Responses with an error code.
    pub(crate) errors: u64,
    /// The first error code.
    pub(crate) first_error: i16,
    /// Requests that were due but never sent.
    pub(crate) behind: u64,
    /// Messages read.
    pub(crate) messages: u64,
    /// Bytes of batches read.
    pub(crate) bytes: u64,
    /// Bytes of responses read.
    pub(crate) wire: u64,
    /// Responses without records.
    pub(crate) empty: u64,
}

impl Counts {
    fn add(&mut self, other: &Self) {
        if self.errors == 0 {
            self.first_error = other.first_error;
        }
        self.sent += other.sent;
        self.completed += other.completed;
        self.counted += other.counted;
        self.errors += other.errors;
        self.behind += other.behind;
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.wire += other.wire;
        self.empty += other.empty;
    }

    /// Returns the counts since `earlier`.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        Self {
            sent: self.sent - earlier.sent,
            completed: self.completed - earlier.completed,
            counted: self.counted - earlier.counted,
            errors: self.errors - earlier.errors,
            first_error: self.first_error,
            behind: self.behind - earlier.behind,
            messages: self.messages - earlier.messages,
            bytes: self.bytes - earlier.bytes,
            wire: self.wire - earlier.wire,
            empty: self.empty - earlier.empty,
        }
    }

    /// Counts one response with an error code.
    pub(crate) fn record_error(&mut self, code: i16) {
        if self.errors == 0 {
            self.first_error = code;
        }
        self.errors += 1;
    }
}

/// Counts and latencies.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    pub(crate) counts: Counts,
    /// Latencies inside the measurement window.
    pub(crate) latencies: Latencies,
    /// The delay between the scheduled and actual send times in an open loop.
    pub(crate) lag: Latencies,
    /// Latencies since the progress line on the terminal was last updated.
    pub(crate) recent: Latencies,
}

/// The counts and latencies that the actors of one thread share.
pub(crate) type SharedRecorder = Arc<Mutex<Recorder>>;

/// The threads that run the load-generating actors, each thread with its own counts and latencies.
pub(crate) struct Fleet {
    /// The owned arbiters; empty if the actors run on the caller's arbiter.
    arbiters: Vec<Arbiter>,
    handles: Vec<ArbiterHandle>,
    recorders: Vec<SharedRecorder>,
}

impl Fleet {
    /// Starts `threads` threads, at least one.
    pub(crate) fn start(threads: usize) -> Self {
        let threads = threads.max(1);
        let arbiters: Vec<_> = (0..threads).map(|_| Arbiter::new()).collect();
        let handles = arbiters.iter().map(Arbiter::handle).collect();
        let recorders = (0..threads).map(|_| SharedRecorder::default()).collect();
        Self { arbiters, handles, recorders }
    }

    /// Creates a `Fleet` that starts no threads. Its actors run on the current arbiter and stop
    /// when their addresses are dropped.
    pub(crate) fn on_current_arbiter() -> Self {
        let (handles, recorders) = (vec![Arbiter::current()], vec![SharedRecorder::default()]);
        Self { arbiters: Vec::new(), handles, recorders }
    }

    /// Starts an actor on a thread chosen round-robin by `index`.
    pub(crate) fn spawn<A: Actor<Context = Context<A>>>(
        &self,
        index: usize,
        factory: impl FnOnce(SharedRecorder) -> A + Send + 'static,
    ) -> Addr<A> {
        let thread = index % self.handles.len();
        let recorder = Arc::clone(&self.recorders[thread]);
        A::start_in_arbiter(&self.handles[thread], move |_| factory(recorder))
    }

    /// Returns the counters summed over all threads.
    pub(crate) fn counts(&self) -> Counts {
        let mut all = Counts::default();
        self.recorders.iter().for_each(|recorder| all.add(&recorder.lock().counts));
        all
    }

    /// Returns the latencies inside the measurement window, and the delays between scheduled and
    /// actual send times, each merged over all threads.
    pub(crate) fn latencies(&self) -> (Latencies, Latencies) {
        let (mut latencies, mut lag) = (Latencies::new(), Latencies::new());
        for recorder in &self.recorders {
            let recorder = recorder.lock();
            latencies.add(&recorder.latencies);
            lag.add(&recorder.lag);
        }
        (latencies, lag)
    }

    /// The latencies since the last call.
    pub(crate) fn recent(&self) -> Latencies {
        let mut recent = Latencies::new();
        for recorder in &self.recorders {
            recent.add(&std::mem::take(&mut recorder.lock().recent));
        }
        recent
    }

    /// Stops the threads, which also stops their actors and closes the connections.
    pub(crate) fn stop(self) {
        for arbiter in self.arbiters {
            arbiter.stop();
            // ignore a panic: the thread has ended either way
            drop(arbiter.join());
        }
    }
}

/// The number of connections opened concurrently. It is below a broker's listen backlog
/// (`socket.listen.backlog.size`, 50), because a connection that overflows the backlog waits one
/// second to retry.
const MAX_CONCURRENT_CONNECTS: usize = 32;

/// Connects all actors, a limited number at a time.
pub(crate) async fn connect_all<A: LoadActor>(actors: &[Addr<A>]) -> Result<(), BenchError> {
    for some in actors.chunks(MAX_CONCURRENT_CONNECTS) {
        for response in join_all(some.iter().map(|actor| actor.send(Connect))).await {
            response.unwrap_or_else(|_| Err(actor_stopped()))?;
        }
    }
    Ok(())
}

/// How long to wait for outstanding responses after the measurement window ends.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a consumer may take to get ready, or to read the last records before they count as
/// lost. It is below `DRAIN_TIMEOUT`, so that the result says how many are missing.
pub(crate) const CONSUMER_GRACE: u64 = 15 * SECOND;

/// Starts the load on all actors. Returns the first failure once all have finished, or times out if
/// any is still running `DRAIN_TIMEOUT` after the measurement window has ended.
pub(crate) async fn start_all<A: LoadActor>(
    actors: Vec<Addr<A>>,
    window: Arc<Window>,
) -> Result<(), BenchError> {
    let all = join_all(actors.iter().map(|actor| actor.send(StartLoad)));
    let limit = async {
        loop {
            crate::clock::sleep_until(window.end()).await;
            let over = crate::clock::now() >= window.end();
            if over {
                tokio::time::sleep(DRAIN_TIMEOUT).await;
                return;
            }
        }
    };
    tokio::select! {
        responses = all => {
            responses.into_iter().try_for_each(|one| one.unwrap_or_else(|_| Err(actor_stopped())))
        }
        () = limit => Err(BenchError::TimedOut { what: "the last responses".into() }),
    }
}

/// Returns the error for an actor that panicked or whose thread has stopped.
fn actor_stopped() -> BenchError {
    BenchError::Closed { what: "bench actor" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_error_survives_addition() {
        let mut all = Counts::default();
        let mut one = Counts { counted: 3, ..Counts::default() };
        one.record_error(6);
        one.record_error(7);
        all.add(&Counts { counted: 2, ..Counts::default() });
        all.add(&one);
        assert_eq!((all.counted, all.errors, all.first_error), (5, 2, 6));
    }
}
