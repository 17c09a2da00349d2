//! Broker, stream processing and web service in one program: server errors per minute, from an
//! nginx access log.
//!
//! ```text
//! cargo run --example streams_nginx_errors [LISTEN [BOOTSTRAP]]
//! curl --data-binary @/var/log/nginx/access.log localhost:8080/logs/shop
//! curl localhost:8080/errors/shop
//! ```
//!
//! Several copies with the address of one cluster share the work, and redirect queries to each
//! other.

use std::error::Error;
use std::time::Duration;

use actix_web::{App, HttpResponse, HttpServer, web};
use jiff::Timestamp;
use ottla::Engine;
use ottla::client::{Client, TopicHandle};
use ottla::streams::{StreamsError, Topology, WindowView, Windows};
use serde_json::json;

const MINUTE: Duration = Duration::from_secs(60);

/// The time of a line in the `combined` format, if its status is a server error.
fn error_time(line: &str) -> Option<i64> {
    let (time, rest) = line.split_once('[')?.1.split_once(']')?;
    rest.split('"').nth(2).filter(|status| status.starts_with(" 5"))?;
    Some(Timestamp::strptime("%d/%b/%Y:%T %z", time).ok()?.as_millisecond())
}

async fn upload(
    log: web::Data<TopicHandle<String, String>>,
    site: web::Path<String>,
    body: String,
) -> HttpResponse {
    match log.send_all(body.lines().map(|line| (site.as_str(), line))).await {
        Ok(_) => HttpResponse::Accepted().finish(),
        Err(error) => HttpResponse::ServiceUnavailable().body(error.to_string()),
    }
}

async fn errors(view: web::Data<WindowView<String, i64>>, site: web::Path<String>) -> HttpResponse {
    match view.fetch(site.as_str(), ..).await {
        Ok(minutes) => {
            let rows =
                minutes.iter().map(|(it, count)| json!({"minute": it.start, "errors": count}));
            HttpResponse::Ok().json(rows.collect::<Vec<_>>())
        }
        Err(StreamsError::NotLocal(owner)) => {
            let url = format!("http://{}/errors/{site}", owner.endpoint.unwrap_or_default());
            HttpResponse::TemporaryRedirect().insert_header(("Location", url)).finish()
        }
        Err(error) => HttpResponse::ServiceUnavailable().body(error.to_string()),
    }
}

#[actix::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let listen = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:8080".to_owned());
    let mut engine = None;
    let client = match std::env::args().nth(2) {
        Some(address) => Client::connect(&address).await?,
        None => engine.insert(Engine::ephemeral().without_listener().start().await?).client(),
    };
    let log = client.topic::<String, String>("access-log").create(4).await?;

    let app = Topology::new("nginx-errors").endpoint(&listen);
    // Sites share partitions, and so event time: the grace period lets one upload a day late.
    let per_minute = app
        .stream(&log)
        .flat_map_values(|line| error_time(line))
        .with_timestamps(|_, time| *time)
        .windowed_by(Windows::tumbling(MINUTE, 24 * 60 * MINUTE).retention(7 * 24 * 60 * MINUTE))
        .count("per-minute");
    let running = app.start(&client).await?;

    let (log, view) = (web::Data::new(log), web::Data::new(running.windows(&per_minute)));
    let server = HttpServer::new(move || {
        App::new()
            .app_data(log.clone())
            .app_data(view.clone())
            .app_data(web::PayloadConfig::new(64 << 20))
            .route("/logs/{site}", web::post().to(upload))
            .route("/errors/{site}", web::get().to(errors))
    });
    let server = server.bind(&listen)?;
    println!("listening on http://{}", server.addrs()[0]);
    server.run().await?;
    Ok(running.stop().await?)
}
