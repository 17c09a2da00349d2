//! Compares Ottla's commands with Kafka's own tool classes: the same arguments on the same state
//! must give the same result.
//!
//! A [`Pair`] is two brokers with the same settings. A test lists command lines in a table. Each
//! line runs as Kafka's tool class in a JVM against one broker, and as Ottla's `kafka-NAME …`
//! against the other, so both brokers see the same changes.
//!
//! Exit codes must be equal. Columns, values and names in the output must match exactly; sentences
//! need only mention the same facts ([`Sentences`]). Only the first line of stderr is compared,
//! since it carries the message.

#[cfg(test)]
mod actions;
mod cat;
mod cluster;
mod configs;
mod console_consumer;
mod console_consumer_exit;
mod consumers;
mod doctor;
mod extras;
pub(crate) mod fixture;
mod grammar;
mod groups;
mod json;
#[cfg(test)]
mod keys;
mod local_broker;
mod on_kafka;
mod placement;
mod producers;
mod queue_retention;
mod queues;
#[cfg(test)]
mod records;
mod rewind;
#[cfg(test)]
mod schema_writes;
mod server;
mod share_groups;
mod sim;
mod top;
mod topics;
mod transactions;
mod usability;

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use ottla_integration::tools::Java;
use ottla_integration::{Broker, ClientProgram, binary};
use tempfile::TempDir;

use crate::kafka_tools::normalise::Installation;
use crate::kafka_tools::sentences::Sentences;
use crate::kafka_tools::table::{Compare, class_of};
use crate::kafka_tools::{Outcome, run_tool, start_tools};

/// Two brokers, and the JVM that runs Kafka's tools.
pub(crate) struct Pair {
    tools: ClientProgram,
    /// The broker used by Kafka's tools, then the one used by Ottla's commands.
    installations: [Installation; 2],
    brokers: [Broker; 2],
    dir: TempDir,
    differences: Vec<String>,
}

impl Pair {
    /// Starts both brokers with `settings`.
    #[track_caller]
    pub(crate) fn start(settings: &[(&str, &str)]) -> Self {
        let java = Java::fetch();
        let dir = tempfile::tempdir().expect("a temporary directory");
        let brokers = [Broker::start(settings), Broker::start(settings)];
        let installations = brokers
            .each_ref()
            .map(|broker| Installation::new(&broker.bootstrap(), &broker.data_dir(), dir.path()));
        let tools = start_tools(java, dir.path());
        Self { tools, installations, brokers, dir, differences: Vec::new() }
    }

    /// The broker used by Kafka's tools, then the one used by Ottla's commands.
    pub(crate) fn brokers(&mut self) -> &mut [Broker; 2] {
        &mut self.brokers
    }

    /// A directory for the test's files. `SCRATCH` in a command line passed to `table` is replaced
    /// by this path.
    pub(crate) fn scratch(&self) -> &std::path::Path {
        self.dir.path()
    }

    /// Runs each line of `text` with Kafka's tool and with Ottla's command, and records the
    /// differences. A line has a comparison mark, a command and its arguments.
    ///
    /// The mark selects how stdout is compared:
    ///
    /// - `=`: line by line.
    /// - `~`: in any order.
    /// - `n`: the part before `=` of each line, in any order.
    /// - `r`: not at all, but it must not be empty.
    ///
    /// Modifiers may follow the mark:
    ///
    /// - `!`: the arguments are complete; otherwise `--bootstrap-server` is appended.
    /// - `*`: Ottla's sentences need not mention the same arguments, numbers and errors as Kafka's;
    ///   they only have to appear where Kafka's do.
    /// - `-`: stderr is not compared, as Kafka's tool prints a stack trace for the error on stdout.
    ///
    /// BOOTSTRAP, DATA and SCRATCH are replaced per broker, `·` stands for a space within an
    /// argument, and `< ` introduces stdin. Lines that begin with `#` are comments.
    pub(crate) fn table(&mut self, text: &str) {
        for line in Line::all(text) {
            self.line(&line);
        }
    }

    fn line(&mut self, line: &Line<'_>) {
        let [wanted, found] = self.installations.each_ref().map(|place| line.args(place));
        let wanted = run_tool(&mut self.tools, class_of(line.tool), &wanted, &line.stdin);
        let found = linked(line.tool, &found, &line.stdin);
        let wanted = self.installations[0].normalise(line.compare, wanted);
        let found = self.installations[1].normalise(line.compare, found);
        self.differences.extend(line.difference(wanted, found));
    }

    /// Runs Kafka's class and Ottla's command with the same arguments, each against its own broker.
    pub(crate) fn both(&mut self, tool: &str, words: &str) -> [Outcome; 2] {
        let args = self.installations.each_ref().map(|place| {
            let mut args: Vec<String> = words.split_whitespace().map(|w| place.fill(w)).collect();
            args.extend(["--bootstrap-server".to_owned(), place.bootstrap.clone()]);
            args
        });
        let [wanted, found] = args;
        [run_tool(&mut self.tools, class_of(tool), &wanted, ""), linked(tool, &found, "")]
    }

    /// Runs a Kafka tool against both brokers, to set up the state that later comparisons expect.
    #[track_caller]
    pub(crate) fn prepare(&mut self, line: &str) {
        let (tool, words) = line.split_once(' ').expect("a command and its words");
        for place in &self.installations {
            let mut args: Vec<String> = words.split_whitespace().map(|w| place.fill(w)).collect();
            args.extend(["--bootstrap-server".to_owned(), place.bootstrap.clone()]);
            let outcome = run_tool(&mut self.tools, class_of(tool), &args, "");
            assert_eq!(outcome.exit, 0, "{line}: {outcome:?}");
        }
    }

