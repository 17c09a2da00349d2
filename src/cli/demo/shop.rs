//! The demo's application, written with the public API.

use std::time::Duration;

use actix::{Actor, AsyncContext, Context, WrapFuture};
use ottla::Engine;
use ottla::client::{BoxError, Json, QueueSettings, TopicHandle};
use ottla::schemas::{Definition, Format, Registered};
use ottla::streams::Topology;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

const SCHEMA: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "product", "type": "string"},
    {"name": "quantity", "type": "int"},
    {"name": "cents", "type": "long"}MORE]}"#;
/// The field that the schema's second version adds.
const CHANNEL: &str = r#", {"name": "channel", "type": "string", "default": "counter"}"#;
const CHANNELS: [&str; 3] = ["counter", "web", "app"];
const PRICES: [(&str, i64); 6] = [
    ("espresso", 220),
    ("flat white", 380),
    ("green tea", 290),
    ("croissant", 240),
    ("cheesecake", 450),
    ("lemonade", 320),
];
/// The orders that are there at the start.
const BACKLOG: usize = 600;
const TILL_INTERVAL: Duration = Duration::from_millis(150);
/// Longer than the average time between two orders.
const SHIPPING_TIME: Duration = Duration::from_millis(120);
const REPRINT_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    product: String,
    quantity: i32,
    cents: i64,
    channel: String,
}

/// A random order and its customer.
fn order(channel: &str) -> (String, Registered<Order>) {
    let ((product, price), quantity) =
        (PRICES[fastrand::usize(..PRICES.len())], fastrand::i32(1..5));
    let cents = price * i64::from(quantity);
    let order = Order { product: product.into(), quantity, cents, channel: channel.into() };
    (format!("customer-{}", fastrand::u8(1..60)), Registered(order))
}

/// An actor that sells at a rate which rises and falls.
struct Till {
    channel: &'static str,
    orders: TopicHandle<String, Registered<Order>>,
}

impl Actor for Till {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        let opened = Instant::now();
        context.run_interval(TILL_INTERVAL, move |till, context| {
            if fastrand::f64() < 0.5 + 0.3 * (opened.elapsed().as_secs_f64() / 20.0).sin() {
                let (orders, (customer, order)) = (till.orders.clone(), order(till.channel));
                // A sale fails if the visitor has deleted the topic, and when the broker stops.
                let sale = async move { drop(orders.send(customer, order).await) };
                context.wait(sale.into_actor(till));
            }
        });
    }
}

/// Starts the shop, which runs as long as the result is kept.
pub(super) async fn open(engine: &Engine) -> Result<impl Sized, BoxError> {
    let (client, registry) = (engine.client(), engine.registry());
    let schema = |more| Definition::new(Format::Avro, SCHEMA.replace("MORE", more));
    registry.register("orders-value", &schema("")).await?;
    registry.bind::<Order>("orders-value", &schema(CHANNEL)).await?;
    let orders = client.topic::<String, Registered<Order>>("orders").create(3).await?;
    let payments = client.topic::<String, Json<Value>>("payments").create(3).await?;
    let revenue = client.topic::<String, Json<Value>>("revenue").create_compacted(1).await?;
    orders.send_all(CHANNELS.into_iter().cycle().take(BACKLOG).map(order)).await?;

    let app = Topology::new("revenue");
    app.stream(&orders)
        .map(|_, order| (order.product.clone(), order.cents))
        .aggregate("by-product", 0_i64, |sum, cents| sum + cents)
        .to_stream()
        .map_values(|cents| Json(json!({"cents": cents})))
        .to(&revenue);
    let job = app.start(&client).await?;

    let billing = orders.consume("billing").retries(0).dead_letters("orders.dlq");
    let billing = billing.for_each(async move |order, output| {
        if fastrand::u8(..40) == 0 {
            return Err("the card was declined".into());
        }
        let payment = json!({"cents": order.value.cents, "currency": "EUR", "status": "paid"});
        Ok(output.send(&payments, order.key, Json(payment))?)
    });
    let shipping = orders.consume("shipping").for_each(async |_, _| {
        sleep(SHIPPING_TIME).await;
        Ok(())
    });
    let retries = QueueSettings::new().delivery_limit(3).backoff(REPRINT_DELAY, REPRINT_DELAY);
    client.configure_queue("receipts", retries.dead_letters("dlq.receipts")).await?;
    let receipts =
        orders.consume("receipts").queue().for_each(async |order, _| match order.offset.0 % 100 {
            0 => Err("the printer is jammed".into()),
            _ => Ok(()),
        });
    let tills = CHANNELS.map(|channel| Till { channel, orders: orders.clone() }.start());
    Ok((tills, job, billing.await?, shipping.await?, receipts.await?))
}
