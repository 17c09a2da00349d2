//! The schema registry, validation in the broker, and the commands and codecs that use them.

mod clients;
mod cluster;
mod commands;
mod engine;
mod migration;
mod responses;
mod round_trip;
mod takeover;
mod verdicts;

use std::io::{Seek, Write};
use std::process::Command;

use ottla_integration::binary::ottla;
use serde_json::{Value, json};

/// Runs a program, and returns its output, or after a failure all that it has printed.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    if output.status.success() { Ok(out.into()) } else { Err(format!("{out}{err}")) }
}

fn cli(bootstrap: &str, words: &str, input: &str) -> Result<String, String> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input.as_bytes()).and_then(|()| file.rewind()).unwrap();
    run(Command::new(ottla())
        .args(words.split(' '))
        .args(["--bootstrap-server", bootstrap])
        .stdin(file))
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The body that registers a schema which differs for each `size`.
fn fixed(size: usize) -> Value {
    json!({"schema": json!({"type": "fixed", "name": "F", "size": size}).to_string()})
}
