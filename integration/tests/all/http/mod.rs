//! The HTTP API of the binary. Its logins and rights are tested in `sasl::http` and `tls::http`.

mod listener;
mod proxy;
mod records;
mod selection;

use std::time::Duration;

use ottla_integration::http::{Http, Response};
use ottla_integration::{OttlaOptions, wait_for};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(120);
const SCHEMA: &str =
    r#"{"type":"record","name":"A","fields":[{"name":"n","type":["null","long"]}]}"#;

fn options() -> OttlaOptions {
    let options = OttlaOptions::default().with_http().set("offsets.topic.num.partitions", 1);
    options.set("group.initial.rebalance.delay.ms", 0)
}

/// Creates a topic unless it exists, and writes records in the form of `/api`.
fn write(http: &Http, topic: &str, records: Value) {
    http.post(&format!("/topics/{topic}"), &json!({"records": []})).ok();
    let response = http.post(&format!("/api/topics/{topic}/records"), &json!({"records": records}));
    assert_eq!(response.status, 200, "{}", response.body);
}

/// The records of all pages of a search.
fn search(http: &Http, topic: &str, query: &str) -> Vec<Value> {
    let (mut all, mut cursor) = (Vec::new(), Some(String::new()));
    while let Some(at) = cursor {
        let page = http.get(&format!("/api/topics/{topic}/records?{query}&cursor={at}")).ok();
        all.extend_from_slice(page["records"].as_array().unwrap());
        cursor = page["cursor"].as_str().map(str::to_owned);
    }
    all
}

#[track_caller]
fn assert_refused(response: Response, code: u32, words: &str) {
    assert!(response.json()["error_code"] == code && response.body.contains(words), "{response:?}");
}
