//! `kafka-metadata-quorum`: describes the metadata quorum, and adds or removes voters.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use ottla_client::Admin;
use ottla_client::messages::DescribeQuorumResponse;
use ottla_client::messages::describe_quorum_response::{PartitionData, ReplicaState};
use ottla_log::storage::base64_uuid;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::kit::{
    Action, Kind, NO_QUORUM, Out, ParsedArgs, Properties, Spec, Stop, Tool, block_on,
    is_without_quorum, left, widest,
};

/// The definition of `ottla metadata-quorum`, also run as `kafka-metadata-quorum`.
pub const TOOL: Tool = Tool {
    name: "metadata-quorum",
    about: "Describe the metadata quorum; add or remove controllers",
    actions: &[
        Action::reads("describe"),
        Action::changes("add-controller", "Add a controller").previews(),
        Action::changes("remove-controller", "Remove controller {controller-id}").previews(),
    ],
    spec,
    run,
};

fn spec() -> Spec {
    let describe = Spec::argparse4j()
        .flag("status", "Show a summary of the quorum.")
        .flag("replication", "Show each node's replication progress.")
        .flag("human-readable", "Print relative times instead of timestamps.")
        .output();
    let id = Spec::argparse4j().flag("dry-run", "Only show what would be done.");
    let remove = Spec::argparse4j()
        .value("controller-id", Kind::Integer, "id", "The controller's node id.")
        .short("i")
        .required()
        .value("controller-directory-id", Kind::Text, "id", "The id of its metadata directory.")
        .short("d")
        .flag("dry-run", "Only show what would be done.");
    Spec::argparse4j()
        .example("--bootstrap-server localhost:9092 describe --status")
        .bootstrap()
        .group(1)
        .bootstrap_controller()
        .group(1)
        .command_config()
        .command("describe", "Describe the metadata quorum", describe)
        .command(
            "add-controller",
            "Add a voter to the quorum; --command-config is its config file",
            id.output(),
        )
        .command("remove-controller", "Remove a voter from the quorum", remove.output())
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let Some((command, subcommand)) = given.command() else { return Ok(()) };
    let config = match command {
        // Here `--command-config` is the new controller's own properties file. Most of its keys are
        // not client settings, so build the client without warning about unused ones.
        "add-controller" => given.client_with(&given.properties()?)?,
        _ => given.client()?,
    };
    block_on(async {
        let admin = given.start_admin(config)?;
        match command {
            "add-controller" => add(given, subcommand, &admin, out).await,
            "remove-controller" => remove(subcommand, &admin, out).await,
            _ => describe(subcommand, &admin, out).await,
        }
    })
}

