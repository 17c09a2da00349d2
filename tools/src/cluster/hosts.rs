//! `cluster start --hosts FILE`: starts a cluster on remote hosts with one command, over ssh.
//!
//! The hosts need only a shell, because the binary is uploaded. Each installation is an ordinary
//! directory with a properties file, a log and a pid file.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use ottla_client::{Admin, ClientConfig};
use ottla_config::read_text;
use serde_json::json;

use crate::kit::{Kind, Out, ParsedArgs, Spec, Stop, block_on};

/// How long to wait for all brokers to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How often to poll for readiness.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The broker port, unless the host's line overrides it.
const PORT: u16 = 9092;
/// Options that keep ssh from prompting or waiting long.
const SSH_OPTIONS: [&str; 4] = ["-o", "BatchMode=yes", "-o", "ConnectTimeout=10"];

pub(crate) fn spec() -> Spec {
    Spec::argparse4j()
        .value(
            "hosts",
            Kind::File,
            "file",
            "One ssh host per line, optionally followed by overrides: port=9192, or any setting.",
        )
        .required()
        .value("directory", Kind::Text, "path", "The installation directory on each host.")
        .default("ottla")
        .value(
            "ssh",
            Kind::Text,
            "command",
            "The remote shell command, run as COMMAND HOST SCRIPT.",
        )
        .default("ssh")
        .output()
        .example("--hosts hosts.txt")
}

/// One entry of the hosts file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Host {
    id: usize,
    /// The ssh destination.
    name: String,
    port: u16,
    /// Whether other entries use the same machine. If so, the directory name includes the broker
    /// id.
    shares_machine: bool,
    settings: Vec<(String, String)>,
}

impl Host {
    /// Returns the host name without the user.
    fn address(&self) -> &str {
        self.name.rsplit('@').next().unwrap_or_default()
    }
}

/// Parses the hosts file, skipping blank and comment-only lines.
fn read(text: &str) -> Result<Vec<Host>, String> {
    let mut hosts = Vec::new();
    for (line, content) in (1..).zip(text.lines()) {
        let mut words = content.split('#').next().unwrap_or_default().split_whitespace();
        let Some(name) = words.next() else { continue };
        let mut host = Host {
            id: hosts.len() + 1,
            name: name.to_owned(),
            port: PORT,
            shares_machine: false,
            settings: Vec::new(),
        };
        for word in words {
            let Some((key, value)) = word.split_once('=') else {
                return Err(format!(
                    "line {line}: expected key=value after the host, found {word}"
                ));
            };
            match key {
                "port" => {
                    let port = value.parse().ok().filter(|port| *port < u16::MAX);
                    host.port =
                        port.ok_or_else(|| format!("line {line}: {value} is not a port"))?;
                }
                _ => host.settings.push((key.to_owned(), value.to_owned())),
            }
        }
        hosts.push(host);
    }
    let names: Vec<String> = hosts.iter().map(|host: &Host| host.name.clone()).collect();
    for host in &mut hosts {
        host.shares_machine = names.iter().filter(|name| **name == host.name).count() > 1;
    }
    match hosts.is_empty() {
        true => Err("the file lists no hosts".to_owned()),
        false => Ok(hosts),
    }
}

/// Returns how many of the hosts are voters; the rest are observers.
fn voters(hosts: usize) -> usize {
    match hosts {
        0..3 => 1,
        3..5 => 3,
        _ => 5,
    }
}

/// Returns the properties file for one host.
fn properties(host: &Host, hosts: &[Host]) -> String {
    let count = voters(hosts.len());
    let all = hosts.iter().take(count);
    let all = all.map(|it| format!("{}@{}:{}", it.id, it.address(), it.port + 1));
    let (address, port) = (host.address(), host.port);
    let mut listeners = format!("PLAINTEXT://:{port}");
    let votes = host.id <= count;
    if votes {
        listeners.push_str(&format!(",CONTROLLER://:{}", port + 1));
    }
    let replicas = hosts.len().min(3);
    let own = [
        ("node.id", host.id.to_string()),
        ("process.roles", if votes { "broker,controller" } else { "broker" }.to_owned()),
        ("controller.quorum.voters", all.collect::<Vec<_>>().join(",")),
        ("controller.listener.names", "CONTROLLER".to_owned()),
        ("listeners", listeners),
        ("advertised.listeners", format!("PLAINTEXT://{address}:{port}")),
        ("log.dirs", "data".to_owned()),
        ("default.replication.factor", replicas.to_string()),
        ("offsets.topic.replication.factor", replicas.to_string()),
        ("min.insync.replicas", replicas.div_ceil(2).to_string()),
    ];
    let own = own.iter().filter(|(key, _)| host.settings.iter().all(|(other, _)| other != key));
    let own = own.map(|(key, value)| format!("{key}={value}\n"));
    let more = host.settings.iter().map(|(key, value)| format!("{key}={value}\n"));
    own.chain(more).collect()
}

