//! `zookeeper-shell`: reads and changes znodes, with the commands of ZooKeeper's own shell.

mod command;
mod execute;

use std::io::{self, BufRead, Read, Write};

use ottla_bridge::Session;
use serde_json::Value;

use self::command::{Command, Operation};
use crate::kit::{Action, Out, ParsedArgs, Spec, Stop, Target, Tool, block_on, zookeeper};

/// The limit on a line of input: twice the size of the largest znode.
const MAX_LINE_BYTES: u64 = 2 << 20;

/// The definition of `ottla zookeeper-shell`.
pub const TOOL: Tool = Tool {
    name: "zookeeper-shell",
    about: "Read and change the znodes of a ZooKeeper server",
    actions: &[
        Action::reads(""),
        Action::changes("create", "Create the znode"),
        Action::changes("set", "Change the znode"),
        Action::deletes("delete", "Delete the znode"),
    ],
    spec,
    run,
};

fn spec() -> Spec {
    Spec::joptsimple().verbatim_after_positional().example("localhost:2181 ls /brokers/ids")
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let Some((address, words)) = given.positional().split_first() else {
        return Err(given.usage("the address of the ZooKeeper server is missing"));
    };
    // A mistake in the command is reported even if no server is running.
    let command = (!words.is_empty()).then(|| Command::parse(words)).transpose();
    let command = command.map_err(Stop::error)?;
    out.line(format!("Connecting to {address}"))?;
    block_on(async {
        if let Some(command) = &command {
            guard(given, address, command).await?;
        }
        let session = zookeeper::connect(address).await?;
        let done = match command {
            Some(command) => execute::execute(&session, command, out).await,
            None => run_from_stdin(given, address, &session, out).await,
        };
        session.close().await;
        done
    })
}

/// Guards one of the shell's commands, which are not known before it has started. Brokers act on
/// changes in their ZooKeeper, so it shares their protection.
async fn guard(given: &ParsedArgs, address: &str, command: &Command) -> Result<(), Stop> {
    let Command::Znode { path, operation, .. } = command else { return Ok(()) };
    let action = match operation {
        Operation::Create { .. } => "create",
        Operation::Set { .. } | Operation::SetAcl { .. } => "set",
        Operation::Delete { .. } | Operation::DeleteAll => "delete",
        Operation::Get
        | Operation::GetAcl
        | Operation::List
        | Operation::ListAll
        | Operation::Stat
        | Operation::Sync => return Ok(()),
    };
    let mut line = given.command_line();
    line.subcommands.push(action.to_owned());
    // Any part of the path may be a cluster's chroot.
    let ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
    let roots = Vec::from_iter(
        ends.map(|end| format!("{}{}", address.trim_end_matches('/'), &path[..end])),
    );
    let targets = move || roots.iter().map(|root| block_on(cluster_at(root))).collect();
    // Ask on another thread, so that the session keeps sending pings meanwhile.
    let asked = actix_rt::task::spawn_blocking(move || line.guard(TOOL.actions, targets));
    asked.await.map_err(Stop::error)?.map(drop)
}

/// The cluster whose chroot is `root`: its brokers, or its id while none of them is running.
async fn cluster_at(root: &str) -> Result<Target, Stop> {
    let search = ottla_bridge::find_brokers(root, ottla_bridge::Listeners::All, zookeeper::TIMEOUT);
    let brokers = search.await.map_err(Stop::error)?;
    if brokers.is_empty() {
        let session = zookeeper::connect(root).await?;
        let znode = session.get_data("/cluster/id").await;
        session.close().await;
        let json = znode.ok().and_then(|(data, _)| serde_json::from_slice::<Value>(&data).ok());
        if let Some(id) = json.unwrap_or_default()["id"].as_str() {
            return Ok(Target::ClusterId(id.to_owned()));
        }
    }
    Ok(Target::Addresses(brokers.join(",")))
}

/// Runs one command for each line of input. The exit code is that of the last command.
async fn run_from_stdin(
    given: &ParsedArgs,
    address: &str,
    session: &Session,
    out: &mut Out,
) -> Result<(), Stop> {
    out.line("Welcome to ZooKeeper!")?;
    let mut last = Ok(());
    loop {
        out.flush()?;
        // Read on another thread, so that the session keeps sending pings meanwhile.
        let line = actix_rt::task::spawn_blocking(read_line).await.map_err(Stop::error)?;
        let Some(line) = line? else { return last };
        let words = command::split(&line);
        if words.is_empty() {
            continue;
        }
        let done = match Command::parse(&words) {
            Ok(Command::Quit) => return last,
            Ok(command) => {
                guard(given, address, &command).await?;
                execute::execute(session, command, out).await
            }
            Err(usage) => Err(Stop::error(usage)),
        };
        last = match done {
            Ok(()) => Ok(()),
            Err(stop) => {
                let Some(message) = stop.message() else { return Err(stop) };
                eprintln!("{message}");
                Err(Stop::Exit(1))
            }
        };
    }
}

/// Returns the next line of stdin, or `None` at its end.
fn read_line() -> Result<Option<String>, Stop> {
    let mut line = String::new();
    let read = io::stdin().lock().take(MAX_LINE_BYTES).read_line(&mut line);
    match read.map_err(|error| Stop::error(format!("cannot read the input: {error}")))? as u64 {
        0 => Ok(None),
        MAX_LINE_BYTES => Err(Stop::error("a line of the input is longer than 2 MiB")),
        _ => Ok(Some(line)),
    }
}
