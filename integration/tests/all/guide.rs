//! Runs the shell, Python and Java examples of the README and of every page of the guide, with
//! `integration/scripts/run-page`. The pages are read at run time, so an edit needs no build.

use std::fs;
use std::path::Path;

use ottla_integration::binary;
use ottla_integration::tools::page_runner;

/// Runs a page, and returns the runner's report if an example fails.
fn failure_of(page: &Path) -> Option<String> {
    let output = page_runner().arg(binary::ottla()).arg(page).output().unwrap();
    (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

fn run_page(page: &str) {
    if let Some(report) = failure_of(&binary::workspace_dir().join(page)) {
        panic!("{report}");
    }
}

/// Gives each of these pages of `docs` a test of its own.
macro_rules! page_tests {
    ($($page:ident)*) => {
        const PAGES_WITH_A_TEST: &[&str] = &[$(concat!(stringify!($page), ".md")),*];
        $(
            #[test]
            #[ignore = "gate"]
            fn $page() {
                run_page(concat!("docs/", stringify!($page), ".md"));
            }
        )*
    };
}

page_tests! {
    backup clusters configure connect deploy durability groups http install kafka kubernetes
    mirror monitoring postgres queues recipes schemas security start streams testing topics
    transactions troubleshooting upgrade
}

/// Runs the pages that have no test of their own, so that a new page cannot be forgotten.
#[test]
#[ignore = "gate"]
fn the_examples_of_every_page_work() {
    run_page("README.md");
    for entry in fs::read_dir(binary::workspace_dir().join("docs")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if name.ends_with(".md") && !PAGES_WITH_A_TEST.contains(&name.as_str()) {
            run_page(&format!("docs/{name}"));
        }
    }
}

#[test]
#[ignore = "gate"]
fn a_wrong_example_fails_its_page() {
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