    /// Fails the test if there were differences, listing all of them.
    #[track_caller]
    pub(crate) fn finish(self) {
        let all = self.differences.len();
        assert!(self.differences.is_empty(), "{all} differ\n{}", self.differences.join("\n"));
    }
}

/// Runs an Ottla command as `ottla NAME`.
pub(crate) fn ottla(name: &str, args: &[String], stdin: &str) -> Outcome {
    let mut command = Command::new(binary::ottla());
    command.arg(name);
    outcome(command, args, stdin)
}

/// Runs an Ottla command under the name of Kafka's script, as a symlink would.
pub(crate) fn linked(name: &str, args: &[String], stdin: &str) -> Outcome {
    let mut command = Command::new(binary::ottla());
    command.arg0(format!("kafka-{name}"));
    outcome(command, args, stdin)
}

fn outcome(mut command: Command, args: &[String], stdin: &str) -> Outcome {
    command.args(args).stdin(Stdio::piped());
    // Hide the config directory of the user who runs the tests, so that commands ignore the broker
    // addresses saved there with `ottla context`.
    command.env("XDG_CONFIG_HOME", "/nonexistent");
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the binary runs");
    let mut input = child.stdin.take().expect("a pipe");
    // The write fails if the command exits without reading all of its input.
    let _ = input.write_all(stdin.as_bytes());
    drop(input);
    let output = child.wait_with_output().expect("an end");
    Outcome {
        exit: output.status.code().map_or(-1, i64::from),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// One test case: a command line to run with both Kafka's tool and Ottla's command, and how to
/// compare the outcomes.
pub(crate) struct Line<'a> {
    text: &'a str,
    mark: &'a str,
    tool: &'a str,
    words: &'a str,
    stdin: String,
    compare: Compare,
}

impl<'a> Line<'a> {
    /// Parses a table in the format described at [`Pair::table`].
    fn all(table: &'a str) -> impl Iterator<Item = Self> {
        let lines = table.lines().map(str::trim);
        lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(Self::read)
    }

    fn read(text: &'a str) -> Self {
        let (mark, rest) = text.split_once(' ').expect("a mark in front");
        let (rest, stdin) = rest.split_once(" < ").unwrap_or((rest, ""));
        let (tool, words) = rest.split_once(' ').unwrap_or((rest, ""));
        let compare = match mark.trim_end_matches(['!', '*', '-']) {
            "=" => Compare::Exact,
            "~" => Compare::Sorted,
            "n" => Compare::Names,
            "r" => Compare::Runs,
            _ => panic!("unknown mark: {text}"),
        };
        Self { text, mark, tool, words, stdin: stdin.replace("\\n", "\n"), compare }
    }

    fn args(&self, place: &Installation) -> Vec<String> {
        let words = self.words.split_whitespace();
        let mut args: Vec<String> = words.map(|word| place.fill(word)).collect();
        if !self.mark.contains('!') {
            args.extend(["--bootstrap-server".to_owned(), place.bootstrap.clone()]);
        }
        args
    }

    /// Describes how the outcome of Ottla's command differs from that of Kafka's class.
    fn difference(&self, mut wanted: Outcome, mut found: Outcome) -> Option<String> {
        if self.mark.contains('-') {
            wanted.err.clear();
            found.err.clear();
        }
        let args: Vec<String> = self.words.split_whitespace().map(str::to_owned).collect();
        let difference =
            difference(self.compare, self.mark.contains('*'), &args, [&wanted, &found]);
        (!difference.is_empty()).then(|| format!("==== {}\n{difference}", self.text))
    }
}

/// Describes how the outcome of Ottla's command differs from that of Kafka's class for `args`.
fn difference(
    compare: Compare,
    free: bool,
    args: &[String],
    [wanted, found]: [&Outcome; 2],
) -> String {
    let sentences = Sentences::about(args).free(free);
    let mut text = String::new();
    if wanted.exit != found.exit {
        text.push_str(&format!("exit: kafka {}, ottla {}\n", wanted.exit, found.exit));
    }
    let same_out = match compare {
        Compare::Runs => !found.out.is_empty(),
        Compare::Exact => sentences.same(&wanted.out, &found.out),
        Compare::Sorted => sentences.same_unsorted(&wanted.out, &found.out),
        Compare::Names => wanted.out == found.out,
    };
    if !same_out {
        text.push_str(&format!("out of kafka:\n{}\nof ottla:\n{}\n", wanted.out, found.out));
    }
    // Ottla warns when a broker is slow to respond, which depends only on the machine's load.
    let is_progress = |line: &str| line.contains("does not respond") && line.ends_with("trying");
    let is_message = |line: &&str| !line.trim().is_empty() && !is_progress(line);
    let first = |text: &str| text.lines().find(is_message).map(str::to_owned);
    let [said, ours] = [first(&wanted.err), first(&found.err)];
    let same_err = match (&said, &ours) {
        (Some(said), Some(ours)) => free || sentences.is_equivalent(said, ours),
        (said, ours) => said == ours,
    };
    if !same_err {
        text.push_str(&format!("err of kafka: {said:?}\n    of ottla: {:?}\n", found.err));
    }
    text
}
