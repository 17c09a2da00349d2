//! How to test code that uses a broker: each test gets its own broker, for a few milliseconds.
//! `cargo test --example unit_test`

use ottla::Engine;
use ottla::client::{Client, ConsumerHandle, Error};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// The code under test. It takes a client, so in production the broker may be anywhere.
async fn start_billing(client: &Client) -> Result<ConsumerHandle, Error> {
    let orders = client.topic::<String, String>("orders").create(1).await?;
    let bills = client.topic::<String, u32>("bills").create_compacted(1).await?;
    let billing = orders.consume("billing").retries(0).dead_letters("orders.dlq");
    billing
        .for_each(async move |order, out| {
            let cents: u32 = order.value.parse()?;
            Ok(out.send(&bills, order.key, cents)?)
        })
        .await
}

/// Bills one order on a private broker, and runs `check` on the result.
fn after_order(price: &str, check: impl AsyncFnOnce(Client) -> Outcome) -> Outcome {
    actix::System::new().block_on(async {
        let engine = Engine::ephemeral().without_listener().start().await?;
        let billing = start_billing(&engine.client()).await?;
        engine.client().topic::<String, String>("orders").send("table 4", price).await?;
        billing.caught_up().await?;
        let outcome = check(engine.client()).await;
        engine.stop().await;
        outcome
    })
}

fn main() -> Outcome {
    after_order("250", async |client| {
        let bills = client.topic::<String, u32>("bills").table().await?;
        assert_eq!(bills.get("table 4")?, Some(250));
        println!("the order is billed");
        Ok(())
    })
}

#[test]
fn an_order_is_billed() -> Outcome {
    main()
}

#[test]
fn an_invalid_price_becomes_a_dead_letter() -> Outcome {
    after_order("a lot", async |client| {
        let rejected = client.topic::<String, String>("orders.dlq").table().await?;
        assert_eq!(rejected.get("table 4")?.as_deref(), Some("a lot"));
        Ok(())
    })
}
