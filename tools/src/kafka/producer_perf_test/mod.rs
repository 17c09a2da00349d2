//! `ottla producer-perf-test`: measures producer throughput.
//!
//! A worker thread generates the records and passes them to the producer on the main thread. The
//! statistics are updated as the results arrive.

mod options;
mod payload;
mod random;
mod sender;
mod stats;

use std::sync::Arc;

use options::Run;
use ottla_client::{NewRecord, ProduceError};
use parking_lot::Mutex;
use sender::Sender;
use stats::Stats;
use tokio::sync::Notify;

use crate::clients::producing::{DeliveryError, Throttle, now_ms};
use crate::kit::{Action, Out, ParsedArgs, Spec, Stop, Tool, block_on, interrupted};

/// The definition of `ottla producer-perf-test`, also run as `kafka-producer-perf-test`.
pub const TOOL: Tool = Tool {
    name: "producer-perf-test",
    about: "Measure producer throughput",
    actions: &[Action::routine("")],
    spec,
    run,
};

/// The exit code after Ctrl-C, as a shell reports SIGINT.
const INTERRUPTED: u8 = 130;

fn spec() -> Spec {
    options::spec()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let run = Run::new(given, out)?;
    if run.warm_up > 0 {
        let warm_up = run.warm_up;
        out.line(format!("The last line is without the first {warm_up} records (warmup)."))?;
    }
    std::io::Write::flush(out)?;
    block_on(async {
        let sender = Sender::start(&run).await?;
        let (metrics, client) = (run.metrics, run.producer.client.client_id.clone());
        let counted = Arc::new(Counted::new(&run));
        let (sent, all_sent) = tokio::sync::oneshot::channel();
        let counts = Arc::clone(&counted);
        std::thread::spawn(move || {
            // This fails only if the process is already exiting.
            _ = sent.send(send_all(run, sender, &counts));
        });
        tokio::select! {
            outcome = all_sent => outcome.map_err(|_| Stop::error("the sending thread died"))??,
            stop = counted.print(out) => return stop,
            () = interrupted() => return Err(Stop::Exit(INTERRUPTED)),
        }
        counted.finish(given, out, metrics.then_some(client.as_str()))
    })
}

/// Generates and sends the records, throttled to the requested throughput, and waits for their
/// results.
fn send_all(mut run: Run, mut sender: Sender, counted: &Arc<Counted>) -> Result<(), Stop> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.map_err(|error| Stop::error(format!("cannot start a timer: {error}")))?;
    let mut throttle = Throttle::new(run.throughput, now_ms());
    runtime.block_on(async {
        for number in 0..run.records {
            let value = run.payload.value(number);
            let (size, begun) = (value.len(), now_ms());
            let steady = run.warm_up > 0 && number >= run.warm_up;
            if steady && number == run.warm_up {
                counted.begin_steady(run.records - run.warm_up, run.interval_ms, begun);
            }
            let record =
                NewRecord { topic: run.topic.clone(), value: Some(value), ..NewRecord::default() };
            let counts = Arc::clone(counted);
            let done = move |error: Option<ProduceError>| match error {
                None => counts.count(begun, size, steady),
                Some(error) => counts.fail(&DeliveryError::new(&error)),
            };
            sender.send(record, begun, done).await?;
            if let Some(rest) = throttle.delay(number, begun) {
                tokio::time::sleep(rest).await;
            }
        }
        sender.finish().await
    })
}

/// The statistics, and the report lines not yet printed.
struct Counted {
    counts: Mutex<Counts>,
    lines: Notify,
}

struct Counts {
    all: Stats,
    steady: Option<Stats>,
    failed: u64,
    lines: Vec<String>,
}

impl Counted {
    fn new(run: &Run) -> Self {
        let all = Stats::new(run.records, run.interval_ms, false, now_ms());
        let counts = Counts { all, steady: None, failed: 0, lines: Vec::new() };
        Self { counts: Mutex::new(counts), lines: Notify::new() }
    }

    fn begin_steady(&self, records: u64, interval_ms: i64, now_ms: i64) {
        let mut counts = self.counts.lock();
        counts.all.silence();
        counts.steady = Some(Stats::new(records, interval_ms, true, now_ms));
    }

    fn count(&self, begun: i64, bytes: usize, steady: bool) {
        let now = now_ms();
        let latency = i32::try_from(now - begun).unwrap_or(i32::MAX);
        let mut counts = self.counts.lock();
        let mut lines = counts.all.record(latency, bytes, now);
        if let Some(steady) = counts.steady.as_mut().filter(|_| steady) {
            lines.extend(steady.record(latency, bytes, now));
        }
        if !lines.is_empty() {
            counts.lines.extend(lines);
            self.lines.notify_one();
        }
    }

    fn fail(&self, failed: &DeliveryError) {
        eprintln!("{failed}");
        self.counts.lock().failed += 1;
    }

    /// Prints report lines as they appear. Returns only if printing fails.
    async fn print(&self, out: &mut Out) -> Result<(), Stop> {
        loop {
            self.lines.notified().await;
            self.print_lines(out)?;
        }
    }

    fn print_lines(&self, out: &mut Out) -> Result<(), Stop> {
        let lines = std::mem::take(&mut self.counts.lock().lines);
        for line in lines {
            out.line(line)?;
        }
        std::io::Write::flush(out)?;
        Ok(())
    }

    /// Prints the final summary. `metrics_of` is the client id if metrics are requested.
    fn finish(
        &self,
        given: &ParsedArgs,
        out: &mut Out,
        metrics_of: Option<&str>,
    ) -> Result<(), Stop> {
        self.print_lines(out)?;
        let now = now_ms();
        let mut counts = self.counts.lock();
        out.line(counts.all.total(now))?;
        if let Some(steady) = &mut counts.steady {
            out.line(steady.total(now))?;
        }
        let steady = counts.steady.as_mut().map(|steady| steady.figures(now));
        let all = counts.all.figures(now);
        let result = serde_json::json!({"all": all, "steady": steady, "failed": counts.failed});
        given.output()?.print(&result, out)?;
        if let Some(client) = metrics_of {
            for line in counts.metrics(client) {
                out.line(line)?;
            }
        }
        // Exit with 1 and no message if any record failed: each failure has already been printed.
        if counts.failed == 0 { Ok(()) } else { Err(Stop::Exit(1)) }
    }
}

impl Counts {
    /// Formats the Kafka producer metrics that are tracked here, in the layout of Kafka's tool.
    #[expect(clippy::cast_precision_loss, reason = "printed with three digits")]
    fn metrics(&self, client: &str) -> Vec<String> {
        let sent = self.all.records() + self.failed;
        let metrics = [("record-error-total", self.failed), ("record-send-total", sent)];
        let name = |metric: &str| format!("producer-metrics:{metric}:{{client-id={client}}}");
        let width = metrics.iter().map(|(metric, _)| name(metric).len()).max().unwrap_or(0);
        let mut lines = vec![String::new(), format!("{:<width$}   Value", "Metric Name")];
        lines.extend(
            metrics
                .map(|(metric, value)| format!("{:<width$} : {:.3}", name(metric), value as f64)),
        );
        lines
    }
}
