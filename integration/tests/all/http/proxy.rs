//! The routes of the REST Proxy.

use super::*;

fn typed(http: &Http, format: &str) -> Http {
    let media_type = format!("application/vnd.kafka.{format}.v2+json");
    http.header("Content-Type", &media_type).header("Accept", &media_type)
}

#[test]
fn an_instance_consumes_what_was_produced_and_skips_nothing() {
    let broker = options().start();
    let http = typed(&broker.http(), "avro");
    let records: Value = (0..3).map(|n| json!({"value": {"n": {"long": i64::MAX - n}}})).collect();
    assert_refused(http.post("/topics/t", &json!({"records": records})), 42202, "value_schema");
    let written = http.post("/topics/t", &json!({"records": records, "value_schema": SCHEMA})).ok();
    assert!(written["value_schema_id"] == 1 && written["offsets"][2]["offset"] == 2, "{written}");
    let plain = json!({"records": [{"value": "not Avro"}]});
    http.post("/api/topics/t/records?ignore=schema", &plain).ok();

    let settings = json!({"name": "a b", "format": "avro", "auto.offset.reset": "earliest"});
    let created = http.post("/consumers/g", &settings).ok();
    assert_refused(http.post("/consumers/g", &settings), 40902, "exists");
    let instance = Http::new(created["base_uri"].as_str().unwrap());
    assert_eq!(instance.post("/subscription", &json!({"topic_pattern": "t.*"})).status, 204);
    assert_refused(typed(&instance, "json").get("/records"), 40601, "avro");
    let poll = |more| instance.get(&format!("/records?timeout=60000{more}"));
    let value = &records[0]["value"];
    let first = json!({"topic": "t", "key": null, "value": value, "partition": 0, "offset": 0});
    assert_eq!(poll("&max_bytes=1").ok(), json!([first]));
    assert_eq!(poll("").ok()[1]["offset"], 2);
    assert_refused(poll(""), 422, "offset 3");
    assert_refused(poll(""), 422, "offset 3");
    instance.delete("").ok();
    assert_refused(poll(""), 40403, "not found");

    http.post("/consumers/g", &json!({"name": "a b", "auto.commit.enable": false})).ok();
    let at = json!([{"topic": "t", "partition": 0, "offset": 1}]);
    let (partitions, offsets) = (json!({"partitions": at}), json!({"offsets": at}));
    let committed = || instance.send("GET", "/offsets", partitions.to_string().as_bytes()).ok();
    assert_eq!(committed()["offsets"][0]["offset"], 3);
    instance.post("/assignments", &partitions).ok();
    instance.post("/offsets", &offsets).ok();
    assert_eq!(committed()["offsets"][0]["offset"], 2);
    instance.post("/positions", &offsets).ok();
    assert_eq!(poll("").ok()[0]["offset"], 1);
    let time = json!({"topic": "t", "partition": 0, "timestamp": "2020-01-01T01:00:00+01:00"});
    instance.post("/positions", &json!({"timestamps": [time]})).ok();
    assert_eq!(poll("").ok()[0]["offset"], 0);
    instance.post("/positions/beginning", &partitions).ok();
    assert_eq!(poll("").ok()[0]["offset"], 0);
    assert!(!search(&http, "__consumer_offsets", "filter=key.topic==%22t%22").is_empty());
}

#[test]
fn a_stream_of_records_gets_a_result_for_each() {
    let broker = options().start();
    let http = typed(&broker.http(), "json");
    let id = http.get("/v3/clusters").ok()["data"][0]["cluster_id"].take();
    let path = format!("/v3/clusters/{}/topics/t/records", id.as_str().unwrap());
    let good = r#"{"value":{"type":"JSON","data":[1, 2]},"headers":[{"name":"h","value":"AA=="}]}"#;
    let body = format!(r#"{good}{{"partition_id":9}} {good} {{"value""#);
    let response = http.send("POST", &path, body.as_bytes());
    let codes = response.body.lines().map(|it| it.parse::<Value>().unwrap()["error_code"].take());
    assert_eq!(codes.collect::<Value>(), json!([200, 40402, 200, 400]), "{response:?}");
    let read = http.get("/topics/t/partitions/0/records?offset=1").ok();
    assert!(read[0]["value"] == json!([1, 2]) && read[0]["headers"][0]["value"] == "AA==");
    assert_eq!(http.get("/topics/t/partitions/0/offsets").ok()["end_offset"], 2);
    assert_eq!(http.get("/topics/").ok(), json!(["t"]));
    assert_eq!(http.get("/topics/t").ok()["partitions"][0]["replicas"][0]["in_sync"], true);
}
