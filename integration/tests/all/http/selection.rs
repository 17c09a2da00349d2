//! What a period costs, and exports and copies of what a list has shown.

use ottla_integration::metrics::{Page, sum};

use super::*;

fn exported(http: &Http, query: &str) -> Vec<String> {
    let response = http.get(&format!("/api/topics/t/export?{query}"));
    assert_eq!(response.status, 200, "{}", response.body);
    let offset = |line: &str| Some(line.parse::<Value>().ok()?["offset"].as_str()?.to_owned());
    response.body.lines().filter_map(offset).collect()
}

#[test]
fn an_export_and_a_resend_take_what_the_list_has_shown() {
    let broker = options().start();
    let http = broker.http();
    write(&http, "t", json!([{"value": "a"}, {"value": "b"}, {"value": "c"}]));
    let list = http.get("/api/topics/t/records?since=1h").ok();
    let preview = http.post("/api/topics/t/resend", &json!({"dry_run": true})).ok();
    let [list, preview] = [&list, &preview].map(|it| it["snapshot"].as_str().unwrap());
    write(&http, "t", json!([{"value": "d"}]));
    assert_eq!(exported(&http, "order=newest&limit=2"), ["3", "2"]);
    assert_eq!(
        exported(&http, &format!("since=0s&order=newest&limit=2&cursor={list}")),
        ["2", "1"]
    );
    assert_eq!(exported(&http, "records=0.3_0.0"), ["3", "0"]);
    assert_refused(http.get("/api/topics/t/export?records=0.0_0.9"), 404, "no record at 9");
    assert_refused(http.get("/api/topics/t/export?records="), 400, "0.12_1.7");
    let resent = http.post(&format!("/api/topics/t/resend?cursor={preview}"), &json!({}));
    assert_eq!(resent.ok()["written"], 3);
}

#[test]
fn the_end_of_an_ordered_log_costs_less_than_three_times_its_bytes() {
    const RECORDS: usize = 20_000;
    const WANTED: usize = 2_000;
    const VALUE_BYTES: usize = 100;
    let options = options().set("ottla.metrics.listener", "127.0.0.1:0");
    let mut broker = options.set("log.retention.ms", -1).start();
    let http = broker.http();
    let record = |n| json!({"timestamp": n, "value": "x".repeat(VALUE_BYTES)});
    write(&http, "t", (0..RECORDS).map(record).collect());
    let period = format!("since={}&until={RECORDS}", RECORDS - WANTED);
    assert_eq!(exported(&http, &period).len(), WANTED);
    let pages = Page::scrape(&mut broker);
    let fetched =
        sum(&pages, "kafka_server_brokertopicmetrics_bytesout_total{topic=\"t\"").unwrap();
    let ratio = fetched / (WANTED * VALUE_BYTES) as f64;
    assert!((1.0..3.0).contains(&ratio), "{ratio}");
}

#[test]
fn older_batches_are_not_opened_and_only_append_time_ends_a_period_early() {
    let mut broker = options().set("log.retention.ms", -1).start();
    let counts = |http: &Http, query: &str| {
        let page = http.get(&format!("/api/topics/t/records?{query}")).ok();
        json!([page["records"].as_array().map(Vec::len), page["scanned"]])
    };
    for timestamp in [5, 1, 9, 6] {
        write(&broker.http(), "t", json!([{"timestamp": timestamp}]));
    }
    assert_eq!(counts(&broker.http(), "since=5&until=7"), json!([2, 3]));
    for (kind, expected) in [
        ("LogAppendTime", [("until=10", [4, 4]), ("until=7", [3, 5])]),
        ("CreateTime", [("until=10", [5, 6]), ("until=7", [4, 6])]),
    ] {
        broker.set("log.message.timestamp.type", kind);
        broker.restart();
        write(&broker.http(), "t", json!([{"timestamp": 2}]));
        for (query, expected) in expected {
            assert_eq!(counts(&broker.http(), query), json!(expected), "{kind}, {query}");
        }
    }
}
