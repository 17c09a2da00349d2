//! An actix-web service that takes orders, bills each exactly once, and serves the invoices.
//!
//! `cargo run --example order_service` embeds the broker. With a Kafka client property file as its
//! argument, it uses that cluster instead. Then:
//!
//! ```sh
//! curl --json '{"item":"espresso","quantity":2}' http://127.0.0.1:8080/orders/1
//! curl http://127.0.0.1:8080/invoices/1
//! ```

use std::io;

use actix_web::web::{self, Data, Path, ServiceConfig};
use actix_web::{App, HttpResponse, HttpServer};
use ottla::Engine;
use ottla::client::{Client, ConsumerHandle, Error, Json, Permanent, Table, TopicHandle};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Order {
    item: String,
    quantity: u32,
}

struct Shop {
    orders: TopicHandle<String, Json<Order>>,
    /// The cents to pay, by order id.
    invoices: Table<String, u64>,
    billing: ConsumerHandle,
}

async fn open_shop(client: &Client) -> Result<Shop, Error> {
    let orders = client.topic::<String, Json<Order>>("orders").create(3).await?;
    let billed = client.topic::<String, u64>("invoices").create_compacted(3).await?;
    let invoices = billed.table().await?;
    let billing = orders.consume("billing").exactly_once().dead_letters("orders.dlq");
    let billing = billing.for_each(async move |order, output| {
        let cents = price(&order.value).ok_or_else(|| Permanent::error("unknown item"))?;
        Ok(output.send(&billed, order.key, cents)?)
    });
    Ok(Shop { orders, invoices, billing: billing.await? })
}

fn price(order: &Order) -> Option<u64> {
    let (_, cents) = [("espresso", 250), ("cake", 400)].iter().find(|it| it.0 == order.item)?;
    Some(cents * u64::from(order.quantity))
}

async fn order(
    shop: Data<Shop>,
    id: Path<String>,
    body: web::Json<Order>,
) -> io::Result<HttpResponse> {
    shop.orders.send(id.as_str(), body.0).await?;
    Ok(HttpResponse::Accepted().finish())
}

async fn invoice(shop: Data<Shop>, id: Path<String>) -> io::Result<Option<web::Json<u64>>> {
    Ok(shop.invoices.get(id.as_str())?.map(web::Json))
}

fn routes(config: &mut ServiceConfig) {
    config.route("/orders/{id}", web::post().to(order));
    config.route("/invoices/{id}", web::get().to(invoice));
}

async fn serve(client: Client) -> io::Result<()> {
    let shop = Data::new(open_shop(&client).await?);
    let billing = shop.billing.clone();
    let app = move || App::new().app_data(shop.clone()).configure(routes);
    tokio::select! {
        served = HttpServer::new(app).bind("127.0.0.1:8080")?.run() => served?,
        ended = billing.stopped() => ended?,
    }
    Ok(billing.stop().await?)
}

#[actix::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    if let Some(file) = std::env::args().nth(1) {
        return Ok(serve(Client::from_file(file).await?).await?);
    }
    let data = std::env::temp_dir().join("ottla-order-service");
    let engine = Engine::builder().config("log.dirs", data.display()).without_listener();
    let engine = engine.start().await?;
    let served = serve(engine.client()).await;
    engine.stop().await;
    Ok(served?)
}

#[cfg(test)]
mod tests {
    use actix_web::test::{TestRequest, call_and_read_body, call_service, init_service};

    use super::*;

    #[actix::test]
    async fn orders_are_billed_or_become_dead_letters() {
        let engine = Engine::ephemeral().without_listener().start().await.unwrap();
        let shop = Data::new(open_shop(&engine.client()).await.unwrap());
        let app = init_service(App::new().app_data(shop.clone()).configure(routes)).await;
        for (path, item) in [("/orders/1", "soup"), ("/orders/2", "cake")] {
            let order = Order { item: item.to_owned(), quantity: 2 };
            let request = TestRequest::post().uri(path).set_json(order).to_request();
            assert_eq!(call_service(&app, request).await.status(), 202);
        }
        shop.billing.caught_up().await.unwrap();
        shop.invoices.sync().await.unwrap();
        let get = |path| TestRequest::get().uri(path).to_request();
        assert_eq!(call_service(&app, get("/invoices/1")).await.status(), 404);
        assert_eq!(call_and_read_body(&app, get("/invoices/2")).await, "800");
        assert_eq!(shop.billing.status().failed, 1);
        engine.stop().await;
    }
}
