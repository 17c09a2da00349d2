//! A connector of one's own: a source that counts, and never repeats or skips a number.
//!
//! `cargo run --example connector`

use std::time::Duration;

use ottla::Engine;
use ottla::connect::{Config, Record, Result, Setting, Source, SourceContext, Worker, plugins};
use serde_json::json;

struct Counter;

impl Source for Counter {
    const CLASSES: &[&str] = &["Counter"];
    const SETTINGS: &[Setting] = &[Setting::string("topic", "Where the numbers go.").required()];

    async fn run(config: &Config, context: &mut SourceContext) -> Result<()> {
        let partition = json!({"counter": "main"});
        let last = context.offset(&partition).and_then(|it| it["number"].as_u64()).unwrap_or(0);
        for number in last + 1.. {
            context.send(Record::new(config.string("topic"), number.to_string()))?;
            // The offset commits in the same transaction as the record.
            context.set_offset(&partition, json!({"number": number}));
            context.checkpoint().await?;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }
}

#[actix::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let engine = Engine::ephemeral().without_listener().start().await?;
    let client = engine.client();
    let worker = Worker::builder(&client, "counters", plugins().source::<Counter>());
    let worker = worker.set("value.converter", "StringConverter").start().await?;
    worker.put("count", [("connector.class", "Counter"), ("topic", "numbers")]).await?;

    let consumer = client.consumer(client.consumer_config(Some("printer"))).await?;
    consumer.subscribe(&["numbers"])?;
    for _ in 0..3 {
        for _ in 0..3 {
            let value = consumer.next().await?.value.unwrap_or_default();
            println!("{}", String::from_utf8_lossy(&value));
        }
        worker.restart("count", None).await?;
    }
    consumer.close().await;
    engine.stop().await;
    Ok(())
}
