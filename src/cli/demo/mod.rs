//! `ottla demo`: a temporary broker with a small shop, to have something to look at.

mod shop;

use std::net::Ipv4Addr;
use std::path::Path;

use ottla::Engine;
use ottla_cli::{DemoArguments, Failure, Signals, print};
use ottla_client::{BoxError, HttpEndpoint};
use serde_json::json;

const GUESTBOOK: &str = "Best flat white in town\nThe printer jammed again\n";
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Runs the shop until a signal arrives.
pub(crate) fn run(arguments: &DemoArguments) -> Result<(), Failure> {
    actix::System::new().block_on(async {
        let mut signals = Signals::new()?;
        let files = tempfile::Builder::new().prefix("ottla-demo-").tempdir().map_err(|error| {
            Failure::Fatal { why: format!("cannot create a temporary directory: {error}") }
        })?;
        let engine = Engine::ephemeral()
            .config("ottla.connect.allowed.paths", files.path().display())
            .config("listeners", format!("PLAINTEXT://{}", address(arguments.port, 9092)))
            .config("ottla.http.listener", address(arguments.http_port, 8081))
            .config("log.retention.hours", 2)
            .config("log.roll.hours", 1)
            .start()
            .await
            .map_err(|error| Failure::Start { error, hints: Vec::new() })?;
        let outcome = tokio::select! {
            outcome = serve(&engine, files.path()) => outcome,
            _ = signals.next() => Ok(()),
        };
        engine.stop().await;
        outcome
    })
}

fn address(asked: Option<u16>, usual: u16) -> String {
    let if_free = || ottla_runtime::listen_on((Ipv4Addr::LOCALHOST, usual)).map_or(0, |_| usual);
    format!("127.0.0.1:{}", asked.unwrap_or_else(if_free))
}

async fn serve(engine: &Engine, files: &Path) -> Result<(), Failure> {
    let url = engine.http_url().unwrap_or_default();
    let guestbook = files.join("guestbook.txt");
    let failed = |error: BoxError| Failure::Fatal { why: error.to_string() };
    shop::prepare(engine).await.map_err(failed)?;
    start_connector_and_charts(&url, &guestbook).await.map_err(failed)?;
    let kafka: String = engine.listeners().iter().map(|it| it.bound.to_string()).collect();
    print(&format!(
        "The shop is open: three tills write Avro to `orders`, a stream job sums up `revenue`,\n\
         `billing` sends declined cards to `orders.dlq`, `shipping` falls behind, and the queue\n\
         `receipts` retries jammed prints and gives up to `dlq.receipts`. A connector copies\n\
         each line of {} to `guestbook`.\n\n\
         Console and schema registry:  {url}\n\
         Kafka clients:                {kafka}\n\n\
         Ctrl-C stops the broker and deletes its data.\n",
        guestbook.display()
    ))?;
    tokio::select! {
        _ = engine.lost() => {}
        () = Box::pin(shop::run(engine.client())) => {}
    }
    Err(Failure::Fatal { why: engine.why_lost().unwrap_or_default().to_string() })
}

async fn start_connector_and_charts(url: &str, guestbook: &Path) -> Result<(), BoxError> {
    std::fs::write(guestbook, GUESTBOOK)?;
    let connector = json!({
        "connector.class": "FileStreamSource",
        "file": guestbook.to_string_lossy(),
        "topic": "guestbook",
        "value.converter": "org.apache.kafka.connect.storage.StringConverter",
    });
    let api = HttpEndpoint::new("ottla.http.listener", url, &[]).map_err(|it| it.to_string())?;
    let headers = [("Content-Type", "application/json")];
    for (method, path, body) in [
        ("PUT", "/connectors/guestbook/config", connector.to_string()),
        // Reading the history makes the node record it at once and in detail.
        ("GET", "/api/history", String::new()),
    ] {
        let response = api.request(method, path, &headers, body, MAX_RESPONSE_BYTES).await?;
        if response.status >= 300 {
            return Err(format!("{path}: {}", String::from_utf8_lossy(&response.body)).into());
        }
    }
    Ok(())
}