/// Quotes `text` as a single shell word.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// The command that reaches the hosts, and the installation directory on them.
struct Remote {
    ssh: Vec<String>,
    directory: String,
}

impl Remote {
    fn of(given: &ParsedArgs) -> Result<Self, Stop> {
        let ssh = given.value("ssh")?.unwrap_or("ssh");
        let mut ssh: Vec<String> = ssh.split_whitespace().map(str::to_owned).collect();
        if ssh == ["ssh"] {
            ssh.extend(SSH_OPTIONS.map(str::to_owned));
        }
        let directory = given.value("directory")?.unwrap_or("ottla").to_owned();
        Ok(Self { ssh, directory })
    }

    /// Runs a script in the host's installation directory with `input` on stdin. Returns its
    /// stdout, or an error message.
    fn run(&self, host: &Host, script: &str, input: &[u8]) -> Result<String, String> {
        let own = if host.shares_machine { format!("-{}", host.id) } else { String::new() };
        let directory = quoted(&format!("{}{own}", self.directory));
        let script = format!("mkdir -p {directory} && cd {directory} && {{ {script}\n}}");
        let Some((program, options)) = self.ssh.split_first() else {
            return Err("--ssh needs a command".to_owned());
        };
        let mut command = Command::new(program);
        command.args(options).arg(&host.name).arg(script);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child =
            command.spawn().map_err(|error| format!("cannot run {program}: {error}"))?;
        if let Some(mut stdin) = child.stdin.take() {
            // Ignore a failed write: if the script exits without reading stdin, its exit status and
            // stderr, collected below, say why.
            _ = stdin.write_all(input);
        }
        let Output { status, stdout, stderr } =
            child.wait_with_output().map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&stdout).trim().to_owned();
        if status.success() {
            return Ok(text);
        }
        let error = String::from_utf8_lossy(&stderr).trim().to_owned();
        Err(if error.is_empty() { format!("{program} failed with {status}") } else { error })
    }

    /// Uploads the binary, unless it is already there.
    fn install(&self, host: &Host) -> Result<(), String> {
        let script = "uname -m; wc -c < ottla 2>/dev/null || true";
        let found = self.run(host, script, &[])?;
        let (machine, size) = found.split_once('\n').unwrap_or((&found, ""));
        let program = std::env::current_exe().and_then(std::fs::read);
        let program = program.map_err(|error| format!("cannot read the ottla binary: {error}"))?;
        if size.trim() == program.len().to_string() {
            return Ok(());
        }
        let here = std::env::consts::ARCH;
        if machine.trim().replace("arm64", "aarch64") != here {
            let machine = machine.trim();
            return Err(format!(
                "the host's architecture is {machine}, but this binary is built for {here}: \
                 copy a {machine} binary named ottla into {} on the host",
                self.directory
            ));
        }
        let script = "cat > ottla.new && chmod 755 ottla.new && mv ottla.new ottla";
        self.run(host, script, &program).map(drop)
    }

    fn start(&self, host: &Host, hosts: &[Host]) -> Result<String, String> {
        self.install(host)?;
        let script = "if kill -0 \"$(cat ottla.pid 2>/dev/null)\" 2>/dev/null; then\n\
                      echo 'runs already'; exit 0; fi\n\
                      cat > server.properties\n\
                      nohup ./ottla start server.properties >> ottla.log 2>&1 < /dev/null &\n\
                      echo $! > ottla.pid; sleep 1\n\
                      kill -0 \"$(cat ottla.pid)\" 2>/dev/null ||\n\
                      { tail -n 1 ottla.log >&2; exit 1; }\n\
                      echo started";
        self.run(host, script, properties(host, hosts).as_bytes())
    }

    fn stop(&self, host: &Host) -> Result<String, String> {
        let script = "pid=$(cat ottla.pid 2>/dev/null)\n\
                      kill \"$pid\" 2>/dev/null || { echo 'does not run'; exit 0; }\n\
                      while kill -0 \"$pid\" 2>/dev/null; do sleep 0.1; done\n\
                      rm -f ottla.pid; echo stopped";
        self.run(host, script, &[])
    }

    fn status(&self, host: &Host) -> Result<String, String> {
        let script = "if kill -0 \"$(cat ottla.pid 2>/dev/null)\" 2>/dev/null; then echo runs\n\
                      else echo 'does not run'; fi";
        self.run(host, script, &[])
    }
}

