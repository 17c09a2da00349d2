//! Runs the example console sessions ("tours") in README.md and the manual's first pages verbatim
//! against a fresh broker, and checks that each command prints the documented output.

use std::path::Path;
use std::process::{Command, Stdio};

use ottla_integration::{OttlaOptions, binary};

/// The pages whose example console sessions are run.
const PAGES: [&str; 2] = ["README.md", "docs/start.md"];
/// The broker address that the documented examples use.
const ADDRESS: &str = "localhost:9092";
/// The name of the `ottla context` (a saved broker address) that points commands at the test's
/// broker.
const CONTEXT: &str = "tour";
/// The commands that the documented examples must demonstrate.
const SHOWN: [&str; 7] =
    ["topics --create", "produce", "consume", "groups", "get-offsets", "cat ", "dump-log"];

/// A command from a documented console session, and its expected output.
struct Step {
    command: String,
    prints: String,
}

/// Parses the console blocks of a page: lines that start with `$ ` are commands, the rest is
/// output.
fn tour(page: &str) -> Vec<Step> {
    let text = std::fs::read_to_string(binary::workspace_dir().join(page)).expect(page);
    let blocks = text.split("```console\n").skip(1).filter_map(|rest| rest.split_once("```"));
    let mut steps: Vec<Step> = Vec::new();
    for line in blocks.flat_map(|(block, _)| block.lines()) {
        match (line.strip_prefix("$ "), steps.last_mut()) {
            (Some(command), _) => {
                steps.push(Step { command: command.to_owned(), prints: String::new() });
            }
            (None, Some(step)) => step.prints.push_str(&format!("{line}\n")),
            (None, None) => panic!("a block begins with output: {line}"),
        }
    }
    steps
}

/// Masks timestamps, which vary per run, and strips trailing whitespace.
fn normalised(text: &str) -> String {
    let mut lines = String::new();
    for line in text.trim_end().lines() {
        let word = |word: &str| {
            let time = word.len() == 13 && word.bytes().all(|byte| byte.is_ascii_digit());
            if time { "TIME".to_owned() } else { word.to_owned() }
        };
        let words: Vec<String> = line.trim_end().split(' ').map(word).collect();
        lines.push_str(&words.join(" "));
        lines.push('\n');
    }
    lines
}

/// The output of a command run by a shell in `dir`, where `ottla` is the binary under test.
fn shell_output(command: &str, dir: &Path) -> String {
    let here = std::env::var("PATH").unwrap_or_default();
    let output = Command::new("bash")
        .args(["-c", &format!("exec 2>&1; {command}")])
        .current_dir(dir)
        .env("PATH", format!("{}:{here}", dir.join("bin").display()))
        .env("XDG_CONFIG_HOME", dir.join("config"))
        .stdin(Stdio::null())
        .output()
        .expect("bash runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn the_tours_cover_common_tasks() {
    let steps: Vec<Step> = PAGES.iter().flat_map(|page| tour(page)).collect();
    for part in SHOWN {
        let shows = steps.iter().any(|step| step.command.contains(&format!("ottla {part}")));
        assert!(shows, "no page shows ottla {part}");
    }
}

#[test]
fn the_tour_of_the_readme_is_true() {
    check_tour(PAGES[0]);
}

#[test]
fn the_tour_of_the_manual_is_true() {
    check_tour(PAGES[1]);
}

fn check_tour(page: &str) {
    let steps = tour(page);
    let dir = tempfile::tempdir().expect("a temporary directory");
    std::fs::create_dir(dir.path().join("bin")).expect("a directory");
    std::os::unix::fs::symlink(binary::ottla(), dir.path().join("bin/ottla")).expect("a link");
    let mut broker = None;
    for Step { command, prints } in &steps {
        // Instead of running the documented `ottla start`, start the broker here, on a free port
        // and with the data directory that the later examples expect.
        if command.starts_with("ottla start") && command.ends_with('&') {
            let started = OttlaOptions::default()
                .set("group.initial.rebalance.delay.ms", 0)
                .data_dir(dir.path().join("data"))
                .start();
            // The port differs from the one on the page, so save the broker's address as the
            // default for later commands with `ottla context`.
            let at = started.bootstrap();
            let told = format!("ottla context add {CONTEXT} --bootstrap-server {at}");
            let said = format!("Saved context {CONTEXT} ({at}).\nSwitched to context {CONTEXT}.\n");
            assert_eq!(
                shell_output(&format!("{told} && ottla context use {CONTEXT}"), dir.path()),
                said
            );
            broker = Some(started);
            continue;
        }
        let broker = broker.as_ref().expect("the tour begins with the broker");
        let found = shell_output(&command.replace(ADDRESS, &broker.bootstrap()), dir.path());
        let found = found.replace(&broker.bootstrap(), ADDRESS);
        let found = found.replace(&format!(" on {CONTEXT} ({ADDRESS})"), "");
        assert_eq!(normalised(&found), normalised(prints), "{page}: $ {command}");
    }
}
