//! `ottla demo`: a temporary broker with a small shop, to have something to look at.

mod shop;

use std::net::{Ipv4Addr, TcpListener};

use ottla::Engine;
use ottla_cli::{DemoArguments, Failure, Signals, print};

/// Runs the shop until a signal arrives.
pub(crate) fn run(arguments: &DemoArguments) -> Result<(), Failure> {
    actix::System::new().block_on(async {
        let mut signals = Signals::new()?;
        let engine = Engine::ephemeral()
            .config("listeners", format!("PLAINTEXT://{}", address(arguments.port, 9092)))
            .config("ottla.http.listener", address(arguments.http_port, 8081))
            .config("log.retention.hours", 2)
            .config("log.roll.hours", 1)
            .start()
            .await
            .map_err(|error| Failure::Start { error, hints: Vec::new() })?;
        let outcome = tokio::select! {
            outcome = serve(&engine) => outcome,
            _ = signals.next() => Ok(()),
        };
        engine.stop().await;
        outcome
    })
}

fn address(asked: Option<u16>, usual: u16) -> String {
    let if_free = || TcpListener::bind((Ipv4Addr::LOCALHOST, usual)).map_or(0, |_| usual);
    format!("127.0.0.1:{}", asked.unwrap_or_else(if_free))
}

async fn serve(engine: &Engine) -> Result<(), Failure> {
    let _shop = shop::open(engine).await.map_err(|it| Failure::Fatal { why: it.to_string() })?;
    let url = engine.http_url().unwrap_or_default();
    let kafka: String = engine.listeners().iter().map(|it| it.bound.to_string()).collect();
    print(&format!(
        "The shop is open: three tills write Avro to `orders`, a stream job sums up `revenue`,\n\
         `billing` sends declined cards to `orders.dlq`, `shipping` falls behind, and the queue\n\
         `receipts` retries jammed prints and gives up to `dlq.receipts`.\n\n\
         Console and schema registry:  {url}\n\
         Kafka clients:                {kafka}\n\n\
         Ctrl-C stops the broker and deletes its data.\n"
    ))?;
    engine.lost().await;
    Err(Failure::Fatal { why: engine.why_lost().unwrap_or_default().to_string() })
}
