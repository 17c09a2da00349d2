//! The HTTP sink against a server that is down, then busy, and rejects one record.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use ottla_integration::cluster::free_ports;
use ottla_integration::metrics::Page;
use ottla_integration::wait_for;
use serde_json::json;

use super::rig::*;

/// Accepts a request, and returns its connection, head and body.
pub(super) fn receive(listener: &TcpListener) -> (TcpStream, String, String) {
    listener.set_nonblocking(true).unwrap();
    let (stream, _) = wait_for("a request", WAIT, || listener.accept().ok());
    // On macOS it inherits the mode of the listener.
    stream.set_nonblocking(false).unwrap();
    let (mut stream, mut head, mut body) = (BufReader::new(stream), String::new(), String::new());
    while stream.read_line(&mut head).unwrap() > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    stream.by_ref().take(length.parse().unwrap()).read_to_string(&mut body).unwrap();
    (stream.into_inner(), head, body)
}

pub(super) fn respond(mut stream: TcpStream, status: &str, body: &str) {
    write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{body}").unwrap();
}

#[test]
#[ignore = "gate"]
fn an_outage_is_retried_and_only_bad_records_become_dead_letters() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(1)[0]);
    let mut broker = options(directory.path()).set("ottla.metrics.listener", "127.0.0.1:0").start();
    let (rest, bootstrap) = (Rest(broker.http().url()), broker.bootstrap());
    produce(&bootstrap, "events", "1\nno JSON\n2\n13\n4\n5\n6\n");
    let config = json!({
        "connector.class": "HttpSink", "topics.regex": "event.*", "batch.max.size": 5,
        "http.api.url": format!("http://127.0.0.1:{port}/${{topic}}"),
        "request.body.format": "json", "errors.retry.delay.max.ms": 100,
        "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "events.dead",
        "errors.deadletterqueue.context.headers.enable": true,
    });
    rest.create("web", &config);
    assert!(rest.wait_for("web", "RESTARTING")["trace"].to_string().contains("refused"));

    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let ((stream, head, _), asked) = (receive(&listener), Instant::now());
    assert!(head.starts_with("POST /events "), "{head}");
    respond(stream, "429 Too Many Requests\r\nRetry-After: 1", "");
    let mut accepted = Vec::new();
    while accepted.last() != Some(&6) {
        let (stream, _, body) = receive(&listener);
        assert!(asked.elapsed() >= Duration::from_secs(1), "Retry-After was ignored");
        let batch: Vec<u8> = serde_json::from_str(&body).unwrap();
        respond(stream, if batch.contains(&13) { "422 Bad" } else { "200 OK" }, "unlucky");
        accepted.extend(batch.iter().copied().filter(|_| !batch.contains(&13)));
    }
    assert_eq!(accepted, [1, 2, 4, 5, 6]);
    assert_eq!(rest.wait_for("web", "RUNNING")["skipped"], 2);
    let labels = r#"connector="web",type="sink",task="0""#;
    let mut metric = |name: &str, more: &str| {
        let page = Page::scrape(&mut broker).unwrap();
        page.0.get(&format!("ottla_connector_{name}{{{labels}{more}}}")).copied()
    };
    assert_eq!(metric("task_state", r#",state="running""#), Some(1.0));
    assert_eq!(metric("skipped_records_total", ""), Some(2.0));
    assert_eq!(metric("records_total", ""), Some(5.0));
    assert!(metric("errors_total", "") >= Some(2.0));
    assert_eq!(consume(&bootstrap, "events.dead", "%s,"), "no JSON,13,");
    let headers = consume(&bootstrap, "events.dead", "%h\n");
    assert!(
        headers.contains("__connect.errors.offset=3") && headers.contains("unlucky"),
        "{headers}"
    );
}

#[test]
#[ignore = "gate"]
fn retry_settings_are_obeyed_and_those_without_an_effect_are_listed() {
    let broker = quick().with_http().start();
    let rest = Rest(broker.http().url());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    produce(&broker.bootstrap(), "events", "1\n2\n");
    let config = json!({
        "connector.class": "HttpSink", "topics": "events", "max.retries": 1,
        "http.api.url": format!("http://{}", listener.local_addr().unwrap()),
        "batch.suffix": "!", "connection.user": "ann", "retry.on.status.codes": "500-",
        "transforms.unlisted.type": "Filter", "value.converter.schemas.cache.size": 9,
    });
    let ignored = [
        "connection.user",
        "retry.on.status.codes",
        "transforms.unlisted.type",
        "value.converter.schemas.cache.size",
    ];
    let (_, created) = rest.call("PUT", "/connectors/web/config", &config);
    assert_eq!(created["ignored_settings"], json!(ignored), "{created}");
    let answer = |expected: &str, status: &str| {
        let (stream, _, body) = receive(&listener);
        assert_eq!(body, expected);
        respond(stream, status, "");
    };
    answer("1!", "404 Not Found");
    answer("1!", "404 Not Found");
    assert!(rest.wait_for("web", "FAILED")["trace"].to_string().contains("max.retries"));

    rest.create("web", &with(config, json!({"behavior.on.error": "ignore"})));
    answer("1!", "404 Not Found");
    answer("1!", "404 Not Found");
    answer("2!", "503 Busy");
    answer("2!", "200 OK");
    assert_eq!(rest.wait_for("web", "RUNNING")["skipped"], 1);
}

#[test]
#[ignore = "gate"]
fn a_poll_that_takes_longer_than_the_poll_interval_is_not_repeated() {
    let broker = quick().with_http().start();
    let rest = Rest(broker.http().url());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // The key in the URL makes each record a request of its own.
    let lines = String::from_iter((0..16).map(|it| format!("{{\"id\":{it}}}\n")));
    produce(&broker.bootstrap(), "events", &lines);
    let config = json!({
        "connector.class": "HttpSink", "topics": "events", "batch.max.size": 15,
        "http.api.url": format!("http://{}/${{key}}", listener.local_addr().unwrap()),
        "transforms": "key,id", "transforms.key.type": "ValueToKey", "transforms.key.fields": "id",
        "transforms.id.type": "ExtractField$Key", "transforms.id.field": "id",
        "consumer.override.max.poll.interval.ms": 6000,
        "consumer.override.heartbeat.interval.ms": 500,
    });
    rest.create("web", &config);
    for id in 0..16 {
        let (stream, head, _) = receive(&listener);
        assert!(head.starts_with(&format!("POST /{id} ")), "expected {id}: {head}");
        #[expect(clippy::disallowed_methods, reason = "the server is slow")]
        std::thread::sleep(Duration::from_millis(500));
        respond(stream, "200 OK", "");
    }
}
