//! Runs pairs of one producer and one consumer, and reports their end-to-end latency.

use std::sync::Arc;

use actix::{Actor, Addr};

use crate::clock::Window;
use crate::error::BenchError;
use crate::fleet::{Fleet, LoadActor, SharedRecorder, connect_all, start_all};
use crate::histogram::as_f64;
use crate::live::Unit;
use crate::options::Common;
use crate::report::Report;
use crate::run::{Observed, observe};
use crate::stop::Stop;
use crate::usage::Work;

/// Pairs of one producer (sender) and one consumer (reader). Producers and consumers run on
/// separate threads, so that neither's CPU time delays the other and shows up as broker latency.
pub(crate) struct Pairs<S: Actor, R: Actor> {
    senders: Fleet,
    readers: Fleet,
    sending: Vec<Addr<S>>,
    reading: Vec<Addr<R>>,
}

impl<S: LoadActor, R: LoadActor> Pairs<S, R> {
    /// Starts `threads` threads for the producers and as many for the consumers, without any actors
    /// yet.
    pub(crate) fn start(threads: usize) -> Self {
        Self {
            senders: Fleet::start(threads),
            readers: Fleet::start(threads),
            sending: Vec::new(),
            reading: Vec::new(),
        }
    }

    /// Starts one more producer and the consumer that reads its records.
    pub(crate) fn add(
        &mut self,
        sender: impl FnOnce(SharedRecorder) -> S + Send + 'static,
        reader: impl FnOnce(SharedRecorder) -> R + Send + 'static,
    ) {
        let index = self.sending.len();
        self.sending.push(self.senders.spawn(index, sender));
        self.reading.push(self.readers.spawn(index, reader));
    }

    /// Connects all producers and consumers, runs them until the measurement window ends, and stops
    /// them. `record_size` converts the message count into megabytes for the result.
    pub(crate) async fn run(
        mut self,
        window: &Arc<Window>,
        common: &Common,
        record_size: usize,
        stop: &Stop,
    ) -> Result<Report, BenchError> {
        let report = self.measured(window, common, record_size, stop).await;
        self.senders.stop();
        self.readers.stop();
        report
    }

    async fn measured(
        &mut self,
        window: &Arc<Window>,
        common: &Common,
        record_size: usize,
        stop: &Stop,
    ) -> Result<Report, BenchError> {
        connect_all(&self.sending).await?;
        connect_all(&self.reading).await?;
        window.open();
        let sending = std::mem::take(&mut self.sending);
        let reading = std::mem::take(&mut self.reading);
        let work = async {
            let sending = start_all(sending, Arc::clone(window));
            let (sent, read) = tokio::join!(sending, start_all(reading, Arc::clone(window)));
            sent.and(read)
        };
        let unit = Unit::Counted;
        let observed = observe(&self.readers, window, common.pid, stop, unit, work).await;
        match self.report(&observed, record_size, stop) {
            Some(report) => Ok(report),
            None => Err(observed.failed.unwrap_or(BenchError::Interrupted)),
        }
    }

    /// Builds the result, or returns `None` if the run ended before the measurement started.
    fn report(&self, observed: &Observed, record_size: usize, stop: &Stop) -> Option<Report> {
        let mut report = Report::new("tail");
        let used = observed.used?;
        let (acks, lag) = self.senders.latencies();
        let sent = self.senders.counts();
        report.number("secs", used.seconds);
        report.latencies("e2e_us", &self.readers.latencies().0);
        report.latencies("ack_us", &acks);
        report.set("send_lag_us", lag.to_json());
        observed.write(&mut report, stop);
        // report the producers' error counts; consumers have none, because their first error fails
        // the run
        report.set("errors", sent.errors);
        if sent.errors > 0 {
            report.set("first_error", sent.first_error);
        }
        report.set("sent", sent.sent);
        report.set("delivered", observed.total.messages);
        report.set("delivered_ok", observed.total.messages == sent.sent);
        report.set("behind_reqs", sent.behind);
        report.set("fetches", observed.total.completed);
        let messages = as_f64(observed.in_window.messages);
        let megabytes = messages * record_size as f64 / 1e6;
        used.write(report.fields(), Work { messages, megabytes, requests: messages });
        Some(report)
    }
}

/// Rejects a number of producer and consumer pairs, or a send rate, that would generate no load.
pub(crate) fn check(pairs: u16, rate: f64) -> Result<(), BenchError> {
    if pairs == 0 || !(rate > 0.0 && rate < 1e9) {
        return Err(BenchError::options("--pairs must be at least 1, and --rate must be positive"));
    }
    Ok(())
}
