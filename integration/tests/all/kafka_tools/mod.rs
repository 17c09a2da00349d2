//! Runs Kafka's own command-line tools against Ottla and against Apache Kafka, and expects the same
//! output.
//!
//! The commands in `commands.txt` run in order against both brokers, in one JVM (`Tools.java`).
//! Only what must differ between two installations is normalised first: ports, directories, ids and
//! times. The wording of a broker's messages may differ ([`sentences`]).

mod dump_log;
pub(crate) mod normalise;
pub(crate) mod sentences;
pub(crate) mod table;

use std::path::Path;
use std::time::Duration;

use normalise::Installation;
use ottla_integration::tools::Java;
use ottla_integration::{Broker, ClientProgram, KafkaProcess, poll_until};
use sentences::Sentences;
use serde_json::json;
use table::{Compare, Step, steps};

/// The exit code and output of a tool run.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Outcome {
    pub(crate) exit: i64,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// Runs one of Kafka's tool classes in the shared JVM.
#[track_caller]
pub(crate) fn run_tool(
    tools: &mut ClientProgram,
    class: &str,
    args: &[String],
    stdin: &str,
) -> Outcome {
    let command = json!({"class": class, "args": args, "stdin": stdin});
    let event = tools.call_within(&command, Duration::from_secs(120)).pop().expect("a last event");
    Outcome {
        exit: event["exit"].as_i64().unwrap_or(-1),
        out: event["out"].as_str().unwrap_or_default().to_owned(),
        err: event["err"].as_str().unwrap_or_default().to_owned(),
    }
}

pub(crate) fn start_tools(java: &Java, dir: &Path) -> ClientProgram {
    let mut command = java.command();
    command.args(["-Xmx512M", "-XX:+UseSerialGC", "-cp"]);
    // The redirector lets the JVM survive tools that call `System.exit`.
    command.arg(java.class_path()).args(["ExitRedirector", "Tools"]);
    ClientProgram::start("tools", command, "", dir)
}

const SETTINGS: &[(&str, &str)] = &[
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "3"),
    // Ottla caps the segments of internal topics at this size, and reports that.
    ("offsets.topic.segment.bytes", "16777216"),
    ("transaction.state.log.segment.bytes", "16777216"),
    ("transaction.state.log.min.isr", "1"),
    ("transaction.state.log.num.partitions", "3"),
    ("auto.create.topics.enable", "false"),
    // The harness gives Ottla this key, and both brokers list every key that they were given.
    ("ottla.http.listener", ""),
];

/// How long Kafka may take to make an acknowledged change visible.
pub(crate) const LIMIT: Duration = Duration::from_secs(20);

#[test]
#[ignore = "full"]
fn tool_output_matches_that_for_kafka() {
    let java = Java::fetch();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let kafka = KafkaProcess::start(java, SETTINGS);
    let mut settings = SETTINGS.to_vec();
    settings.push(("node.id", "1"));
    let ours = Broker::start(&settings);
    let mut tools = start_tools(java, dir.path());
    let places = [
        Installation::new(&kafka.bootstrap(), &kafka.data_dir(), dir.path()),
        Installation::new(&ours.bootstrap(), &ours.data_dir(), dir.path()),
    ];

    let mut differences = Vec::new();
    let steps = steps();
    for step in &steps {
        let mut outcome = |place: &Installation| {
            let args = arguments(step, place);
            place.normalise(step.compare, run_tool(&mut tools, step.class, &args, &step.stdin))
        };
        let [mut wanted, found] = places.each_ref().map(&mut outcome);
        // Kafka acknowledges a change before its broker has applied it, so retry reads.
        if !same(step, &wanted, &found) && is_read_only(&arguments(step, &places[0])) {
            poll_until(LIMIT, || {
                wanted = outcome(&places[0]);
                same(step, &wanted, &found).then_some(())
            });
        }
        if !same(step, &wanted, &found) {
            differences.push(difference(step, &wanted, &found));
        }
    }
    let [all, bad] = [steps.len(), differences.len()];
    assert!(differences.is_empty(), "{bad} of {all} differ\n{}", differences.join("\n"));
}

/// Whether a command with these arguments is read-only.
pub(crate) fn is_read_only(args: &[String]) -> bool {
    let has = |words: &[&str]| args.iter().any(|arg| words.contains(&arg.as_str()));
    let changes = ["--alter", "--create", "--delete", "--delete-offsets", "--execute"];
    let looks = ["--describe", "--list", "--time", "--topic-partitions"];
    has(&looks) && !has(&changes)
}

fn same(step: &Step, wanted: &Outcome, found: &Outcome) -> bool {
    let args: Vec<String> = step.args.split_whitespace().map(str::to_owned).collect();
    let sentences = Sentences::about(&args);
    let same_out = match step.compare {
        Compare::Runs => return wanted.exit == found.exit && !found.out.is_empty(),
        Compare::Exact => sentences.same(&wanted.out, &found.out),
        Compare::Sorted => sentences.same_unsorted(&wanted.out, &found.out),
        Compare::Names => wanted.out == found.out,
    };
    same_out && wanted.exit == found.exit && sentences.same(&wanted.err, &found.err)
}

fn arguments(step: &Step, place: &Installation) -> Vec<String> {
    let mut args: Vec<String> = step.args.split_whitespace().map(|w| place.fill(w)).collect();
    if !step.args.contains("BOOTSTRAP") {
        args.extend(["--bootstrap-server".to_owned(), place.bootstrap.clone()]);
    }
    args
}

fn difference(step: &Step, wanted: &Outcome, found: &Outcome) -> String {
    let name = step.class.rsplit('.').next().unwrap_or(step.class);
    let mut text = format!("==== {name} {}\n", step.args);
    if wanted.exit != found.exit {
        text.push_str(&format!("exit: kafka {}, ottla {}\n", wanted.exit, found.exit));
    }
    for (stream, wanted, found) in
        [("out", &wanted.out, &found.out), ("err", &wanted.err, &found.err)]
    {
        if wanted != found {
            let only = |a: &str, b: &str, mark: char| -> String {
                let other: Vec<&str> = b.lines().collect();
                let lines = a.lines().filter(|line| !other.contains(line));
                lines.map(|line| format!("{mark} {line}\n")).collect()
            };
            text.push_str(&format!("{stream}: (- kafka, + ottla)\n"));
            text.push_str(&only(wanted, found, '-'));
            text.push_str(&only(found, wanted, '+'));
        }
    }
    text
}
