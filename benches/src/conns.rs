//! Idle connection benchmark: the broker's CPU time and memory per connection.

use std::time::Duration;

use actix::prelude::*;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::clock::{now, seconds};
use crate::error::BenchError;
use crate::histogram::as_f64;
use crate::options::Common;
use crate::report::Report;
use crate::stop::Stop;
use crate::usage::{Cpu, Memory, anonymous_growth, growth};
use crate::wire::Client;

/// Benchmark idle connections: the accept rate and the cost of each connection.
///
/// Each client connects, sends ApiVersions, waits, and sends it again before disconnecting.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct ConnsOptions {
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would show it")]
    pub common: Common,
    /// Number of connections, one bench actor each
    #[arg(long, value_name = "N", default_value_t = 5000)]
    pub connections: usize,
    /// Number of connections to open concurrently
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub concurrency: usize,
    /// Seconds to hold the connections open
    #[arg(long, value_name = "S", default_value_t = 3.0)]
    pub hold: f64,
}

/// The bench actor that holds one idle connection.
struct Idler {
    address: String,
    client: Option<Client>,
}

impl Actor for Idler {
    type Context = Context<Self>;
}

/// Request from the benchmark's main task to an `Idler`: pings the broker, connecting first if
/// necessary, and responds once the broker has answered.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), BenchError>")]
struct Ping;

impl Handler<Ping> for Idler {
    type Result = ResponseActFuture<Self, Result<(), BenchError>>;

    fn handle(&mut self, _: Ping, _: &mut Self::Context) -> Self::Result {
        let address = self.address.clone();
        let client = self.client.take();
        let greeted = async move {
            match client {
                None => Client::connect(&address).await,
                Some(mut client) => client.api_versions().await.map(|_| client),
            }
        };
        Box::pin(greeted.into_actor(self).map(|client, actor, _| {
            actor.client = Some(client?);
            Ok(())
        }))
    }
}

/// Runs the idle connection benchmark.
pub(crate) async fn run(options: &ConnsOptions, stop: &Stop) -> Result<Report, BenchError> {
    if options.connections == 0 || options.concurrency == 0 {
        return Err(BenchError::options("--connections and --concurrency must be at least 1"));
    }
    let pid = options.common.pid;
    // check that the broker is reachable before measuring
    drop(Client::connect(&options.common.bootstrap_server).await?);
    let memory = pid.and_then(Memory::of);
    let cpu = pid.and_then(Cpu::of);
    let idlers: Vec<Addr<Idler>> = (0..options.connections)
        .map(|_| {
            let address = options.common.bootstrap_server.clone();
            Idler { address, client: None }.start()
        })
        .collect();

    let begun = now();
    ping_all(&idlers, options.concurrency, stop).await?;
    let connected = seconds(now() - begun);
    let hold = Duration::try_from_secs_f64(options.hold)
        .map_err(|_| BenchError::options("--hold must not be negative"))?;
    tokio::select! {
        () = tokio::time::sleep(hold) => {}
        () = stop.wait() => {}
    }
    let during = pid.and_then(Memory::of);
    let begun = now();
    ping_all(&idlers, options.concurrency, stop).await?;

    let mut report = Report::new("conns");
    let count = as_f64(u64::try_from(options.connections).unwrap_or(u64::MAX));
    report.set("n", options.connections);
    report.number("connects_per_s", count / connected.max(1e-9));
    report.number("second_round_s", seconds(now() - begun));
    if let Some(growth) = growth(memory, during) {
        report.number("rss_growth_mb", growth / 1e6);
        report.number("rss_per_conn_kb", growth / 1e3 / count);
    }
    if let Some(growth) = anonymous_growth(memory, during) {
        report.number("rss_anon_growth_mb", growth / 1e6);
    }
    if let Some((before, after)) = cpu.zip(pid.and_then(Cpu::of)) {
        let microseconds = (after.total() - before.total()) * 1e6;
        report.number("broker_cpu_us_per_conn", microseconds / count);
    }
    if let Some(memory) = pid.and_then(Memory::of) {
        report.set("broker", memory.to_json());
    }
    if stop.is_requested() {
        report.set("interrupted", true);
    }
    Ok(report)
}

async fn ping_all(
    idlers: &[Addr<Idler>],
    concurrency: usize,
    stop: &Stop,
) -> Result<(), BenchError> {
    let mut rest = idlers.iter();
    let mut in_flight = FuturesUnordered::new();
    loop {
        while in_flight.len() < concurrency {
            let Some(idler) = rest.next() else { break };
            in_flight.push(idler.send(Ping));
        }
        let next = tokio::select! {
            next = in_flight.next() => next,
            () = stop.wait() => return Err(BenchError::Interrupted),
        };
        match next {
            None => return Ok(()),
            Some(response) => {
                response.unwrap_or(Err(BenchError::Closed { what: "idle connection" }))?;
            }
        }
    }
}
