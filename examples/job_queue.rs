//! A job queue with concurrent workers, a retry with backoff, a delayed job and a dead letter.
//!
//! Run it with `cargo run --example job_queue`.

use std::time::Duration;

use ottla::client::{Permanent, QueueSettings};

#[actix::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let engine = ottla::Engine::ephemeral().without_listener().start().await?;
    let client = engine.client();

    let mails = client.topic::<String, String>("mails").create_delayed(1).await?;
    let settings = QueueSettings::new()
        .backoff(Duration::from_millis(200), Duration::from_secs(60))
        .dead_letters("dlq.mails");
    client.configure_queue("mailers", settings).await?;

    mails.send_after("new@example.com", "Reminder", Duration::from_secs(1)).await?;
    for address in ["new@example.com", "busy@example.com", "nowhere"] {
        mails.send(address, "Welcome").await?;
    }

    let workers = mails.consume("mailers").queue().concurrency(16).for_each(async |mail, _| {
        println!("{} to {}, attempt {}", mail.value, mail.key, mail.delivery_count);
        if !mail.key.contains('@') {
            return Err(Permanent::error("not an address"));
        }
        if mail.key.starts_with("busy") && mail.delivery_count < 3 {
            return Err("the mailbox is busy".into());
        }
        Ok(())
    });
    workers.await?.caught_up().await?;

    engine.stop().await;
    Ok(())
}
