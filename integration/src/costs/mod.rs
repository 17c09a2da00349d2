//! Measures what each request costs the broker, in every advertised version: response bytes and CPU
//! microseconds per request byte, for requests that consist of many small elements.
//!
//! Each request is sent in two sizes. The response may grow only by a bounded number of bytes per
//! additional request byte. A request four times as large may take about four times the CPU time of
//! the broker's threads, never sixteen times; wall-clock time is not used. A second client, the
//! neighbour, sends a request every 50 ms and reports its latency during the measurement.

mod groups;
mod neighbour;
mod shapes;
mod topics;
mod transactions;

use std::time::Duration;
use std::{fmt, io};

use ottla_wire::codec::api::{Api, TABLE};

use self::neighbour::Neighbour;
pub use self::shapes::Form;
use self::shapes::{Elements, SHAPES, Shape, Topic};
use crate::OttlaProcess;
use crate::raw::RawClient;
use crate::wait::poll_until;

/// Each request is measured in two sizes; the larger has this many times the elements of the
/// smaller.
const STEP: usize = 4;
/// If a request takes less broker CPU time than this, the growth of its CPU time with its size
/// cannot be measured reliably.
const MIN_WORK: Duration = Duration::from_millis(20);
/// The factor by which the broker's CPU time may grow faster than the request size. Linear work
/// gives 1 and quadratic work gives [`STEP`]; the margin above 1 allows for noise.
const MAX_GROWTH: f64 = 2.5;
/// How long to wait for the broker to become idle before measuring it anyway.
const IDLE_TIMEOUT: Duration = Duration::from_millis(200);
/// How often each request is sent; the run with the lowest CPU time counts.
const TRIES: usize = 3;

/// The cost of one request in one version.
#[derive(Clone, Debug)]
pub struct Cost {
    /// Name and version of the request.
    pub request: String,
    /// The kind of elements that the request consists of.
    pub form: Form,
    /// The size in bytes of the larger of the two request sizes measured.
    pub request_bytes: u64,
    /// Response bytes per additional request byte.
    pub answered: f64,
    /// The broker's CPU time in microseconds per request byte, for the larger of the two request
    /// sizes measured.
    pub work: f64,
    /// The factor by which the broker's CPU time grows faster than the request size; `None` if the
    /// CPU time is too short to tell.
    pub growth: Option<f64>,
    /// The highest latency that an unrelated client saw while this request was measured.
    pub waited: Duration,
    /// The maximum response bytes allowed per additional request byte.
    pub bound: f64,
}

impl Cost {
    /// Whether the response size and the growth of the CPU time stay within their bounds.
    #[must_use]
    pub fn passes(&self) -> bool {
        self.answered <= self.bound && self.growth.is_none_or(|growth| growth <= MAX_GROWTH)
    }

    /// The table header.
    #[must_use]
    pub fn header() -> String {
        format!(
            "{:<28} {:<10} {:>9} {:>13} {:>9} {:>7} {:>10}",
            "request", "made of", "bytes", "answer / byte", "us / byte", "growth", "neighbour"
        )
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let growth = self.growth.map_or_else(|| "-".to_owned(), |growth| format!("{growth:.1}"));
        write!(
            f,
            "{:<28} {:<10} {:>9} {:>13.1} {:>9.3} {growth:>7} {:>7} ms{}",
            self.request,
            self.form.to_string(),
            self.request_bytes,
            self.answered,
            self.work,
            self.waited.as_millis(),
            if self.passes() { "" } else { "  BEYOND" }
        )
    }
}

/// Which requests are measured, and how large they are.
#[derive(Clone, Copy, Debug)]
pub struct Plan<'a> {
    /// The number of elements, such as topics or partitions, in the smaller of the two request
    /// sizes measured.
    pub elements: usize,
    /// Measure only requests whose names contain this text.
    pub only: &'a str,
    /// Whether to measure only the first and last version of each request.
    pub ends: bool,
}