async fn describe(subcommand: &ParsedArgs, admin: &Admin, out: &mut Out) -> Result<(), Stop> {
    if subcommand.has("status") == subcommand.has("replication") {
        return Err(Stop::error("describe needs exactly one of --status and --replication"));
    }
    let quorum =
        admin.describe_quorum().await.map_err(|error| match is_without_quorum(&error) {
            true => Stop::error(NO_QUORUM),
            false => error.into(),
        })?;
    let partition = quorum.topics.first().and_then(|topic| topic.partitions.first());
    let partition = partition.ok_or_else(|| Stop::error("the DescribeQuorum response is empty"))?;
    let output = subcommand.output()?;
    if subcommand.has("replication") {
        let rows = rows(partition, subcommand.has("human-readable"));
        if output.print(&objects(&rows), out)? {
            return Ok(());
        }
        return rows.iter().try_for_each(|row| out.line(row));
    }
    let cluster = admin.describe_cluster().await?.cluster_id;
    let voters = &partition.current_voters;
    let leader = voters.iter().find(|voter| voter.replica_id == partition.leader_id);
    let end = leader.map_or(0, |leader| leader.log_end_offset);
    let followers = voters.iter().filter(|voter| voter.replica_id != partition.leader_id);
    let lag = followers.clone().map(|voter| end - voter.log_end_offset).max().unwrap_or(0);
    let caught_up = |voter: &ReplicaState| voter.last_caught_up_timestamp;
    let behind = leader.map_or(0, |leader| {
        let behind = |it| match caught_up(it) {
            0.. => caught_up(leader) - caught_up(it),
            _ => -1,
        };
        followers.map(behind).max().unwrap_or(0)
    });
    let lines = [
        ("ClusterId:", cluster.to_string()),
        ("LeaderId:", partition.leader_id.0.to_string()),
        ("LeaderEpoch:", partition.leader_epoch.to_string()),
        ("HighWatermark:", partition.high_watermark.to_string()),
        ("MaxFollowerLag:", lag.to_string()),
        ("MaxFollowerLagTimeMs:", behind.to_string()),
        ("CurrentVoters:", nodes(&quorum, voters)),
        ("CurrentObservers:", nodes(&quorum, &partition.observers)),
    ];
    let fields = lines.iter().map(|(name, value)| {
        // Embed values that are valid JSON, such as the voter and observer lists, as JSON; the
        // others become strings.
        let value = serde_json::from_str(value).unwrap_or_else(|_| Value::from(value.as_str()));
        (name.trim_end_matches(':').to_owned(), value)
    });
    if output.print(&Value::Object(fields.collect()), out)? {
        return Ok(());
    }
    lines.iter().try_for_each(|(name, value)| out.line(format!("{}{value}", left(name, 24))))
}

/// Converts the table's rows to JSON objects, keyed by the header row.
fn objects(rows: &[String]) -> Value {
    let cells =
        |row: &String| row.split('\t').map(|cell| cell.trim().to_owned()).collect::<Vec<_>>();
    let titles = rows.first().map(cells).unwrap_or_default();
    let object = |row: &String| {
        let fields = titles.iter().cloned().zip(cells(row).into_iter().map(Value::from));
        Value::Object(fields.filter(|(title, _)| !title.is_empty()).collect())
    };
    rows.iter().skip(1).map(object).collect()
}

/// Formats nodes as Kafka's tool does: JSON with spaces.
fn nodes(quorum: &DescribeQuorumResponse, states: &[ReplicaState]) -> String {
    let one = |state: &ReplicaState| {
        let mut text = format!("{{\"id\": {}", state.replica_id.0);
        if !state.replica_directory_id.is_nil() {
            let directory = base64_uuid(state.replica_directory_id);
            text.push_str(&format!(", \"directoryId\": \"{directory}\""));
        }
        let node = quorum.nodes.iter().find(|node| node.node_id == state.replica_id);
        if let Some(node) = node.filter(|node| !node.listeners.is_empty()) {
            let endpoints = node.listeners.iter().map(|it| {
                let (name, host) = (it.name.as_str(), it.host.as_str());
                format!("\"{name}://{host}:{}\"", it.port)
            });
            let endpoints = endpoints.collect::<Vec<_>>().join(", ");
            text.push_str(&format!(", \"endpoints\": [{endpoints}]"));
        }
        text + "}"
    };
    format!("[{}]", states.iter().map(one).collect::<Vec<_>>().join(", "))
}

/// Builds the table for `--replication`.
fn rows(partition: &PartitionData, human_readable: bool) -> Vec<String> {
    let leader = partition.leader_id;
    let voters = partition
        .current_voters
        .iter()
        .map(|state| (state, if state.replica_id == leader { "Leader" } else { "Follower" }));
    let all = voters.chain(partition.observers.iter().map(|state| (state, "Observer")));
    let end = partition.current_voters.iter().find(|state| state.replica_id == leader);
    let end = end.map_or(0, |state| state.log_end_offset);
    let time = |ms: i64| match human_readable {
        true if ms >= 0 => format!("{} ms ago", (wall_ms() - ms).max(0)),
        _ => ms.to_string(),
    };
    let head = [
        "NodeId",
        "DirectoryId",
        "LogEndOffset",
        "Lag",
        "LastFetchTimestamp",
        "LastCaughtUpTimestamp",
        "Status",
    ];
    let mut table = vec![head.map(str::to_owned)];
    table.extend(all.map(|(state, status)| {
        [
            state.replica_id.0.to_string(),
            base64_uuid(state.replica_directory_id),
            state.log_end_offset.to_string(),
            (end - state.log_end_offset).to_string(),
            time(state.last_fetch_timestamp),
            time(state.last_caught_up_timestamp),
            status.to_owned(),
        ]
    }));
    let width = |at: usize| widest(table.iter().filter_map(|row| row.get(at).map(|s| &**s)), 0);
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    let line = |row: &[String; 7]| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| left(cell, *width) + "\t");
        cells.collect::<String>()
    };
    table.iter().map(line).collect()
}

