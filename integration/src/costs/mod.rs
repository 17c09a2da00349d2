//! What each request costs the broker, in every version that it advertises: bytes of answer and
//! microseconds for each byte that is asked, when the request is made of many small elements.
//!
//! Each shape is sent in two sizes. What an answer grows by, over what the request grows by, has a
//! bound; and four times the request may be about four times the work, never sixteen times. The
//! work is the processor time of the broker's threads, not the time that passes. A neighbour who
//! asks every 50 ms tells how long it had to wait meanwhile.

mod groups;
mod neighbour;
mod shapes;
mod topics;

use std::time::Duration;
use std::{fmt, io};

use ottla_wire::codec::api::{Api, TABLE};

use self::neighbour::Neighbour;
pub use self::shapes::Form;
use self::shapes::{Asked, SHAPES, Shape, Topic};
use crate::OttlaProcess;
use crate::raw::RawClient;
use crate::wait::poll_until;

/// The larger request has so many times the elements of the smaller one.
const STEP: usize = 4;
/// Below this, work is too little to tell how it grows.
const SOME_WORK: Duration = Duration::from_millis(20);
/// Work may grow this much faster than the request: noise does, a square does by [`STEP`].
const GROWTH: f64 = 2.5;
/// A broker that has not come to rest after this time is measured as it is.
const PATIENCE: Duration = Duration::from_millis(200);
/// Each request is made so often; the cheapest counts.
const TRIES: usize = 3;

/// One request in one version.
#[derive(Clone, Debug)]
pub struct Cost {
    /// Name and version of the request.
    pub request: String,
    /// What it is made of.
    pub form: Form,
    /// Bytes of the larger request.
    pub asked: u64,
    /// Bytes of answer that each further byte of the request brings.
    pub answered: f64,
    /// Processor time for each byte of the larger request, in microseconds.
    pub work: f64,
    /// How much faster than the request the work grows; none where there is too little of it.
    pub growth: Option<f64>,
    /// The longest wait of the neighbour.
    pub waited: Duration,
    /// The most bytes of answer that a byte may bring.
    pub bound: f64,
}

impl Cost {
    /// Whether the answer and the work stay within their bounds.
    #[must_use]
    pub fn passes(&self) -> bool {
        self.answered <= self.bound && self.growth.is_none_or(|growth| growth <= GROWTH)
    }

    /// The names of the columns.
    #[must_use]
    pub fn head() -> String {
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
            self.asked,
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
    /// Elements of the smaller request.
    pub elements: usize,
    /// Only requests whose names contain this.
    pub only: &'a str,
    /// The first and the last version of each, not those between.
    pub ends: bool,
}

/// Sends every shape and hands over what it has cost.
///
/// # Errors
/// The broker closed a connection, or did not answer in 30 s.
pub fn measure(
    broker: &OttlaProcess,
    plan: Plan<'_>,
    mut each: impl FnMut(Cost),
) -> io::Result<()> {
    let topic = prepare(broker)?;
    let neighbour = Neighbour::start(broker.port())?;
    for api in TABLE.iter().filter(|api| api.name.contains(plan.only)) {
        for version in (api.min..=api.max).filter(|v| !plan.ends || [api.min, api.max].contains(v))
        {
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

/// A topic that exists, with records, so that asking for it means some work.
fn prepare(broker: &OttlaProcess) -> io::Result<Topic> {
    let mut client = RawClient::connect(broker.port())?;
    let name = "t";
    let id = shapes::create(&mut client, name)?;
    let batch = crate::raw::batch(None, &vec![bytes::Bytes::from_static(b"v"); 100]);
    client.send_batch(name, 0, -1, batch)?;
    client.produced()?;
    Ok(Topic { name: name.to_owned(), id, partitions: 1 })
}

/// The broker's processor time, once its threads rest: what a running one has used is told late.
fn work_done(broker: &OttlaProcess) -> Duration {
    let mut last = [Duration::ZERO; 2];
    let rests = poll_until(PATIENCE, || {
        let now = broker.processor_time();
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

/// What one request has cost.
struct Spent {
    asked: u64,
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
        neighbour.longest();
        let small = self.cheapest(broker, elements)?;
        let large = self.cheapest(broker, elements * STEP)?;
        let grown = |large: u64, small: u64| large.saturating_sub(small) as f64;
        let asked = grown(large.asked, small.asked).max(1.0);
        let times = large.asked as f64 / small.asked.max(1) as f64;
        let growth = large.work.as_secs_f64() / small.work.as_secs_f64().max(1e-6) / times;
        Ok(Cost {
            request: format!("{} {}", self.api.name, self.version),
            form: self.form,
            asked: large.asked,
            answered: grown(large.answered, small.answered) / asked,
            work: large.work.as_secs_f64() * 1e6 / large.asked as f64,
            growth: (large.work >= SOME_WORK).then_some(growth),
            waited: neighbour.longest(),
            bound: self.shape.bound,
        })
    }

    fn cheapest(&self, broker: &OttlaProcess, elements: usize) -> io::Result<Spent> {
        let asked = Asked::of(self.form, elements, self.topic);
        let frame = (self.shape.frame)(self.version, &asked);
        let mut best: Option<Spent> = None;
        for _ in 0..TRIES {
            let mut client = RawClient::connect(broker.port())?;
            let before = work_done(broker);
            client.send_frame(&frame)?;
            let answer = client.receive_frame()?;
            let work = work_done(broker).saturating_sub(before);
            if best.as_ref().is_none_or(|best| work < best.work) {
                let (asked, answered) = (frame.len() as u64, answer.len() as u64);
                best = Some(Spent { asked, answered, work });
            }
        }
        best.ok_or_else(|| io::ErrorKind::Other.into())
    }
}
