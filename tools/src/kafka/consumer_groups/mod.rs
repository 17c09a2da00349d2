//! `kafka-consumer-groups`: lists, describes and deletes groups, and resets or deletes their
//! committed offsets.
//!
//! Like Kafka's tool, this command prints errors from the cluster on stdout and still exits with 0.
//! The exit code is 1 for a usage error or an unreachable broker, and for any failure when invoked
//! as `ottla consumer-groups`.

pub(crate) mod actions;
pub(crate) mod delete;
pub(crate) mod describe;
pub(crate) mod leaving;
pub(crate) mod listing;
pub(crate) mod options;
pub(crate) mod plan_file;
pub(crate) mod print;
pub(crate) mod reset;
pub mod share;
pub mod streams;
pub mod streams_reset;
pub(crate) mod summary;
pub(crate) mod topics;
mod zookeeper;

use std::time::Duration;

pub(crate) use options::{has_action, implicit_options};
use ottla_client::admin::Refusal;
use ottla_client::{Admin, ClientError};
use ottla_inspect::groups::{self, GroupType};
use ottla_inspect::queues::awaits_first_worker;

use crate::kit::{Action, Out, ParsedArgs, Stop, Tool, block_on, exception, warn_if_stale};

/// The definition of `ottla consumer-groups`, also run as `kafka-consumer-groups`.
pub const TOOL: Tool = Tool {
    name: "consumer-groups",
    about: "List, describe and delete consumer groups, and reset their offsets",
    actions: &actions::common_and::<7>(&[Action::reads("--validate-regex")]),
    spec: options::spec,
    run,
};

/// The reason an action failed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ActionError {
    /// A usage error: prints the message and the usage, and exits with 1.
    Usage(String),
    /// A failure that Kafka's tool prints while still exiting with 0.
    Failed(String),
    /// Anything else that ends a command.
    Stop(Stop),
}

impl ActionError {
    /// Classifies a client error.
    pub(crate) fn of(error: &ClientError) -> Self {
        match error {
            ClientError::Connect { .. } | ClientError::NoAddress | ClientError::Wire(_) => {
                Self::Stop(Stop::from(error.clone()))
            }
            _ => Self::Failed(exception::thrown(error)),
        }
    }
}

impl From<ClientError> for ActionError {
    fn from(error: ClientError) -> Self {
        Self::of(&error)
    }
}

impl From<Refusal> for ActionError {
    fn from(refusal: Refusal) -> Self {
        Self::Failed(exception::refused(&refusal))
    }
}

impl From<Stop> for ActionError {
    fn from(stop: Stop) -> Self {
        Self::Stop(stop)
    }
}

/// Runs the requested action.
pub(crate) fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    options::check(given)?;
    if let Some(address) = given.value("zookeeper")? {
        return block_on(zookeeper::run(given, address, out));
    }
    if let Some(regex) = given.value("validate-regex")? {
        return out.line(options::validate_regex(regex));
    }
    let done = block_on(act(given, out));
    report_outcome(done, given, out)
}

/// Reports an action's outcome as Kafka's tool does.
pub(crate) fn report_outcome(
    done: Result<(), ActionError>,
    given: &ParsedArgs,
    out: &mut Out,
) -> Result<(), Stop> {
    match done {
        Ok(()) => Ok(()),
        Err(ActionError::Usage(message)) => Err(given.usage(&message)),
        Err(ActionError::Failed(message)) => {
            error(out, &format!("Executing consumer group command failed due to: {message}"))
        }
        Err(ActionError::Stop(stop)) => Err(stop),
    }
}

/// Prints one summary line per group.
pub(crate) fn summarise(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let done = block_on(async {
        let admin = admin(given, &options::Numbers::read(given)?)?;
        warn_if_stale(&admin, out).await;
        summary::print(given, &admin, out).await
    });
    report_outcome(done, given, out)
}

pub(crate) fn admin(given: &ParsedArgs, numbers: &options::Numbers) -> Result<Admin, Stop> {
    let mut config = given.client()?;
    config.api_timeout = Duration::from_millis(numbers.timeout_ms);
    Ok(Admin::start(config)?)
}

async fn act(given: &ParsedArgs, out: &mut Out) -> Result<(), ActionError> {
    let numbers = options::Numbers::read(given)?;
    let admin = admin(given, &numbers)?;
    if given.is_native()
        && let [id] = given.values("group")[..]
        && (is_share_group(&admin, id).await?
            || given.has("reset-offsets") && awaits_first_worker(&admin, id).await?)
    {
        return share::act(given, &numbers, &admin, out).await;
    }
    if given.has("list") || given.has("describe") {
        warn_if_stale(&admin, out).await;
    }
    if given.has("list") {
        listing::list(given, &admin, out).await
    } else if given.has("describe") {
        describe::describe(given, &admin, out).await
    } else if given.has("delete") {
        delete::groups(given, &admin, out).await
    } else if given.has("reset-offsets") {
        reset::reset(given, &numbers, &admin, out).await
    } else {
        delete::offsets(Default::default(), given, &admin, out).await
    }
}

/// Whether `id` names a share group. A denial is left for the action to report.
async fn is_share_group(admin: &Admin, id: &str) -> Result<bool, ClientError> {
    match groups::describe_as(admin, id, GroupType::Share).await {
        Err(ClientError::Unsupported { .. } | ClientError::Refused(_)) => Ok(false),
        found => Ok(found?.is_ok()),
    }
}

/// Returns the groups that the action applies to.
pub(crate) async fn selected_groups(
    given: &ParsedArgs,
    admin: &Admin,
) -> Result<Vec<String>, ActionError> {
    if given.has("all-groups") {
        return listing::names(admin).await;
    }
    let mut groups: Vec<String> = given.values("group").into_iter().map(str::to_owned).collect();
    let mut seen = std::collections::BTreeSet::new();
    groups.retain(|group| seen.insert(group.clone()));
    Ok(groups)
}

/// Prints an error in the format of Kafka's tool.
pub(crate) fn error(out: &mut Out, message: &str) -> Result<(), Stop> {
    out.error(&format!("\nError: {message}"))
}
