//! Measures the HTTP API of the binary: startup and idle memory with the listener, the CPU time of
//! a schema lookup, searches through a million records, and the list of 10,000 partitions.

use std::io::Write;
use std::time::{Duration, Instant};

use ottla_integration::http::Response;
use ottla_integration::{OttlaOptions, OttlaProcess, wait_for};
use serde_json::{Value, json};

const RUNS: usize = 5;
const LOOKUPS: u32 = 20_000;
const RECORDS: usize = 1_000_000;
const RECORD_BYTES: usize = 300;
const RECORDS_PER_REQUEST: usize = 20_000;

fn main() {
    let options = OttlaOptions::default().with_http();
    println!("medians of {RUNS} runs; CPU is that of the whole broker");
    for (name, options) in [("without HTTP", &OttlaOptions::default()), ("with HTTP", &options)] {
        let runs = [(); RUNS].map(|()| {
            let broker = options.clone().start();
            #[expect(clippy::disallowed_methods, reason = "idleness is what is measured")]
            std::thread::sleep(Duration::from_millis(500));
            (broker.ready_after(), broker.resident_bytes())
        });
        let (time, bytes) = (median(runs.map(|it| it.0)), median(runs.map(|it| it.1)));
        println!("startup {name}: {time:.1?}, then {:.1} MiB idle", bytes as f64 / 1048576.0);
    }
    lookups(&options.clone().start());
    searches(&options.clone().set("num.partitions", 6).start());
    topic_list(&options.set("num.partitions", 10).start());
}

fn median<T: Ord + Copy>(mut runs: [T; RUNS]) -> T {
    runs.sort_unstable();
    runs[RUNS / 2]
}

/// Prints the times of one of the `count` operations that `run` performs.
fn measure(name: &str, broker: &OttlaProcess, count: u32, mut run: impl FnMut()) {
    let runs = [(); RUNS].map(|()| {
        let (cpu, began) = (broker.cpu_time(), Instant::now());
        run();
        (began.elapsed() / count, (broker.cpu_time() - cpu) / count)
    });
    let (time, cpu) = (median(runs.map(|it| it.0)), median(runs.map(|it| it.1)));
    println!("{name}: {time:.1?}, {cpu:.1?} of CPU");
}

fn lookups(broker: &OttlaProcess) {
    let fields: Value = (0..10).map(|n| json!({"name": format!("f{n}"), "type": "long"})).collect();
    let schema = json!({"type": "record", "name": "Order", "fields": fields}).to_string();
    let http = broker.http();
    let id = http.post("/subjects/orders-value/versions", &json!({"schema": schema})).ok();
    let by_id = format!("/schemas/ids/{}", id["id"]);
    for (path, count) in
        [(&*by_id, LOOKUPS), ("/subjects/orders-value/versions/latest", LOOKUPS / 10)]
    {
        let request = http.encode("GET", path, b"");
        let mut connection = http.open("GET", path, b"").expect("a connection");
        measure(&format!("GET {path}"), broker, count, || {
            for _ in 0..count {
                assert_eq!(Response::read(&mut connection).expect("a response").status, 200);
                connection.get_mut().write_all(&request).expect("a request");
            }
        });
    }
}

fn searches(broker: &OttlaProcess) {
    let http = broker.http().header("Content-Type", "application/vnd.kafka.json.v2+json");
    let record = |id: usize| {
        let start = format!(
            r#"{{"id":{id},"order":"order-{id:07}","paid":true,"items":[{{"cents":{}}}],"note":""#,
            id % 977
        );
        let note = "leave the order at the door ".repeat(10);
        format!(r#"{{"key":{id},"value":{start}{}"}}}}"#, &note[..RECORD_BYTES - 2 - start.len()])
    };
    for first in (0..RECORDS).step_by(RECORDS_PER_REQUEST) {
        let records: Vec<_> = (first..first + RECORDS_PER_REQUEST).map(record).collect();
        let body = format!(r#"{{"records":[{}]}}"#, records.join(","));
        assert_eq!(http.send("POST", "/topics/orders", body.as_bytes()).status, 200);
    }
    for query in
        ["contains=order-0000007", "filter=value.id==7", "filter=value.order==%22order-0000007%22"]
    {
        measure(&format!("search of {RECORDS} records, {query}"), broker, 1, || {
            let page =
                http.get(&format!("/api/topics/orders/records?timeout_ms=30000&{query}")).ok();
            assert!(page["stopped"] == "end" && page["scanned"] == RECORDS, "{page}");
            assert_eq!(page["records"][0]["value"]["size"], RECORD_BYTES);
        });
    }
}

fn topic_list(broker: &OttlaProcess) {
    let (http, record) = (broker.http(), json!({"records": [{}]}));
    for number in 0..1000 {
        let write = || http.post(&format!("/topics/topic-{number}"), &record).status;
        wait_for("a new topic", Duration::from_secs(60), || (write() == 200).then_some(()));
    }
    measure("list of 1,000 topics with 10,000 partitions", broker, 1, || {
        assert_eq!(http.get("/api/topics").body.matches("\"topic-").count(), 1000);
    });
}
