//! Single sign-on to the console.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use ottla_integration::tools::browser_script;
use ottla_integration::{OttlaCluster, OttlaOptions};
use serde_json::json;

use super::SECRET;
use super::http::secured_nodes;
use super::provider::Provider;

/// Has characters that an `Authorization` header must encode.
const CLIENT_SECRET: &str = "a+b/c:d%e";

fn with_issuer(options: OttlaOptions, issuer: &str) -> OttlaOptions {
    options
        .set("ottla.http.oidc.issuer", issuer)
        .set("ottla.http.oidc.client.id", "ottla")
        .set("ottla.http.oidc.client.secret", CLIENT_SECRET)
        .set("ottla.http.oidc.user.claim", "email")
}

#[test]
fn a_node_starts_while_its_provider_fails_and_admits_nobody() {
    let provider = Provider::start(None);
    let broker = with_issuer(OttlaOptions::default().with_http(), &provider.url("")).start();
    let http = broker.http();
    assert_eq!(http.get("/api/session").ok()["methods"], json!(["oidc"]));
    assert_eq!(http.get("/topics").status, 401);
    assert_eq!(http.header("Authorization", "oidc:a.b.c.d").get("/topics").status, 401);
    let begun = http.post("/api/session/oidc", &json!({"redirect_uri": http.url()}));
    assert!(begun.status == 503 && begun.body.contains(&provider.url("")), "{}", begun.body);
}

#[test]
#[ignore = "gate"]
fn a_person_signs_in_behind_a_load_balancer_and_has_only_their_rights() {
    let config = tempfile::tempdir().unwrap();
    let mut script = browser_script("sign-on.js");
    script.args([CLIENT_SECRET, SECRET]).env("XDG_CONFIG_HOME", config.path());
    let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(script.stdout.take().unwrap()).lines().map(Result::unwrap);
    let issuer = lines.find_map(|line| line.strip_prefix("issuer ").map(str::to_owned)).unwrap();

    let mut cluster = OttlaCluster::start(3, &with_issuer(secured_nodes(), &issuer));
    let admin = cluster.node(1).http().login("admin", SECRET);
    let acl = json!({
        "principal": "User:alice@example.com", "host": "*", "permission": "Allow",
        "operation": "All", "resource_type": "Topic", "resource_name": "orders",
        "pattern_type": "Literal",
    });
    admin.post("/api/acls", &json!({"acls": [acl]})).ok();
    for name in ["orders", "payroll"] {
        admin.post("/api/topics", &json!({"name": name, "partitions": 1})).ok();
    }
    let urls = [1, 2, 3].map(|id| cluster.node(id).http().url()).join(" ");
    script.stdin.take().unwrap().write_all(urls.as_bytes()).unwrap();
    let output: Vec<_> = lines.collect();
    assert!(script.wait().unwrap().success(), "{output:#?}");

    let log = [1, 2, 3].map(|id| cluster.node(id).log()).concat();
    for event in ["signed in by single sign-on", "HTTP DELETE /api/topics/orders"] {
        let is_logged = |line: &str| line.contains(event) && line.contains("User:alice@");
        assert!(log.lines().any(is_logged), "{event}");
    }
    assert!(log.contains("nonce belongs to another") && !log.contains(CLIENT_SECRET));
}
