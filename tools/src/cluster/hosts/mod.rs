//! `cluster start`, `stop`, `status` and `restart` with `--hosts FILE`: manage a cluster on remote
//! hosts over ssh.
//!
//! The hosts need only a shell, because the binary is uploaded. Each installation is an ordinary
//! directory with a properties file, a log and a pid file.

mod file;
mod properties;
mod remote;
mod restart;
mod security;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use ottla_client::{Admin, ClientConfig, ClientError};
use ottla_config::read_text;
use serde_json::json;

use self::file::Host;
use self::remote::{Binary, Installation, Remote};
use crate::kit::{Kind, Out, ParsedArgs, Spec, Stop, Target, block_on};
use crate::secure::Secrets;

/// How long to wait for all brokers to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How often to poll for readiness.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Precedes the settings of the hosts file that a running node lacks.
const OUTDATED: &str = "without the changes to";

/// The result of a command on one host: its state, or an error message.
type Outcome = Result<String, String>;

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

/// The options of the commands that install nodes and wait for them.
fn install_spec() -> Spec {
    spec()
        .value("binary", Kind::File, "file", "The binary to install, instead of this one.")
        .command_config()
}

/// The options of `start`.
pub(crate) fn start_spec() -> Spec {
    install_spec().flag(
        "secure",
        "Give a new cluster TLS, SCRAM and the authorizer. Its CA and the administrator's client \
         files go to a directory beside the hosts file.",
    )
}

/// The options of `restart`.
pub(crate) fn restart_spec() -> Spec {
    install_spec()
        .value("timeout", Kind::Integer, "seconds", "How long each node may take to catch up.")
        .default("600")
}

/// Parses the hosts file. Its text is kept, because a pipe would be empty the second time.
fn hosts(given: &ParsedArgs) -> Result<Vec<Host>, Stop> {
    static TEXT: OnceLock<std::io::Result<String>> = OnceLock::new();
    let path = given.value("hosts")?.unwrap_or_default();
    let text = TEXT.get_or_init(|| read_text(Path::new(path))).as_ref();
    let text = text.map_err(|error| Stop::error(format!("cannot read {path}: {error}")))?;
    file::parse(text).map_err(|why| Stop::error(format!("{path}: {why}")))
}

/// The brokers of the hosts file, for the guard.
pub(super) fn targets(given: &ParsedArgs) -> Result<Vec<Target>, Stop> {
    Ok(vec![Target::Addresses(bootstrap_servers(&hosts(given)?))])
}

/// Runs `command` on all hosts and prints one line per host.
pub(crate) fn run(command: &str, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let hosts = hosts(given)?;
    let remote = Remote::of(given)?;
    let outcomes = match command {
        "start" => return start(&remote, &hosts, given, out),
        "restart" => return restart::run(&remote, &hosts, given, out),
        "stop" => in_parallel(&hosts, |host| remote.stop(host)),
        _ => in_parallel(&hosts, |host| remote.status(host)),
    };
    report(&hosts, &outcomes, given, out)
}

/// Runs `work` for each item on a thread of its own.
fn in_parallel<I: Sync, T: Send>(
    items: &[I],
    work: impl Fn(&I) -> Result<T, String> + Sync,
) -> Vec<Result<T, String>> {
    thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(move || work(item))).collect();
        let panicked = |_| Err("internal error: the worker thread panicked".to_owned());
        threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).collect()
    })
}

/// Prints the outcomes, and fails if any is an error.
fn report(
    hosts: &[Host],
    outcomes: &[Outcome],
    given: &ParsedArgs,
    out: &mut Out,
) -> Result<(), Stop> {
    let rows = hosts.iter().zip(outcomes).map(|(host, outcome)| {
        let (state, error) = (outcome.as_ref().ok(), outcome.as_ref().err());
        json!({"id": host.id, "host": host.name, "state": state, "error": error})
    });
    let lines = hosts.iter().zip(outcomes).map(|(host, outcome)| match outcome {
        Ok(text) => format!("{host}: {text}"),
        Err(why) => format!("{host}: failed: {why}"),
    });
    given.report(&rows.collect(), &lines.collect::<Vec<_>>().join("\n"), out)?;
    match outcomes.iter().filter(|outcome| outcome.is_err()).count() {
        0 => Ok(()),
        failed => Err(Stop::error(format!("{failed} of {} hosts failed", hosts.len()))),
    }
}

