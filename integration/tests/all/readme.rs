//! The tours of README.md and of the manual's first pages are true: their command lines run as they
//! stand there, against a broker that has just been started, and print what stands below them.

use std::path::Path;
use std::process::{Command, Stdio};

use ottla_integration::{OttlaOptions, binary};

/// The pages that have one.
const PAGES: [&str; 2] = ["README.md", "docs/start.md"];
/// Where their broker listens.
const ADDRESS: &str = "localhost:9092";
/// The context by which commands find the broker of the test.
const TOLD: &str = "tour";
/// What they have to show at least.
const SHOWN: [&str; 7] =
    ["topics --create", "produce", "consume", "groups", "get-offsets", "cat ", "dump-log"];

/// A command of the tour, and what it prints.
struct Step {
    command: String,
    prints: String,
}

/// The console blocks of a page: lines behind `$ ` are typed, the others printed.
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

/// Times are those of the run; blanks at the end of a line are nobody's business.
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

/// What a shell in `dir` shows of a command, where `ottla` is the binary under test.
fn shown(command: &str, dir: &Path) -> String {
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
fn the_tours_show_what_people_do() {
    let steps: Vec<Step> = PAGES.iter().flat_map(|page| tour(page)).collect();
    for part in SHOWN {
        let shows = steps.iter().any(|step| step.command.contains(&format!("ottla {part}")));
        assert!(shows, "no page shows ottla {part}");
    }
}

#[test]
fn the_tour_of_the_readme_is_true() {
    is_true(PAGES[0]);
}

#[test]
fn the_tour_of_the_manual_is_true() {
    is_true(PAGES[1]);
}

fn is_true(page: &str) {
    let steps = tour(page);
    let dir = tempfile::tempdir().expect("a temporary directory");
    std::fs::create_dir(dir.path().join("bin")).expect("a directory");
    std::os::unix::fs::symlink(binary::ottla(), dir.path().join("bin/ottla")).expect("a link");
    let mut broker = None;
    for Step { command, prints } in &steps {
        // started by the test, on a free port, and with its data where the tour has it
        if command.starts_with("ottla start") && command.ends_with('&') {
            let started = OttlaOptions::default()
                .set("group.initial.rebalance.delay.ms", 0)
                .data_dir(dir.path().join("data"))
                .start();
            // on another port than the page's, so that commands need to be told
            let at = started.bootstrap();
            let told = format!("ottla context add {TOLD} --bootstrap-server {at}");
            let said = format!("Saved context {TOLD} ({at}).\nCommands now talk to {TOLD}.\n");
            assert_eq!(shown(&format!("{told} && ottla context use {TOLD}"), dir.path()), said);
            broker = Some(started);
            continue;
        }
        let broker = broker.as_ref().expect("the tour begins with the broker");
        let found = shown(&command.replace(ADDRESS, &broker.bootstrap()), dir.path());
        let found = found.replace(&broker.bootstrap(), ADDRESS);
        let found = found.replace(&format!(" on {TOLD} ({ADDRESS})"), "");
        assert_eq!(normalised(&found), normalised(prints), "{page}: $ {command}");
    }
}