/// Runs `command` on all hosts in parallel and prints one line per host.
pub(crate) fn run(command: &str, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let path = given.value("hosts")?.unwrap_or_default();
    let text = read_text(Path::new(path))
        .map_err(|error| Stop::error(format!("cannot read {path}: {error}")))?;
    let hosts = read(&text).map_err(|why| Stop::error(format!("{path}: {why}")))?;
    let reach = Remote::of(given)?;
    let results: Vec<Result<String, String>> = thread::scope(|scope| {
        let started: Vec<_> = hosts
            .iter()
            .map(|host| {
                let (reach, hosts) = (&reach, &hosts);
                scope.spawn(move || match command {
                    "start" => reach.start(host, hosts),
                    "stop" => reach.stop(host),
                    _ => reach.status(host),
                })
            })
            .collect();
        let ended = started.into_iter().map(thread::ScopedJoinHandle::join);
        ended
            .map(|result| {
                result.unwrap_or_else(|_| {
                    Err("internal error: the worker thread panicked".to_owned())
                })
            })
            .collect()
    });
    let rows = hosts.iter().zip(&results).map(|(host, result)| {
        let (state, error) = (result.as_ref().ok(), result.as_ref().err());
        json!({"id": host.id, "host": host.name, "state": state, "error": error})
    });
    let lines = hosts.iter().zip(&results).map(|(Host { id, name, .. }, result)| match result {
        Ok(text) => format!("{id} {name}: {text}"),
        Err(why) => format!("{id} {name}: failed: {why}"),
    });
    given.report(&rows.collect(), &lines.collect::<Vec<_>>().join("\n"), out)?;
    let failed = results.iter().filter(|result| result.is_err()).count();
    if failed > 0 {
        return Err(Stop::error(format!("{failed} of {} hosts failed", hosts.len())));
    }
    if command != "start" {
        return Ok(());
    }
    let addresses = hosts.iter().map(|host| format!("{}:{}", host.address(), host.port));
    let addresses = addresses.collect::<Vec<_>>().join(",");
    block_on(wait(&addresses, hosts.len()))?;
    out.line(format!("All brokers are ready: --bootstrap-server {addresses}"))
}

/// Waits until all brokers have joined the cluster.
async fn wait(addresses: &str, count: usize) -> Result<(), Stop> {
    let begun = Instant::now();
    let admin = Admin::start(ClientConfig::new(addresses))?;
    loop {
        let found = tokio::time::timeout(START_TIMEOUT, admin.describe_cluster()).await;
        let brokers = found.ok().and_then(Result::ok).map_or(0, |cluster| cluster.brokers.len());
        if brokers == count {
            return Ok(());
        }
        if begun.elapsed() > START_TIMEOUT {
            let text = format!(
                "only {brokers} of {count} brokers are ready; see ottla.log on the other hosts"
            );
            return Err(Stop::error(text));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_names_hosts_and_what_is_different_there() {
        let text = "# three\nalpha\n\nroot@beta port=9192 log.dirs=/data # large\ngamma\n delta\n";
        let hosts = read(text).unwrap();
        assert_eq!(hosts.len(), 4);
        assert_eq!((hosts[1].address(), hosts[1].port, hosts[1].id), ("beta", 9192, 2));
        let file = properties(&hosts[1], &hosts);
        assert!(file.contains("controller.quorum.voters=1@alpha:9093,2@beta:9193,3@gamma:9093\n"));
        assert!(file.contains("log.dirs=/data\n") && !file.contains("log.dirs=data"), "{file}");
        assert!(properties(&hosts[3], &hosts).contains("process.roles=broker\n"));
        for wrong in ["", "# none", "a b", "a port=x"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
