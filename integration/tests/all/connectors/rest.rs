//! Connectors inside a broker, through the REST API and `ottla connect`.

use std::fs;
use std::process::Command;

use ottla_integration::{binary, wait_for};
use serde_json::{Value, json};

use super::rig::*;
use crate::cluster_faults::command_output;

#[test]
fn a_connector_is_paused_rewound_and_deleted_and_its_offsets_remain() {
    let directory = tempfile::tempdir().unwrap();
    let [input, output] = ["in", "out"].map(|name| directory.path().join(name));
    let mut broker = options(directory.path()).start();
    let rest = Rest(broker.http().url());
    let call = |method, path: &str| rest.call(method, &format!("/connectors{path}"), &Value::Null);
    append(&input, "\u{feff}one\r\ntwo\nthr");
    let new = json!({"name": "in", "config": file_source(&input, "lines")});
    assert_eq!([0; 2].map(|_| rest.call("POST", "/connectors", &new).0), [201, 409]);
    rest.create("out", &with(file_sink(&output, "lines"), json!({"value.converter": null})));
    let trace = rest.wait_for("out", "FAILED")["trace"].to_string();
    assert!(trace.contains("offset 0: value.converter: not JSON"), "{trace}");
    let diagnosis = || command_output("doctor", &broker.bootstrap());
    wait_for("the doctor's finding", WAIT, || diagnosis().contains("not JSON").then_some(()));
    rest.call("PATCH", "/connectors/out/config", &json!({"value.converter": "StringConverter"}));
    expect("one\ntwo\n", || content(&output));
    for groups in
        [command_output("groups", &broker.bootstrap()), broker.http().get("/api/groups").body]
    {
        assert!(groups.contains("connect-out") && !groups.contains("__connect"), "{groups}");
    }
    assert_eq!(call("GET", "/in/topics").1, json!({"in": {"topics": ["lines"]}}));
    assert_eq!(call("PUT", "/in/topics/reset").0, 202);
    assert_eq!(call("GET", "/in/topics").1, json!({"in": {"topics": []}}));
    let actors = || broker.http().get("/api/brokers/1/actors?contains=connector").body;
    assert!(actors().contains("connector in-0"), "{}", actors());

    assert_eq!((call("PUT", "/in/pause").0, call("DELETE", "/in/offsets").0), (202, 400));
    rest.wait_for("in", "PAUSED");
    wait_for("the actor's end", WAIT, || (!actors().contains("connector in-0")).then_some(()));
    append(&input, "ee\n");
    assert_eq!(call("PUT", "/out/stop").0, 204);
    let partition = json!({"kafka_topic": "lines", "kafka_partition": 0});
    let offsets = json!({"offsets": [{"partition": partition, "offset": {"kafka_offset": 1}}]});
    assert_eq!(rest.call("PATCH", "/connectors/out/offsets", &offsets).0, 200);
    assert_eq!((call("GET", "/out/offsets").1, call("PUT", "/out/resume").0), (offsets, 202));
    expect("one\ntwo\ntwo\n", || content(&output));

    assert_eq!((call("DELETE", "/in").0, call("GET", "/in").0), (204, 404));
    assert_eq!(rest.call("POST", "/connectors", &new).0, 201);
    expect("one\ntwo\ntwo\nthree\n", || content(&output));
    assert_eq!(call("POST", "/in/restart?includeTasks=True&onlyFailed=False").0, 202);
    assert_eq!(rest.call("GET", "/", &Value::Null).1["version"], "4.4.0");
    broker.restart();
    append(&input, "four\n");
    expect("one\ntwo\ntwo\nthree\nfour\n", || content(&output));
}

