//! Tests of the address and the settings that commands resolve. Nothing here opens a connection.

use std::io::Write;
use std::os::fd::AsRawFd;

use tempfile::NamedTempFile;

use super::*;
use crate::kafka::{
    console_consumer, console_producer, consumer_perf_test, e2e_latency, leader_election,
    producer_perf_test, topics, verifiable_consumer, verifiable_producer,
};
use crate::kit::{Tool, joptsimple};
use crate::short::{consume, produce};

/// Each command, with its options that take client settings as `key=value`, and its options besides
/// `--command-config` that take a file of them.
const CARRIERS: [(&Tool, &str, &str); 11] = [
    (&console_consumer::TOOL, "command-property consumer-property", "consumer.config"),
    (&console_producer::TOOL, "command-property producer-property", "producer.config"),
    (&consume::TOOL, "command-property consumer-property", "consumer.config"),
    (&consumer_perf_test::TOOL, "command-property", "consumer.config"),
    (&e2e_latency::TOOL, "", ""),
    (&leader_election::TOOL, "", "admin.config"),
    (&produce::TOOL, "command-property producer-property", "producer.config"),
    (&producer_perf_test::TOOL, "command-property producer-props", "producer.config"),
    (&topics::TOOL, "", ""),
    (&verifiable_consumer::TOOL, "", "consumer.config"),
    (&verifiable_producer::TOOL, "", "producer.config"),
];

fn file(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().expect("a file");
    file.write_all(text.as_bytes()).expect("written");
    file
}

fn context(command_config: Option<&NamedTempFile>) -> Context {
    let command_config = command_config.map(|file| file.path().display().to_string());
    Context {
        bootstrap_server: "context:1".to_owned(),
        command_config,
        url: None,
        protected: false,
    }
}

/// Parses `line` with the tool's options and resolves the address. `context` is both the current
/// context and the one that any name finds.
fn filled(
    program: &str,
    tool: &Tool,
    line: &str,
    context: Option<Context>,
) -> Result<ParsedArgs, Stop> {
    let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    // Always use the joptsimple parser, because it does not enforce required options, which these
    // test command lines omit.
    let mut given = joptsimple::parse(program, &words, tool.full_spec())?;
    fill_with(&mut given, |_| Ok(context.map(|context| ("prod".to_owned(), context))))?;
    Ok(given)
}

fn address(given: Result<ParsedArgs, Stop>) -> String {
    given.and_then(|given| given.client()).expect("a configuration").bootstrap.join(",")
}

fn error<T>(result: Result<T, Stop>) -> String {
    result.err().and_then(|stop| stop.message().map(str::to_owned)).expect("an error")
}

/// Calls `check` with every way to pass `setting` to every command.
fn for_each_carrier(setting: &str, check: impl Fn(&Tool, &str)) {
    let file = file(setting);
    for (tool, inline, files) in CARRIERS {
        for option in inline.split_whitespace() {
            check(tool, &format!("--{option} {setting}"));
        }
        for option in files.split_whitespace().chain(["command-config"]) {
            check(tool, &format!("--{option} {}", file.path().display()));
        }
    }
}

#[test]
fn an_address_in_client_settings_beats_the_default_and_the_current_context() {
    for_each_carrier("bootstrap.servers=given:1", |tool, line| {
        for program in ["ottla tool", "kafka-tool"] {
            for context in [None, Some(context(None))] {
                let found = address(filled(program, tool, line, context));
                assert_eq!(found, "given:1", "{program} {} {line}", tool.name);
            }
        }
    });
}

#[test]
fn addresses_have_one_order_of_precedence() {
    let file = file("bootstrap.servers=file:1");
    let from_file = format!("--command-config {}", file.path().display());
    let sources = [
        ("--bootstrap-server option:1", "option:1"),
        ("--command-property bootstrap.servers=inline:1", "inline:1"),
        ("--context prod", "context:1"),
        (from_file.as_str(), "file:1"),
        ("", "context:1"),
    ];
    for (first, (_, expected)) in sources.iter().enumerate() {
        let line: Vec<&str> = sources.iter().skip(first).map(|(words, _)| *words).collect();
        let given = filled("ottla tool", &produce::TOOL, &line.join(" "), Some(context(None)));
        assert_eq!(address(given), *expected);
    }
    assert_eq!(address(filled("ottla tool", &produce::TOOL, "", None)), DEFAULT_ADDRESS);
    assert!(!filled("kafka-tool", &produce::TOOL, "", None).expect("parsed").has(OPTION));
}

#[test]
fn the_default_does_not_replace_an_address_that_cannot_be_used() {
    let native = |tool, line| filled("ottla tool", tool, line, None);
    let stray = error(native(&topics::TOOL, "--list host:1"));
    assert!(stray.starts_with("unexpected argument 'host:1'"), "{stray}");
    assert!(error(native(&topics::TOOL, "--command-config /no/such/file")).contains("cannot read"));
    let empty = native(&produce::TOOL, "--command-property bootstrap.servers=").expect("parsed");
    assert!(error(empty.client()).contains("'' is not an address"));
    let positional = native(&e2e_latency::TOOL, "host:1 t 1 1 1").expect("parsed");
    assert!(!positional.has(OPTION));
    // The `--config` of `topics` is a topic setting, not a file.
    assert_eq!(address(native(&topics::TOOL, "--config retention.ms=1")), DEFAULT_ADDRESS);
}

#[test]
fn the_security_protocol_is_read_from_every_source() {
    let rejected = |given: Result<ParsedArgs, Stop>| {
        let said = error(given.and_then(|given| given.client()));
        assert!(said.starts_with("security.protocol: expected"), "{said}");
    };
    for_each_carrier("security.protocol=TLS", |tool, line| {
        rejected(filled("ottla tool", tool, line, None));
    });
    let secured = file("security.protocol=TLS");
    for line in ["", "--context prod", "--context prod --bootstrap-server a:1"] {
        rejected(filled("ottla tool", &topics::TOOL, line, Some(context(Some(&secured)))));
    }
    // The settings must also be seen when the file is a pipe, as from `<(...)`, which yields its
    // contents only once.
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    writer.write_all(b"bootstrap.servers=a:1\nsecurity.protocol=TLS\n").expect("written");
    drop(writer);
    let line = format!("--command-config /dev/fd/{}", reader.as_raw_fd());
    rejected(filled("ottla tool", &topics::TOOL, &line, None));

    let line = "--bootstrap-server a:1 --command-property security.protocol=plaintext";
    assert_eq!(address(filled("ottla tool", &produce::TOOL, line, None)), "a:1");
}
