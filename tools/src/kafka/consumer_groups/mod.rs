//! `kafka-consumer-groups`: lists and describes groups, deletes them and their offsets, and resets
//! what they have committed.
//!
//! As Kafka's tool does, it prints what went wrong in the cluster on standard output and ends with
//! 0; a wrong command line ends with 1. That a broker cannot be reached also ends with 1, and as
//! `ottla consumer-groups` so does whatever did not work.

mod delete;
mod describe;
mod leaving;
mod listing;
mod options;
mod plan_file;
mod print;
mod reset;
mod summary;
mod topics;

use std::time::Duration;

pub(crate) use options::{asks_for_action, usual};
use ottla_client::{Admin, ClientError};

use crate::kit::{Given, Out, Stop, Tool, block_on, exception};

/// The command.
/// The command.
pub const TOOL: Tool = Tool {
    name: "consumer-groups",
    about: "List, describe and delete consumer groups, and reset their offsets",
    spec: options::spec,
    run,
};

/// Why an action is not done.
#[derive(Debug, PartialEq, Eq)]
enum Trouble {
    /// The arguments make no sense: the message and the usage, exit code 1.
    Usage(String),
    /// What Kafka's tool prints as the reason for which the command failed, exit code 0.
    Failed(String),
    /// Anything else that ends a command.
    Stop(Stop),
}

impl Trouble {
    /// What a client could not do.
    fn of(error: &ClientError) -> Self {
        match error {
            ClientError::Connect { .. } | ClientError::NoAddress | ClientError::Wire(_) => {
                Self::Stop(Stop::from(error.clone()))
            }
            _ => Self::Failed(exception::thrown(error)),
        }
    }
}

impl From<Stop> for Trouble {
    fn from(stop: Stop) -> Self {
        Self::Stop(stop)
    }
}

/// Does what an action asks for.
pub(crate) fn run(given: &Given, out: &mut Out) -> Result<(), Stop> {
    options::check(given)?;
    if let Some(regex) = given.value("validate-regex")? {
        return out.line(options::validate_regex(regex));
    }
    let done = block_on(act(given, out));
    told(done, given, out)
}

/// What Kafka's tool makes of the end of an action.
fn told(done: Result<(), Trouble>, given: &Given, out: &mut Out) -> Result<(), Stop> {
    match done {
        Ok(()) => Ok(()),
        Err(Trouble::Usage(message)) => Err(given.usage(&message)),
        Err(Trouble::Failed(message)) => {
            error(out, &format!("Executing consumer group command failed due to: {message}"))
        }
        Err(Trouble::Stop(stop)) => Err(stop),
    }
}

/// Prints a line for each group.
pub(crate) fn summarise(given: &Given, out: &mut Out) -> Result<(), Stop> {
    let done = block_on(async {
        let admin = admin(given, &options::Numbers::read(given)?)?;
        summary::print(given, &admin, out).await
    });
    told(done, given, out)
}

fn admin(given: &Given, numbers: &options::Numbers) -> Result<Admin, Stop> {
    let mut config = given.client("command-config")?;
    config.api_timeout = Duration::from_millis(numbers.timeout_ms);
    Ok(Admin::start(config)?)
}

async fn act(given: &Given, out: &mut Out) -> Result<(), Trouble> {
    let numbers = options::Numbers::read(given)?;
    let admin = admin(given, &numbers)?;
    if given.has("list") {
        listing::list(given, &admin, out).await
    } else if given.has("describe") {
        describe::describe(given, &admin, out).await
    } else if given.has("delete") {
        delete::groups(given, &admin, out).await
    } else if given.has("reset-offsets") {
        reset::reset(given, &numbers, &admin, out).await
    } else {
        delete::offsets(given, &admin, out).await
    }
}

/// The groups that an action is about.
async fn chosen(given: &Given, admin: &Admin) -> Result<Vec<String>, Trouble> {
    if given.has("all-groups") {
        return listing::names(admin).await;
    }
    let mut groups: Vec<String> = given.values("group").into_iter().map(str::to_owned).collect();
    let mut seen = std::collections::BTreeSet::new();
    groups.retain(|group| seen.insert(group.clone()));
    Ok(groups)
}

/// An error as the tool prints it.
fn error(out: &mut Out, message: &str) -> Result<(), Stop> {
    out.error(&format!("\nError: {message}"))
}
