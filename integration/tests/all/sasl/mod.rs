//! SASL logins of real clients, of Ottla's commands and of nodes.

mod clients;
mod cluster;
#[cfg(test)]
mod controllers;
#[cfg(test)]
mod hidden_topics;
#[cfg(test)]
mod http;
mod oauth;
mod protocol;
mod provider;
mod secrets;
#[cfg(test)]
mod sign_on;
mod users;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use ottla_integration::raw::now_ms;
use ottla_integration::{ChildProcess, OttlaOptions, binary};
use ottla_tls::{Authority, Issued, Subject};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
/// Every password of these tests contains this text, which no output may.
const SECRET: &str = "s3cret";
const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// The value of `RUST_LOG` with which a broker logs each login.
const LOG_LOGINS: &str = "info,ottla_broker::protocol::connection::login=debug";
/// Part of the log line of a re-authentication.
const RENEWED: &str = "is_renewal=true";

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

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Writes a file that only its owner can read.
    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::write(&path, text).expect("written");
        std::fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("a new file");
        path
    }

    /// Writes a new CA's `ca.crt`, and `node.pem` with a key and a certificate for 127.0.0.1.
    fn write_certificates(&self) -> Issued {
        let hosts = ["127.0.0.1".to_owned()];
        let subject = |name| Subject { name, hosts: &hosts, now: now_ms() / 1000, days: 100 };
        let (authority, own) = Authority::create(&subject("ca")).expect("a CA");
        let node = authority.issue(&subject("node")).expect("a certificate");
        self.write("ca.crt", &own.certificate);
        self.write("node.pem", &format!("{}{}", node.key, node.certificate));
        node
    }

    /// Writes the client file `name`, and returns the options that use it with `bootstrap`.
    fn client(&self, name: &str, bootstrap: &str, settings: &str) -> String {
        self.write(name, &format!("security.protocol=SASL_PLAINTEXT\n{settings}\n"));
        format!("--bootstrap-server {bootstrap} --command-config {name}")
    }

    /// Formats the log directory `dir` of a node, with `admin` as a user of both SCRAM mechanisms.
    fn format(&self, id: u32, dir: &str, cluster_id: &str) {
        self.write("server", &format!("node.id={id}\nlog.dirs={dir}"));
        let user = |hash| format!("-S SCRAM-SHA-{hash}=[name=admin,password={SECRET}]");
        let line = format!("storage format -c server -t {cluster_id} {} {}", user(256), user(512));
        self.ottla(&line).expect("formatted");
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
