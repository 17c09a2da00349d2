//! TLS on the listeners of real brokers, with real clients.

mod cluster;
mod http;
mod init;
mod listeners;
mod renewal;

use std::fs::{self, File};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ottla_integration::{OttlaOptions, OttlaProcess, binary, wait_for};
use ottla_tls::{Authority, Subject};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);

/// A directory with a CA's certificate (`ca.crt`), a node's key store (`node.pem`), and the key
/// store and client file (`client`) of the user `ann`. Commands run in it.
struct Pki {
    dir: TempDir,
    authority: Authority,
}

impl Pki {
    fn new() -> Self {
        let (authority, own) = Authority::create(&subject("ca", &[], 100)).unwrap();
        let pki = Self { dir: tempfile::tempdir().unwrap(), authority };
        pki.write("ca.crt", &own.certificate);
        pki.issue_node("node.pem", 50);
        pki.issue("ann.pem", &subject("ann", &[], 50));
        pki.write_client("client", "ssl.keystore.location=ann.pem");
        pki
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Replaces a file at once.
    fn write(&self, name: &str, text: &str) {
        fs::write(self.path("unfinished"), text).unwrap();
        fs::rename(self.path("unfinished"), self.path(name)).unwrap();
    }

    fn write_client(&self, name: &str, more: &str) {
        self.write(name, &format!("security.protocol=SSL\nssl.truststore.location=ca.crt\n{more}"));
    }

    fn issue(&self, file: &str, subject: &Subject<'_>) {
        let issued = self.authority.issue(subject).unwrap();
        self.write(file, &(issued.key + &issued.certificate));
    }

    fn issue_node(&self, file: &str, days: u32) {
        self.issue(file, &subject("node", &["127.0.0.1".to_owned()], days));
    }

    /// The options of a node whose listeners all require certificates. The test helpers call the
    /// client listener PLAINTEXT, so that name is mapped to SSL.
    fn node(&self) -> OttlaOptions {
        OttlaOptions::default()
            .set("listener.security.protocol.map", "PLAINTEXT:SSL,CONTROLLER:SSL")
            .set("ssl.keystore.location", self.path("node.pem"))
            .set("ssl.truststore.location", self.path("ca.crt"))
            .set("ssl.client.auth", "required")
    }

    /// Runs a command; the error is the output of one that failed.
    fn run(&self, command: &mut Command, input: &str) -> Result<String, String> {
        let stdin = tempfile::NamedTempFile::new_in(self.dir.path()).unwrap();
        fs::write(&stdin, input).unwrap();
        command.current_dir(self.dir.path()).env("XDG_CONFIG_HOME", self.dir.path());
        // This variable is meant for the tests, and a broker would report it as a setting.
        command.env_remove("OTTLA_BIN");
        let output = command.stdin(File::open(&stdin).unwrap()).output().unwrap();
        let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        if output.status.success() { Ok(out.into_owned()) } else { Err(format!("{out}{err}")) }
    }

    fn ottla(&self, line: &str, input: &str) -> Result<String, String> {
        self.run(Command::new(binary::ottla()).args(line.split_whitespace()), input)
    }

    /// Runs a command as the user `ann`.
    #[track_caller]
    fn as_user(&self, bootstrap: &str, line: &str, input: &str) -> String {
        let line = format!("{line} --bootstrap-server {bootstrap} --command-config client");
        self.ottla(&line, input).unwrap_or_else(|output| panic!("{line}: {output}"))
    }
}

fn subject<'a>(name: &'a str, hosts: &'a [String], days: u32) -> Subject<'a> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    Subject { name, hosts, now: now.try_into().unwrap(), days }
}

/// A store that `keytool` or `openssl` wrote. Its password is `store-secret`.
fn fixture(name: &str) -> String {
    format!("{}/../actors/tls/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// `count` numbered lines of about 100 bytes.
fn lines(count: usize) -> String {
    (0..count).map(|number| format!("{number:099}\n")).collect()
}

#[track_caller]
fn wait_for_log(broker: &OttlaProcess, text: &str) {
    wait_for(text, LIMIT, || broker.log().contains(text).then_some(()));
}

#[track_caller]
fn assert_fails(result: Result<String, String>, words: &[&str]) {
    let output = result.expect_err("a failure");
    assert!(words.iter().all(|word| output.contains(word)), "{words:?} in {output}");
    assert!(!output.contains("-secret"), "{output}");
}
