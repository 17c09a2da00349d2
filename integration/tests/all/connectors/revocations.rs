//! A connector whose user loses a right stops, loses nothing, and is reported by `ottla doctor`.

use std::path::PathBuf;

use ottla_config::AuthorizerSettings;
use ottla_integration::http::Http;
use ottla_integration::{OttlaProcess, wait_for};
use serde_json::json;
use tempfile::TempDir;

use super::rig::*;
use crate::monitoring::run;

/// A broker on which the user `ann` may do everything until it is denied.
struct Cluster {
    broker: OttlaProcess,
    ann: Http,
    directory: TempDir,
}

impl Cluster {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
        let users = format!(r#"{module} user_root="r" user_ann="a";"#);
        let broker = options(directory.path())
            .set("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
            .set("sasl.enabled.mechanisms", "PLAIN")
            .set("listener.name.plaintext.plain.sasl.jaas.config", users)
            .set("authorizer.class.name", AuthorizerSettings::CLASS_NAME)
            .set("super.users", "User:root")
            .start();
        let cluster = Self { ann: broker.http().login("ann", "a"), broker, directory };
        let login = "security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN sasl.username=root";
        append(&cluster.file("login"), &format!("{login} sasl.password=r").replace(' ', "\n"));
        let all = "--cluster --topic * --group * --transactional-id *";
        cluster
            .as_root(&format!("acls --add --allow-principal User:ann --operation All {all}"), "");
        cluster
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn as_root(&self, words: &str, input: &str) -> String {
        let words = format!("{words} --command-config {}", self.file("login").display());
        let done = run(&words, &self.broker.bootstrap(), input);
        assert!(done.code == 0 || words.starts_with("doctor"), "{words}: {done:?}");
        Vec::from_iter(done.out.split_whitespace()).join(" ")
    }

    /// Denies `right` while `work` reaches the connector `name`, which must fail with `cause`.
    /// Then restores the right, and restarts it.
    fn revoke(&self, name: &str, right: &str, cause: &str, work: impl FnOnce()) {
        let acl = format!("--deny-principal User:ann --operation {right}");
        self.as_root(&format!("acls --add {acl}"), "");
        work();
        wait_for(&format!("a failure without {right}"), WAIT, || {
            let task = self.ann.get(&format!("/connectors/{name}/tasks/0/status")).ok();
            (task["state"] == "FAILED").then_some(())
        });
        wait_for(&format!("a finding with '{cause}'"), WAIT, || {
            let report = self.as_root("doctor", "");
            report.split_once("has failed")?.1.contains(cause).then_some(())
        });
        self.as_root(&format!("acls --remove --force {acl}"), "");
        assert_eq!(self.ann.post(&format!("/connectors/{name}/restart"), &json!({})).status, 204);
    }

    fn wait_for_output(&self, text: &str) {
        wait_for(text, WAIT, || content(&self.file("out")).contains(text).then_some(()));
    }
}

#[test]
#[ignore = "full"]
fn a_source_and_a_sink_lose_no_record_with_any_of_their_rights() {
    let cluster = Cluster::start();
    let [input, output] = ["in", "out"].map(|name| cluster.file(name));
    let tolerant = |config| with(config, json!({"errors.tolerance": "all"}));
    append(&input, "first\n");
    cluster.ann.put("/connectors/in/config", &tolerant(file_source(&input, "lines"))).ok();
    cluster.ann.put("/connectors/out/config", &tolerant(file_sink(&output, "lines"))).ok();
    cluster.wait_for_output("first");
    for (name, right, cause) in [
        ("in", "Write --topic lines", "lines"),
        ("in", "Write --topic __connect-offsets", "__connect-offsets"),
        ("in", "Write --transactional-id __connect-in-0", "__connect-in-0"),
        ("out", "Read --topic lines", "lines"),
        ("out", "Read --group connect-out", "connect-out"),
    ] {
        cluster.revoke(name, right, cause, || append(&input, &format!("{right}\n")));
        cluster.wait_for_output(right);
    }
}

#[test]
#[ignore = "gate"]
fn a_tolerant_sink_skips_no_record_for_lack_of_a_right() {
    let cluster = Cluster::start();
    cluster.as_root("topics create orders", "");
    cluster.ann.post("/subjects/order/versions", &json!({"schema": "\"string\""})).ok();
    let settings = json!({
        "value.converter": "AvroConverter", "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": "bad",
    });
    let config = with(file_sink(&cluster.file("out"), "orders"), settings);
    cluster.ann.put("/connectors/out/config", &config).ok();
    let produce = |line: &str| _ = cluster.as_root("cat -P -t orders", line);

    cluster.revoke("out", "All --topic order", "schema 1 needs Read", || {
        produce("\0\0\0\0\x01\x06tea\n");
    });
    cluster.wait_for_output("tea");
    // No right would help with a schema that does not exist.
    cluster.revoke("out", "Write --topic bad", "topic bad", || produce("\0\0\0\0\x02\x06tea\n"));
    wait_for("the dead letter", WAIT, || {
        cluster.as_root("get-offsets --topic bad", "").contains("bad:0:1").then_some(())
    });
}