/// Sends every request that `plan` selects, in each version and with each kind of element, and
/// passes its measured cost to `each`.
///
/// # Errors
/// The broker closed a connection, or did not respond within 30 s.
pub fn measure(
    broker: &OttlaProcess,
    plan: Plan<'_>,
    mut each: impl FnMut(Cost),
) -> io::Result<()> {
    let topic = prepare(broker)?;
    let neighbour = Neighbour::start(broker.port())?;
    for api in TABLE.iter().filter(|api| api.name.contains(plan.only)) {
        let ends = [api.min, api.max];
        for version in (api.min..=api.max).filter(|v| !plan.ends || ends.contains(v)) {
            for shape in SHAPES.iter().filter(|shape| shape.key == api.key) {
                for form in shape.forms(version) {
                    let row = Row { api, version, shape, form, topic: &topic };
                    each(row.measure(broker, plan.elements, &neighbour).map_err(|error| {
                        let text = format!("{} {version}, {form}: {error}", api.name);
                        io::Error::new(error.kind(), text)
                    })?);
                }
            }
        }
    }
    Ok(())
}

/// Creates a topic with records, so that requests for it cause some work.
fn prepare(broker: &OttlaProcess) -> io::Result<Topic> {
    let mut client = RawClient::connect(broker.port())?;
    let name = "t";
    let id = shapes::create(&mut client, name)?;
    let batch = crate::raw::batch(None, &vec![bytes::Bytes::from_static(b"v"); 100]);
    client.send_batch(name, 0, -1, batch)?;
    client.produced()?;
    Ok(Topic { name: name.to_owned(), id, partitions: 1 })
}

/// Returns the broker's CPU time once it has stopped changing, because the kernel reports the CPU
/// time of a running thread late.
fn work_done(broker: &OttlaProcess) -> Duration {
    let mut last = [Duration::ZERO; 2];
    let rests = poll_until(IDLE_TIMEOUT, || {
        let now = broker.cpu_time();
        let same = last == [now; 2];
        last = [last[1], now];
        same.then_some(now)
    });
    rests.unwrap_or(last[1])
}

struct Row<'a> {
    api: &'a Api,
    version: i16,
    shape: &'a Shape,
    form: Form,
    topic: &'a Topic,
}

/// The measured cost of one request.
struct Sample {
    request_bytes: u64,
    answered: u64,
    work: Duration,
}

impl Row<'_> {
    fn measure(
        &self,
        broker: &OttlaProcess,
        elements: usize,
        neighbour: &Neighbour,
    ) -> io::Result<Cost> {
        neighbour.take_max_latency();
        let small = self.cheapest(broker, elements)?;
        let large = self.cheapest(broker, elements * STEP)?;
        let grown = |large: u64, small: u64| large.saturating_sub(small) as f64;
        let asked = grown(large.request_bytes, small.request_bytes).max(1.0);
        let times = large.request_bytes as f64 / small.request_bytes.max(1) as f64;
        let growth = large.work.as_secs_f64() / small.work.as_secs_f64().max(1e-6) / times;
        Ok(Cost {
            request: format!("{} {}", self.api.name, self.version),
            form: self.form,
            request_bytes: large.request_bytes,
            answered: grown(large.answered, small.answered) / asked,
            work: large.work.as_secs_f64() * 1e6 / large.request_bytes as f64,
            growth: (large.work >= MIN_WORK).then_some(growth),
            waited: neighbour.take_max_latency(),
            bound: self.shape.bound,
        })
    }

    fn cheapest(&self, broker: &OttlaProcess, elements: usize) -> io::Result<Sample> {
        let request_bytes = Elements::of(self.form, elements, self.topic);
        let frame = (self.shape.frame)(self.version, &request_bytes);
        let mut best: Option<Sample> = None;
        for _ in 0..TRIES {
            let mut client = RawClient::connect(broker.port())?;
            let before = work_done(broker);
            client.send_frame(&frame)?;
            let answer = client.receive_frame()?;
            let work = work_done(broker).saturating_sub(before);
            if best.as_ref().is_none_or(|best| work < best.work) {
                let (request_bytes, answered) = (frame.len() as u64, answer.len() as u64);
                best = Some(Sample { request_bytes, answered, work });
            }
        }
        best.ok_or_else(|| io::ErrorKind::Other.into())
    }
}
