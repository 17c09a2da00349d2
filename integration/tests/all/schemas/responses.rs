//! Responses of the registry that depend on the client or on the node.

use ottla_integration::OttlaOptions;
use serde_json::json;

use super::fixed;

#[test]
fn a_read_only_node_confirms_a_known_schema_in_the_fields_that_the_client_knows() {
    let mut broker = OttlaOptions::default().with_http().start();
    let path = "/subjects/a/versions";
    assert!(broker.http().post(path, &fixed(1)).ok()["guid"].is_string());
    broker.set("ottla.http.read.only", true);
    broker.restart();
    let java = broker.http().header("User-Agent", "Java/1.8.0");
    let old = java.header("Content-Type", "application/vnd.schemaregistry.v1+json");
    assert_eq!(old.post("/subjects/b/versions", &fixed(1)).status, 403);
    assert_eq!(old.post(path, &fixed(1)).ok(), json!({"id": 1}));
    assert_eq!(old.get("/schemas/ids/1").ok(), fixed(1));
    let latest = "/subjects/a/versions/latest";
    assert!(old.get(latest).ok()["guid"].is_null());
    let java = broker.http().header("User-Agent", "Java/17.0.2");
    let version_8 = java.header("Content-Type", "application/vnd.schemaregistry.v1+json");
    assert!(version_8.post("/subjects/a?normalize=false", &fixed(1)).ok()["guid"].is_string());
    assert!(version_8.get(latest).ok()["guid"].is_string());
    let new = old.header("Confluent-Accept-Unknown-Properties", "true");
    assert!(new.get("/schemas/ids/1").ok()["guid"].is_string());
}
