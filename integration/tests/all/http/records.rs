//! Searches, tails, copies and files.

use std::io::BufRead;

use ottla_client::{Client, NewRecord, TransactionConfig};

use super::*;

fn texts(records: Vec<Value>) -> Vec<String> {
    records.iter().map(|it| it["value"]["text"].as_str().unwrap_or("null").to_owned()).collect()
}

#[test]
fn a_search_finds_each_match_once_across_pages_and_partitions() {
    let broker = options().set("num.partitions", 3).set("log.retention.ms", -1).start();
    let http = broker.http();
    let record = |n| json!({"key": format!("k{}", n % 7), "timestamp": n, "value": {"n": n}});
    write(&http, "t", (0..900).map(record).collect());
    let found = |query: &str| -> Vec<i64> {
        search(&http, "t", query).iter().map(|it| it["timestamp"].as_i64().unwrap()).collect()
    };
    let ordered = |query| found(&format!("timeout_ms=30000&{query}"));
    assert_eq!(ordered("limit=170"), Vec::from_iter((0..900).rev()));
    assert_eq!(ordered("limit=170&order=oldest"), Vec::from_iter(0..900));
    assert_eq!(ordered("since=10&until=13"), [12, 11, 10]);
    assert_eq!(ordered("contains=:77%7D"), [77]);
    assert_eq!(ordered("latest=true&limit=2"), Vec::from_iter((893..900).rev()));
    assert_eq!(ordered("latest=true&limit=2&order=oldest"), Vec::from_iter(893..900));
    assert_eq!(ordered("latest=true&key=k0&until=20"), [14]);
    assert!(ordered("latest=true&contains=:77%7D").is_empty());
    let mut hurried = found("timeout_ms=0&filter=value.n%25400==1");
    hurried.sort_unstable();
    assert_eq!(hurried, [1, 401, 801]);

    let get = |query: &str| http.get(&format!("/api/topics/t/records?{query}"));
    assert!(get("filter=value.m==1").ok()["warnings"][0].is_string());
    for query in
        ["limit=1001", "timeout_ms=30001", "cursor=x", "order=up", "filter=n==", "partition=a"]
    {
        assert_refused(get(query), 400, "");
    }
    assert_refused(get("partition=-1"), 40402, "no partition");
    assert_refused(http.get("/api/topics/other/records"), 40401, "does not exist");
    assert_refused(http.get("/api/topics/t/partitions/0/records/900"), 404, "no record");
}

#[actix::test]
async fn aborted_records_are_shown_only_on_request() {
    let broker = options().set("transaction.state.log.num.partitions", 1).start();
    let (http, client) = (broker.http(), Client::connect(&broker.bootstrap()).await.unwrap());
    write(&http, "t", json!([{"value": "before"}]));
    let mut producer =
        client.transactional_producer(TransactionConfig::new("payer")).await.unwrap();
    producer.begin().await.unwrap();
    let record =
        NewRecord { topic: "t".into(), value: Some("aborted".into()), ..Default::default() };
    producer.send(record).await.unwrap().await.unwrap();
    write(&http, "t", json!([{"value": "after"}]));
    producer.abort().await.unwrap();
    wait_for("the marker", LIMIT, || {
        (texts(search(&http, "t", "")) == ["after", "before"]).then_some(())
    });
    assert_eq!(texts(search(&http, "t", "isolation=read_uncommitted"))[1], "aborted");
    assert_eq!(
        search(&http, "__transaction_state", "contains=payer")[0]["value"]["format"],
        "internal"
    );
}

