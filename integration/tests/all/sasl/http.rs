//! Logins and rights over HTTP, for every route of the OpenAPI description.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use ottla_integration::http::{Http, Response};
use ottla_integration::installed::program;
use ottla_integration::{OttlaCluster, OttlaOptions, wait_for};
use serde_json::{Value, json};

use super::provider::{Provider, token};
use super::{AUTHORIZER, Home, LIMIT, SCRAM, SECRET, login, options};

/// The name of the topic, the group and whatever else a path names.
const NAME: &str = "payroll";
/// Part of the records, the schema and the consumer instance. No request of the walk contains it.
const CONTENT: &str = "salary";
const PUBLIC: [&str; 4] = ["/", "/api/openapi.json", "/api/session", "/api/session/oidc"];

/// The nodes of a cluster with logins and ACLs.
pub(super) fn secured_nodes() -> OttlaOptions {
    let own = format!("{SCRAM} username=node password={SECRET};");
    options("PLAIN,SCRAM-SHA-256")
        .with_http()
        .set("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT")
        .set("inter.broker.listener.name", "PLAINTEXT")
        .set("listener.name.controller.sasl.enabled.mechanisms", "SCRAM-SHA-256")
        .set("listener.name.controller.scram-sha-256.sasl.jaas.config", &own)
        .set("listener.name.plaintext.scram-sha-256.sasl.jaas.config", &own)
        .set("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-256")
        .set("sasl.mechanism.controller.protocol", "SCRAM-SHA-256")
        .set("ottla.scram.bootstrap.users", format!("bob={SECRET}"))
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:admin")
        .set("num.partitions", 3)
        .set("offsets.topic.num.partitions", 1)
}

/// Puts a record on each node, and creates a subject and a group.
fn fill(admin: &Http) {
    let post = |path: String, body: Value| {
        wait_for(&path, LIMIT, || (admin.post(&path, &body).status == 200).then_some(()));
    };
    post(format!("/topics/{NAME}"), json!({"records": []}));
    for partition in 0..3 {
        let records = json!({"records": [{"partition": partition, "value": CONTENT}]});
        post(format!("/api/topics/{NAME}/records"), records);
    }
    let schema = json!({"type": "record", "name": CONTENT, "fields": []}).to_string();
    post(format!("/subjects/{NAME}-value/versions"), json!({"schema": schema}));
    post(format!("/consumers/{NAME}"), json!({"name": CONTENT}));
    let offsets = json!({"offsets": [{"topic": NAME, "partition": 0, "offset": 0}]});
    post(format!("/consumers/{NAME}/instances/{CONTENT}/offsets"), offsets);
}

/// A path to things that exist if `name` is [`NAME`].
fn path_to(template: &str, name: &str) -> String {
    let segments = template.split('/').map(|segment| match segment {
        "{subject}" => format!("{name}-value"),
        "{id}" | "{version}" | "{broker}" | "{node}" => "1".to_owned(),
        "{partition}" | "{offset}" | "{task}" => "0".to_owned(),
        _ if segment.starts_with('{') => name.to_owned(),
        _ => segment.to_owned(),
    });
    segments.collect::<Vec<_>>().join("/")
}

/// What is wrong with the responses of one route to a stranger and to a user without rights.
fn fault(http: &Http, method: &str, template: &str, operation: &Value) -> Option<String> {
    if operation["x-access"] == "public" {
        let is_meant = PUBLIC.contains(&template) || template.starts_with("/assets/");
        return (!is_meant).then(|| "it is public".to_owned());
    }
    let content = operation["requestBody"]["content"].as_object();
    let example = content.and_then(|it| it.values().next()?.get("example"));
    let send = |http: &Http, name| {
        let body = example.map(Value::to_string).unwrap_or_default().replace("orders", name);
        http.send(method, &path_to(template, name), body.as_bytes())
    };
    let (stranger, user) = (send(http, NAME), http.login("alice", SECRET));
    let (existing, missing) = (send(&user, NAME), send(&user, "nothing"));
    let is_safe = match existing.status {
        403 | 404 => existing.body.replace(NAME, "nothing") == missing.body,
        200 => {
            operation["x-access"] == "filtered"
                && operation["x-read-only"] == true
                && !existing.body.contains(NAME)
        }
        _ => false,
    };
    (stranger.status != 401 || !is_safe || existing.body.contains(CONTENT))
        .then(|| format!("{} and {} {}", stranger.status, existing.status, existing.body))
}

