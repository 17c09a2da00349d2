//! Runs JSON lines through one of 19 topologies and prints every result, for a comparison with the
//! same topologies in Kafka Streams' `TopologyTestDriver`. It needs no broker.
//!
//! ```text
//! echo '{"topic":"left","key":"a","value":"x","timestamp":1}' |
//!     cargo run --example streams_oracle -- tumbling size=60000
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, BufWriter, Write};
use std::process::ExitCode;
use std::time::Duration;

use ottla::streams::{JoinWindows, SessionWindows, Stream, Table, Topology, Windowed, Windows};
use serde_json::{Value, json};

const TOPOLOGIES: &str = "word-count aggregate table-aggregate stream-table-inner \
    stream-table-left table-table-inner table-table-left table-table-outer stream-stream-inner \
    stream-stream-left stream-stream-outer tumbling tumbling-final hopping hopping-final session \
    session-final sliding sliding-final";

/// Times are in milliseconds. `store` is accepted, but the test driver keeps all state in memory.
const OPTIONS: &str =
    "size=10 advance=4 gap=5 before=3 after=6 grace=5 store=memory on-close=false describe=false";

type Text = Option<String>;
type Options<'a> = BTreeMap<&'a str, &'a str>;
type Result<T> = std::result::Result<T, Box<dyn Error>>;

struct Input {
    line: usize,
    topic: String,
    key: Text,
    value: Text,
    timestamp: i64,
}

fn pair(left: Option<&String>, right: Option<&String>) -> String {
    format!("{}|{}", left.map_or("null", String::as_str), right.map_or("null", String::as_str))
}

fn append(all: String, value: &Text) -> String {
    format!("{all}[{}]", value.as_deref().unwrap_or("null"))
}

fn ms(options: &Options<'_>, name: &str) -> Result<Duration> {
    Ok(Duration::from_millis(options[name].parse().map_err(|error| format!("{name}: {error}"))?))
}

fn build(name: &str, options: &Options<'_>) -> Result<Topology> {
    // Kafka Streams trusts every timestamp.
    let app = Topology::new("app").max_clock_skew(Duration::MAX);
    // Kafka Streams drops null values implicitly in most steps; here a type says so.
    let stream = |topic: &str| app.stream::<Text, Text>(topic).flat_map_values(Text::clone);
    let table = |topic: &str| -> Table<Text, String> { app.table(topic, topic) };
    let inner = |a: &String, b: &String| pair(Some(a), Some(b));
    let left = |a: &String, b: Option<&String>| pair(Some(a), b);
    match name {
        "word-count" => stream("left")
            .flat_map_values(|line| line.split(' ').map(String::from).collect::<Vec<_>>())
            .filter(|_, word| !word.is_empty())
            .group_by(|_, word| word.clone())
            .count(name)
            .map_values(i64::to_string)
            .to("out"),
        "aggregate" => stream("left")
            .aggregate(name, String::new(), |all, it| format!("{all}[{it}]"))
            .to("out"),
        "table-aggregate" => table("left")
            .group_by(|_, row| (row.split(' ').next().map(String::from), Some(row.clone())))
            .aggregate(name, String::new(), append, |all, row| {
                all.replacen(&append(String::new(), row), "", 1)
            })
            .to("out"),
        "stream-table-inner" => stream("left").join(name, &table("right"), inner).to("out"),
        "stream-table-left" => stream("left").left_join(name, &table("right"), left).to("out"),
        "table-table-inner" => table("left").join(name, &table("right"), inner).to("out"),
        "table-table-left" => table("left").left_join(name, &table("right"), left).to("out"),
        "table-table-outer" => table("left").outer_join(name, &table("right"), pair).to("out"),
        _ if name.starts_with("stream-stream") => join_streams(&app, name, options)?,
        _ => windows(&app.stream("left"), name, options)?,
    }
    Ok(app)
}

fn join_streams(app: &Topology, name: &str, options: &Options<'_>) -> Result<()> {
    let [left, right] = ["left", "right"].map(|topic| app.stream::<Text, Text>(topic));
    let near = JoinWindows::new(ms(options, "before")?, ms(options, "grace")?);
    let near = near.after(ms(options, "after")?);
    let join = |a: Option<&Text>, b: Option<&Text>| {
        pair(a.and_then(Text::as_ref), b.and_then(Text::as_ref))
    };
    let joined = match name.trim_start_matches("stream-stream-") {
        "inner" => left.join_stream(name, &right, near, move |a, b| join(Some(a), Some(b))),
        "left" => left.left_join_stream(name, &right, near, move |a, b| join(Some(a), b)),
        _ => left.outer_join_stream(name, &right, near, join),
    };
    joined.to("out");
    Ok(())
}