#[test]
fn an_export_is_imported_byte_for_byte() {
    let broker = options().start();
    let http = broker.http();
    http.post("/subjects/t-value/versions", &json!({"schema": SCHEMA})).ok();
    let (data, large) =
        (|format, text| json!({"format": format, "text": text}), "é".repeat(70_000));
    let avro = data("registry", r#"{"n":9007199254740993}"#);
    let headers = json!([{"name": "h", "value": data("hex", "ff")}, {"name": "h"}]);
    write(&http, "t", json!([]));
    let records = json!([
        {"key": data("int64", "9007199254740993"), "value": avro},
        {"key": "=1+1", "value": "'a\",\r\nb", "headers": headers},
        {"key": "", "value": null},
        {"value": large},
    ]);
    http.post("/api/topics/t/records?ignore=schema", &json!({"records": records})).ok();
    let first = http.get("/api/topics/t/partitions/0/records/0?key_format=int64").ok();
    assert_eq!(first["key"]["text"], "9007199254740993");
    assert_eq!(texts(search(&http, "t", "contains=740993")), [r#"{"n":9007199254740993}"#]);
    assert_eq!(search(&http, "t", "")[0]["value"]["truncated"], true);
    for format in ["jsonl", "csv"] {
        let file = http.get(&format!("/api/topics/t/export?format={format}")).body;
        assert_eq!(file.contains("\"'=1+1\""), format == "csv");
        write(&http, format, json!([]));
        let path = format!("/api/topics/{format}/import?format={format}&keep_timestamps=true");
        assert_refused(http.send("POST", &path, format!("{file}broken").as_bytes()), 422, "");
        assert_eq!(http.send("POST", &path, file.as_bytes()).ok()["written"], 4);
        assert!(search(&http, format, "raw=true") == search(&http, "t", "raw=true"), "{format}");
    }
    let saved = "\u{feff}key;value\r\na;'1,5\r\n";
    let plain = "/api/topics/t/import?format=csv&ignore=schema";
    let import = |csv: String| http.send("POST", plain, csv.as_bytes());
    import(saved.to_owned()).ok();
    assert_eq!(texts(search(&http, "t", "key=a")), ["'1,5"]);
    // Earlier releases escaped only the start of a cell.
    import("key,value,value_format\nold,'=a;'=b,text\n".to_owned()).ok();
    import(http.get("/api/topics/t/export?format=csv&key=old").body).ok();
    assert_eq!(texts(search(&http, "t", "key=old")), ["=a;'=b"; 2]);
    import(format!("value\n{}\n", "v".repeat(5000))).ok();
    assert_refused(import(",".repeat(5000)), 422, "line 1: it has more than 4096 cells");
    assert_eq!(import(String::new()).ok()["written"], 0);
    let extra = import("Timestamp,Value,Note\n1.8E+12,a,b".to_owned()).ok();
    assert_eq!(extra["written"], 1);
    let whole = r#"{"Timestamp":"1.8E+12","Value":"a","Note":"b"}"#;
    assert_eq!(texts(search(&http, "t", "contains=Note")), [whole]);
    let unknown = "/api/topics/t/import?format=csv&ignore_columns=true";
    assert_refused(http.send("POST", unknown, b"id,value\n1,a"), 400, "ignore_columns");
    let typed = "/api/topics/t/import?format=csv&key_field=n&use_schema=true";
    http.send("POST", typed, b"n\n12\n").ok();
    assert_eq!(texts(search(&http, "t", "key=12")), [r#"{"n":12}"#]);
}

#[test]
fn no_field_is_dropped_and_no_record_is_passed_over_in_silence() {
    let broker = options().start();
    let http = broker.http();
    write(&http, "t", json!([{"value": "\0\0\0\0\u{9}unknown schema"}]));
    let page = http.get("/api/topics/t/records?contains=unknown").ok();
    assert_eq!(page["records"][0]["value"]["format"], "hex");
    assert!(page["warnings"][0].as_str().unwrap().contains("cannot decode the value"));
    for field in ["author", "subject"] {
        let body = json!({"records": [{"value": {"format": "text", "text": "a", field: "b"}}]});
        assert_refused(http.post("/api/topics/t/records", &body), 422, field);
    }
    for record in [json!({"Value": "AA=="}), json!({"headers": [{"name": "h", "Value": "AA=="}]})] {
        assert_refused(http.post("/topics/t", &json!({"records": [record]})), 400, "Value");
    }
}

#[test]
fn dead_letters_return_to_their_topic_and_a_tail_sees_them() {
    let broker = options().start();
    let http = broker.http();
    write(&http, "t", json!([{"value": "old"}]));
    let letter = |value, name| json!({"value": value, "headers": [{"name": name, "value": "t"}]});
    let letters =
        [letter("a", "ottla.error.topic"), letter("b", "__connect.errors.topic"), letter("c", "x")];
    write(&http, "dlq", json!(letters));
    write(&http, "dlq", json!([{"headers": [{"name": "ottla.error.topic", "value": "_schemas"}]}]));
    let tail = |http: &Http| {
        let lines = http.open("GET", "/api/topics/t/tail", b"").unwrap().lines().take(100);
        let mut data = lines.filter_map(|it| it.unwrap().strip_prefix("data: ")?.parse().ok());
        assert_eq!(data.next(), Some(json!({})));
        data
    };
    for query in ["dry_run=true", "contain=a"] {
        let mistaken = http.post(&format!("/api/topics/t/resend?{query}"), &json!({}));
        assert_refused(mistaken, 400, "unknown query parameter");
    }
    let live = tail(&http);
    for dry_run in [true, false] {
        let done =
            http.post("/api/topics/dlq/resend", &json!({"dead_letters": true, "dry_run": dry_run}));
        let mut expected = json!({"written": 2, "skipped": 2, "topics": {"t": 2}, "cursor": null});
        if dry_run {
            expected["snapshot"] = "t.._0.0.4".into();
        }
        assert_eq!(done.ok(), expected);
    }
    let listed = json!({"to": "t", "records": [{"partition": 0, "offset": "2"}]});
    http.post("/api/topics/dlq/resend", &listed).ok();
    let seen: Vec<Value> = live.take(3).collect();
    assert!(seen[0]["headers"] == json!([]) && seen[2]["headers"][0]["name"] == "x");
    assert_eq!(texts(seen), ["a", "b", "c"]);
    assert_eq!(texts(tail(&http.header("Last-Event-ID", "0.2")).take(2).collect()), ["b", "c"]);
    assert_eq!(http.post("/api/topics/t/resend", &json!({})).ok()["written"], 4);
}

#[test]
fn tails_are_limited_and_end_with_their_connections() {
    let broker = options().start();
    let http = broker.http();
    write(&http, "t", json!([]));
    let open = || {
        let mut lines = http.open("GET", "/api/topics/t/tail", b"").unwrap().lines();
        lines.next().unwrap().unwrap().contains("200").then_some(lines)
    };
    let tails: Vec<_> = std::iter::from_fn(open).take(100).collect();
    assert_eq!(tails.len(), 64);
    assert_refused(http.get("/api/topics/t/tail"), 429, "64 tails");
    drop(tails);
    wait_for("a free place", LIMIT, open);
}

#[test]
#[ignore = "gate"]
fn limits_count_what_a_schema_makes_of_small_records() {
    let broker = options().set("ottla.http.max.body.bytes", 200_000).start();
    let media_type = "application/vnd.kafka.avro.v2+json";
    let http = broker.http().header("Content-Type", media_type).header("Accept", media_type);
    let produce = |topic: &str, field: Value| {
        let schema = json!({"type": "record", "name": "A", "fields": [field]}).to_string();
        let records = vec![json!({"value": {}}); 300];
        http.post(&format!("/topics/{topic}"), &json!({"value_schema": schema, "records": records}))
    };
    let long = "a".repeat(30_000);
    let with_default = json!({"name": "a", "type": "string", "default": long});
    assert_refused(produce("s", with_default), 413, "once encoded");

    produce("t", json!({"name": long, "type": "int", "default": 0})).ok();
    assert_eq!(
        http.get("/topics/t/partitions/0/records?max_bytes=50000").ok().as_array().unwrap().len(),
        1
    );
    assert_eq!(search(&http, "t", "limit=300&timeout_ms=30000")[299]["value"]["truncated"], true);
    let export = http.get("/api/topics/t/export").body;
    assert_eq!(export.lines().filter(|line| line.len() > long.len()).count(), 300);
}
