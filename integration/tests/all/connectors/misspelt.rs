//! Misspelt keys in new connectors, and in those that are stored already.

use std::net::TcpListener;
use std::process::Command;

use ottla_client::{Client, NewRecord};
use ottla_integration::{binary, wait_for};
use serde_json::{Value, json};

use super::http_sink::{receive, respond};
use super::rig::{Rest, WAIT, Worker, content, expect, file_sink, options, produce, with};

/// Stores a connector without validating it.
async fn store(bootstrap: &str, topic: &str, name: &str, record: Value) {
    let client = Client::connect(bootstrap).await.unwrap();
    let (key, value) = (Some(format!("connector-{name}").into()), Some(record.to_string().into()));
    let record = NewRecord { topic: topic.to_owned(), key, value, ..NewRecord::default() };
    client.send(record).await.unwrap();
}

#[actix::test]
#[ignore = "gate"]
async fn only_a_misspelt_exclusion_stops_a_stored_connector() {
    let directory = tempfile::tempdir().unwrap();
    let broker = options(directory.path()).start();
    let (rest, bootstrap) = (Rest(broker.http().url()), broker.bootstrap());
    let file = directory.path().join("out");
    let harmless = with(file_sink(&file, "t"), json!({"errors.tolerence": "all", "ottla.x": "1"}));
    let (status, refusal) = rest.call("PUT", "/connectors/out/config", &harmless);
    assert!(status == 400 && refusal.to_string().contains("errors.tolerance"), "{refusal}");
    let (_, report) =
        rest.call("PUT", "/connector-plugins/FileStreamSink/config/validate", &harmless);
    assert_eq!(report["error_count"], 2, "{report}");

    // This creates the topic.
    rest.create("first", &file_sink(&directory.path().join("first"), "t"));
    produce(&bootstrap, "t", "{\"id\":1,\"card\":2}\n");
    let leaking = json!({
        "name": "out", "value.converter": "JsonConverter", "transforms": "drop",
        "transforms.drop.type": "ReplaceField$Value", "transform.drop.exclude": "card",
    });
    let record = json!({"properties": with(harmless, leaking), "ignored": []});
    store(&bootstrap, "__connect-configs", "out", record).await;
    assert!(
        rest.wait_for("out", "FAILED")["trace"].to_string().contains("transforms.drop.exclude")
    );
    rest.call("PUT", "/connectors/out/pause", &Value::Null);
    rest.wait_for("out", "PAUSED");
    wait_for("doctor's finding", WAIT, || {
        let output = Command::new(binary::ottla()).args(["doctor", "-b", &bootstrap]).output();
        let text = String::from_utf8(output.unwrap().stdout).unwrap();
        text.contains("warns: transform.drop.exclude").then_some(())
    });

    let correction = json!({"transform.drop.exclude": null, "transforms.drop.exclude": "card"});
    assert_eq!(rest.call("PATCH", "/connectors/out/config", &correction).0, 200);
    rest.call("PUT", "/connectors/out/resume", &Value::Null);
    expect("{\"id\":1}\n", || content(&file));
}

#[actix::test]
#[ignore = "gate"]
async fn a_stored_sink_loses_the_retry_limit_that_it_ignored() {
    let broker = super::rig::quick().start();
    let bootstrap = broker.bootstrap();
    let worker = Worker::start(&bootstrap, "");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let properties = json!({
        "name": "web", "connector.class": "HttpSink", "topics": "t", "max.retries": "0",
        "http.api.url": format!("http://{}", listener.local_addr().unwrap()),
        "behavior.on.error": "ignore", "ottla.retry.limit.enable": "false",
        "errors.retry.delay.max.ms": "100",
    });
    let record = json!({"properties": properties, "ignored": ["behavior.on.error", "max.retries"]});
    store(&bootstrap, "workers-configs", "web", record).await;
    worker.rest.wait_for("web", "RUNNING");
    let change = |change: Value| {
        let (status, info) = worker.rest.call("PATCH", "/connectors/web/config", &change);
        assert_eq!(status, 200, "{info}");
        info["config"].clone()
    };
    let config = change(json!({"retry.backoff.ms": 1}));
    for key in ["max.retries", "behavior.on.error", "ottla.retry.limit.enable"] {
        assert!(config.get(key).is_none(), "{config}");
    }
    produce(&bootstrap, "t", "1\n2\n");
    for status in ["503 Busy", "503 Busy", "200 OK"] {
        let (stream, _, body) = receive(&listener);
        assert_eq!(body, "1");
        respond(stream, status, "");
    }
    assert_eq!(change(json!({"max.retries": 1}))["max.retries"], "1");
}
