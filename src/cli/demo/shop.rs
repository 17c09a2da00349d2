//! The demo's application, written with the public API.

use std::time::Duration;

use actix::{Actor, AsyncContext, Context, WrapFuture};
use ottla::Engine;
use ottla::client::{
    BoxError, Client, ConsumerBuilder, ErrorPolicy, Json, QueueSettings, TopicHandle,
};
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
const RESTART_DELAY: Duration = Duration::from_secs(3);

/// The orders by customer. A visitor's order may have no key.
type Orders = TopicHandle<Option<String>, Registered<Order>>;

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    product: String,
    quantity: i32,
    cents: i64,
    channel: String,
}

/// A random order and its customer.
fn order(channel: &str) -> (Option<String>, Registered<Order>) {
    let ((product, price), quantity) =
        (PRICES[fastrand::usize(..PRICES.len())], fastrand::i32(1..5));
    let cents = price * i64::from(quantity);
    let order = Order { product: product.into(), quantity, cents, channel: channel.into() };
    (Some(format!("customer-{}", fastrand::u8(1..60))), Registered(order))
}

/// An actor that sells at a rate which rises and falls.
struct Till {
    channel: &'static str,
    orders: Orders,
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

/// Creates the schemas and the first orders.
pub(super) async fn prepare(engine: &Engine) -> Result<(), BoxError> {
    let client = engine.client();
    let registry = engine.registry();
    let schema = |more| Definition::new(Format::Avro, SCHEMA.replace("MORE", more));
    registry.register("orders-value", &schema("")).await?;
    registry.bind::<Order>("orders-value", &schema(CHANNEL)).await?;
    let retries = QueueSettings::new().delivery_limit(3).backoff(REPRINT_DELAY, REPRINT_DELAY);
    client.configure_queue("receipts", retries.dead_letters("dlq.receipts")).await?;
    let backlog = CHANNELS.into_iter().cycle().take(BACKLOG).map(order);
    Ok(orders(&client).await?.send_all(backlog).await?)
}

/// Runs the shop until the future is dropped.
pub(super) async fn run(client: Client) {
    let _tills = CHANNELS.map(|channel| Till { channel, orders: client.topic("orders") }.start());
    tokio::join!(
        keep_running("revenue", async || sum_up_revenue(&client).await),
        keep_running("billing", async || bill(&client).await),
        keep_running("shipping", async || ship(&client).await),
        keep_running("receipts", async || print_receipts(&client).await),
    );
}

/// Restarts a part of the shop that a visitor has stopped, as by deleting one of its topics.
async fn keep_running(name: &str, part: impl AsyncFn() -> Result<(), BoxError>) {
    let mut reported = String::new();
    loop {
        if let Err(error) = part().await
            && error.to_string() != reported
        {
            reported = error.to_string();
            eprintln!("`{name}` has stopped and is restarted: {reported}");
        }
        sleep(RESTART_DELAY).await;
    }
}

async fn orders(client: &Client) -> Result<Orders, BoxError> {
    let orders: Orders = client.topic("orders");
    Ok(orders.create(3).await?)
}

/// A consumer that goes on if a visitor deletes the orders that it has not read.
fn consume(orders: &Orders, group: &str) -> ConsumerBuilder<Option<String>, Registered<Order>> {
    orders.consume(group).set("auto.offset.reset", "earliest")
}

async fn sum_up_revenue(client: &Client) -> Result<(), BoxError> {
    let orders = orders(client).await?;
    let revenue = client.topic::<String, Json<Value>>("revenue").create_compacted(1).await?;
    let app = Topology::new("revenue").on_error(ErrorPolicy::Skip).skip_deleted_input();
    app.stream(&orders)
        .map(|_, order| (order.product.clone(), order.cents))
        .aggregate("by-product", 0_i64, |sum, cents| sum.saturating_add(*cents))
        .to_stream()
        .map_values(|cents| Json(json!({"cents": cents})))
        .to(&revenue);
    Ok(app.start(client).await?.stopped().await?)
}

async fn bill(client: &Client) -> Result<(), BoxError> {
    let orders = orders(client).await?;
    let payments = client.topic::<Option<String>, Json<Value>>("payments").create(3).await?;
    let billing = consume(&orders, "billing").retries(0).dead_letters("orders.dlq");
    let billing = billing.for_each(async move |order, output| {
        if fastrand::u8(..40) == 0 {
            return Err("the card was declined".into());
        }
        let payment = json!({"cents": order.value.cents, "currency": "EUR", "status": "paid"});
        Ok(output.send(&payments, order.key, Json(payment))?)
    });
    Ok(billing.await?.stopped().await?)
}

async fn ship(client: &Client) -> Result<(), BoxError> {
    let orders = orders(client).await?;
    let shipping =
        consume(&orders, "shipping").on_error(ErrorPolicy::Skip).for_each(async |_, _| {
            sleep(SHIPPING_TIME).await;
            Ok(())
        });
    Ok(shipping.await?.stopped().await?)
}

async fn print_receipts(client: &Client) -> Result<(), BoxError> {
    let orders = orders(client).await?;
    let receipts =
        orders.consume("receipts").queue().for_each(async |order, _| match order.offset.0 % 100 {
            0 => Err("the printer is jammed".into()),
            _ => Ok(()),
        });
    Ok(receipts.await?.stopped().await?)
}