fn wall_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Adds the node whose properties file `--command-config` names as a voter.
async fn add(
    given: &ParsedArgs,
    subcommand: &ParsedArgs,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), Stop> {
    let Some(path) = given.value("command-config")? else {
        let text = "add-controller needs the property file of the new controller: --command-config";
        return Err(Stop::error(text));
    };
    let settings = given.file_properties()?;
    let missing = |key: &str| Stop::error(format!("{path}: {key} is missing"));
    let roles = settings.get("process.roles").unwrap_or("broker,controller");
    if !roles.contains("controller") {
        return Err(Stop::error(format!(
            "{path}: process.roles is {roles}, which does not include controller"
        )));
    }
    let id: i32 = settings.number("node.id")?.ok_or_else(|| missing("node.id"))?;
    let dirs = ["metadata.log.dir", "log.dirs", "log.dir"];
    let dir = dirs.iter().find_map(|key| settings.get(key)).ok_or_else(|| missing("log.dirs"))?;
    let directory = directory_id(dir.split(',').next().unwrap_or_default().trim())?;
    if !subcommand.has("dry-run") {
        admin.add_voter(id, directory).await??;
    }
    let name = settings.get("controller.listener.names").unwrap_or("CONTROLLER").to_owned() + "://";
    let listeners = settings.get("listeners").unwrap_or_default().split(',').map(str::trim);
    let endpoints: Vec<_> = listeners.filter(|one| one.starts_with(&name)).collect();
    let (verb, endpoints) = (
        if subcommand.has("dry-run") { "DRY RUN of adding" } else { "Added" },
        endpoints.join(","),
    );
    let directory = base64_uuid(directory);
    let done =
        format!("{verb} controller {id} with directory id {directory} and endpoints: {endpoints}");
    subcommand.report(&json!({"added": id, "executed": !subcommand.has("dry-run")}), &done, out)
}

/// Reads the directory id from a log directory's `meta.properties`.
fn directory_id(dir: &str) -> Result<Uuid, Stop> {
    let path = Path::new(dir).join("meta.properties");
    let meta = Properties::file(&path.display().to_string())?;
    let id = meta.get("directory.id").and_then(read_uuid);
    id.ok_or_else(|| Stop::error(format!("{} has no directory.id", path.display())))
}

fn read_uuid(text: &str) -> Option<Uuid> {
    ottla_log::storage::parse_base64_uuid(text)
}

async fn remove(subcommand: &ParsedArgs, admin: &Admin, out: &mut Out) -> Result<(), Stop> {
    let id: i32 = subcommand.number("controller-id")?.unwrap_or_default();
    let text = subcommand.value("controller-directory-id")?.unwrap_or_default();
    let directory = match text {
        "" => Uuid::nil(),
        text => read_uuid(text).ok_or_else(|| {
            Stop::error(format!("--controller-directory-id: '{text}' is not a directory id"))
        })?,
    };
    if !subcommand.has("dry-run") {
        admin.remove_voter(id, directory).await??;
    }
    let verb = if subcommand.has("dry-run") { "DRY RUN of removing " } else { "Removed " };
    let done = format!("{verb} KRaft controller {id} with directory id {}", base64_uuid(directory));
    subcommand.report(&json!({"removed": id, "executed": !subcommand.has("dry-run")}), &done, out)
}