#[test]
fn invalid_settings_are_named_and_leave_no_topic_or_thread() {
    let directory = tempfile::tempdir().unwrap();
    let broker = options(&directory.path().join("open")).env("PRIVATE", "x").start();
    let (rest, closed) = (Rest(broker.http().url()), directory.path().join("closed"));
    let valid = file_source(&directory.path().join("open/in"), "lines");
    for (key, value, cure) in [
        ("connector.class", "MySqlConnector", "use org.apache"),
        ("file", closed.to_str().unwrap(), "ottla.connect.allowed.paths"),
        ("topic", &format!("${{file:{}:key}}", closed.display()), "ottla.connect.allowed.paths"),
        ("topic", "${env:PRIVATE}", "ottla.connect.allowed.variables"),
        ("topic", "__connect-configs", "use another"),
        ("topic", "", "required"),
        ("tasks.max", "0", "at least 1"),
        ("value.converter", "Xml", "JsonConverter"),
        ("producer.override.sasl.jaas.config", "x", "remove it"),
        ("name", "other", "differs"),
    ] {
        let (status, body) =
            rest.call("PUT", "/connectors/a/config", &with(valid.clone(), json!({key: value})));
        let message = body["message"].as_str().unwrap_or_default();
        assert!(
            status == 400 && message.starts_with(key) && message.contains(cure),
            "{key}: {body}"
        );
    }
    let report =
        rest.call("PUT", "/connector-plugins/FileStreamSource/config/validate", &json!({}));
    assert_eq!((report.0, &report.1["error_count"]), (200, &json!(2)));
    assert_eq!(rest.call("GET", "/connectors", &Value::Null), (200, json!([])));
    assert!(!command_output("topics --list", &broker.bootstrap()).contains("connect"));
    if cfg!(target_os = "linux") {
        let mut threads = fs::read_dir(format!("/proc/{}/task", broker.id())).unwrap().flatten();
        assert!(!threads.any(|it| content(&it.path().join("comm")).starts_with("ottla-connect")));
    }
}

#[test]
fn the_command_creates_explains_and_pauses() {
    let directory = tempfile::tempdir().unwrap();
    let broker = options(directory.path()).start();
    let run = |line: &str| {
        let mut command = Command::new(binary::ottla());
        command.current_dir(&directory).args(["connect", "--url", &broker.http().url()]);
        let output = command.args(line.split(' ')).output().unwrap();
        (
            output.status.success(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    };
    let new = json!({"name": "a/b", "config": file_source(&directory.path().join("in"), "lines")});
    append(&directory.path().join("new.json"), &format!("\u{feff}{new:#}").replace('\n', "\r\n"));
    for (line, succeeds, expected) in [
        ("create new.json --set tasks.max=x", false, "tasks.max: x is not supported"),
        ("create new.json", true, "The source a/b is RUNNING"),
        ("set a/b topic=other", true, "Changed"),
        ("explain a/b", true, "topic=other"),
        ("pause a/b", true, "Paused"),
        ("wait a/b", true, "ottla connect resume"),
        ("list", true, "a/b   source  PAUSED"),
        ("delete a/b", true, "Deleted"),
        ("explain a/b", false, "does not exist"),
    ] {
        let (has_succeeded, output) = run(line);
        assert!(has_succeeded == succeeds && output.contains(expected), "{line}: {output}");
    }
}

#[test]
fn a_sink_warns_until_its_topics_exist_and_is_found_by_the_name_as_typed() {
    let directory = tempfile::tempdir().unwrap();
    let broker = options(directory.path()).start();
    let rest = Rest(broker.http().url());
    let sink = file_sink(&directory.path().join("out"), "lines");
    assert_eq!(rest.call("POST", "/connectors", &json!({"name": " a ", "config": sink})).0, 201);
    rest.create("b", &with(sink, json!({"topics": null, "topics.regex": "l.*"})));
    let warning = |name| rest.task(name)["warning"].as_str().unwrap_or_default().to_owned();
    for (name, words) in [("%20a%20", "the topic lines does not exist"), ("b", "no topic matches")]
    {
        wait_for(words, WAIT, || warning(name).contains(words).then_some(()));
    }
    broker.http().post("/api/topics", &json!({"name": "lines"}));
    expect("", || warning("a") + &warning("b"));
}

#[test]
fn a_file_sink_ignores_keys_that_are_not_json() {
    let directory = tempfile::tempdir().unwrap();
    let output = directory.path().join("out");
    let broker = options(directory.path()).start();
    let http = broker.http();
    http.post("/api/topics", &json!({"name": "lines"}));
    let records = json!({"records": [{"key": "plain text", "value": "one"}]});
    http.post("/api/topics/lines/records", &records).ok();
    let sink = with(file_sink(&output, "lines"), json!({"key.converter": null}));
    Rest(http.url()).create("out", &sink);
    expect("one\n", || content(&output));
}
