//! The listener's settings, a mount in a host application, and `ottla demo`.

use std::net::TcpListener;
use std::process::Command;

use actix_web::test::{TestRequest, call_service, init_service};
use actix_web::{App, HttpMessage};
use ottla_integration::{ChildProcess, binary};

use super::*;

#[test]
fn a_taken_port_stops_the_start_only_if_the_listener_is_required() {
    let (taken, dir) = (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
    let options = options().set("ottla.http.listener", taken.local_addr().unwrap());
    let mut refused = options.spawn(dir.path());
    assert_eq!(refused.wait_for_exit(LIMIT).code(), Some(1));
    assert!(refused.output().contains("ottla.http.listener="), "{}", refused.output());
    let log = options.set("ottla.http.listener.required", false).start().log();
    assert!(log.contains("running without the console"), "{log}");
    assert!(!OttlaOptions::default().start().log().contains("HTTP API"));
}

#[test]
fn the_switches_and_the_checks_for_browsers_apply() {
    let options = options().set("ottla.http.allowed.hosts", "a.example, b.example");
    let mut broker = options.set("ottla.http.max.body.bytes", 1024).start();
    let http = broker.http();
    write(&http.header("Host", "b.example"), "t", json!([{}]));
    assert_refused(http.header("Host", "c.example").get("/topics"), 403, "allowed.hosts");
    assert_refused(http.header("Origin", "http://c.example").get("/topics"), 403, "web sites");
    assert_refused(http.send("POST", "/topics/t", &[b' '; 1025]), 413, "max.body.bytes");
    assert_refused(http.send("POST", "/topics/t", &[b'['; 1024]), 400, "JSON");
    assert_refused(http.delete("/topics"), 405, "GET");
    assert!(http.get("/topics").header("Content-Security-Policy").is_some());

    let proxied = http.header("Host", "a.example").header("Origin", "http://a.example:8080");
    let proxied = proxied.header("X-Forwarded-Prefix", "/kafka/");
    let instance = proxied.post("/consumers/g", &json!({"name": "i"})).ok();
    assert_eq!(instance["base_uri"], "http://a.example/kafka/consumers/g/instances/i");
    let form = proxied.header("Content-Type", "text/plain");
    assert_refused(form.post("/consumers/g", &json!({})), 403, "web sites");

    broker.set("ottla.http.advertised.url", "https://d.example/one/");
    broker.set("ottla.http.read.only", true);
    broker.set("ottla.http.export.enable", false);
    broker.restart();
    let http = broker.http();
    assert_refused(http.post("/topics/t", &json!({"records": [{}]})), 403, "read-only");
    assert_refused(http.get("/api/topics/t/export"), 403, "export.enable");
    let clusters = http.header("Host", "d.example").get("/v3/clusters").ok();
    assert_eq!(clusters["metadata"]["self"], "https://d.example/one/v3/clusters");
    assert_eq!(search(&http, "t", "").len(), 1);
}

#[test]
fn a_body_of_many_small_objects_is_refused_where_it_would_be_parsed() {
    let broker = options().set("message.max.bytes", 4 << 20).start();
    let http = broker.http();
    let objects = format!("[{}1]", r#"{"a":1},"#.repeat(200_000));
    for path in ["/subjects/t-value/versions", "/consumers/g", "/api/acls"] {
        assert_refused(http.send("POST", path, objects.as_bytes()), 413, "too many elements");
    }
    assert_refused(http.send("POST", "/api/topics", &[b' '; 16_385]), 413, "16384 bytes");
    write(&http, "t", json!([{"value": {"format": "json", "text": objects}}]));

    let records = format!(r#"{{"value_schema":"{{}}","records":[{{"value":{objects}}}]}}"#);
    let http = http.header("Content-Type", "application/vnd.kafka.jsonschema.v2+json");
    assert_refused(http.send("POST", "/topics/t", records.as_bytes()), 422, "too many elements");
}

#[actix::test]
async fn a_host_application_mounts_the_api_and_vouches_for_its_users() {
    let engine = ottla::Engine::ephemeral()
        .without_listener()
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("super.users", "User:admin");
    let engine = engine.start().await.unwrap();
    engine.client().topic::<(), String>("t").send((), "one").await.unwrap();
    let app = init_service(App::new().service(engine.http().scope("/ops/kafka"))).await;
    for (user, status) in [(None, 401), (Some("alice"), 403), (Some("admin"), 200)] {
        let request = TestRequest::with_uri("/ops/kafka/api/topics/t/records").to_request();
        if let Some(user) = user {
            request.extensions_mut().insert(ottla::http::User::new(user));
        }
        assert_eq!(call_service(&app, request).await.status(), status);
    }
    // Only the body of an authorized user is parsed.
    for (user, status) in [("alice", 403), ("admin", 400)] {
        let request = TestRequest::post().uri("/ops/kafka/subjects/t-value/versions");
        let request = request.set_payload("not JSON").to_request();
        request.extensions_mut().insert(ottla::http::User::new(user));
        assert_eq!(call_service(&app, request).await.status(), status);
    }
    let bare = call_service(&app, TestRequest::with_uri("/ops/kafka").to_request()).await;
    assert_eq!(bare.headers().get("location").unwrap(), "./kafka/");
    engine.stop().await;
}

#[test]
#[ignore = "gate"]
fn the_demo_survives_any_record_and_leaves_nothing_behind() {
    let (dir, log) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    let mut command = Command::new(binary::ottla());
    command.args(["demo", "--port", "0", "--http-port", "0"]).env("TMPDIR", dir.path());
    let mut demo = ChildProcess::start("demo", command.current_dir(&dir), log.path()).unwrap();
    let http = wait_for("the console's address", LIMIT, || {
        assert!(demo.exit_status().is_none(), "{}", demo.output());
        demo.output().split_whitespace().find(|it| it.starts_with("http://")).map(Http::new)
    });
    for (topic, format) in [("orders", "avro"), ("revenue", "json"), ("orders.dlq", "avro")] {
        let newest = || http.get(&format!("/api/topics/{topic}/records?limit=1")).json();
        wait_for(topic, LIMIT, || {
            (newest()["records"][0]["value"]["format"] == format).then_some(())
        });
    }
    let receipts = || http.get("/api/groups/receipts").json();
    wait_for("dead letters", LIMIT, || {
        receipts()["queue"]["dead_letters"].as_i64().filter(|count| *count > 0)
    });
    let contains = |topic: &str, text: &str| {
        let page = http.get(&format!("/api/topics/{topic}/records?contains={text}")).json();
        page["records"][0].is_object().then_some(())
    };
    wait_for("the connector", LIMIT, || contains("guestbook", "printer"));

    let order = json!({"product": "gold", "quantity": 1, "cents": i64::MAX}).to_string();
    let order = json!({"format": "registry", "text": order});
    let unknown_schema = json!({"format": "hex", "text": "000000ffff00"});
    let values = [json!("espresso"), json!(null), unknown_schema, order.clone(), order];
    let records = values.map(|value| json!({"partition": 0, "value": value}));
    http.post("/api/topics/orders/records?ignore=schema", &json!({"records": records})).ok();
    wait_for("the order behind the bad ones", LIMIT, || contains("revenue", "gold"));
    assert!(!demo.output().contains("has stopped"), "{}", demo.output());
    assert!(demo.stop(LIMIT).success(), "{}", demo.output());
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 0);
}