/// A host, what is installed there, and the properties file that it is to have.
struct Node<'a> {
    host: &'a Host,
    installation: Result<Installation, String>,
    properties: String,
}

/// The nodes of a cluster, and how to reach and configure them.
struct Plan<'a> {
    nodes: Vec<Node<'a>>,
    /// `None` unless the cluster is secure.
    secrets: Option<Secrets>,
    client: ClientConfig,
}

/// Inspects the hosts and derives their properties files. Fails, before anything is changed, if the
/// hosts file contradicts the installations.
fn inspect<'a>(remote: &Remote, hosts: &'a [Host], given: &ParsedArgs) -> Result<Plan<'a>, Stop> {
    let found = in_parallel(hosts, |host| remote.inspect(host));
    let secrets = security::secrets(hosts, &found, given)?;
    let client = security::client(hosts, secrets.as_ref(), given)?;
    let existing = found.iter().map(|it| it.as_ref().map_or("", |it| it.properties.as_str()));
    let files = properties::generate(hosts, &existing.collect::<Vec<_>>(), secrets.is_some())
        .map_err(|why| Stop::error(format!("{why}; nothing was changed")))?;
    let nodes = hosts.iter().zip(found).zip(files);
    let node = |((host, installation), properties)| Node { host, installation, properties };
    Ok(Plan { nodes: nodes.map(node).collect(), secrets, client })
}

/// The client addresses of the brokers among `hosts`.
fn bootstrap_servers(hosts: &[Host]) -> String {
    let brokers = hosts.iter().filter(|host| host.is_broker());
    brokers.map(|host| format!("{}:{}", host.address(), host.port)).collect::<Vec<_>>().join(",")
}

fn start(remote: &Remote, hosts: &[Host], given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let binary = Binary::of(given)?;
    let Plan { nodes, secrets, client } = inspect(remote, hosts, given)?;
    let outcomes = in_parallel(&nodes, |node| {
        let installation = node.installation.as_ref().map_err(String::clone)?;
        if installation.is_running {
            return match changed_keys(&installation.properties, &node.properties).as_str() {
                "" => Ok("runs already".to_owned()),
                keys => Ok(format!("runs already, {OUTDATED} {keys}")),
            };
        }
        remote.install(node.host, installation, &binary)?;
        remote.configure(node.host, &node.properties, secrets.as_ref())?;
        remote.start(node.host)
    });
    report(hosts, &outcomes, given, out)?;
    block_on(wait_for_brokers(hosts, client))?;
    if outcomes.iter().flatten().any(|state| state.contains(OUTDATED)) {
        eprintln!(
            "WARN running nodes keep their settings: `ottla cluster restart` applies the changes"
        );
    }
    let login = secrets.map(|it| format!(" --command-config {}", it.admin_file().display()));
    let (servers, login) = (bootstrap_servers(hosts), login.unwrap_or_default());
    out.line(format!("All brokers are ready: --bootstrap-server {servers}{login}"))
}

/// Lists the keys that differ between two generated properties files.
fn changed_keys(before: &str, after: &str) -> String {
    let [before, after] = [before, after].map(|text| text.lines().collect::<BTreeSet<_>>());
    let changed = before.symmetric_difference(&after).filter(|line| !line.starts_with('#'));
    let keys: BTreeSet<_> = changed.filter_map(|line| Some(line.split_once('=')?.0)).collect();
    Vec::from_iter(keys).join(", ")
}

/// Waits until all brokers have joined the cluster.
async fn wait_for_brokers(hosts: &[Host], client: ClientConfig) -> Result<(), Stop> {
    let begun = Instant::now();
    let admin = Admin::start(client)?;
    let ids: Vec<i32> = hosts.iter().filter(|host| host.is_broker()).map(|it| it.id).collect();
    loop {
        let found = tokio::time::timeout(START_TIMEOUT, admin.describe_cluster()).await;
        let found = found.unwrap_or(Err(ClientError::TimedOut));
        let why = found.as_ref().err().map(|error| format!(" ({error})")).unwrap_or_default();
        let brokers = found.map(|it| it.brokers).unwrap_or_default();
        let ready = brokers.iter().filter(|broker| ids.contains(&broker.broker_id.0)).count();
        if ready == ids.len() {
            return Ok(());
        }
        if begun.elapsed() > START_TIMEOUT {
            return Err(Stop::error(format!(
                "only {ready} of {} brokers are ready{why}; see ottla.log on the other hosts",
                ids.len()
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