fn walk_all_routes(nodes: &[Http]) {
    let admin = nodes[0].login("admin", SECRET);
    let state = || {
        let exports =
            [NAME, "_schemas", "__consumer_offsets"].map(|it| format!("/api/topics/{it}/export"));
        let paths =
            exports.iter().map(String::as_str).chain(["/topics", "/api/acls", "/api/users"]);
        let topic = admin.get(&format!("/topics/{NAME}")).ok();
        let responses = paths.map(|path| admin.get(path)).inspect(|it| assert_eq!(it.status, 200));
        (responses.map(|it| it.body).collect::<Vec<_>>(), topic["configs"].clone())
    };
    let (before, mut faults) = (state(), Vec::new());
    let description = admin.get("/api/openapi.json").ok();
    let paths = description["paths"].as_object().unwrap();
    assert!(paths.len() > 50);
    for (template, methods) in paths {
        for (method, operation) in methods.as_object().unwrap() {
            let method = method.to_uppercase();
            let found = nodes.iter().find_map(|http| fault(http, &method, template, operation));
            faults.extend(found.map(|fault| format!("{method} {template}: {fault}")));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert_eq!(state(), before);
}

#[test]
#[ignore = "gate"]
fn no_route_of_any_node_serves_a_caller_without_the_right() {
    let mut cluster = OttlaCluster::start(3, &secured_nodes());
    let home = Home::new();
    let nodes = [1, 2, 3].map(|id| cluster.node(id).http());
    fill(&nodes[0].login("admin", SECRET));
    walk_all_routes(&nodes);

    // Every leader sees the HTTP client's user and address, whichever node it has asked.
    let admin = home.client("admin", &cluster.bootstrap(), &login("PLAIN", "admin", SECRET));
    let rights = format!("--allow-host 127.0.0.2 --consumer --topic {NAME} --group {NAME}");
    home.ottla(&format!("acls --add --allow-principal User:bob {rights} {admin}")).unwrap();
    let curl = |http: &Http, path: &str, options: &str| {
        let mut curl = program("curl");
        curl.args(["-sS", "--noproxy", "*", "--interface", "127.0.0.2", "-b", "jar", "-c", "jar"]);
        home.execute(curl.args(options.split_whitespace()).arg(http.url() + path)).unwrap()
    };
    curl(
        &nodes[0],
        "/api/session",
        &format!("-d {}", json!({"username": "bob", "password": SECRET})),
    );
    let records = format!("/api/topics/{NAME}/records");
    for http in &nodes {
        let has_all = |text: String| (0..3).all(|it| text.contains(&format!("\"partition\":{it}")));
        wait_for("all records", LIMIT, || has_all(curl(http, &records, "")).then_some(()));
        assert!(curl(http, &format!("/api/topics/{NAME}/resend"), "-d {}").contains("lacks Write"));
        assert_eq!(http.login("bob", SECRET).get(&records).status, 403);
        assert_eq!(http.login("admin", "wrong").get(&records).status, 401);
    }
    let foreign = format!("/consumers/{NAME}/instances/{CONTENT}/subscription");
    assert!(curl(&nodes[0], &foreign, "").contains("40403"));

    let rights =
        format!("--allow-principal User:bob --operation Read --operation Write --topic {NAME}");
    home.ottla(&format!("acls --add {rights} {admin}")).unwrap();
    let bob = nodes[0].login("bob", SECRET);
    wait_for("the ACL", LIMIT, || (bob.get(&records).status == 200).then_some(()));
    let mut tail = bob.open("GET", &format!("/api/topics/{NAME}/tail"), b"").unwrap();
    let mut upload = TcpStream::connect(tail.get_ref().peer_addr().unwrap()).unwrap();
    upload.write_all(bob.encode("POST", &records, b"{}").strip_suffix(b"}").unwrap()).unwrap();
    tail.fill_buf().unwrap();

    let change = "--alter --user bob --add-config SCRAM-SHA-256=[password=another]";
    home.ottla(&format!("configs {change} {admin}")).unwrap();
    wait_for("the session's end", LIMIT, || {
        curl(&nodes[1], "/brokers", "").contains("40101").then_some(())
    });
    assert!(Response::read(&mut tail).unwrap().body.contains("40101"));
    assert_eq!(Response::read(&mut BufReader::new(upload)).unwrap().status, 401);
    let log = cluster.node(1).log();
    assert!(log.contains("access denied") && log.contains("authentication failed"));
    assert!(!log.contains(SECRET));
}

#[test]
fn a_token_logs_in_and_nobody_is_anonymous_without_an_authorizer() {
    let provider = Provider::start(None);
    let broker = provider.trusted_by(options("OAUTHBEARER")).with_http().start();
    let http = broker.http();
    let bearer = |audience| http.header("Authorization", &format!("Bearer {}", token(1, audience)));
    bearer("kafka").header("Host", "registry.kafka.svc").get("/topics").ok();
    for refused in [http.clone(), bearer("another-service"), http.login("admin", SECRET)] {
        assert_eq!(refused.get("/topics").status, 401);
    }
    let session = http.post("/api/session", &json!({"token": token(1, "kafka")}));
    http.header("Cookie", session.header("Set-Cookie").unwrap()).get("/topics").ok();
}

#[test]
fn a_wildcard_writes_only_the_topic_of_an_external_registry() {
    for is_external in [false, true] {
        let options = options("PLAIN").with_http().set("authorizer.class.name", AUTHORIZER);
        let broker = options.set("super.users", "User:admin").start();
        let [admin, alice] = ["admin", "alice"].map(|user| broker.http().login(user, SECRET));
        if is_external {
            admin.post("/api/topics", &json!({"name": "_schemas", "partitions": 1})).ok();
        }
        admin.post("/subjects/s/versions", &json!({"schema": "\"long\""})).ok();
        for (topic, status) in [("*", if is_external { 200 } else { 403 }), ("_schemas", 200)] {
            let acl = json!({
                "principal": "User:alice", "host": "*", "permission": "Allow", "operation": "All",
                "resource_type": "Topic", "resource_name": topic, "pattern_type": "Literal",
            });
            admin.post("/api/acls", &json!({"acls": [acl]})).ok();
            alice.get("/api/topics/_schemas/records").ok();
            let noop = json!({"records": [{"key": {"keytype": "NOOP"}, "value": null}]});
            assert_eq!(alice.post("/api/topics/_schemas/records", &noop).status, status);
        }
    }
}
