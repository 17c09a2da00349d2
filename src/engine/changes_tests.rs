//! Tests of the log lines for changes made by the embedding program.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;

use actix::System;
use ottla_wire::base::Offset;
use parking_lot::Mutex;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

use super::*;

/// Captured log output.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn each_change_by_the_program_itself_is_a_line() {
    assert_changes_are_logged(Engine::ephemeral(), "");
}

#[test]
fn each_line_names_the_principal_of_the_engine() {
    let builder = Engine::ephemeral()
        .principal("app")
        .config("authorizer.class.name", ottla_config::AuthorizerSettings::CLASS_NAME)
        .config("super.users", "User:app");
    assert_changes_are_logged(builder, " principal=\"User:app\"");
}

fn assert_changes_are_logged(builder: EngineBuilder, suffix: &str) {
    let lines = Lines::default();
    let to = lines.clone();
    let log = tracing_subscriber::fmt().with_ansi(false).with_target(false);
    let log = log.with_writer(BoxMakeWriter::new(move || to.clone())).finish();
    // With a single subscriber, `tracing` disables a line for good if another test's thread reaches
    // it first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let of_this_thread = tracing::subscriber::set_default(log);
    System::new().block_on(async {
        // The request handlers must run on the thread that has the subscriber.
        let engine =
            builder.on_current_arbiter().without_listener().start().await.expect("started");
        let admin = engine.admin();
        admin.create_topic(NewTopic::new("a").partitions(1)).await.expect("created");
        admin.add_partitions("a", 2).await.expect("added");
        let settings = [("retention.ms", None), ("retention.ms", Some("600000"))];
        admin.alter_topic("a", settings).await.expect("altered");
        let again = admin.create_topic(NewTopic::new("a")).await;
        assert!(again.is_err(), "a rejected request changes nothing");
        let part = engine.topic("a").partition(0);
        part.append(["1", "2"].into_iter().collect()).await.expect("appended");
        part.delete_records_before(Offset(1)).await.expect("deleted");
        let group = engine.group("g");
        for _ in 0..2 {
            group.commit("a", &BTreeMap::from([(0, Offset(2))])).await.expect("committed");
        }
        group.delete().await.expect("deleted");
        admin.delete_topic("a").await.expect("deleted");
        engine.stop().await;
    });
    drop(of_this_thread);
    let text = String::from_utf8(lines.0.lock().clone()).expect("text");
    let asked = text.lines().filter_map(|line| line.split_once(" INFO ")?.1.split_once(" client="));
    let asked: Vec<(&str, &str)> = asked.collect();
    let changes: Vec<&str> = asked.iter().map(|(change, _)| *change).collect();
    let expected = [
        "topic created topic=a partitions=1 replicas=1",
        "partitions added topic=a partitions=2",
        "settings changed of=\"topic a\" settings=\"retention.ms=600000\"",
        "records deleted before=\"a-0=1\"",
        "offsets of a group set group=g offsets=\"a-0=2\"",
        "group deleted with its offsets group=g",
        "topic deleted topic=a",
    ];
    assert_eq!(changes, expected.map(|change| format!("{change}{suffix}")), "{text}");
    assert!(asked.iter().all(|(_, who)| *who == "\"engine\" address=in-process"), "{text}");
}
