//! `ottla sim`: its output, and its errors for invalid arguments.

use std::process::Command;

use ottla_integration::binary;

use super::{ottla, outcome};

fn sim(words: &str) -> super::Outcome {
    let words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
    ottla("sim", &words, "")
}

/// Runs the simulator with few file descriptors and, on Linux, on one CPU.
fn sim_on_small_machine(words: &str) -> super::Outcome {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let cpus = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let mut command = Command::new("sh");
    command.args(["-c", r#"ulimit -n 64 && exec "$@""#, "sh"]);
    if let Some(cpu) = cpus.and_then(|list| list.trim().split([',', '-']).next()) {
        command.args(["taskset", "--cpu-list", cpu]);
    }
    command.arg(binary::ottla()).arg("sim").args(words.split_whitespace());
    outcome(command, &[], "")
}

#[test]
#[ignore = "gate"]
fn a_seed_gives_the_same_run_in_every_process() {
    let trace = |run: super::Outcome| {
        assert_eq!(run.exit, 0, "{run:?}");
        assert!(run.out.starts_with("seed 3: all holds"), "{run:?}");
        run.out.split(", ").find(|part| part.starts_with("trace ")).expect("a trace").to_owned()
    };
    for options in ["--minutes 0.3", "--minutes 0.05 --workloads records --backup"] {
        let words = format!("--seed 3 {options}");
        assert_eq!(trace(sim(&words)), trace(sim_on_small_machine(&words)), "{words}");
    }
}

#[test]
#[ignore = "gate"]
fn a_cluster_is_restored_from_a_store_that_fails() {
    let run = sim("--seed 1 --minutes 0.3 --brokers 3 --workloads records --backup --output json");
    assert_eq!(run.exit, 0, "{run:?}");
    for action in ["the store: ", "drill at ", "restore all nodes"] {
        assert!(run.out.contains(action), "{action}: {run:?}");
    }
}

#[test]
fn invalid_options_are_explained() {
    let refused = [
        ("--seeds 9..1", "expected a range such as"),
        ("--faults kill,fire", "unknown fault \"fire\""),
        ("--workloads records,joins", "unknown workload \"joins\""),
        ("--minutes 0", "above 0"),
        ("--minutes nan", "above 0"),
    ];
    for (words, expected) in refused {
        let run = sim(words);
        assert!(run.exit != 0 && run.err.contains(expected), "{words}: {run:?}");
    }
}
