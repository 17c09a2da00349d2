//! Runs the shell, Python and Java examples of the README and of every page of the guide, with
//! `integration/scripts/run-page`. The pages are read at run time, so an edit needs no build.

use std::path::{Path, PathBuf};
use std::{fs, thread};

use ottla_integration::binary;
use ottla_integration::tools::{or_skip, page_runner, require_helm};

/// Pages spend most of their time waiting, for example for a backoff or a rebalance.
const PAGES_AT_ONCE: usize = 3;

fn pages() -> Vec<PathBuf> {
    let root = binary::workspace_dir();
    let mut pages: Vec<PathBuf> = fs::read_dir(root.join("docs"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .collect();
    pages.push(root.join("README.md"));
    if or_skip(require_helm()).is_none() {
        pages.retain(|page| !page.ends_with("kubernetes.md"));
    }
    pages.sort();
    pages
}

/// Runs a page, and returns the runner's report if an example fails.
fn failure_of(page: &Path) -> Option<String> {
    let output = page_runner().unwrap().arg(binary::ottla()).arg(page).output().unwrap();
    (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

fn failures_of(pages: &[PathBuf]) -> Vec<String> {
    pages.iter().filter_map(|page| failure_of(page)).collect()
}

#[test]
fn the_examples_of_every_page_work() {
    if or_skip(page_runner()).is_none() {
        return;
    }
    let pages = pages();
    assert!(pages.len() > 20, "only {} pages found", pages.len());
    let failures: Vec<String> = thread::scope(|scope| {
        let mut runs = Vec::new();
        for share in pages.chunks(pages.len().div_ceil(PAGES_AT_ONCE)) {
            runs.push(scope.spawn(move || failures_of(share)));
        }
        runs.into_iter().flat_map(|run| run.join().unwrap()).collect()
    });
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

#[test]
fn a_wrong_example_fails_its_page() {
    if or_skip(page_runner()).is_none() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let page = dir.path().join("page.md");
    for (text, reason) in [
        ("```sh\nfalse | cat\ntrue\n```", "exited with 1"),
        ("```console\n$ seq 2\n1…\n```", "but the page says"),
        ("```python\n# unused.py\n```", "no command runs unused.py"),
        ("<!-- not run -->\n```sh\ntrue\n```", "incomplete marker"),
    ] {
        fs::write(&page, text).unwrap();
        let report = failure_of(&page).expect(text);
        assert!(report.contains(reason), "{text}\n{report}");
    }
}