fn windows(input: &Stream<Text, Text>, name: &str, options: &Options<'_>) -> Result<()> {
    let (size, grace) = (ms(options, "size")?, ms(options, "grace")?);
    let aggregate = |input: &Stream<Text, Text>, windows| {
        input.windowed_by(windows).aggregate(name, String::new(), append)
    };
    let table = match name.trim_end_matches("-final") {
        "tumbling" => aggregate(input, Windows::tumbling(size, grace)),
        "hopping" => aggregate(input, Windows::hopping(size, ms(options, "advance")?, grace)),
        "sliding" => aggregate(&input.filter(|_, it| it.is_some()), Windows::sliding(size, grace)),
        _ => input.windowed_by_session(SessionWindows::new(ms(options, "gap")?, grace)).aggregate(
            name,
            String::new(),
            append,
            |earlier, later| earlier + later,
        ),
    };
    if name.ends_with("-final") || options["on-close"] == "true" {
        table.final_results().to("out");
    } else {
        table.to_stream().to("out");
    }
    Ok(())
}

fn run(name: &str, app: &Topology, inputs: &[Input], out: &mut impl Write) -> Result<()> {
    let is_join = name.starts_with("stream-") || name.starts_with("table-table");
    let has_windows = !is_join && !name.ends_with("aggregate") && name != "word-count";
    let mut driver = app.test_driver()?;
    for input in inputs.iter().filter(|input| is_join || input.topic == "left") {
        driver.send::<Text, Text>(&input.topic, &input.key, &input.value, input.timestamp)?;
        let mut print = |key: String, value: Text, timestamp: i64| {
            write!(out, r#"{{"topology":"{name}","input":{},"key":{key},"#, input.line)?;
            writeln!(out, r#""value":{},"timestamp":{timestamp}}}"#, json!(value))
        };
        if has_windows {
            for record in driver.read::<Windowed<String>, Text>("out")? {
                let Windowed { key, start, end, .. } = record.key;
                print(
                    format!(r#"{},"window":[{start},{end}]"#, json!(key)),
                    record.value,
                    record.timestamp,
                )?;
            }
        } else {
            for record in driver.read::<Text, Text>("out")? {
                print(json!(record.key).to_string(), record.value, record.timestamp)?;
            }
        }
    }
    Ok(())
}

fn parse(line: usize, text: &str) -> Option<Input> {
    let record: Value = serde_json::from_str(text).ok()?;
    let field = |name| serde_json::from_value::<Text>(record.get(name)?.clone()).ok();
    let topic = field("topic")?.filter(|topic| topic == "left" || topic == "right")?;
    let timestamp = record["timestamp"].as_i64().filter(|time| *time >= 0)?;
    Some(Input { line, topic, key: field("key")?, value: field("value")?, timestamp })
}

fn read() -> Result<Vec<Input>> {
    let expected = "topic (left or right), key and value (string or null), timestamp (0 or more)";
    let text = io::read_to_string(io::stdin())?;
    let lines = (1..).zip(text.lines()).filter(|(_, text)| !text.trim().is_empty());
    lines
        .map(|(line, text)| {
            Ok(parse(line, text).ok_or(format!("line {line}: expected {expected}"))?)
        })
        .collect()
}

fn execute(arguments: &[String]) -> Result<()> {
    let mut options: Options<'_> = OPTIONS.split(' ').filter_map(|it| it.split_once('=')).collect();
    let mut names = Vec::new();
    for argument in arguments {
        match argument.split_once('=') {
            Some((name, value)) if options.contains_key(name) => _ = options.insert(name, value),
            _ if argument == "all" => names.extend(TOPOLOGIES.split(' ')),
            _ if TOPOLOGIES.split(' ').any(|name| name == argument) => names.push(argument),
            _ => return Err(format!("unknown topology or option: {argument}").into()),
        }
    }
    if names.is_empty() || !["memory", "rocksdb"].contains(&options["store"]) {
        let usage = "usage: streams_oracle TOPOLOGY... [OPTION=VALUE...] < input.jsonl";
        return Err(format!("{usage}\ntopologies: all {TOPOLOGIES}\noptions: {OPTIONS}").into());
    }
    let inputs = if options["describe"] == "true" { None } else { Some(read()?) };
    let mut out = BufWriter::new(io::stdout().lock());
    for name in names {
        let app = build(name, &options)?;
        match &inputs {
            Some(inputs) => run(name, &app, inputs, &mut out)?,
            None => writeln!(out, "{name}\n{}", app.describe())?,
        }
    }
    Ok(out.flush()?)
}

fn main() -> ExitCode {
    let Err(error) = execute(&Vec::from_iter(std::env::args().skip(1))) else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{error}");
    ExitCode::from(2)
}
