//! The dry runs of a broker and of separate workers, beside the running ones.

use std::fs;
use std::path::Path;
use std::process::Command;

use ottla_client::{Client, NewRecord};
use ottla_integration::binary;
use serde_json::json;

use super::rig::{Rest, Worker, file_sink, options};

/// Returns whether the dry run has passed, and its output.
fn dry_run(directory: &Path, words: &str) -> (bool, String) {
    let mut command = Command::new(binary::ottla());
    let output = command.current_dir(directory).args(words.split(' ')).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).unwrap())
}

#[actix::test]
#[ignore = "gate"]
async fn a_dry_run_names_each_setting_and_connector_that_would_be_refused() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let broker = options(home).start();
    let bootstrap = broker.bootstrap();
    let client = Client::connect(&bootstrap).await.unwrap();
    let write = |name: &str, text: &str| fs::write(home.join(name), text).unwrap();
    let refused = |words: &str, expected: &[&str]| {
        let (has_passed, text) = dry_run(home, words);
        assert!(!has_passed && expected.iter().all(|it| text.contains(it)), "{words}: {text}");
    };
    let valid = format!(
        "bootstrap.servers={bootstrap}\ngroup.id=workers\noffset.storage.file.filename=offsets\n"
    );
    write("worker", &valid);
    write("misspelt", &format!("{valid}super.user=User:a\nottla.http.readonly=true"));
    let sink = "connector.class=FileStreamSink\ntopics=t\nfile=out\nname=";
    write("good", &format!("{sink}good"));
    write("bad", &format!("{sink}bad\nerrors.tolerence=all"));

    refused("connect-distributed --dry-run misspelt", &["super.users", "ottla.http.read.only"]);
    refused("connect-standalone --dry-run worker good bad", &["bad: errors.tolerence"]);
    for words in
        ["connect-distributed --dry-run worker", "connect-standalone --dry-run worker good"]
    {
        let (has_passed, text) = dry_run(home, words);
        assert!(has_passed, "{words}: {text}");
    }
    assert!(client.admin().await.unwrap().list_topics().await.unwrap().is_empty());
    assert!(!home.join("offsets").exists() && !home.join("out").exists());

    // These create the config topics.
    let _worker = Worker::start(&bootstrap, "");
    Rest(broker.http().url()).create("first", &file_sink(&home.join("first"), "t"));
    let stored = json!({"properties": {"connector.class": "JdbcSink", "fields.exclude.list": "a"}});
    for topic in ["workers-configs", "__connect-configs"] {
        let (key, value) = (Some("connector-leak".into()), Some(stored.to_string().into()));
        let record = NewRecord { topic: topic.to_owned(), key, value, ..NewRecord::default() };
        client.send(record).await.unwrap();
    }
    write(
        "broker",
        &format!("log.dirs={}\nlisteners=PLAINTEXT://127.0.0.1:0", broker.data_dir().display()),
    );
    for words in ["connect-distributed --dry-run worker", "start --dry-run broker"] {
        refused(words, &["refused: connector leak would stop: fields.exclude.list"]);
    }
}
