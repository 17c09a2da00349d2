//! A fixture that runs `ottla` commands against its own broker, whose address is saved as the
//! default with `ottla context`.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use ottla_integration::installed::program;
use ottla_integration::{OttlaOptions, OttlaProcess, binary};
use serde_json::Value;

/// A broker, and a config directory in which its address is saved as the default for commands.
pub(super) struct Fixture {
    pub(super) broker: OttlaProcess,
    pub(super) dir: tempfile::TempDir,
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self::with(OttlaOptions::default().set("group.initial.rebalance.delay.ms", 0))
    }

    pub(super) fn with(options: OttlaOptions) -> Self {
        let fixture = Self {
            broker: options.start(),
            dir: tempfile::tempdir().expect("a temporary directory"),
        };
        let add = format!("context add prod --bootstrap-server {}", fixture.broker.bootstrap());
        assert!(fixture.run(&add, "").status.success());
        assert!(fixture.run("context use prod", "").status.success());
        fixture
    }

    pub(super) fn run(&self, words: &str, stdin: &str) -> Output {
        run(self.dir.path(), words, stdin)
    }

    pub(super) fn on_terminal(&self, words: &str, typed: &str) -> (Option<i32>, String) {
        on_terminal(self.dir.path(), words, typed)
    }

    /// The stdout of a command that must succeed.
    #[track_caller]
    pub(super) fn out(&self, words: &str, stdin: &str) -> String {
        let done = self.run(words, stdin);
        assert!(done.status.success(), "{words}: {done:?}");
        text(&done.stdout)
    }

    #[track_caller]
    pub(super) fn json(&self, words: &str) -> Value {
        serde_json::from_str(&self.out(&format!("{words} --output json"), "")).expect("JSON")
    }

    /// The stdout and stderr of a command that must fail.
    #[track_caller]
    pub(super) fn refused(&self, words: &str) -> String {
        let done = self.run(words, "");
        assert_eq!(done.status.code(), Some(1), "{words}: {done:?}");
        text(&done.stdout) + &text(&done.stderr)
    }

    /// Writes a file into the commands' working directory.
    pub(super) fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).expect("written");
    }

    /// The text with which a command's message ends to name the cluster: the saved context's name
    /// and the broker address.
    pub(super) fn cluster_suffix(&self) -> String {
        format!("on prod ({}).\n", self.broker.bootstrap())
    }
}

pub(super) fn run(dir: &Path, words: &str, stdin: &str) -> Output {
    let mut command = Command::new(binary::ottla());
    command
        .args(words.split(' '))
        .env("XDG_CONFIG_HOME", dir)
        // This variable is for the tests, and `doctor` would read it as a setting.
        .env_remove("OTTLA_BIN")
        .current_dir(dir)
        .stdin(Stdio::piped());
    let mut child =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary runs");
    let mut input = child.stdin.take().expect("a pipe");
    // The write fails if the command exits without reading all of its input.
    let _ = input.write_all(stdin.as_bytes());
    drop(input);
    child.wait_with_output().expect("an end")
}

/// Runs a command on a terminal, with the contexts in `dir`, and returns its exit code and output.
pub(crate) fn on_terminal(dir: &Path, words: &str, typed: &str) -> (Option<i32>, String) {
    let line = format!("{} {words}", binary::ottla().display());
    let mut script = program("script");
    script.args(["-qec", &line, "/dev/null"]).env("XDG_CONFIG_HOME", dir);
    let mut child =
        script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("script runs");
    child.stdin.take().expect("a pipe").write_all(typed.as_bytes()).expect("a terminal");
    let ended = child.wait_with_output().expect("an end");
    (ended.status.code(), text(&ended.stdout))
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
