//! A web application with a broker inside, and the console and the HTTP API under `/kafka`.
//!
//! `cargo run --example console [PORT]`
//!
//! Each visit of `/` is written to the topic `visits`.

use std::error::Error;

use actix_web::{App, HttpServer, web};
use ottla::Engine;
use ottla::client::TopicHandle;

async fn visit(visits: web::Data<TopicHandle<(), String>>) -> std::io::Result<String> {
    let written = visits.send((), "a visit").await?;
    Ok(format!("This visit has offset {}. See it at /kafka/\n", written.offset))
}

#[actix::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let port = std::env::args().nth(1).map_or(Ok(8080), |port| port.parse())?;
    let engine = Engine::ephemeral().without_listener().start().await?;
    let visits = web::Data::new(engine.client().topic::<(), String>("visits").create(1).await?);

    let http = engine.http();
    let server = HttpServer::new(move || {
        App::new()
            .app_data(visits.clone())
            .route("/", web::get().to(visit))
            .service(http.scope("/kafka"))
    });
    // Without half-closed connections, a search or a tail ends as soon as its browser has gone.
    let server =
        server.h1_allow_half_closed(false).shutdown_timeout(1).bind(("127.0.0.1", port))?;
    println!("console at http://{}/kafka/", server.addrs()[0]);
    server.run().await?;
    engine.stop().await;
    Ok(())
}
