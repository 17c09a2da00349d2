//! SASL logins of real clients, of Ottla's commands and of nodes.

mod cluster;
mod oauth;
mod protocol;
mod users;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use ottla_integration::{ChildProcess, OttlaOptions, binary};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
/// Every password of these tests contains this text, which no output may.
const SECRET: &str = "s3cret";

/// A broker whose listener, which the harness names PLAINTEXT, has these mechanisms. PLAIN knows
/// `admin` and `alice`.
fn options(mechanisms: &str) -> OttlaOptions {
    let users = format!("{PLAIN} user_admin=\"{SECRET}\" user_alice=\"{SECRET}\";");
    OttlaOptions::default()
        .set("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", mechanisms)
        .set("listener.name.plaintext.plain.sasl.jaas.config", users)
}

/// A working and home directory for commands.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::write(&path, text).expect("written");
        path
    }

    /// Writes the client file `name`, and returns the options that use it with `bootstrap`.
    fn client(&self, name: &str, bootstrap: &str, settings: &str) -> String {
        self.write(name, &format!("security.protocol=SASL_PLAINTEXT\n{settings}\n"));
        format!("--bootstrap-server {bootstrap} --command-config {name}")
    }

    /// Runs a program, and returns its output as `Ok` if it succeeds.
    fn execute(&self, command: &mut Command) -> Result<String, String> {
        let log = tempfile::NamedTempFile::new_in(self.0.path()).expect("a file");
        command.current_dir(self.0.path()).env("HOME", self.0.path());
        let mut child = ChildProcess::start("client", command, log.path()).expect("it runs");
        if child.wait_for_exit(LIMIT).success() { Ok(child.output()) } else { Err(child.output()) }
    }

    /// Runs `ottla`, which must not print a password.
    fn ottla(&self, line: &str) -> Result<String, String> {
        let mut command = Command::new(binary::ottla());
        let result = self.execute(command.args(line.split_whitespace()).env_clear());
        let (Ok(output) | Err(output)) = &result;
        assert!(!output.contains(SECRET), "{line}: {output}");
        result
    }
}

/// Java's client settings for a login with a password.
fn login(mechanism: &str, user: &str, password: &str) -> String {
    let module = if mechanism == "PLAIN" { PLAIN } else { SCRAM };
    format!(
        "sasl.mechanism={mechanism}\n\
         sasl.jaas.config={module} username=\"{user}\" password=\"{password}\";"
    )
}
